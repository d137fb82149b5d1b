//! The simulator finds each of the planted bugs, among the seeds that every run of the tests has.

use super::{THREE_NODES_SEEDS, world::World};
use std::panic::catch_unwind;
use tollgate_cluster::planted_bug::PlantedBug;

fn find(bug: PlantedBug) {
    bug.plant();
    let seed = (0..THREE_NODES_SEEDS).find(|seed| catch_unwind(|| World::new(3, *seed).run()).is_err());
    println!("seed {} finds {bug:?}", seed.expect("no seed finds it"));
}

macro_rules! planted_bugs {
    ($($test:ident: $bug:ident,)*) => {$(
        #[test]
        fn $test() {
            find(PlantedBug::$bug);
        }
    )*};
}

planted_bugs! {
    a_reply_before_its_commit: ReplyBeforeCommit,
    a_deposed_leader_that_keeps_its_rows: NoRollback,
    an_append_that_is_not_synced: NoSync,
    a_wiped_member_that_votes: VoteAfterWipe,
    a_truncated_member_that_votes_freely: VoteAfterTruncation,
    a_snapshot_that_claims_too_much: SnapshotBeyondRows,
    a_log_that_is_cut_too_early: EarlyLogCut,
    a_read_without_proof_of_leadership: ReadWithoutProof,
    a_call_that_runs_twice: SecondRun,
    a_stream_s_end_that_is_not_told: UntoldStreamEnd,
}
