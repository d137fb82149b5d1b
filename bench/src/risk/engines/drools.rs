//! The Drools contender. Its rules read precomputed window values; Drools' sliding windows are not measured.

use std::fmt::Write as _;

use super::{Engine, Pass, Task, java::Java, rules::Rule, workload::Workload};

const WORKLOADS: [Workload; 2] = [Workload::Rules(100), Workload::Rules(1_000)];

pub(in crate::risk) struct Drools {
    java: Java,
    version: String,
}

impl Drools {
    pub(in crate::risk) fn start() -> anyhow::Result<Drools> {
        let java = Java::compile()?;
        let version = format!("Drools {}, executable model", java.version_of("drools-engine")?);
        Ok(Drools { java, version })
    }
}

impl Engine for Drools {
    fn version(&self) -> &str {
        &self.version
    }

    fn workloads(&self) -> &[Workload] {
        &WORKLOADS
    }

    fn evaluate(&self, _workload: Workload, task: &Task, seconds: f64) -> anyhow::Result<Vec<Pass>> {
        self.java.run("DroolsRules", &drl(&task.rules), task, seconds)
    }
}

fn drl(rules: &[Rule]) -> String {
    let mut text = "package peers;\nglobal peers.Checksum checksum;\n".to_owned();
    for (rule, number) in rules.iter().zip(1..) {
        let constraints = rule.constraints();
        let _ = writeln!(
            text,
            "rule r{number} when $payment : Payment({constraints}) \
             then checksum.add($payment.getNumber(), {number}, 1); end"
        );
    }

    text
}
