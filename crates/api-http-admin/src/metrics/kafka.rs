//! Consumer group lag metrics, under the names that common Kafka exporters use.

use super::exposition::{Exposition, Family};
use std::time::Duration;
use tollgate_config::limits;
use tollgate_services::status::consumer_lag::{Committed, ConsumerLag, ConsumerLagSource};

/// Reads the consumer lag. Returns an empty result on an error or timeout, so that unresponsive partitions do
/// not block the other metrics.
pub(super) async fn read(source: &dyn ConsumerLagSource) -> ConsumerLag {
    let timeout = Duration::from_millis(limits::KAFKA_LAGS_MAX_MS);
    match tokio::time::timeout(timeout, source.consumer_lag()).await {
        Ok(Ok(lags)) => lags,
        Ok(Err(error)) => {
            tracing::debug!(%error, "omitting Kafka consumer group metrics");
            ConsumerLag::default()
        }
        Err(_) => {
            tracing::debug!("omitting Kafka consumer group metrics: timed out");
            ConsumerLag::default()
        }
    }
}

/// Writes the lag metrics, omitting families that have no samples.
pub(super) fn write(out: &mut Exposition, lags: &ConsumerLag) {
    if !lags.groups.is_empty() {
        let mut members = out.gauge("kafka_consumergroup_members", "Members of a consumer group.");
        for group in &lags.groups {
            members.sample(&[("consumergroup", &group.group)], group.members);
        }
    }

    if !lags.committed.is_empty() {
        let help = "Committed offset of a consumer group, which is the next record it will read.";
        write_committed(out.gauge("kafka_consumergroup_current_offset", help), lags, |commit| {
            Some(commit.offset)
        });

        let help = "Records in a partition that a consumer group has not yet consumed.";
        write_committed(out.gauge("kafka_consumergroup_lag", help), lags, |commit| commit.lag);
    }

    if !lags.ends.is_empty() {
        let help = "End offset of a partition.";
        let mut offsets = out.gauge("kafka_topic_partition_current_offset", help);
        for end in &lags.ends {
            let partition = end.partition.to_string();
            offsets.sample(&[("topic", &end.topic), ("partition", &partition)], end.offset);
        }
    }

    if lags.left_out > 0 {
        let help = "Consumer group, committed offset and end offset series omitted to limit cardinality.";
        out.gauge("tollgate_kafka_facts_left_out", help).value(lags.left_out);
    }
}

fn write_committed(mut family: Family<'_>, lags: &ConsumerLag, value: fn(&Committed) -> Option<i64>) {
    for commit in &lags.committed {
        let partition = commit.partition.to_string();
        let labels =
            [("consumergroup", commit.group.as_str()), ("topic", &commit.topic), ("partition", &partition)];
        if let Some(value) = value(commit) {
            family.sample(&labels, value);
        }
    }
}
