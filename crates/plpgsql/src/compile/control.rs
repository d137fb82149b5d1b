//! Statement lists and control structures: blocks, conditionals and loops.

use super::{
    Binding, Compiler, Cursor, Result, Scope, Token,
    sql::{Text, VERBS},
    tokens::{error_at, name_of, take_name, take_until},
};
use crate::program::{Action, Block, Destination, Flow, Iteration, Slot, Statement, Value};
use tollgate_sql::{Datum, SqlType, embedded::Expression};

/// The maximum nesting depth of control structures, which are compiled and run recursively.
const NESTING_MAX: usize = 40;

/// The first words of unsupported statements, with the remedy.
const UNSUPPORTED: [(&[&str], &str); 5] = [
    (&["EXECUTE"], "write the statement directly, with variables in place of its values"),
    (&["OPEN", "FETCH", "MOVE", "CLOSE"], "instead of a cursor, use FOR … IN query LOOP or RETURN QUERY"),
    (
        &["COMMIT", "ROLLBACK", "SAVEPOINT", "START"],
        "each call is one transaction, which an exception rolls back",
    ),
    (&["CREATE", "ALTER", "DROP"], "change the schema in a separate request"),
    (&["LOCK"], "each call is already serializable"),
];

pub(super) fn reject_unsupported(first: Token<'_>) -> Result<()> {
    let Some((_, remedy)) = UNSUPPORTED.iter().find(|(words, _)| first.is_any(words)) else { return Ok(()) };
    Err(error_at(
        first,
        format!("{} is not supported in a procedure; {remedy}", first.text.to_ascii_uppercase()),
    ))
}

impl Compiler<'_> {
    /// Compiles the outermost block.
    pub(super) fn body(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        if !cursor.peek().is_any(&["<<", "DECLARE", "BEGIN"]) {
            return Err(cursor.expected("DECLARE or BEGIN"));
        }

        self.labeled(cursor)?;
        cursor.accept(";");
        cursor.expect_end()
    }

    /// Compiles statements up to the keyword that ends or continues the enclosing structure.
    pub(super) fn list(&mut self, cursor: &mut Cursor<'_>) -> Result<Vec<Statement>> {
        if self.nesting == NESTING_MAX {
            return Err(error_at(
                cursor.peek(),
                format!("statements can be nested at most {NESTING_MAX} levels deep"),
            ));
        }

        let outer = std::mem::take(&mut self.statements);
        self.nesting += 1;
        while !cursor.peek().is_any(&["END", "ELSE", "ELSIF", "ELSEIF", "WHEN", "EXCEPTION", ""]) {
            self.budget.hold(size_of::<Statement>())?;
            let first = cursor.peek();
            if first.is_any(&["IF", "CASE"]) {
                self.conditional(cursor)?;
            } else if first.is_any(&["<<", "DECLARE", "BEGIN", "LOOP", "WHILE", "FOR", "FOREACH"]) {
                self.labeled(cursor)?;
            } else {
                self.simple_statement(cursor)?;
            }
            cursor.expect(";")?;
        }

        self.nesting -= 1;
        Ok(std::mem::replace(&mut self.statements, outer))
    }

    fn simple_statement(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        let first = cursor.peek();
        let action = if cursor.peek_second().is_any(&[":=", "=", ".", "["]) {
            return self.assignment(cursor);
        } else if first.is_any(&VERBS) {
            self.sql_statement(take_until(cursor, &[], "a statement")?)?
        } else if first.is("PERFORM") {
            Action::Sql(self.query(take_until(cursor, &[], "a query")?)?, Destination::Discard)
        } else if first.is_any(&["EXIT", "CONTINUE"]) {
            self.jump(cursor)?
        } else if cursor.accept("RETURN QUERY") {
            match self.sql_statement(Self::sql_tokens(cursor, &[])?)? {
                action @ Action::Sql(_, Destination::Caller(_)) => action,
                _ => {
                    return Err(error_at(
                        first,
                        "RETURN QUERY needs a statement that returns rows, without INTO",
                    ));
                }
            }
        } else if cursor.accept("RETURN") {
            if !cursor.peek().is_any(&[";", "END"]) {
                return Err(error_at(
                    first,
                    "RETURN takes no value in a procedure; use an OUT parameter or RETURN QUERY",
                ));
            }
            Action::Jump(Flow::Return, None)
        } else if first.is("RAISE") {
            self.raise(cursor)?
        } else if cursor.accept("ASSERT") {
            let condition = self.condition(cursor, &[","])?;
            let message =
                if cursor.accept(",") { Some(self.value(cursor, &[], SqlType::Text)?) } else { None };
            Action::Assert(condition, message)
        } else if cursor.accept("GET") {
            return self.diagnostics(cursor);
        } else if cursor.accept("CALL") {
            return self.call_statement(cursor);
        } else if cursor.accept("NULL") {
            return Ok(());
        } else {
            reject_unsupported(first)?;
            return Err(cursor.expected("a statement"));
        };

        self.emit(first, action);
        Ok(())
    }

    /// Compiles `EXIT | CONTINUE [label] [WHEN condition]`.
    fn jump(&mut self, cursor: &mut Cursor<'_>) -> Result<Action> {
        let first = cursor.take();
        let label =
            if cursor.peek().is_any(&[";", "WHEN"]) { None } else { Some(take_name(cursor, "a label")?) };
        let depth = self
            .scopes
            .iter()
            .rposition(|scope| if label.is_some() { scope.label == label } else { scope.is_loop });
        let flow = match (depth, label) {
            (Some(depth), _) if first.is("EXIT") => Flow::Exit(depth),
            (Some(depth), _) if self.scopes[depth].is_loop => Flow::Continue(depth),
            (_, Some(label)) => {
                return Err(error_at(first, format!("no enclosing loop has the label {label}")));
            }
            (_, None) => {
                return Err(error_at(first, format!("{} cannot be used outside a loop", first.text)));
            }
        };

        let condition = if cursor.accept("WHEN") { Some(self.condition(cursor, &[])?) } else { None };
        Ok(Action::Jump(flow, condition))
    }

    /// Compiles IF or CASE.
    fn conditional(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        let first = cursor.take();
        let mut branches = Vec::new();
        let is_case = first.is("CASE");
        let subject = if is_case && !cursor.accept("WHEN") { Some(self.case_subject(cursor)?) } else { None };

        while branches.is_empty()
            || cursor.choose(if is_case { &["WHEN"] } else { &["ELSIF", "ELSEIF"] }).is_some()
        {
            branches.push((self.branch_condition(cursor, subject)?, self.list(cursor)?));
        }

        let otherwise =
            if cursor.accept("ELSE") { Some(self.list(cursor)?) } else { (!is_case).then(Vec::new) };
        self.emit(first, Action::Branch { branches, otherwise });
        cursor.expect(if is_case { "END CASE" } else { "END IF" })
    }

    /// Stores the expression after CASE in a variable, so that it is evaluated once.
    fn case_subject(&mut self, cursor: &mut Cursor<'_>) -> Result<Slot> {
        let first = cursor.peek();
        let value = self.value(cursor, &["WHEN"], SqlType::Text)?;
        let slot = self.allocate("", value.sql_type, None)?;
        self.set_token_type(slot, value.is_token);
        self.check_token_assignment(first, slot, &value)?;
        let target = self.target(first, Binding::Scalar(slot), value.sql_type)?;
        self.emit(first, Action::Assign(target, value));
        cursor.expect("WHEN")?;
        Ok(slot)
    }

    fn branch_condition(&mut self, cursor: &mut Cursor<'_>, subject: Option<Slot>) -> Result<Value> {
        let tokens = take_until(cursor, &["THEN"], "an expression")?;
        if !cursor.accept("THEN") {
            return Err(error_at(tokens[0], "expected THEN after this condition"));
        }

        let Some(subject) = subject else { return self.condition(&mut Cursor::new(tokens), &[]) };
        let mut text = Text::new(tokens[0], "SELECT");
        self.write_slot(&mut text, subject)?;
        self.write(text.push("IN ("), tokens)?;
        text.push(")");
        self.value_of(text, SqlType::Boolean)
    }

    /// Compiles a block or a loop, with its optional labels.
    fn labeled(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        let mut label = None;
        if cursor.accept("<<") {
            label = Some(take_name(cursor, "a label")?);
            cursor.expect(">>")?;
        }

        let first = cursor.peek();
        let depth = self.scopes.len();
        let is_loop = !first.is_any(&["DECLARE", "BEGIN"]);
        self.scopes.push(Scope { label: label.clone(), is_loop, names: Vec::new() });

        let action = if is_loop {
            let iteration = Box::new(self.iteration(cursor)?);
            cursor.expect("LOOP")?;
            Action::Loop { depth, iteration, body: self.list(cursor)? }
        } else {
            // The declarations are emitted before the block, so its handlers do not catch their errors.
            while !cursor.accept("BEGIN") {
                if !cursor.accept("DECLARE") {
                    self.declaration(cursor)?;
                    cursor.expect(";")?;
                }
            }

            let body = self.list(cursor)?;
            let error = self.scalars.len();
            Action::Block(Block { depth, body, error, handlers: self.handlers(cursor)? })
        };

        self.scopes.pop();
        self.emit(first, action);
        cursor.expect(if is_loop { "END LOOP" } else { "END" })?;
        if cursor.peek().is_name() && Some(name_of(cursor.peek())) == label {
            cursor.take();
        }

        Ok(())
    }

    /// Compiles the part of a loop before the keyword LOOP.
    fn iteration(&mut self, cursor: &mut Cursor<'_>) -> Result<Iteration> {
        let target = cursor.peek_second();
        if cursor.accept("WHILE") {
            self.condition(cursor, &["LOOP"]).map(Iteration::While)
        } else if cursor.accept("FOREACH") {
            let binding = self.variable(cursor)?;
            cursor.expect("IN ARRAY")?;
            let first = cursor.peek();
            let array = self.value(cursor, &["LOOP"], SqlType::Text)?;
            let element =
                array.sql_type.element().ok_or_else(|| error_at(first, "FOREACH needs an array"))?;
            self.require_plain(target, binding)?;
            self.check_token_loss(target, binding, array.carries_token)?;
            self.track_personal_assignment(binding, array.is_personal, &array.variables);
            Ok(Iteration::Elements(self.target(target, binding, element)?, array))
        } else if !cursor.accept("FOR") {
            Ok(Iteration::While(Value::new(Expression::literal(Datum::Boolean(true)), SqlType::Boolean)))
        } else if take_until(&mut cursor.clone(), &["LOOP"], "a variable")?.iter().any(|token| token.is(".."))
        {
            self.range(cursor)
        } else {
            let bindings = self.variables(cursor)?;
            cursor.expect("IN")?;
            let sql = self.query(Self::sql_tokens(cursor, &["LOOP"])?)?;
            Ok(Iteration::Rows(self.row(target, &bindings, sql.prepared.columns())?, sql))
        }
    }

    /// Compiles `name IN [REVERSE] first .. last [BY step]`.
    fn range(&mut self, cursor: &mut Cursor<'_>) -> Result<Iteration> {
        let name = take_name(cursor, "a variable name")?;
        cursor.expect("IN")?;
        let is_reverse = cursor.accept("REVERSE");
        let first = self.value_as(cursor, &[".."], SqlType::Integer)?;
        cursor.expect("..")?;

        let last = self.value_as(cursor, &["BY", "LOOP"], SqlType::Integer)?;
        let step = if cursor.accept("BY") {
            self.value_as(cursor, &["LOOP"], SqlType::Integer)?
        } else {
            Value::new(Expression::literal(Datum::Integer(1)), SqlType::Integer)
        };

        let variable = self.declare_scalar(&name, SqlType::Integer)?;
        Ok(Iteration::Range { variable, bounds: Box::new([first, last, step]), is_reverse })
    }
}
