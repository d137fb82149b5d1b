//! The diagnostic log on standard error, as text or as JSON lines. Card numbers are redacted.

use super::output::{escape_json, log_fields, print_error};
use anyhow::Result;
use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::{self, IsTerminal, Write},
    panic::PanicHookInfo,
    sync::atomic::{AtomicBool, Ordering},
};
use tollgate_config::LogFormat;
use tollgate_schema::redact;
use tollgate_sys::logging::{self, Stderr};
use tracing_subscriber::EnvFilter;

/// The target of panics and fatal errors, which `RUST_LOG` cannot disable.
const FAILURE: &str = "tollgate::failure";

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Starts logging at `level`, unless `RUST_LOG` overrides it. If a caller of `tollgate::main` has already
/// installed a subscriber, that one stays in effect.
pub(super) fn start_logging(level: &str, format: LogFormat) -> Result<()> {
    logging::start()?;
    // object_store logs every retry, whereas its callers report a persistent failure at a limited rate.
    let default = |_| EnvFilter::new(format!("object_store=off,{level}"));
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(default);
    let builder = tracing_subscriber::fmt().with_env_filter(filter.add_directive(FAILURE.parse()?));

    match format {
        LogFormat::Text => {
            let builder = builder.with_writer(|| TextWriter).fmt_fields(log_fields());
            let _ = builder.with_ansi(io::stderr().is_terminal()).try_init();
        }
        LogFormat::Json => {
            if builder.with_writer(|| JsonWriter).json().flatten_event(true).try_init().is_ok() {
                IS_JSON.store(true, Ordering::Relaxed);
                std::panic::set_hook(Box::new(log_panic));
            }
        }
    }

    Ok(())
}

/// Reports the error that ends the process.
pub(super) fn report_fatal(error: &anyhow::Error) {
    if IS_JSON.load(Ordering::Relaxed) {
        tracing::error!(target: FAILURE, "{error:#}");
    } else {
        print_error(&format!("{error:#}"));
    }
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let trace = Backtrace::capture();
    let backtrace = (trace.status() == BacktraceStatus::Captured).then(|| trace.to_string());
    tracing::error!(target: FAILURE, thread = thread.name(), backtrace, "{panic}");
}

/// A writer of whole text lines.
struct TextWriter;

impl Write for TextWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        Stderr.write_all(&redact::bytes(line))?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A writer of whole JSON lines that escapes the invisible characters that JSON allows in strings.
struct JsonWriter;

impl Write for JsonWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let escaped = escape_json(String::from_utf8_lossy(line).trim_end()) + "\n";
        let mut redacted = escaped.clone().into_bytes();
        for number in redact::card_numbers(escaped.as_bytes()) {
            // A numeric field is never a client's text, and must remain a valid number.
            let before = escaped[..number.start].trim_end_matches('-');
            if !before.ends_with("\":") || before.ends_with("\\\":") {
                redact::mask(&mut redacted[number]);
            }
        }

        Stderr.write_all(&redacted)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{env, process::Command};

    /// The subscriber and the panic hook are global, so the test runs itself in a child process.
    #[test]
    fn panic_is_one_json_line() {
        if env::var_os("PANIC_IN_CHILD").is_some() {
            let _flush = logging::FlushOnDrop;
            start_logging("off", LogFormat::Json).unwrap();
            panic!("two\nlines\u{2028}");
        }

        let mut child = Command::new(env::current_exe().unwrap());
        child.arg("panic_is_one_json_line").env("PANIC_IN_CHILD", "1").env("RUST_BACKTRACE", "0");
        let log = String::from_utf8(child.output().unwrap().stderr).unwrap();
        assert!(log.is_ascii() && log.lines().count() == 1, "{log}");

        let line: serde_json::Value = serde_json::from_str(&log).unwrap();
        assert!(line["message"].as_str().unwrap().ends_with("two\nlines\u{2028}"), "{log}");
    }
}
