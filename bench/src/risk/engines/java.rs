//! Engines that run in a Java machine of their own: their jars from Maven Central, their programs compiled
//! from the sources beside this file. What a payment is they learn from [`super::payments`].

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

/// The compiled programs of the engines.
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

    /// Runs a program on all payments; `text` is what the engine compiles.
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
        // One thread works, so that the collector that takes no other is the fastest.
        java.args(["-XX:+UseSerialGC", "-Xms2g", "-Xmx2g", "-cp", &self.classes.class_path]);
        java.arg(format!("peers.{class}")).arg(payments);
        java.args([task.payments.len().to_string(), seconds.to_string()]).arg(text_file);
        run(&mut java)?.lines().map(pass).collect()
    }
}

fn pass(line: &str) -> anyhow::Result<Pass> {
    let figures = || {
        let (payments_per_s, checksum) = line.split_once(' ')?;
        Some(Pass { payments_per_s: payments_per_s.parse().ok()?, checksum: checksum.parse().ok()? })
    };
    figures().with_context(|| format!("not a pass: {line:?}"))
}

/// Each as whole numbers of eight bytes: user, time and fields.
fn write_payments(path: &Path, payments: &[Payment]) -> std::io::Result<()> {
    let mut file = BufWriter::new(fs::File::create(path)?);
    for payment in payments {
        for number in [payment.user, payment.at_ms].iter().chain(&payment.fields) {
            file.write_all(&number.to_be_bytes())?;
        }
    }
    file.flush()
}

/// A class with a property for each field.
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
