//! The interpreter. It neither plans nor looks up names, and charges its work to the budget of the call.

use crate::{
    Cause, Diagnostic, Exception, conditions,
    program::{
        Action, Block, Destination, Flow, Guard, Iteration, Program, Raise, Row, Source, Sql, Statement,
        Target, Value,
    },
};
use tollgate_schema::plpgsql::ParameterMode;
use tollgate_sql::{
    Datum, Function, SqlError, Verb,
    budget::STEPS_PER_ROW,
    embedded::{Prepared, Variables},
    postgres::{self, Coercion},
};

/// The maximum number of steps in a call. Each statement and each iteration of a loop is one step.
const STEPS_MAX: usize = 10_000_000;

/// The additional steps for running SQL, raising a notice or catching an error.
const COSTLY_STEPS: usize = 10;

/// The length at which the text of an error or notice is truncated.
const TEXT_BYTES_MAX: usize = 8 << 10;

type Result<T> = std::result::Result<T, Box<Exception>>;

/// The transaction in which a program runs.
pub trait Host {
    /// A state that the transaction can be rolled back to.
    type Savepoint;

    /// Calls [`Variables::run`] with the partitions that the statement needs.
    fn execute(
        &mut self,
        variables: &mut Variables<'_>,
        prepared: &Prepared,
        rows_max: u64,
        cells: &mut Vec<Datum>,
    ) -> Result<u64>;

    /// Calls a [`Routine`](crate::Routine) and returns its row.
    fn call(&mut self, routine: usize, arguments: &[Datum]) -> Result<Vec<Datum>>;

    /// Returns rows to the caller. `index` refers to the signature's result sets, followed by its output.
    fn return_rows(&mut self, index: usize, cells: &[Datum]) -> Result<()>;

    /// Sends a notice to the caller.
    fn notice(&mut self, notice: Diagnostic);

    /// Returns the current state.
    fn savepoint(&mut self) -> Result<Self::Savepoint>;

    /// Undoes the writes since `savepoint`.
    fn roll_back(&mut self, savepoint: Self::Savepoint);
}

impl Program {
    /// Runs the procedure. Variable `n` must hold the argument for parameter `n`, unless bit `n` of
    /// `omitted` selects its default.
    ///
    /// # Errors
    ///
    /// Returns an exception that no handler caught. The caller must then roll back the transaction.
    pub fn run(&self, variables: &mut Variables<'_>, omitted: u128, host: &mut impl Host) -> Result<()> {
        let cells = Vec::with_capacity(16);
        let mut machine = Machine { program: self, variables, host, steps: 0, cells, caught: Vec::new() };
        machine.set_row_count(0)?;

        for (target, default) in self.defaults.iter().filter(|(target, _)| omitted >> target.slot & 1 == 1) {
            let datum = machine.value(default)?;
            machine.assign(target, datum)?;
        }

        machine.statements(&self.body)?;
        if self.signature.output.is_empty() {
            return Ok(());
        }

        let output = self
            .signature
            .parameters
            .iter()
            .zip(0..)
            .filter(|(parameter, _)| parameter.mode != ParameterMode::In);
        machine.cells.clear();
        machine.cells.extend(output.map(|(_, slot)| machine.variables.get(slot).clone()));
        machine.host.return_rows(self.signature.result_sets.len(), &machine.cells)
    }
}

struct Machine<'m, 'v, H> {
    program: &'m Program,
    variables: &'m mut Variables<'v>,
    host: &'m mut H,
    steps: usize,
    /// The values of the rows that the last SQL statement returned.
    cells: Vec<Datum>,
    /// The errors whose handlers are running, from the outermost to the innermost.
    caught: Vec<Exception>,
}

#[cold]
fn fail<T>(sqlstate: &str, message: impl Into<String>) -> Result<T> {
    Err(SqlError::coded(sqlstate, message).into())
}

impl<H: Host> Machine<'_, '_, H> {
    #[inline]
    fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps > STEPS_MAX {
            let remedy = "check for an endless loop, or split the work over several calls";
            return fail("54000", format!("the call exceeds the limit of {STEPS_MAX} steps; {remedy}"));
        }
        Ok(self.variables.budget().spend(steps * STEPS_PER_ROW)?)
    }

    fn context(&self, statement: &Statement) -> String {
        format!("procedure {}, line {}", self.program.name, statement.line)
    }

    fn statements(&mut self, statements: &[Statement]) -> Result<Flow> {
        for statement in statements {
            match self.statement(statement) {
                Ok(Flow::Next) => {}
                Ok(flow) => return Ok(flow),
                Err(mut exception) => {
                    exception.error.context.get_or_insert_with(|| self.context(statement));
                    return Err(exception);
                }
            }
        }

        Ok(Flow::Next)
    }

    #[inline]
    fn statement(&mut self, statement: &Statement) -> Result<Flow> {
        self.spend(1)?;
        match &statement.action {
            Action::Clear(slots) => {
                for slot in slots.clone() {
                    self.variables.set(slot, Datum::Null)?;
                }
            }
            Action::Assign(target, value) if self.append_in_place(target, value)? => {}
            Action::Assign(target, value) => {
                let datum = self.value(value)?;
                self.assign(target, datum)?;
            }
            Action::AssignElement { array, index, value } => self.assign_element(array, index, value)?,
            Action::AssignRow(row, sql) => {
                self.execute(sql, 1)?;
                self.assign_first_row(row)?;
            }
            Action::Sql(sql, destination) => self.sql(sql, destination)?,
            Action::Call { routine, arguments, results } => {
                let arguments =
                    arguments.iter().map(|argument| self.value(argument)).collect::<Result<Vec<_>>>()?;
                for (slot, datum) in (*results..).zip(self.host.call(*routine, &arguments)?) {
                    self.variables.set(slot, datum)?;
                }
            }
            Action::Branch { branches, otherwise } => {
                for (condition, body) in branches {
                    if self.holds(condition)? {
                        return self.statements(body);
                    }
                }

                let Some(body) = otherwise else { return fail("20000", "case not found") };
                return self.statements(body);
            }
            Action::Block(block) => {
                let flow =
                    if block.handlers.is_empty() { self.statements(&block.body) } else { self.catch(block) }?;
                return Ok(if flow == Flow::Exit(block.depth) { Flow::Next } else { flow });
            }
            Action::Loop { depth, iteration, body } => return self.iterate(iteration, (*depth, body)),
            Action::Jump(_, Some(condition)) if !self.holds(condition)? => {}
            Action::Jump(flow, _) => return Ok(*flow),
            Action::Raise(raise) => self.raise(raise, statement)?,
            Action::Reraise => return Err(Box::new(self.caught.last().expect("a handler runs").clone())),
            Action::Assert(condition, _) if self.holds(condition)? => {}
            Action::Assert(_, message) => {
                let message = message.as_ref().map(|message| self.text(message)).transpose()?.flatten();
                return Err(Exception::new(
                    Cause::Raised,
                    "P0004",
                    message.as_deref().unwrap_or("assertion failed"),
                ));
            }
        }

        Ok(Flow::Next)
    }

    /// Runs a block that has exception handlers.
    fn catch(&mut self, block: &Block) -> Result<Flow> {
        let savepoint = self.host.savepoint()?;
        let exception = match self.statements(&block.body) {
            Err(exception) if exception.cause != Cause::Fatal => exception,
            outcome => return outcome,
        };

        let Diagnostic { sqlstate, message, detail, hint, context, .. } = &exception.error;
        let catches = |condition: &Option<String>| conditions::catches(condition.as_deref(), sqlstate);
        let handler = block.handlers.iter().find(|handler| handler.conditions.iter().any(catches));
        let Some(handler) = handler else { return Err(exception) };

        self.host.roll_back(savepoint);
        self.spend(COSTLY_STEPS)?;
        let fields = [Some(sqlstate), Some(message), detail.as_ref(), hint.as_ref(), context.as_ref()];
        for (slot, text) in (block.error..).zip(fields) {
            self.variables.set(slot, Datum::text(text.map_or("", String::as_str)))?;
        }

        self.caught.push(*exception);
        let flow = self.statements(&handler.body);
        self.caught.pop();
        flow
    }

    fn iterate(&mut self, iteration: &Iteration, body: (usize, &[Statement])) -> Result<Flow> {
        match iteration {
            Iteration::While(condition) => self.repeat(body, |machine| machine.holds(condition)),
            Iteration::Range { variable, bounds, is_reverse } => {
                let mut bound = |value| match self.value(value)? {
                    Datum::Integer(number) => Ok(number),
                    _ => fail("22004", "the bounds and the step of a FOR loop cannot be null"),
                };
                let first = bound(&bounds[0])?;
                let last = bound(&bounds[1])?;
                let step = bound(&bounds[2])?;
                if step <= 0 {
                    return fail("22023", "the BY value of a FOR loop must be greater than zero");
                }

                let sign = if *is_reverse { -1 } else { 1 };
                self.for_each(
                    body,
                    (sign * first..=sign * last).step_by(step as usize),
                    0,
                    |machine, number| Ok(machine.variables.set(*variable, Datum::Integer(sign * number))?),
                )
            }
            Iteration::Rows(row, sql) => {
                // The query completes first, so it does not see the writes of the loop.
                if self.execute(sql, u64::MAX)? == 0 {
                    self.assign_first_row(row)?;
                }

                let mut cells = std::mem::take(&mut self.cells);
                let bytes = cells.iter().map(Datum::bytes).sum();
                let rows = cells.chunks_mut(row.targets.len());
                self.for_each(body, rows, bytes, |machine, cells| machine.assign_row(row, cells))
            }
            Iteration::Elements(target, array) => match self.value(array)? {
                Datum::Null => fail("22004", "the array of a FOREACH loop cannot be null"),
                array => self.for_each(body, array.elements().iter(), array.bytes(), |machine, element| {
                    machine.assign(target, element.clone())
                }),
            },
        }
    }

    /// Runs a loop over `items`, which occupy `bytes`, and then sets FOUND.
    fn for_each<T>(
        &mut self,
        body: (usize, &[Statement]),
        items: impl Iterator<Item = T>,
        bytes: usize,
        assign: impl Fn(&mut Self, T) -> Result<()>,
    ) -> Result<Flow> {
        let mut items = items.peekable();
        let found = Datum::Boolean(items.peek().is_some());
        self.variables.budget().hold(bytes)?;

        let flow = self.repeat(body, |machine| {
            let Some(item) = items.next() else { return Ok(false) };
            assign(machine, item)?;
            Ok(true)
        });
        self.variables.budget().release(bytes);

        let flow = flow?;
        self.variables.set(self.program.found, found)?;
        Ok(flow)
    }

    fn repeat(
        &mut self,
        (depth, body): (usize, &[Statement]),
        mut advance: impl FnMut(&mut Self) -> Result<bool>,
    ) -> Result<Flow> {
        while advance(self)? {
            self.spend(1)?;
            match self.statements(body)? {
                Flow::Next => {}
                Flow::Continue(target) if target == depth => {}
                Flow::Exit(target) if target == depth => break,
                outer => return Ok(outer),
            }
        }

        Ok(Flow::Next)
    }

    fn sql(&mut self, sql: &Sql, destination: &Destination) -> Result<()> {
        let rows_max = match destination {
            Destination::Into { is_strict: true, .. } => 2,
            Destination::Into { .. } => 1,
            _ => u64::MAX,
        };
        let count = self.execute(sql, rows_max)?;

        if let tollgate_sql::Statement::Write(write) = &sql.prepared.statement
            && write.verb() == Verb::Truncate
        {
            return Ok(self.variables.set(self.program.row_count, Datum::Integer(0))?);
        }

        self.set_row_count(count)?;
        match (destination, count) {
            (Destination::Discard, _) => Ok(()),
            (Destination::Caller(index), _) => self.host.return_rows(*index, &self.cells),
            (Destination::Into { is_strict: true, .. }, 0) => fail("P0002", "query returned no rows"),
            (Destination::Into { .. }, 2..) => fail("P0003", "query returned more than one row"),
            (Destination::Into { row, .. }, _) => self.assign_first_row(row),
        }
    }

    fn set_row_count(&mut self, count: u64) -> Result<()> {
        self.variables.set(self.program.found, Datum::Boolean(count > 0))?;
        Ok(self.variables.set(self.program.row_count, Datum::Integer(count as i64))?)
    }

    fn execute(&mut self, sql: &Sql, rows_max: u64) -> Result<u64> {
        self.check(&sql.guards)?;
        self.fetch(&sql.prepared, rows_max)
    }

    fn fetch(&mut self, prepared: &Prepared, rows_max: u64) -> Result<u64> {
        self.spend(COSTLY_STEPS)?;
        self.cells.clear();
        // The budget no longer covers the buffer of an earlier result.
        self.cells.shrink_to(1_024);
        self.host.execute(self.variables, prepared, rows_max, &mut self.cells)
    }

    #[inline]
    fn check(&self, guards: &[Guard]) -> Result<()> {
        guards.iter().try_for_each(|Guard { shape, field, name }| match self.variables.get(*shape) {
            Datum::Integer(shape) if self.program.shapes[*shape as usize].contains(field) => Ok(()),
            Datum::Null => fail("55000", format!("cannot use {name}: the record is not assigned yet")),
            _ => {
                fail("0A000", format!("{name} is missing or has another type here; use one record per query"))
            }
        })
    }

    #[inline]
    fn holds(&mut self, condition: &Value) -> Result<bool> {
        let Source::Simple(expression) = &condition.source else {
            return Ok(matches!(self.value(condition)?, Datum::Boolean(true)));
        };
        self.check(&condition.guards)?;
        Ok(self.variables.holds(expression)?)
    }

    fn value(&mut self, value: &Value) -> Result<Datum> {
        self.check(&value.guards)?;
        let mut datum = match &value.source {
            Source::Simple(expression) => self.variables.evaluate(expression)?,
            Source::Query(query) if self.fetch(query, 2)? > 1 => {
                fail("21000", "query returned more than one row")?
            }
            Source::Query(_) => self.cells.pop().unwrap_or_default(),
        };

        self.cast(&value.casts, &mut datum)?;
        Ok(datum)
    }

    #[inline]
    fn cast(&mut self, casts: &[Function], datum: &mut Datum) -> Result<()> {
        for cast in casts {
            if !datum.is_null() {
                self.variables.budget().spend(datum.bytes())?;
                *datum = (cast.code)(std::slice::from_ref(datum), self.variables.budget())?;
            }
        }
        Ok(())
    }

    #[inline]
    fn convert(&mut self, target: &Target, datum: &mut Datum) -> Result<()> {
        self.cast(&target.casts, datum)?;
        if let Some((modifier, sql_type)) = target.modifier
            && !datum.is_null()
        {
            *datum = modifier.apply(datum, sql_type, Coercion::Assignment)?;
        }
        Ok(())
    }

    #[inline]
    fn assign(&mut self, target: &Target, mut datum: Datum) -> Result<()> {
        self.convert(target, &mut datum)?;
        if let Some(name) = &target.not_null
            && datum.is_null()
        {
            return fail("22004", format!("cannot assign NULL to variable {name}, which is NOT NULL"));
        }
        Ok(self.variables.set(target.slot, datum)?)
    }

    /// Moves a row into variables. They become NULL if `cells` is empty.
    fn assign_row(&mut self, row: &Row, cells: &mut [Datum]) -> Result<()> {
        for (position, target) in row.targets.iter().enumerate() {
            self.assign(target, cells.get_mut(position).map(std::mem::take).unwrap_or_default())?;
        }
        let Some((slot, shape)) = row.shape else { return Ok(()) };
        Ok(self.variables.set(slot, Datum::Integer(shape as i64))?)
    }

    fn assign_first_row(&mut self, row: &Row) -> Result<()> {
        let mut cells = std::mem::take(&mut self.cells);
        self.assign_row(row, &mut cells)?;
        self.cells = cells;
        Ok(())
    }

    fn assign_element(&mut self, array: &Target, index: &Value, value: &Value) -> Result<()> {
        let Datum::Integer(index) = self.value(index)? else {
            return fail("22004", "the array subscript in an assignment cannot be null");
        };

        let mut element = self.value(value)?;
        self.convert(array, &mut element)?;
        if index < 1 || self.variables.get(array.slot).elements().is_empty() && index > 1 {
            return fail("0A000", format!("an array cannot start at subscript {index}; start at 1"));
        }

        Ok(self.variables.set_element(array.slot, index as usize - 1, element)?)
    }

    /// Performs an assignment if it only appends an element to its target, and returns whether it did.
    #[inline]
    fn append_in_place(&mut self, target: &Target, value: &Value) -> Result<bool> {
        let Source::Simple(expression) = &value.source else { return Ok(false) };
        let is_plain = value.casts.is_empty() && target.casts.is_empty() && target.modifier.is_none();

        self.check(&value.guards)?;
        Ok(is_plain && self.variables.append_in_place(target.slot, expression)?)
    }

    /// Returns the text output of a value, or `None` for NULL.
    fn text(&mut self, value: &Value) -> Result<Option<String>> {
        let datum = self.value(value)?;
        self.variables.budget().spend(datum.bytes())?;
        let text = (!datum.is_null()).then(|| postgres::output(&datum, value.sql_type, &postgres::UTC));
        Ok(text.map(|text| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_string()))
    }

    fn raise(&mut self, raise: &Raise, statement: &Statement) -> Result<()> {
        self.spend(COSTLY_STEPS)?;
        let mut formatted = String::new();
        for (position, piece) in raise.format.iter().enumerate() {
            formatted += &piece[..piece.floor_char_boundary(TEXT_BYTES_MAX)];
            if let Some(argument) = raise.arguments.get(position) {
                formatted += self.text(argument)?.as_deref().unwrap_or("<NULL>");
            }
            formatted.truncate(formatted.floor_char_boundary(TEXT_BYTES_MAX));
        }

        let mut option =
            |position: usize| match raise.options[position].as_ref().map(|value| self.text(value)) {
                Some(Ok(None)) => fail("22004", "an option of RAISE cannot be null"),
                text => text.unwrap_or(Ok(None)),
            };
        let condition = option(0)?;
        let message = option(1)?;
        let detail = option(2)?;
        let hint = option(3)?;

        let condition =
            condition.as_deref().filter(|code| *code != "00000").unwrap_or(match raise.severity {
                "ERROR" => "P0001",
                "WARNING" => "01000",
                _ => "00000",
            });
        let Some(sqlstate) = conditions::sqlstate(condition) else {
            return fail("42704", format!("unknown condition {condition}; use a five-character SQLSTATE"));
        };

        let message =
            message.as_deref().unwrap_or(if raise.format.is_empty() { condition } else { &formatted });
        let context = Some(self.context(statement));
        let error =
            Diagnostic { detail, hint, context, ..Diagnostic::new(raise.severity, sqlstate, message) };

        match raise.severity {
            "ERROR" => return Err(Box::new(Exception { error, cause: Cause::Raised, notices: Vec::new() })),
            "DEBUG" | "LOG" => {}
            _ => self.host.notice(error),
        }

        Ok(())
    }
}
