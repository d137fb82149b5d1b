//! Runs forwarded calls and writes their receipts (see [`crate::forwarding`]).

use super::{Job, NOT_LEADER, Request, Restart, reject};
use crate::{
    failure::FailureKind,
    forwarding::{Forwarded, Receipt},
    partition::CallOutcome,
};

impl Job {
    #[inline(never)]
    pub(super) fn run_forwarded(
        &mut self,
        forwarded: &Forwarded,
        request: &Request<'_>,
    ) -> Result<CallOutcome, Restart> {
        let Request { registered, batch, call, .. } = *request;
        if !forwarded.channel.is_open_in(self.leader_epoch) {
            return Ok(reject(batch, call, NOT_LEADER));
        }

        let reply_start = self.replies.bytes.len();
        let failures_before = self.replies.failure_count();
        let bytes_before = self.round_bytes;
        let outcome = self.run_sampled(request)?;

        // A call that changed nothing can safely run again, unless it is a pipelined write that would then
        // run out of order.
        let has_written = self.round_bytes != bytes_before;
        if !has_written && (registered.procedure.read_only || forwarded.write_failure.is_none()) {
            return Ok(outcome);
        }

        // Transient failures get no receipt, because a resubmission may succeed.
        let mut reply = &self.replies.bytes[reply_start..];
        let mut failure_frame = Vec::new();
        if let Some(failed) = self.replies.failure(failures_before)
            && let Some(write) = forwarded.write_failure
            && !matches!(
                failed.1.kind,
                FailureKind::Interrupted | FailureKind::Unavailable | FailureKind::NoSpace
            )
        {
            write(&mut failure_frame, vec![failed.clone()]);
            reply = &failure_frame;
        }

        if !reply.is_empty() {
            let (id, step) = (forwarded.identify)(call.handle);
            let start = self.receipts.len();
            Receipt { request: id, step, reply }.write(&mut self.receipts);
            self.round_bytes += self.receipts.len() - start;
            // The receipt reaches the log only if the round has a block.
            if !has_written {
                self.partition(request.home()).record_transaction();
            }
        }

        Ok(outcome)
    }
}
