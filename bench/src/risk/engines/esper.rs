//! The Esper contender: generates EPL statements for each workload.
//!
//! Esper's windows include the current payment and Tollgate's do not, so the statements subtract it.

use std::fmt::Write as _;

use super::{
    Engine, Pass, Task,
    java::Java,
    payments::{COLUMNS, WINDOWS, field_name},
    rules::Rule,
    workload::Workload,
};

const WORKLOADS: [Workload; 4] =
    [Workload::Windows, Workload::Rules(100), Workload::Rules(1_000), Workload::Decisions(100)];

pub(in crate::risk) struct Esper {
    java: Java,
    version: String,
}

impl Esper {
    pub(in crate::risk) fn start() -> anyhow::Result<Esper> {
        let java = Java::compile()?;
        let version = format!("Esper {}", java.version_of("esper-runtime")?);
        Ok(Esper { java, version })
    }
}

impl Engine for Esper {
    fn version(&self) -> &str {
        &self.version
    }

    fn workloads(&self) -> &[Workload] {
        &WORKLOADS
    }

    fn evaluate(&self, workload: Workload, task: &Task, seconds: f64) -> anyhow::Result<Vec<Pass>> {
        let epl = match workload {
            Workload::Windows => windows(),
            Workload::Rules(_) => rules("Payment", &task.rules),
            Workload::Decisions(_) => table_of_windows() + &rules("Enriched", &task.rules),
        };
        self.java.run("EsperStatements", &epl, task, seconds)
    }
}

/// Returns one statement per window, grouped by user. This was the fastest of several formulations.
fn windows() -> String {
    let mut text = String::new();
    for (window, (_, width_ms)) in WINDOWS.iter().enumerate() {
        let _ = writeln!(
            text,
            "@name('window {}') select number, count(*) - 1, sum(amount) - amount \
             from Payment#ext_timed(at, {width_ms} milliseconds) group by user;",
            2 * window + 1
        );
    }

    text
}

fn rules(event: &str, rules: &[Rule]) -> String {
    let mut text = String::new();
    for (rule, number) in rules.iter().zip(1..) {
        let constraints = rule.constraints();
        let _ = writeln!(text, "@name('rule {number}') select number from {event}({constraints});");
    }
    text
}

/// Returns statements that maintain a table with one row of window aggregates per user. Priorities ensure
/// that the row is updated before the payment is joined with it.
fn table_of_windows() -> String {
    let mut columns = String::new();
    let mut statements = String::new();
    let mut values = String::new();
    for (window, (_, width_ms)) in WINDOWS.iter().enumerate() {
        let field = COLUMNS.len() + 2 * window;
        let count = field_name(field);
        let sum = field_name(field + 1);
        let _ = write!(columns, ", {count} count(*), {sum} sum(long)");
        let _ = writeln!(
            statements,
            "@Priority(2) into table Windows select count(*) as {count}, sum(amount) as {sum} \
             from Payment#ext_timed(at, {width_ms} milliseconds) group by user;"
        );

        let _ =
            write!(values, ", Windows[user].{count} - 1 as {count}, Windows[user].{sum} - amount as {sum}");
    }

    let event_columns = COLUMNS.join(", ");
    format!(
        "@public create table Windows(user long primary key{columns});\n{statements}\
         @Priority(1) insert into Enriched select number, {event_columns}{values} from Payment;\n"
    )
}
