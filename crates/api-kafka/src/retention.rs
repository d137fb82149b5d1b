//! How long the records of logs are kept: what is older than a topic's retention, or beyond its size, goes;
//! in compacted topics, what a later record of the same key has taken the place of. What else goes with time,
//! goes at the same looks.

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

/// How often each log is looked at.
const EVERY: Duration = Duration::from_secs(1);
/// Compaction reads whole logs: only every so many looks.
const COMPACT_EVERY: u64 = 5;

/// Looks at the logs for as long as it is polled.
pub(crate) async fn run(front: &Arc<KafkaBroker>) {
    let mut every = tokio::time::interval(EVERY);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut groups = GroupRetention::default();
    for look in 0_u64.. {
        every.tick().await;
        removal::go_on(front).await;
        // Groups expire by transaction time, so that has to be right as well.
        if front.context.clock.status().warning().is_none()
            && let Err(error) = groups.look(front).await
        {
            tracing::debug!(%error, "old offsets were not deleted this time");
        }
        if look.is_multiple_of(COMPACT_EVERY)
            && let Err(error) = delete_dropped(front).await
        {
            tracing::debug!(%error, "the records of dropped topics were not deleted this time");
        }
        for topic in front.topics.all() {
            let mut kept = keep(front, &topic).await;
            if look.is_multiple_of(COMPACT_EVERY) && kept.is_ok() {
                kept = compact(front, &topic).await;
            }
            if let Err(error) = kept {
                tracing::debug!(topic = topic.name, %error, "old records were not deleted this time");
            }
        }
    }
}

/// Deletes the batches that `DROP TOPIC` has put out of reach.
async fn delete_dropped(front: &KafkaBroker) -> Result<(), CallError> {
    let router = &front.context.router;
    for (partition, mut sizes) in (0..).map(Some).zip(system::call_each(router, |_| LogSizes {}).await?) {
        while let Some(LogSize { topic, part, .. }) = sizes?.into_iter().find(|log| log.is_untrimmed) {
            let call =
                LogTrim { topic, part, before_offset: 0, before_us: i64::MIN + 1, bytes_kept: i64::MAX };
            system::call(router, partition, call).await?;
            sizes = system::call(router, partition, LogSizes {}).await;
        }
    }
    Ok(())
}

async fn compact(front: &Arc<KafkaBroker>, topic: &Topic) -> Result<(), CallError> {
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
    // Without a lag everything may go, records from a producer whose clock is ahead, too.
    let before_ms = if lag_ms == 0 { i64::MAX } else { now_ms - lag_ms };
    for part in 0..topic.partitions {
        if topic.is_to_compact(part) {
            let deleted_before_ms = now_ms - delete_retention_ms;
            let gone = compaction::compact(front, topic, part, before_ms, deleted_before_ms).await?;
            if gone > 0 {
                tracing::debug!(topic = topic.name, part, gone, "compacted");
            }
        }
    }
    Ok(())
}

async fn keep(front: &Arc<KafkaBroker>, topic: &Topic) -> Result<(), CallError> {
    if !matches!(topic.content, Content::Log { .. }) {
        return Ok(());
    }
    let (retention_ms, retention_bytes) = {
        let settings = topic.settings.read();
        (settings.retention_ms().filter(|_| clock::is_trusted()), settings.retention_bytes())
    };
    if retention_ms.is_none() && retention_bytes.is_none() {
        return Ok(());
    }
    let before_us =
        retention_ms.map_or(i64::MIN + 1, |ms| clock::wall_us().saturating_sub(ms.saturating_mul(1000)));
    for part in 0..topic.partitions {
        if topic.log.end(part) > 0 {
            trim(front, topic, part, 0, before_us, retention_bytes.unwrap_or(i64::MAX)).await?;
        }
    }
    Ok(())
}

/// Lets go of records before an offset, before a time, beyond a size; the first offset that is left.
pub(crate) async fn trim(
    front: &KafkaBroker,
    topic: &Topic,
    part: i32,
    before_offset: i64,
    before_us: i64,
    bytes_kept: i64,
) -> Result<i64, CallError> {
    let call = LogTrim { topic: topic.number(), part, before_offset, before_us, bytes_kept };
    Ok(system::call(&front.context.router, Some(front.home(part)), call).await?.first_offset)
}
