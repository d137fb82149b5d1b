//! The background task that enforces time and size retention, compacts logs, expires consumer groups and
//! cleans up deleted topics.

use crate::{
    broker::KafkaBroker,
    compaction,
    group_retention::GroupRetention,
    removal,
    topics::{Content, Topic},
};
use std::{sync::Arc, time::Duration};
use tollgate_node::calls::{CallError, system};
use tollgate_procedures::builtin::logs::{LogSize, LogSizes, LogTrim};
use tollgate_sys::clock;

/// The interval between retention passes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of passes between compactions, which are expensive because they read whole logs.
const COMPACT_EVERY: u64 = 5;

/// Runs retention passes until the future is dropped.
pub(crate) async fn run(broker: &Arc<KafkaBroker>) {
    let mut interval = tokio::time::interval(INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut groups = GroupRetention::default();
    for pass in (0..COMPACT_EVERY).cycle() {
        interval.tick().await;
        removal::resume(broker).await;

        // Groups expire by transaction time, so skip this while there is any clock warning.
        if broker.context.clock.status().warning().is_none()
            && let Err(error) = groups.expire(broker).await
        {
            tracing::debug!(%error, "cannot expire committed offsets; will retry");
        }

        if pass == 0
            && let Err(error) = delete_dropped(broker).await
        {
            tracing::debug!(%error, "cannot delete records of dropped topics; will retry");
        }

        for topic in broker.topics.all() {
            let mut result = enforce_retention(broker, &topic).await;
            if pass == 0 && result.is_ok() {
                result = compact(broker, &topic).await;
            }
            if let Err(error) = result {
                tracing::debug!(topic = topic.name, %error, "cannot delete expired records; will retry");
            }
        }
    }
}

/// Deletes the batches left behind by `DROP TOPIC`.
async fn delete_dropped(broker: &KafkaBroker) -> Result<(), CallError> {
    let router = &broker.context.router;
    for (partition, mut sizes) in (0..).map(Some).zip(system::call_each(router, |_| LogSizes {}).await?) {
        while let Some(LogSize { topic, part, .. }) = sizes?.into_iter().find(|log| log.is_untrimmed) {
            let call =
                LogTrim { topic, part, before_offset: 0, before_us: i64::MIN + 1, retention_bytes: i64::MAX };
            system::call(router, partition, call).await?;
            sizes = system::call(router, partition, LogSizes {}).await;
        }
    }

    Ok(())
}

async fn compact(broker: &Arc<KafkaBroker>, topic: &Topic) -> Result<(), CallError> {
    let (delete_retention_ms, lag_ms) = {
        let settings = topic.settings.read();
        if !settings.compacts() {
            return Ok(());
        }
        (settings.delete_retention_ms(), settings.compaction_lag_ms())
    };
    if !clock::is_trusted() {
        return Ok(());
    }

    let now_ms = clock::wall_us() / 1000;
    // Without a compaction lag, even records with future timestamps are eligible.
    let before_ms = if lag_ms == 0 { i64::MAX } else { now_ms - lag_ms };
    for part in 0..topic.partitions {
        if topic.claim_compaction(part) {
            let deleted_before_ms = now_ms - delete_retention_ms;
            let removed = compaction::compact(broker, topic, part, before_ms, deleted_before_ms).await?;
            if removed > 0 {
                tracing::debug!(topic = topic.name, part, gone = removed, "compacted");
            }
        }
    }

    Ok(())
}

async fn enforce_retention(broker: &Arc<KafkaBroker>, topic: &Topic) -> Result<(), CallError> {
    if !matches!(topic.content, Content::Log { .. }) {
        return Ok(());
    }

    let (retention_ms, retention_bytes) = {
        let settings = topic.settings.read();
        let retention_ms = if clock::is_trusted() { settings.retention_ms() } else { None };
        (retention_ms, settings.retention_bytes())
    };
    if retention_ms.is_none() && retention_bytes.is_none() {
        return Ok(());
    }

    let before_us =
        retention_ms.map_or(i64::MIN + 1, |ms| clock::wall_us().saturating_sub(ms.saturating_mul(1000)));
    for part in 0..topic.partitions {
        if topic.log.end(part) > 0 {
            trim(broker, topic, part, 0, before_us, retention_bytes.unwrap_or(i64::MAX)).await?;
        }
    }

    Ok(())
}

/// Deletes records before an offset, before a timestamp, or in excess of a size. Returns the new log start
/// offset.
pub(crate) async fn trim(
    broker: &KafkaBroker,
    topic: &Topic,
    part: i32,
    before_offset: i64,
    before_us: i64,
    retention_bytes: i64,
) -> Result<i64, CallError> {
    let call = LogTrim { topic: topic.number(), part, before_offset, before_us, retention_bytes };
    Ok(system::call(&broker.context.router, Some(broker.data_partition(part)), call).await?.first_offset)
}
