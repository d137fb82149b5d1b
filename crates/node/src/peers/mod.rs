//! Cluster networking (docs/operations/cluster.md): peer addresses, peer connections,
//! and the routing of client calls.
//!
//! Leadership and membership decisions are made in [`tollgate_cluster::consensus`]. Client protocols and the
//! contents of rounds are opaque to this module.
//!
//! In reading order:
//! - [`profile`]: the metadata that a node advertises.
//! - [`link`]: a peer connection and its handshake. `admission` limits unauthenticated connections.
//! - [`joining`] adds a data directory to a cluster.
//! - `epoch` lets a restored cluster fence the old one.
//! - `roster`: the known nodes.
//! - [`cluster`]: the handle used by front ends. [`report`]: the cluster status for operators.
//! - [`transport`]: the thread that sends and receives frames. [`send_queue`]: outgoing frames.
//! - `transfer`: snapshot transfer.
//! - [`relay`] forwards clients to the leader. [`forwarding`] and [`ticket`] hide a failover from them.
//! - [`digests`] compares replicas.

mod admission;
pub mod cluster;
pub mod digests;
mod epoch;
pub mod forwarding;
pub mod joining;
pub mod link;
pub mod profile;
pub mod relay;
pub mod report;
mod roster;
pub mod send_queue;
pub mod ticket;
mod transfer;
pub mod transport;

/// Fuzzing entry point. Processes the first message of a peer connection and returns a summary of it.
#[doc(hidden)]
pub fn read_first_message(message: &[u8]) -> Result<String, serde_json::Error> {
    if let Ok(opening) = serde_json::from_slice::<relay::Opening>(message) {
        return Ok(format!("{:?}", opening.service));
    }

    let link::Greeting { purpose, sender, .. } = serde_json::from_slice(message)?;
    let Some(link::Introduction { mut profile, others, .. }) = sender else {
        return Ok(format!("{purpose:?}"));
    };

    let mut roster = roster::Roster::default();
    roster.learn(profile.clone(), others);
    roster.register_local(&mut profile);

    let differences = roster.all().flat_map(|other| other.settings.differences(&profile.settings));
    Ok(format!("{purpose:?} at {}, {} differences", profile.peers, differences.count()))
}
