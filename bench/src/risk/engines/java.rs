//! Compiles the Java rule engine drivers in `java/` and runs each in a separate JVM. The `Payment` class is
//! generated from the fields defined in the `payments` module.

use std::{
    fmt::Write as _,
    fs,
    io::{BufWriter, Write as _},
    path::Path,
    process::Command,
};

use anyhow::Context as _;

use super::{
    Pass, Task,
    payments::{FIELDS, Payment, field_name},
};
use crate::{contenders::process::run, java::Classes};

const POM: &str = include_str!("java/pom.xml");
const SOURCES: [(&str, &str); 4] = [
    ("Checksum.java", include_str!("java/Checksum.java")),
    ("Passes.java", include_str!("java/Passes.java")),
    ("DroolsRules.java", include_str!("java/DroolsRules.java")),
    ("EsperStatements.java", include_str!("java/EsperStatements.java")),
];

/// The compiled rule engine drivers.
pub(super) struct Java {
    classes: Classes,
}

impl Java {
    pub(super) fn compile() -> anyhow::Result<Java> {
        let payment_class = payment_class();
        let sources = [&SOURCES[..], &[("Payment.java", payment_class.as_str())]].concat();
        Ok(Java { classes: Classes::compile("engines", POM, &sources)? })
    }

    pub(super) fn version_of(&self, jar: &str) -> anyhow::Result<String> {
        self.classes.version_of(jar)
    }

    /// Runs the driver `class` over all payments. `text` is the DRL or EPL source.
    pub(super) fn run(
        &self,
        class: &str,
        text: &str,
        task: &Task,
        seconds: f64,
    ) -> anyhow::Result<Vec<Pass>> {
        let payments = self.classes.directory.path().join("payments");
        write_payments(&payments, &task.payments).context("writing the payments")?;
        let text_file = self.classes.directory.path().join("text");
        fs::write(&text_file, text)?;

        let mut java = Command::new("java");
        // The serial collector is the fastest for this single-threaded workload.
        java.args(["-XX:+UseSerialGC", "-Xms2g", "-Xmx2g", "-cp", &self.classes.class_path]);
        java.arg(format!("peers.{class}")).arg(payments);
        java.args([task.payments.len().to_string(), seconds.to_string()]).arg(text_file);
        run(&mut java)?.lines().map(parse_pass).collect()
    }
}

fn parse_pass(line: &str) -> anyhow::Result<Pass> {
    let parse = || {
        let (payments_per_s, checksum) = line.split_once(' ')?;
        Some(Pass { payments_per_s: payments_per_s.parse().ok()?, checksum: checksum.parse().ok()? })
    };
    parse().with_context(|| format!("expected a rate and a checksum, found {line:?}"))
}

/// Writes the user, time and fields of each payment as big-endian 64-bit integers.
fn write_payments(path: &Path, payments: &[Payment]) -> std::io::Result<()> {
    let mut file = BufWriter::new(fs::File::create(path)?);
    for payment in payments {
        for number in [payment.user, payment.at_ms].iter().chain(&payment.fields) {
            file.write_all(&number.to_be_bytes())?;
        }
    }
    file.flush()
}

/// Generates the Java source of the `Payment` class, with one property per field.
fn payment_class() -> String {
    let names: Vec<String> =
        ["user".to_owned(), "at".to_owned()].into_iter().chain((0..FIELDS).map(field_name)).collect();
    let mut properties = String::new();
    let mut reads = String::new();

    for name in &names {
        let (first, rest) = name.split_at(1);
        let getter = format!("get{}{rest}", first.to_uppercase());
        let _ = writeln!(properties, "private final long {name};");
        let _ = writeln!(properties, "public long {getter}() {{ return {name}; }}");
        let _ = writeln!(reads, "{name} = input.readLong();");
    }

    format!(
        "package peers;\npublic final class Payment {{\nprivate final long number;\n\
         public long getNumber() {{ return number; }}\n{properties}\
         Payment(long number, java.io.DataInput input) throws java.io.IOException {{\n\
         this.number = number;\n{reads}}}\n}}\n"
    )
}
