//! Differential tests against the `cel` crate. For random standard CEL expressions, both implementations must
//! return the same value, with an error in `cel` corresponding to unknown in Tollgate. The generator avoids
//! the intentional differences.

use super::support::{NOW, Policy, SECOND, World};
use crate::Truth;
use cel::{Context, Env, extensions};
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc};
use tollgate_schema::value::Value;

const DDL: &str = "CREATE TABLE events (user_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, i BIGINT NOT NULL,
    j BIGINT NOT NULL, x FLOAT NOT NULL, y FLOAT NOT NULL, s VARCHAR(20) NOT NULL, t VARCHAR(20) NOT NULL);";

/// A generator of well-typed expressions. It never mixes integers and floats in arithmetic, which standard
/// CEL rejects.
struct Generator(SmallRng);

impl Generator {
    fn one_of(&mut self, texts: &[&str]) -> String {
        (*texts.choose(&mut self.0).unwrap()).to_owned()
    }

    /// Parenthesizes half of all operations, so that the rest exercise operator precedence.
    fn operation(&mut self, text: String) -> String {
        if self.0.random() { format!("({text})") } else { text }
    }

    /// Returns an integer expression that is exact as a FLOAT. Tollgate compares larger integers exactly,
    /// whereas `cel` rounds them.
    fn small(&mut self) -> String {
        self.one_of(&["size(s)", "0", "1", "(-2)", "3", "t.size()"])
    }

    fn integer(&mut self, depth: u32) -> String {
        if depth == 0 {
            let leaves =
                ["i", "j", "i", "j", "0", "1", "2", "7", "(-3)", "9223372036854775807", "0x1F", "-i"];
            return self.one_of(&leaves);
        }

        let depth = depth - 1;
        match self.0.random_range(0..15) {
            0..5 => {
                let operator = self.one_of(&["+", "-", "*", "/", "%"]);
                let text = format!("{} {operator} {}", self.integer(depth), self.integer(depth));
                self.operation(text)
            }
            5 => format!("-({})", self.integer(depth)),
            6 => format!("size({})", self.text(depth)),
            7 => format!("{}.indexOf({})", self.text(depth), self.text(depth)),
            8 => format!("{}.lastIndexOf({})", self.text(depth), self.text(depth)),
            9 => format!("int({})", self.float(depth)),
            // Avoid arbitrary strings, because only Tollgate accepts whitespace around a number.
            10 => format!("int(string({}))", self.integer(depth)),
            11 => format!("({} ? {} : {})", self.boolean(depth), self.integer(depth), self.integer(depth)),
            12 => {
                let function = self.one_of(&["least", "greatest"]);
                format!("math.{function}({}, {})", self.integer(depth), self.integer(depth))
            }
            13 => format!("math.{}({})", self.one_of(&["abs", "sign"]), self.integer(depth)),
            _ => format!("{}.size()", self.events()),
        }
    }

    /// Returns a float expression. Literals are wrapped in `double()` because Tollgate would treat them as
    /// decimals. Divisors are nonzero because Tollgate has no infinity.
    fn float(&mut self, depth: u32) -> String {
        if depth == 0 {
            return self.one_of(&["x", "y", "double(0.1)", "double(2.5)", "double(-7)", "double(\"1e3\")"]);
        }

        let depth = depth - 1;
        match self.0.random_range(0..9) {
            0..3 => {
                let operator = self.one_of(&["+", "-", "*"]);
                let text = format!("{} {operator} {}", self.float(depth), self.float(depth));
                self.operation(text)
            }
            3 => format!("{} / {}", self.float(depth), self.one_of(&["double(0.3)", "double(-4)"])),
            4 => format!("-({})", self.float(depth)),
            5 => format!("double({})", self.integer(depth)),
            6 => format!("({} ? {} : {})", self.boolean(depth), self.float(depth), self.float(depth)),
            7 => {
                let function = self.one_of(&["abs", "sign", "floor", "ceil", "round", "trunc"]);
                format!("math.{function}({})", self.float(depth))
            }
            _ => format!("math.least({}, {})", self.float(depth), self.float(depth)),
        }
    }

    fn text(&mut self, depth: u32) -> String {
        if depth == 0 {
            return self.one_of(&[
                "s",
                "t",
                "s",
                "t",
                "\"\"",
                "'a'",
                "\"é\"",
                "\"A-a\"",
                r#""\u00e9\n""#,
                r"r'\a'",
            ]);
        }

        let depth = depth - 1;
        match self.0.random_range(0..9) {
            0 | 1 => format!("({} + {})", self.text(depth), self.text(depth)),
            2 => {
                let function = self.one_of(&["lowerAscii", "upperAscii", "trim", "reverse"]);
                format!("{}.{function}()", self.text(depth))
            }
            3 => format!("{}.replace({}, {})", self.text(depth), self.text(depth), self.text(depth)),
            4 => format!("{}.substring({})", self.text(depth), self.integer(depth)),
            5 => format!("{}.substring({}, {})", self.text(depth), self.small(), self.integer(depth)),
            6 => format!("{}.charAt({})", self.text(depth), self.integer(depth)),
            // Avoid floats, which the implementations format differently.
            7 => {
                format!("string({})", if self.0.random() { self.integer(depth) } else { self.boolean(depth) })
            }
            _ => format!("({} ? {} : {})", self.boolean(depth), self.text(depth), self.text(depth)),
        }
    }

    fn boolean(&mut self, depth: u32) -> String {
        let comparison = self.one_of(&["==", "!=", "<", "<=", ">", ">="]);
        if depth == 0 {
            return match self.0.random_range(0..6) {
                0 => self.one_of(&["true", "false"]),
                1 => format!("i {comparison} {}", self.integer(0)),
                2 => format!("x {comparison} {}", self.float(0)),
                3 => format!("s {comparison} {}", self.text(0)),
                4 => format!("{} {comparison} x", self.small()),
                _ => self.one_of(&["i in [1, 2, -3]", "s in ['a', \"é\", '']", "j in [0]", "!(t in ['a'])"]),
            };
        }

        let depth = depth - 1;
        match self.0.random_range(0..14) {
            0..6 => {
                let operator = self.one_of(&["&&", "||"]);
                let text = format!("{} {operator} {}", self.boolean(depth), self.boolean(depth));
                self.operation(text)
            }
            6 => format!("!({})", self.boolean(depth)),
            7 => format!("({} ? {} : {})", self.boolean(depth), self.boolean(depth), self.boolean(depth)),
            8 => format!("{} {comparison} {}", self.integer(depth), self.integer(depth)),
            9 => format!("{} {comparison} {}", self.float(depth), self.float(depth)),
            10 => format!("{} {comparison} {}", self.text(depth), self.text(depth)),
            11 => {
                let function = self.one_of(&["contains", "startsWith", "endsWith"]);
                let not = self.one_of(&["", "!"]);
                format!("{not}{}.{function}({})", self.text(depth), self.text(depth))
            }
            12 => format!(
                "{}.matches({})",
                self.text(depth),
                self.one_of(&["'^a'", "'[A-Z]'", "r'\\w$'", "'é|b'"])
            ),
            _ => {
                let function = self.one_of(&["exists", "all", "exists_one"]);
                format!("{}.{function}(p, {})", self.events(), self.row_condition())
            }
        }
    }

    /// Returns an expression for earlier events, which are a history in Tollgate and a list in `cel`.
    fn events(&mut self) -> String {
        match self.0.random_range(0..3) {
            0 => "user.events".to_owned(),
            1 => format!("user.events.filter(p, {})", self.row_condition()),
            _ => format!("user.events.filter(p, {}).filter(q, q.i != j)", self.row_condition()),
        }
    }

    /// Returns a row condition that is never unknown, because Tollgate would skip a row where `cel` fails.
    fn row_condition(&mut self) -> String {
        let comparison = self.one_of(&["==", "!=", "<", "<=", ">", ">="]);
        match self.0.random_range(0..6) {
            0 => format!("p.i {comparison} {}", self.integer(0)),
            1 => format!("p.s {comparison} {}", self.text(0)),
            2 => format!("p.x {comparison} {}", self.float(0)),
            3 => format!("p.s.startsWith({})", self.text(0)),
            4 => format!("p.i {comparison} i && p.s != t"),
            _ => format!("!(p.i in [1, 2]) || p.x {comparison} 0.5"),
        }
    }
}

/// An event, which is passed to `cel` as an object.
#[derive(Clone, Debug, Serialize)]
struct Event {
    i: i64,
    j: i64,
    x: f64,
    y: f64,
    s: &'static str,
    t: &'static str,
}

impl Event {
    fn new(random: &mut SmallRng) -> Event {
        // Avoid `i64::MIN`, which represents NULL in a table.
        let integers = [0, 1, 2, 3, -3, 7, 12, i64::MAX, -i64::MAX];
        let floats = [0.0, 0.5, 1.0, -2.5, 3.0, 0.1, 1e6];
        let texts = ["", "a", "A-a", "é", " b ", "12", "Zaé"];
        let [i, j] = [(); 2].map(|()| *integers.choose(random).unwrap());
        let [x, y] = [(); 2].map(|()| *floats.choose(random).unwrap());
        let [s, t] = [(); 2].map(|()| *texts.choose(random).unwrap());
        Event { i, j, x, y, s, t }
    }

    fn columns(&self, at_us: i64) -> [(&'static str, Value); 7] {
        [
            ("at", Value::Timestamp(at_us)),
            ("i", Value::BigInt(self.i)),
            ("j", Value::BigInt(self.j)),
            ("x", Value::Float(self.x)),
            ("y", Value::Float(self.y)),
            ("s", Value::from(self.s)),
            ("t", Value::from(self.t)),
        ]
    }

    /// Builds a `cel` context with the event's fields as variables and `earlier` as `user.events`.
    fn context(&self, env: &Arc<Env>, earlier: &[Event]) -> Context<'static, 'static> {
        let mut context = Context::with_env(env.clone());
        context.add_variable("i", self.i).unwrap();
        context.add_variable("j", self.j).unwrap();
        context.add_variable("x", self.x).unwrap();
        context.add_variable("y", self.y).unwrap();
        context.add_variable("s", self.s).unwrap();
        context.add_variable("t", self.t).unwrap();
        context.add_variable("user", BTreeMap::from([("events", earlier)])).unwrap();
        context
    }
}

fn is_same(value: &Value, expected: &cel::Value) -> bool {
    match (value, expected) {
        (Value::TinyInt(boolean), cel::Value::Bool(expected)) => (*boolean == 1) == *expected,
        (Value::BigInt(number), cel::Value::Int(expected)) => number == expected,
        (Value::Float(number), cel::Value::Float(expected)) => number == expected,
        (Value::Varchar(text), cel::Value::String(expected)) => *text == **expected,
        _ => false,
    }
}

#[test]
fn random_expressions_match_cel_crate() {
    const EXPRESSIONS: usize = 150;
    const ROUNDS: u64 = 20;
    const EVENTS: usize = 12;

    let policy = Policy::new(DDL, "events", &[]).entity("user", None, &[("events", "events", "at")]);
    let mut env = Env::stdlib();
    env.add_extension(extensions::strings).unwrap();
    env.add_extension(extensions::math).unwrap();

    let env = Arc::new(env);
    let mut values = 0;
    let mut errors = 0;
    for round in 0..ROUNDS {
        let mut generator = Generator(SmallRng::seed_from_u64(round));
        let mut compiler = policy.compiler();
        let expressions: Vec<_> = (0..EXPRESSIONS)
            .map(|number| {
                let depth = generator.0.random_range(0..4);
                let text = match number % 5 {
                    0 => generator.integer(depth),
                    1 => generator.float(depth),
                    2 => generator.text(depth),
                    _ => generator.boolean(depth),
                };

                let id = compiler.value(&text).unwrap_or_else(|error| panic!("{text}: {error}"));
                let condition = (number % 5 > 2).then(|| compiler.condition(&text).unwrap());
                let expected = env.compile(&text).unwrap_or_else(|error| panic!("{text}: {error}"));
                (text, id, condition, expected)
            })
            .collect();

        let program = compiler.finish();
        for _ in 0..EVENTS {
            let event = Event::new(&mut generator.0);
            let earlier: Vec<Event> =
                (0..generator.0.random_range(0..4)).map(|_| Event::new(&mut generator.0)).collect();
            let mut world: World = policy.world();

            for (at, earlier) in (NOW - SECOND..).zip(&earlier) {
                world.add(0, 0, at, policy.row("events", &earlier.columns(at)));
            }

            let context = event.context(&env, &earlier);
            let fields = policy.event(&event.columns(NOW));
            let seen = program.observe(&fields, NOW, &world);
            let results = program.evaluate(&fields, NOW, &seen);

            for (text, id, condition, expected) in &expressions {
                let found = program.value(*id, &fields, NOW, &seen);
                let expected = expected.execute(&context);
                let is_same = match (&found, &expected) {
                    (Ok(found), Ok(expected)) => is_same(found, expected),
                    (found, expected) => found.is_err() && expected.is_err(),
                };
                assert!(
                    is_same,
                    "{text} is {found:?}, expected {expected:?}, for {event:?} after {earlier:?}"
                );

                if let Some(condition) = condition {
                    let boolean = match &expected {
                        Ok(cel::Value::Bool(true)) => Truth::Yes,
                        Ok(_) => Truth::No,
                        Err(_) => Truth::Unknown,
                    };
                    assert_eq!(results.holds(*condition), boolean, "{text} of {event:?} after {earlier:?}");
                }

                if expected.is_ok() { values += 1 } else { errors += 1 }
            }
        }
    }

    assert!(values > 10_000 && errors > 1_000, "{values} values, {errors} errors");
}
