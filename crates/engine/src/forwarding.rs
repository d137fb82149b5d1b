//! The leader's part of exactly-once forwarding.
//!
//! Each transaction of a forwarded request writes a [`Receipt`] with its reply into the transaction's log
//! entry. If the leader fails, the follower that forwarded the request reads the reply from its own copy of
//! the log.
//!
//! Forwarded calls run only while their [`Channel`] is open. After the channel has closed, a missing receipt
//! therefore proves that the transaction will never commit.

use crate::failure::FailedCall;
use bytes::{Buf, BufMut};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tollgate_cluster::consensus::LeaderEpoch;

/// The step number used when a request consists of a single call. The receipt for this step holds the
/// complete response.
pub const ONLY_STEP: u64 = u64::MAX;

/// The reply of one committed transaction of a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt<'a> {
    /// Assigned by the follower, and unchanged when it resubmits the request.
    pub request: u64,
    /// Identifies the transaction within the request.
    pub step: u64,
    /// A response frame.
    pub reply: &'a [u8],
}

impl<'a> Receipt<'a> {
    /// Appends the encoded receipt to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.request);
        out.put_u64_le(self.step);
        out.put_u32_le(self.reply.len() as u32);
        out.put_slice(self.reply);
    }

    /// Decodes consecutive receipts, up to the first incomplete one.
    pub fn read_all(mut bytes: &'a [u8]) -> impl Iterator<Item = Receipt<'a>> {
        std::iter::from_fn(move || {
            let request = bytes.try_get_u64_le().ok()?;
            let step = bytes.try_get_u64_le().ok()?;
            let length = bytes.try_get_u32_le().ok()? as usize;
            Some(Receipt { request, step, reply: bytes.split_off(..length)? })
        })
    }
}

/// Replaces the handle of a response frame, which follows its length and version.
pub fn set_handle(frame: &mut [u8], handle: i64) {
    frame[5..13].copy_from_slice(&handle.to_be_bytes());
}

/// The replies of a request's committed transactions, by step.
pub type CommittedSteps = FxHashMap<u64, Vec<u8>>;

/// One forwarding connection, as the leader sees it. It closes permanently when leadership is lost.
pub struct Channel {
    leader_epoch: LeaderEpoch,
    is_closed: AtomicBool,
    resubmitted: Mutex<FxHashMap<u64, CommittedSteps>>,
}

impl Channel {
    /// Opens a channel. `receipts` belong to the requests that the follower is about to resubmit on it.
    pub fn new(leader_epoch: LeaderEpoch, receipts: &[u8]) -> Channel {
        let mut resubmitted = FxHashMap::<u64, CommittedSteps>::default();
        for Receipt { request, step, reply } in Receipt::read_all(receipts) {
            resubmitted.entry(request).or_default().insert(step, reply.to_vec());
        }
        Channel { leader_epoch, is_closed: AtomicBool::new(false), resubmitted: Mutex::new(resubmitted) }
    }

    /// Returns whether the channel is open and belongs to the given leader epoch.
    pub fn is_open_in(&self, leader_epoch: Option<LeaderEpoch>) -> bool {
        leader_epoch == Some(self.leader_epoch) && !self.is_closed.load(Ordering::Acquire)
    }

    /// Rejects every call that has not started yet.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    /// Removes and returns the steps that earlier attempts of a request committed.
    pub fn take_committed(&self, request: u64) -> CommittedSteps {
        self.resubmitted.lock().remove(&request).unwrap_or_default()
    }
}

/// Appends failures as response frames.
pub type FailureWriter = fn(&mut Vec<u8>, Vec<FailedCall>);

/// The forwarding context of a reply sink whose calls come from a follower.
pub struct Forwarded {
    pub channel: Arc<Channel>,
    /// Maps a call's handle to the request and step of its receipt.
    pub identify: Box<dyn Fn(i64) -> (u64, u64) + Send + Sync>,
    /// Set for pipelined calls, which get a receipt even if they fail or change nothing. Without a receipt,
    /// the follower would resubmit such a call, and it would run out of order, after later calls that have
    /// already committed.
    pub write_failure: Option<FailureWriter>,
}
