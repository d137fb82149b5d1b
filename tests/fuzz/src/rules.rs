//! Fuzz targets for rule expressions and packs. Inputs that compile are also evaluated.

use crate::{ACCEPTED, Decoder, text};
use std::{ops::RangeInclusive, sync::OnceLock};
use tollgate_cel::{
    Compiler, Entity, EventHistory, ExpressionError, ExpressionId, Names, Observations, Program, RuleInputs,
    Truth, Variable,
};
use tollgate_registry::{Registry, registry::check_pack, testing::Database};
use tollgate_schema::{
    catalog::{Catalog, PackDef},
    ddl, record,
    row::{RowBuf, RowRef},
    types::Type,
    value::{Decimal, Value},
};

/// 2026-03-02 10:00:00, a Monday.
const NOW_US: i64 = 1_772_445_600_000_000;

const TABLES: &str = "
    CREATE TABLE accounts (account_id BIGINT NOT NULL, level TINYINT DEFAULT 1 NOT NULL, opened_at TIMESTAMP,
        name VARCHAR(20), PRIMARY KEY (account_id));
    CREATE TABLE payments (account_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, cents INTEGER, amount DECIMAL,
        rate FLOAT, country VARCHAR(2), merchant VARCHAR(200), token VARBINARY(20));
";

/// Rule inputs for one account and its payment history.
struct Fixture {
    catalog: Catalog,
    account: RowBuf,
    /// Timestamps and rows, oldest first.
    payments: Vec<(i64, RowBuf)>,
}

impl Fixture {
    fn new() -> Fixture {
        let catalog = ddl::parse(TABLES).expect("valid schema");
        let row = |table: &str, values: &[Value]| {
            let table = catalog.table(catalog.find(table).expect("valid table"));
            let mut row = RowBuf::default();
            record::encode_row(table, values, NOW_US, &mut row.fixed, &mut row.tail).expect("valid row");
            row
        };

        let opened = Value::Timestamp(NOW_US - 3_600_000_000);
        let account = row("accounts", &[Value::BigInt(1), Value::TinyInt(2), opened, Value::from("Ann")]);
        let payments = (0..6)
            .map(|number| {
                let at = NOW_US - 600_000_000 * (6 - number);
                let mut values = event(number);
                values[1] = Value::Timestamp(at);
                (at, row("payments", &values))
            })
            .collect();

        Fixture { catalog, account, payments }
    }

    fn compiler(&self) -> Compiler<'_> {
        let [accounts, payments] =
            ["accounts", "payments"].map(|name| self.catalog.find(name).expect("the table exists"));
        let variables = self.catalog.table(payments).columns.iter().map(|column| Variable {
            name: column.name.to_ascii_lowercase(),
            column_type: column.column_type,
            nullable: column.nullable,
        });

        let history = EventHistory { name: "payments".to_string(), table: payments, time: 1 };
        let account = Entity {
            name: "account".to_string(),
            row: Some(accounts),
            histories: vec![history],
            ledgers: Vec::new(),
        };

        Compiler::new(Names {
            catalog: &self.catalog,
            variables: variables.collect(),
            entities: vec![account],
            lists: vec!["blocked".to_string()],
            files: &[],
        })
    }
}

impl RuleInputs for Fixture {
    fn is_known(&self, _: usize) -> bool {
        true
    }

    fn row(&self, _: usize) -> Option<RowRef<'_>> {
        Some(self.account.as_ref())
    }

    fn visit_history<'a>(
        &'a self,
        _: usize,
        _: usize,
        times: RangeInclusive<i64>,
        visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        let until = self.payments.partition_point(|(at, _)| at <= times.end());
        self.payments[..until].iter().rev().map(|(_, row)| row.as_ref()).all(visit);
    }

    fn is_listed(&self, _: usize, value: &Value) -> bool {
        *value == Value::from("shop")
    }
}

/// Returns a sample payment. The samples include boundary values and NULLs.
fn event(number: i64) -> Vec<Value> {
    let or_null = |index: i64, value: Value| if number % 6 == index { Value::Null } else { value };
    let cents = [0, 1, -1, i32::MAX, i32::MIN + 1, 250];
    vec![
        Value::BigInt(1),
        Value::Timestamp(NOW_US),
        or_null(1, Value::Integer(cents[number as usize % 6])),
        or_null(2, Value::Decimal(Decimal::new(number * 1_000_003, 3))),
        or_null(3, Value::Float(number as f64 * 1e307)),
        or_null(4, Value::from(["AT", "DE", "", "é"][number as usize % 4])),
        or_null(
            0,
            Value::from(["shop", "Sh\u{1F600}p 12.5", "10.1.2.3", "a@b.example"][number as usize % 4]),
        ),
        or_null(5, Value::Varbinary(vec![0, 255, 65])),
    ]
}

pub(super) const EXPRESSION: Decoder = Decoder {
    name: "rule_text",
    target: expression,
    seeds: || {
        let texts = [
            "account.payments.within(\"30m\").filter(p, p.cents > 5).map(p, p.merchant).distinct().size() \
             >= 2",
            "cents > 5 && (country in [\"AT\", \"DE\"] || merchant in lists.blocked) && !given(rate)",
            "amount * 3 > account.payments.recent(3).map(p, p.amount).avg() ? \"high\" : \"low\" + \
             string(cents)",
            "merchant.lowerAscii().matches(\"^s[a-z]+\\\\d?$\") || merchant.substring(0, 1).trim().size() \
             == 1",
            "now - account.opened_at < duration(\"90m\") && now.getHours(\"Europe/Vienna\") in [10, 11]",
            "math.greatest(rate, -amount, cents % 7 / 2) < 1.5e3 && account.payments.exists(p, p.at == now)",
            "account.payments.all(p, account.payments.exists(q, q.country == p.country && q.token != \
             b'\\x00'))",
            "it has {account.payments.last().cents} cents, {{so}} {string(amount)}",
        ];

        texts.map(|text| text.as_bytes().to_vec()).to_vec()
    },
    dictionary: &[
        b"cents",
        b"amount",
        b"rate",
        b"country",
        b"merchant",
        b"token",
        b"at",
        b"now",
        b"account.level",
        b"account.payments",
        b".payments.map(p, p.rate).sum()",
        b".exists(q, q.cents == p.cents)",
        b".trim()",
        b".session(\"1h\")",
        b".replace(\"\", merchant)",
        b".matches(\"(\\\\w{9}){9}\")",
        b"duration(\"9999999h\")",
        b"timestamp(\"9999-12-31T23:59:59Z\")",
        b"int(",
        b"double(",
        b"string(",
        b"-9223372036854775808",
        b"9223372036854775807",
        b"99999999999999999999999999.999999999999",
        b"1e308",
        b" / 0",
        b" % -1",
        b" && ",
        b" || ",
        b" ? ",
        b" : ",
        b"!",
        b"-",
        b"((((",
        b")",
        b"[",
        b"{",
        b"}",
        b"'''",
        b"\\u00e9",
        b"\xf0\x9f\x98\x80",
        b"//",
        b"\n",
    ],
    memory_base_bytes: 8 << 20,
    memory_per_input_byte: 4096,
};

/// Compiles the input as a condition, a value, a template and a definition, and evaluates it on sample
/// events.
fn expression(bytes: &[u8]) -> String {
    static FIXTURE: OnceLock<Fixture> = OnceLock::new();

    let fixture = FIXTURE.get_or_init(Fixture::new);
    let text = text(bytes);

    let mut compiler = fixture.compiler();
    let condition = compiler.condition(&text);
    let value = compiler.value(&text);
    let template = compiler.template(&text);
    let doubled = compiler.define("it", &text).and_then(|()| compiler.value("it + it"));

    let error_of = |result: &Result<ExpressionId, ExpressionError>| {
        let error = result.as_ref().err()?;
        assert!(text.is_char_boundary(error.at), "byte {} of {text:?}: {error}", error.at);
        Some(error.to_string())
    };

    let outcome = match (error_of(&condition), error_of(&value), error_of(&template)) {
        (Some(_), Some(error), Some(other)) => {
            if text.contains('{') {
                other
            } else {
                error
            }
        }
        _ => ACCEPTED.to_string(),
    };

    let program = compiler.finish();
    for number in 0..6 {
        let event = event(number);
        let observations = program.observe(&event, NOW_US, fixture);
        let mut encoded = Vec::new();
        observations.encode(&mut encoded);
        assert_eq!(
            Observations::decode(&program, &encoded).as_ref(),
            Ok(&observations),
            "observations must round-trip"
        );

        evaluate(
            &program,
            &event,
            &observations,
            condition.as_ref().ok(),
            &[value.as_ref(), doubled.as_ref()],
        );
        if let Ok(template) = template {
            program.text(template, &event, NOW_US, &observations);
        }
    }

    outcome
}

fn evaluate(
    program: &Program,
    event: &[Value],
    observations: &Observations,
    condition: Option<&ExpressionId>,
    values: &[Result<&ExpressionId, &ExpressionError>],
) {
    for value in values.iter().flatten() {
        let _ = program.value(**value, event, NOW_US, observations);
    }

    let Some(condition) = condition else { return };
    let holds = program.holds(*condition, event, NOW_US, observations);
    let evaluation = program.evaluate(event, NOW_US, observations);
    assert_eq!(evaluation.holds(*condition), holds, "batch and individual evaluation must agree");
    assert_eq!(evaluation.hits().count(), usize::from(holds == Truth::Yes));
    program.explain(*condition, event, NOW_US, observations);
}

/// Prefix of a line that names a file. The file's contents follow that line.
const FILE_MARKER: &str = "==> ";

pub(super) const PACK: Decoder = Decoder {
    name: "rule_pack",
    target: pack,
    seeds: || {
        macro_rules! pack {
            ($directory:literal, $($file:literal),*) => {
                [$([FILE_MARKER, $file, "\n", include_str!(concat!("../../../procedures/packs/", $directory, "/", $file))]),*]
                    .concat()
                    .concat()
            };
        }

        let small = "==> schema.sql\nCREATE TABLE things (owner_id BIGINT NOT NULL, at TIMESTAMP NOT NULL,\n\
            size BIGINT, action VARCHAR(8) NOT NULL, severity VARCHAR(8));\nPARTITION TABLE things ON COLUMN owner_id;\n\
            CREATE INDEX things_of_owner ON things (owner_id, at);\n\
            ==> things.toml\npolicy = \"things\"\nprocedure = \"JudgeThing\"\n\
            event = { table = \"things\", time = \"at\", history = \"things\" }\n\
            entities = { owner = \"owner_id\" }\notherwise = { action = \"PASS\" }\n\
            [let]\npast = 'owner.things.within(\"1h\")'\n\
            [[rule]]\nname = \"many\"\nwhen = 'past.size() > 1 && size > 5'\naction = \"STOP\"\n\
            severity = 'size > 9 ? \"high\" : \"low\"'\nreason = '{past.size()} things'\n";

        let packs = [
            small.to_string(),
            pack!("payments", "amount.csv", "assess.toml", "levels.toml", "schema.sql", "transactions.toml"),
            pack!("bonus", "claims.toml", "schema.sql", "withdrawals.toml"),
        ];
        packs.map(String::into_bytes).to_vec()
    },
    dictionary: &[
        b"==> ",
        b"\n[[rule]]\nname = \"other\"\nwhen = 'true'\naction = \"STOP\"\n",
        b"\n[[table]]\nname = \"t\"\nfile = \"amount.csv\"\n",
        b"\n[score]\nvalue = \"points\"\n",
        b"points = 9223372036854775807\n",
        b"coverage = -1\n",
        b"\"decision.score\"",
        b"\"decision.action\"",
        b"read = \"strict\"",
        b"row = \"things\"",
        b"size",
        b"owner",
        b"'",
        b"\"",
        b"{",
        b"}",
        b"[",
        b"]",
        b"=",
        b"\n",
        b"NOT NULL",
        b"VARCHAR(1)",
        b"> 5",
        b",",
        b"\xff",
    ],
    memory_base_bytes: 64 << 20,
    memory_per_input_byte: 4096,
};

/// Validates a pack as a deployment would, and sends two events to each of its policies.
fn pack(bytes: &[u8]) -> String {
    let text = text(bytes);
    let files = text.split(FILE_MARKER).skip(1).filter_map(|file| file.split_once('\n'));
    let files = files.map(|(name, text)| (name.trim().to_string(), text.to_string()));
    let pack = PackDef { name: "fuzzed".to_string(), files: files.collect() };
    let (registry, _) = match check_pack(&Registry::new(), &pack) {
        Ok(checked) => checked,
        Err(errors) => return errors.first().map(ToString::to_string).expect("at least one error"),
    };

    let policies = registry.named().filter(|registered| registered.policy.is_some());
    let calls = policies.map(|registered| {
        let parameters = &registered.procedure.parameters;
        (
            registered.procedure.name.clone(),
            parameters.iter().map(|parameter| sample_value(parameter.column_type)).collect(),
        )
    });
    let calls: Vec<(String, Vec<Value>)> = calls.collect();
    let mut database = Database::new(registry);

    for _ in 0..2 {
        for (procedure, event) in &calls {
            // The event may violate a table constraint, so errors are ignored.
            let _ = database.call(procedure, event.clone());
            database.now_us += 1_000_000;
        }
    }

    ACCEPTED.to_string()
}

fn sample_value(column_type: Type) -> Value {
    match column_type {
        Type::Varchar { .. } => Value::from("a"),
        Type::Varbinary { .. } => Value::Varbinary(vec![1]),
        Type::Timestamp => Value::Timestamp(NOW_US),
        Type::Float => Value::Float(7.5),
        Type::Decimal => Value::Decimal(Decimal::new(75, 1)),
        _ => Value::TinyInt(7),
    }
}
