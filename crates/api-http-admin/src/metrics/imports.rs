//! Metrics of the imports from Kafka. Only the leader reports them.

use super::exposition::{Exposition, Family};
use tollgate_services::status::imports::{ImportState, ImportStatus};

const STATES: [(&str, ImportState); 5] = [
    ("starting", ImportState::Starting),
    ("running", ImportState::Running),
    ("paused", ImportState::Paused),
    ("waiting", ImportState::Waiting),
    ("stopped", ImportState::Stopped),
];

pub(super) fn write(out: &mut Exposition, all: &[ImportStatus]) {
    if all.is_empty() {
        return;
    }

    let mut states = out.gauge("tollgate_import_state", "1 for the state that the import is in.");
    for status in all {
        for (name, state) in STATES {
            states.sample(
                &[("import", status.name.as_str()), ("state", name)],
                u64::from(status.state == state),
            );
        }
    }

    let mut lag = out.gauge("tollgate_import_lag_records", "Offsets of the source topic not yet applied.");
    for status in all {
        for partition in &status.partitions {
            let Some(records) = partition.lag_records() else { continue };
            lag.sample(
                &[("import", status.name.as_str()), ("partition", &partition.partition.to_string())],
                records,
            );
        }
    }

    let write_samples = |mut family: Family<'_>, value: fn(&ImportStatus) -> Option<u64>| {
        for status in all {
            let Some(value) = value(status) else { continue };
            family.sample(&[("import", status.name.as_str())], value);
        }
    };

    let age =
        out.gauge("tollgate_import_lag_seconds", "Age of the oldest record that may not yet be applied.");
    write_samples(age, |status| status.lag_seconds);
    let records = out.counter("tollgate_import_records_total", "Records consumed, including dead letters.");
    write_samples(records, |status| Some(status.records));
    let failed = out.counter("tollgate_import_dead_letters_total", "Records that became dead letters.");
    write_samples(failed, |status| Some(status.dead_letters));
}
