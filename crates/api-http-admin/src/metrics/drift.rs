//! Drift metrics. Only the leader reports them.

use super::exposition::Exposition;
use std::sync::Arc;
use tollgate_analysis::drift::{DriftReport, DriftStatus};

pub(super) fn write(out: &mut Exposition, reports: &[Arc<DriftReport>]) {
    if reports.is_empty() {
        return;
    }

    let named =
        Vec::from_iter(reports.iter().map(|report| (format!("{}.{}", report.pack, report.policy), report)));

    let mut counts = out.gauge("tollgate_drift_variables", "Fields, features and scores, by drift status.");
    for (policy, report) in &named {
        for (status, label) in DriftStatus::LABELS {
            counts.sample(&[("policy", policy), ("status", label)], report.with_status(status).count());
        }
    }

    let mut indexes = out.gauge("tollgate_drift_psi", "Population stability index of a compared variable.");
    for (policy, report) in &named {
        for variable in &report.variables {
            let Some(psi) = variable.psi else { continue };
            indexes.sample(
                &[("policy", policy), ("kind", variable.kind.label()), ("name", &variable.name)],
                psi,
            );
        }
    }

    let mut times = out.gauge("tollgate_drift_check_timestamp_seconds", "Unix time of the last drift check.");
    for (policy, report) in &named {
        times.sample(&[("policy", policy)], report.as_of_us / 1_000_000);
    }
}
