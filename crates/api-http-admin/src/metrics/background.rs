//! The metrics of background work and of a restored copy.

use super::exposition::{Exposition, Family};
use tollgate_node::background::WorkStatus;
use tollgate_services::status::node_status::NodeStatus;

pub(super) fn write(out: &mut Exposition, status: &NodeStatus) {
    let write_samples = |mut family: Family<'_>, value: fn(&WorkStatus) -> u64| {
        for work in &status.background {
            family.sample(&[("kind", work.kind.name()), ("name", &work.name)], value(work));
        }
    };

    let failing = out.gauge("tollgate_background_failing", "1 while background work fails or has stopped.");
    write_samples(failing, |work| work.has_failed().into());

    let failures = out.counter("tollgate_background_failures_total", "Failed attempts of background work.");
    write_samples(failures, |work| work.failures);

    out.gauge("tollgate_awaits_promotion", "1 while a restored copy sends nothing to the outside.")
        .value(u8::from(status.service.awaits_promotion));
}
