//! Runs forwarded calls and writes their receipts (see [`crate::forwarding`]).

use super::{Engine, NOT_LEADER, reject};
use crate::{
    call::{Batch, Call, Target},
    failure::FailureKind,
    forwarding::{Forwarded, Receipt},
    partition::CallOutcome,
};
use tollgate_registry::registry::RegisteredProcedure;

impl Engine {
    #[inline(never)]
    pub(super) fn run_forwarded(
        &mut self,
        forwarded: &Forwarded,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
    ) -> CallOutcome {
        let home = match call.target {
            Target::Partition(id) => id,
            Target::All => 0,
        };
        let partition = self.partition_mut(home).filter(|it| forwarded.channel.is_open_in(it.leader_epoch()));
        let Some(replies) = partition.map(|partition| partition.open_replies()) else {
            return reject(batch, call, NOT_LEADER);
        };
        let (reply_start, failures_before) = (replies.bytes.len(), replies.failure_count());
        let bytes_before = self.round_bytes;
        let outcome = self.run_sampled(registered, batch, call, now_us);
        let has_written = self.round_bytes != bytes_before;
        if !has_written && (registered.procedure.read_only || forwarded.write_failure.is_none()) {
            return outcome;
        }
        let partition = self.partition_mut(home).expect("the call ran here");
        let (replies, receipts) = partition.open_replies_and_receipts();
        let (mut reply, mut failure_frame) = (&replies.bytes[reply_start..], Vec::new());
        if let Some((failed, write)) = replies.failure(failures_before).zip(forwarded.write_failure)
            && !matches!(
                failed.1.kind,
                FailureKind::Interrupted | FailureKind::Unavailable | FailureKind::NoSpace
            )
        {
            write(&mut failure_frame, vec![failed.clone()]);
            reply = &failure_frame;
        }
        if !reply.is_empty() {
            let ((request, step), start) = ((forwarded.identify)(call.handle), receipts.len());
            Receipt { request, step, reply }.write(receipts);
            let receipt_bytes = receipts.len() - start;
            if !partition.has_block() {
                partition.record_transaction();
            }
            self.round_bytes += receipt_bytes;
        }
        outcome
    }
}
