//! Tests of the simulator itself: the nightly seeds must detect every deliberately planted bug.

use super::{THREE_NODES_SEEDS, world::World};
use std::panic::catch_unwind;
use tollgate_cluster::planted_bug::PlantedBug;

fn assert_detected(bug: PlantedBug) {
    bug.plant();
    let seed = (0..THREE_NODES_SEEDS).find(|seed| catch_unwind(|| World::new(3, *seed).run()).is_err());
    println!("seed {} finds {bug:?}", seed.expect("no seed detected the bug"));
}

macro_rules! planted_bugs {
    ($($test:ident: $bug:ident,)*) => {$(
        #[test]
        #[ignore = "run by `cargo xtask nightly`"]
        fn $test() {
            assert_detected(PlantedBug::$bug);
        }
    )*};
}

planted_bugs! {
    detects_reply_before_commit: ReplyBeforeCommit,
    detects_missing_rollback: NoRollback,
    detects_missing_sync: NoSync,
    detects_vote_after_wipe: VoteAfterWipe,
    detects_vote_after_truncation: VoteAfterTruncation,
    detects_snapshot_index_ahead_of_data: SnapshotBeyondRows,
    detects_early_log_compaction: EarlyLogCompaction,
    detects_read_without_leadership_check: UnconfirmedRead,
    detects_duplicate_execution: DuplicateExecution,
    detects_stale_high_watermark: UnpublishedHighWatermark,
}
