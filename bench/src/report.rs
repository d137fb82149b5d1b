//! Figures as text: Markdown tables for people, and the sections of `bench/RESULTS.md`.

use crate::{
    decisions,
    hardware::Limits,
    kafka, machine,
    node::{
        backup::Backup,
        consoles::Consoles,
        memory::Memory,
        recovery::Recovery,
        schema::Schema,
        snapshot::{Pair, Snapshot},
        sql::Sql,
    },
    risk, rule_lifecycle,
    taps::Figures,
    windows,
};
use anyhow::Context;
use std::path::Path;

/// Sections of the results file, in its order.
const SECTIONS: [(&str, &str); 18] = [
    ("taps", "ValidateEntry beside its peers"),
    ("cluster", "Three nodes beside one"),
    ("upgrade", "A rolling upgrade under load"),
    ("limits", "What the machine allows"),
    ("memory", "Memory"),
    ("recovery", "Recovery"),
    ("backup", "Continuous backup"),
    ("snapshot", "Snapshots under load"),
    ("schema", "Changes of the schema under load"),
    ("consoles", "Open consoles"),
    ("sql", "SQL"),
    ("kafka", "The Kafka port beside Apache Kafka"),
    ("decisions", "Whole decisions in process"),
    ("permissions", "The check of a permission"),
    ("windows", "Large entities beside small ones"),
    ("deployment", "A thousand rules are deployed"),
    ("noon", "Rules at noon"),
    ("risk", "What Tollgate's rules replace"),
];

/// How the figures of the Kafka port's table were come by.
const KAFKA_NOTES: &str = "\
Latencies are of an open loop, from the time at which a call or a record was meant to be sent to the time at
which a consumer in a long poll (`fetch.min.bytes=1`, `fetch.wait.max.ms=500`) had the record. From decision to
consumer: each call of ValidateEntry over the Volt port is a double tap and gives a row of FRAUD. From producer to
consumer: `acks=all`, `linger.ms=0`; Tollgate's records are synced, Apache Kafka's are not. After the recharges the
balances of all cards together had grown by exactly the amounts. Exports go to the Apache Kafka of the same run, rows
of CARD_ALERT_EXPORT, `at_least_once`; its topic had exactly as many records as rows were made. Lag is rows not yet
acknowledged, sampled every 100 ms. To catch up: from the node's first answer after a start with a backlog.
What is consumed is read by three groups, one after the other. The shorter stream fits into what a consumer of
librdkafka may fetch ahead of its application (64 MiB, behind which it pauses for a second); the long one does not.
Tollgate has its default settings; Apache Kafka is measured after as many records again have warmed it.
";

/// How the figures of risk were come by.
const SERVICE_NOTES: &str = "\
`POST /api/v1/risk/assess`, one request at a time from each caller, over a connection that is kept. Answers a second are
saturated; the other latencies are of an open loop at half that rate, from each request's intended time. Before that, so
many random requests got the score, the level, the decision and the number of reasons of the published logic. `null` is the
least that a durable service does, at Tollgate's half rate: its latencies are those of the machine.
";
const ENGINE_NOTES: &str = "\
In process, one thread each, the fastest pass over all payments. Windows slide: count and sum of what the payment's user
paid before it, in the last minute to the last seven days. A rule compares a column, a count and a sum with limits of its
own. All engines got the same payments and rules, and found the same: a checksum says so.
";

/// A Markdown table, columns padded so that it also reads well on a terminal.
struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    fn new(header: &[&str]) -> Self {
        Self { rows: vec![header.iter().map(|&cell| cell.to_owned()).collect()] }
    }

    fn row(&mut self, cells: Vec<String>) {
        assert_eq!(cells.len(), self.rows[0].len(), "every row has the header's columns");
        self.rows.push(cells);
    }

    fn text(&self) -> String {
        let widths: Vec<usize> = (0..self.rows[0].len())
            .map(|column| self.rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0))
            .collect();
        let mut text = String::new();
        for (number, row) in self.rows.iter().enumerate() {
            for (cell, width) in row.iter().zip(&widths) {
                text.push_str(&format!("| {cell:<width$} "));
            }
            text.push_str("|\n");
            if number == 0 {
                let rule: String = widths.iter().map(|width| format!("|{}", "-".repeat(width + 2))).collect();
                text.push_str(&rule);
                text.push_str("|\n");
            }
        }
        text
    }
}

/// The comparison; the ratio is to Redis without persistence, where it took part. `rate`: of the open loop,
/// if not half of the saturated one.
pub(crate) fn taps(figures: &[Figures], simulated_rate: f64, cards: i32, rate: Option<f64>) -> String {
    let redis = figures.iter().find(|one| one.name == "redis").map(|one| one.decisions_per_s);
    let mut speed = Table::new(&[
        "contender",
        "decisions/s",
        "x Redis",
        "p50 ms",
        "p99 ms",
        "p99.9 ms",
        "max ms",
        "generator late ms",
        "one call p50 ms",
        "connections x window",
        "generator ns/call",
        "contender CPU ns/call",
        "in the open loop",
    ]);
    let mut mix = Table::new(&["contender", "version", "accepted", "rejected", "fraud", "errors", "taps"]);
    for one in figures {
        let ratio = redis.map_or("-".to_owned(), |redis| format!("{:.2}", one.decisions_per_s / redis));
        speed.row(vec![
            one.name.to_owned(),
            thousands(one.decisions_per_s),
            ratio,
            format!("{:.3}", one.p50_ms),
            format!("{:.3}", one.p99_ms),
            format!("{:.3}", one.p999_ms),
            format!("{:.3}", one.max_ms),
            format!("{:.3}", one.generator_late_ms),
            format!("{:.3}", one.single_p50_ms),
            format!("{} x {}", one.connections, one.window / one.connections),
            format!("{:.0}", one.generator_ns_per_call),
            format!("{:.0}", one.contender_ns_per_call),
            format!("{:.0}", one.half_contender_ns_per_call),
        ]);
        let taps = one.accepted + one.rejected + one.fraud;
        let share = |count: u64| format!("{:.1} %", 100.0 * count as f64 / taps.max(1) as f64);
        mix.row(vec![
            one.name.to_owned(),
            one.version.clone(),
            share(one.accepted),
            share(one.rejected),
            share(one.fraud),
            one.errors.to_string(),
            thousands(taps as f64),
        ]);
    }
    let runs = figures.iter().map(|one| one.runs).max().unwrap_or(1);
    let of_runs = if runs > 1 {
        format!("Each figure is the median of {runs} runs, in which the contenders took turns. ")
    } else {
        String::new()
    };
    let open_rate =
        rate.map_or("half of that rate".to_owned(), |rate| format!("{} a second", thousands(rate)));
    format!(
        "{}\n{of_runs}Decisions per second are saturated; latencies are those of an open loop at {open_rate}, from each \
         call's intended time, over the same taps on cards that are loaded anew. \
         {} cards tap at {simulated_rate:.0} simulated taps a second. The outcomes are those of \
         the saturated phase, which ends after as many taps for each that gets that far, so that all judge the same.\n\n{}",
        speed.text(),
        thousands(f64::from(cards)),
        mix.text()
    )
}

pub(crate) fn kafka(figures: &[kafka::Figure]) -> String {
    let mut table = Table::new(&[
        "contender",
        "work",
        "records",
        "records/s",
        "p50 ms",
        "p99 ms",
        "p99.9 ms",
        "max ms",
        "most lag, rows",
        "lag at the end",
    ]);
    for figure in figures {
        let (latency, lag) = (figure.latency.as_ref(), figure.lag.as_ref());
        let milliseconds = |of: fn(&kafka::Latency) -> f64| {
            latency.map_or("-".to_owned(), |latency| format!("{:.2}", of(latency)))
        };
        let rows = |of: fn(&kafka::Lag) -> u64| lag.map_or("-".to_owned(), |lag| thousands(of(lag) as f64));
        table.row(vec![
            figure.name.to_owned(),
            figure.work.to_owned(),
            thousands(figure.records as f64),
            thousands(figure.records_per_s),
            milliseconds(|latency| latency.p50_ms),
            milliseconds(|latency| latency.p99_ms),
            milliseconds(|latency| latency.p999_ms),
            milliseconds(|latency| latency.max_ms),
            rows(|lag| lag.most_lag_rows),
            rows(|lag| lag.last_lag_rows),
        ]);
    }
    format!("{}\n{KAFKA_NOTES}", table.text())
}

pub(crate) fn risk(figures: &risk::Figures) -> String {
    let mut text = String::new();
    if !figures.services.is_empty() {
        let mut table = Table::new(&[
            "service",
            "answers/s",
            "p99 ms",
            "at half rate p50 ms",
            "p99 ms",
            "p99.9 ms",
            "max ms",
            "generator late ms",
            "CPU us/answer",
            "callers",
            "errors",
            "compared",
            "version",
        ]);
        for one in &figures.services {
            let saturated = |cell: String| if one.answers_per_s > 0.0 { cell } else { "-".to_owned() };
            table.row(vec![
                one.name.to_owned(),
                saturated(thousands(one.answers_per_s)),
                saturated(format!("{:.2}", one.saturated_p99_ms)),
                format!("{:.2}", one.p50_ms),
                format!("{:.2}", one.p99_ms),
                format!("{:.2}", one.p999_ms),
                format!("{:.2}", one.max_ms),
                format!("{:.2}", one.generator_late_ms),
                saturated(format!("{:.0}", one.processor_us_per_answer)),
                one.callers.to_string(),
                one.errors.to_string(),
                thousands(one.verified as f64),
                one.version.clone(),
            ]);
        }
        text += &format!("{}\n{SERVICE_NOTES}", table.text());
    }
    if !figures.engines.is_empty() {
        let mut table = Table::new(&["engine", "work", "payments/s", "version"]);
        for one in &figures.engines {
            let cells =
                [one.name.to_owned(), one.work.clone(), thousands(one.payments_per_s), one.version.clone()];
            table.row(cells.into());
        }
        let gap = if text.is_empty() { "" } else { "\n" };
        text += &format!("{gap}{}\n{ENGINE_NOTES}", table.text());
    }
    text
}

pub(crate) fn decisions(figures: &[decisions::Figure]) -> String {
    let mut table = Table::new(&["policy", "decisions/s", "rules that hit, each"]);
    for figure in figures {
        table.row(vec![
            figure.policy.clone(),
            thousands(figure.decisions_per_s),
            format!("{:.1}", figure.hits),
        ]);
    }
    format!(
        "{}\nOne partition on one core, without sockets and disk: each call is read and judged, its event and its decision are\nstored, its entry for the log and its answer are written. The system's work on new memory is timed.\n",
        table.text(),
    )
}

pub(crate) fn noon(phases: &[rule_lifecycle::Phase]) -> String {
    let mut table = Table::new(&["", "seconds", "p50 ms", "p99 ms", "p99.9 ms"]);
    for phase in phases {
        let latencies = phase.latency_ms.map(|ms| format!("{ms:.2}"));
        table.row(
            [phase.what.clone(), format!("{:.1}", phase.seconds)].into_iter().chain(latencies).collect(),
        );
    }
    let [seconds, beside_ms, quiet_ms] = rule_lifecycle::medians(phases);
    format!(
        "{}\nMedians: a back-test takes {seconds:.1} s, and the live p99 beside it is {beside_ms:.2} ms, {:.2} x the {quiet_ms:.2} ms beside nothing.\n\nLatencies are those of {} live payments a second unless a line says otherwise,\n\
         open loop. The last line is another: from sending an event\nthat an `after` rule tags to the answer of the first payment that is blocked for it.\n",
        table.text(),
        beside_ms / quiet_ms,
        rule_lifecycle::LIVE_PER_SECOND
    )
}

pub(crate) fn windows(figures: &[windows::Figure]) -> String {
    let mut table =
        Table::new(&["entity", "users", "events in its windows", "ns a decision", "x the time with 10"]);
    for figure in figures {
        table.row(vec![
            figure.entity.to_owned(),
            thousands(f64::from(figure.users)),
            thousands(f64::from(figure.events)),
            thousands(figure.decision_ns),
            format!("{:.2}", figure.ratio),
        ]);
    }
    format!(
        "{}\nWhole decisions on one core, with a count and a sum over each of eight windows. With each call an event leaves\nevery window. A user's events lie together; a merchant's lie with their users, in four partitions. The table\nkeeps older events too, so the smaller merchants have their totals on credit. The sizes take turns of {} calls,\nand memory is touched and freed before each, as for the whole decisions. Medians of {} rounds.\n",
        table.text(),
        thousands(f64::from(crate::policy_harness::TURN_CALLS)),
        windows::ROUNDS
    )
}

pub(crate) fn limits(limits: &Limits) -> String {
    let mut table = Table::new(&["write and fdatasync", "p50 ms", "p99 ms", "per second"]);
    for sync in &limits.syncs {
        table.row(vec![
            format!("{} KiB, file {}", sync.write_bytes >> 10, sync.file),
            format!("{:.3}", sync.p50_ms),
            format!("{:.3}", sync.p99_ms),
            thousands(sync.per_second),
        ]);
    }
    format!(
        "{}\nLoopback: one byte there and back {:.1} us (p50); pipelined messages of 100 bytes, there and back, {} a second.\n",
        table.text(),
        limits.echo_p50_us,
        thousands(limits.echo_messages_per_s)
    )
}

pub(crate) fn memory(memory: &Memory) -> String {
    let mut table = Table::new(&["measure", "value"]);
    for (measure, value) in [
        ("bytes per card, indexes included", format!("{:.1}", memory.bytes_per_card)),
        ("bytes per stored tap, indexes included", format!("{:.1}", memory.bytes_per_tap)),
        ("growth of resident memory per tap", format!("{:.1}", memory.resident_bytes_per_tap)),
        ("cards", thousands(memory.cards)),
        ("stored taps", thousands(memory.taps)),
        ("resident MiB, empty", memory.resident_mib_empty.to_string()),
        ("resident MiB, cards loaded", memory.resident_mib_with_cards.to_string()),
        ("resident MiB, taps stored", memory.resident_mib_with_taps.to_string()),
    ] {
        table.row(vec![measure.to_owned(), value]);
    }
    table.text()
}

pub(crate) fn recovery(recovery: &Recovery) -> String {
    let mut table = Table::new(&["recovery of", "seconds to the first answered tap"]);
    table.row(vec!["the log alone".into(), format!("{:.2}", recovery.log_only_s)]);
    table.row(vec!["a snapshot and the log".into(), format!("{:.2}", recovery.snapshot_s)]);
    format!(
        "{}\n{} taps of history, {} MiB on disk before the snapshot, which took {:.2} s. The process was killed (SIGKILL), \
         its files stayed in the page cache; every acknowledged tap was there again.\n",
        table.text(),
        thousands(recovery.taps as f64),
        recovery.directory_mib,
        recovery.taking_snapshot_s
    )
}

pub(crate) fn backup(backup: &Backup) -> String {
    let mut table = Table::new(&["what", "seconds"]);
    table.row(vec!["the backup is behind, at most".into(), format!("{:.1}", backup.behind_max_s)]);
    table.row(vec!["`tollgate restore`".into(), format!("{:.1}", backup.restore_s)]);
    table.row(vec!["the same, up to the first answered tap".into(), format!("{:.1}", backup.back_s)]);
    format!(
        "{}\n{} taps at {} a second (p99.9 {:.1} ms), with a snapshot halfway; {} MiB were copied. The process was \
         killed (SIGKILL) and its directory removed; every tap was there again.\n",
        table.text(),
        thousands(backup.taps as f64),
        thousands(backup.taps_per_s),
        backup.p999_ms,
        backup.written_mib
    )
}

pub(crate) fn consoles(figures: &Consoles) -> String {
    let mut table = Table::new(&["open consoles", "decisions a second", "in each phase"]);
    let mean = |phases: &[f64]| phases.iter().sum::<f64>() / phases.len() as f64;
    for (consoles, phases) in [(0, &figures.without_per_s), (figures.consoles, &figures.with_per_s)] {
        let each = Vec::from_iter(phases.iter().copied().map(thousands));
        table.row(vec![consoles.to_string(), thousands(mean(phases)), each.join("; ")]);
    }
    let ratio = mean(&figures.with_per_s) / mean(&figures.without_per_s);
    format!(
        "{}\nThe saturated node does {ratio:.2} times as much with them. The phases take turns.\n",
        table.text()
    )
}

pub(crate) fn sql(figures: &Sql) -> String {
    let mut procedures = Table::new(&["procedure", "in Rust, calls a second", "in SQL", "of Rust's"]);
    for (label, [rust, sql]) in &figures.procedures {
        let share = format!("{:.2}", sql / rust);
        procedures.row(vec![label.to_string(), thousands(*rust), thousands(*sql), share]);
    }
    let mut queries = Table::new(&[&format!("query over {} taps", thousands(figures.taps as f64)), "ms"]);
    figures
        .queries
        .iter()
        .for_each(|(query, ms)| queries.row(vec![format!("`{query}`"), format!("{ms:.1}")]));
    let mut phases = Table::new(&[
        "panels",
        "taps a second",
        "p50 ms",
        "p99 ms",
        "p99.9 ms",
        "max ms",
        "slowest sync of the disk ms",
        "slowest panel ms",
        "refused",
    ]);
    for phase in &figures.phases {
        let times =
            [phase.p50_ms, phase.p99_ms, phase.p999_ms, phase.max_ms, phase.disk_ms, phase.slowest_panel_ms];
        let cells = [phase.panels.to_string(), thousands(phase.taps_per_s)]
            .into_iter()
            .chain(times.map(|ms| format!("{ms:.1}")));
        phases.row(cells.chain([phase.refused_panels.to_string()]).collect());
    }
    let [without, with] = [false, true].map(|has_panels| {
        let phases = figures.phases.iter().filter(|phase| (phase.panels > 0) == has_panels);
        crate::median::middle(phases.map(|phase| phase.p99_ms).collect(), f64::total_cmp)
    });
    format!(
        "{}\n{}\nThe latency of taps at half of the full rate, while panels ask these queries \
         every 5 s:\n\n{}\nWith panels the median p99 is {:.2} times that without.\n",
        procedures.text(),
        queries.text(),
        phases.text(),
        with / without
    )
}

pub(crate) fn snapshot(snapshot: &Snapshot) -> String {
    let mut table = Table::new(&[
        "load",
        "p99.9 ms without",
        "max ms without",
        "p99.9 ms with",
        "max ms with",
        "snapshot took s",
    ]);
    let mut row = |load: &str, pair: &Pair| {
        table.row(vec![
            load.to_owned(),
            format!("{:.2}", pair.quiet_p999_ms),
            format!("{:.2}", pair.quiet_max_ms),
            format!("{:.2}", pair.snapshot_p999_ms),
            format!("{:.2}", pair.snapshot_max_ms),
            format!("{:.2}", pair.snapshot_s),
        ]);
    };
    row("saturated, closed loop", &snapshot.saturated);
    row("half of that, open loop", &snapshot.half_rate);
    let rate = thousands(snapshot.saturated_per_s);
    format!(
        "{}\n{} taps of history; {rate} taps a second saturated.\n",
        table.text(),
        thousands(snapshot.taps as f64)
    )
}

pub(crate) fn schema(schema: &Schema) -> String {
    let mut table = Table::new(&[
        "change",
        "took s",
        "longest hold ms",
        "p50 ms",
        "p99 ms",
        "p99.9 ms",
        "max ms",
        "generator late ms",
        "slowest sync of the disk ms",
    ]);
    for phase in &schema.phases {
        table.row(vec![
            phase.change.clone(),
            format!("{:.2}", phase.change_s),
            format!("{:.2}", phase.longest_hold_ms),
            format!("{:.2}", phase.p50_ms),
            format!("{:.2}", phase.p99_ms),
            format!("{:.2}", phase.p999_ms),
            format!("{:.2}", phase.max_ms),
            format!("{:.2}", phase.generator_late_ms),
            format!("{:.2}", phase.disk_ms),
        ]);
    }
    format!(
        "{}\n{} cards; {} taps a second, {:.0} % of what the node can do at first and {:.0} % at the end.\nThe latencies of a change are of the calls from its beginning until 0.2 s after its end.\nA hold is the time for which one step in one partition, or the transaction, keeps calls waiting.\n",
        table.text(),
        thousands(schema.cards as f64),
        thousands(schema.calls_per_s),
        schema.share * 100.0,
        schema.final_share * 100.0
    )
}

/// Puts `body` in place of one section of the results file, with the machine and the command that measured
/// it. The other sections stay as they are; a missing file is begun.
pub(crate) fn write_section(path: &Path, section: &str, body: &str) -> anyhow::Result<()> {
    let old = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(error).with_context(|| format!("reading {}", path.display())),
    };
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let stamped = format!(
        "Machine: {}; load average {:.2} at the end. Built with {}.\nCommand: `cargo run --profile dist -p bench -- {}`\n\n{body}",
        machine::description(),
        machine::load_average(),
        machine::compiler(),
        arguments.join(" ")
    );
    std::fs::write(path, replaced(&old, section, &stamped))
        .with_context(|| format!("writing {}", path.display()))
}

/// Whatever stands outside of that section stays, also what somebody has written between two sections.
fn replaced(old: &str, section: &str, new_body: &str) -> String {
    const HEAD: &str = "# Results\n\nWritten by `bench`; each section names the machine and the command it was measured with.\n";
    let old = if old.is_empty() { HEAD } else { old };
    let (begin, end) = (|name: &str| format!("<!-- {name} -->\n"), format!("<!-- /{section} -->\n"));
    let mut from_here = SECTIONS.iter().skip_while(|(name, _)| *name != section).peekable();
    let (_, title) = from_here.peek().expect("every measurement has a section");
    let start = from_here.find_map(|(name, _)| old.find(&begin(name))).unwrap_or(old.len());
    let (before, rest) = old.split_at(start);
    let after = rest.split_once(&end).map_or(rest, |(_, after)| after);
    format!("{before}{}\n## {title}\n\n{new_body}{end}{after}", begin(section))
}

/// 1234567 as "1,234,567".
fn thousands(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_are_replaced_and_others_kept() {
        let first = replaced("", "limits", "disk 1\n");
        let second = replaced(&first, "taps", "speed 1\n");
        let third = replaced(&second, "limits", "disk 2\n");
        assert!(
            third.contains("speed 1") && third.contains("disk 2") && !third.contains("disk 1"),
            "{third}"
        );
        assert!(third.find("speed 1") < third.find("disk 2"), "{third}");
        assert_eq!(replaced(&third, "limits", "disk 2\n"), third);
        let annotated = third.replace("<!-- limits -->", "By hand.\n<!-- limits -->") + "The end.\n";
        assert_eq!(replaced(&annotated, "taps", "speed 1\n"), annotated);
        assert_eq!(replaced(&annotated, "limits", "disk 2\n"), annotated);
    }

    #[test]
    fn numbers_and_tables_line_up() {
        assert_eq!((thousands(999.0), thousands(1_234_567.4)), ("999".into(), "1,234,567".into()));
        let mut table = Table::new(&["a", "bb"]);
        table.row(vec!["ccc".into(), "d".into()]);
        assert_eq!(table.text(), "| a   | bb |\n|-----|----|\n| ccc | d  |\n");
    }
}
