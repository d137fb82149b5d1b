//! Inserts cards, some of which may exist already.
//!
//! The VoltDB protocol reports a duplicate key with the same status as other failures. The loader therefore
//! looks up each card whose insert failed, and reports the failure only if the card does not exist.

use anyhow::{Result, bail};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tollgate_client::{
    ClientError, Pipeline, ServerAddress,
    response::{LOST, reason_of},
};
use tollgate_schema::codec::{ParamWriter, response::Response, status::Status};
use tollgate_sys::clock;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// A pipeline of card inserts.
pub(crate) struct CardLoader<'a> {
    server: &'a ServerAddress,
    window: u32,
    inserts: Pipeline<i32>,
    /// The reason for each failed insert, by card ID.
    failures: Arc<Mutex<BTreeMap<i32, String>>>,
}

impl<'a> CardLoader<'a> {
    pub(crate) fn open(server: &'a ServerAddress, window: u32) -> Result<CardLoader<'a>> {
        let failures = Arc::new(Mutex::new(BTreeMap::new()));
        let recorded = failures.clone();
        let inserts = Pipeline::open(server, window, move |card_id: i32, reply| {
            let reason = match &reply.response {
                Some(response) if response.status == Status::Success => return,
                Some(response) => reason_of(response),
                None => LOST.to_string(),
            };
            recorded.lock().insert(card_id, reason);
        })?;

        Ok(CardLoader { server, window, inserts, failures })
    }

    /// Sends an insert. `fill` writes all of the card's values in column order.
    pub(crate) fn insert(
        &mut self,
        card_id: i32,
        fill: impl FnOnce(&mut ParamWriter<'_>),
    ) -> Result<(), ClientError> {
        self.inserts.call("CARDS.insert", card_id, clock::now(), fill)
    }

    /// Waits for the inserts. Fails unless every card exists.
    pub(crate) fn finish(self) -> Result<()> {
        self.inserts.finish(DRAIN_TIMEOUT)?;
        let failed: Vec<i32> = self.failures.lock().keys().copied().collect();
        if failed.is_empty() {
            return Ok(());
        }

        let failures = self.failures.clone();
        let mut lookups = Pipeline::open(self.server, self.window, move |card_id: i32, reply| {
            if reply.response.as_ref().is_some_and(has_rows) {
                failures.lock().remove(&card_id);
            }
        })?;
        for card_id in failed {
            lookups.call("CARDS.select", card_id, clock::now(), |params| {
                params.put_i32(card_id);
            })?;
        }
        lookups.finish(DRAIN_TIMEOUT)?;

        if let Some((card_id, reason)) = self.failures.lock().first_key_value() {
            bail!("card {card_id} could not be created: {reason}");
        }
        Ok(())
    }
}

fn has_rows(response: &Response<'_>) -> bool {
    let Some(Ok(table)) = response.tables.iter().next() else { return false };
    table.rows().next().is_some()
}
