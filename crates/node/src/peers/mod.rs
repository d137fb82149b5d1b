//! The other nodes of a cluster (docs/CLUSTER.md): where they are, the connections to them, and where a
//! client's call has to go. What is decided about leaders and members is `tollgate_cluster::consensus`.
//!
//! In reading order: `profile`, what a node says of itself; `link`, a connection and its greeting; `joining`,
//! how a data directory comes to belong to a cluster; `epoch`, how a restored cluster fences the old one;
//! `roster`, the nodes that are known; `cluster`, the handle of front ends, with the `report` for operators;
//! `transport`, the thread that carries frames, and `outlet`, where they leave; `transfer`, snapshots on
//! their way; `relay`, clients that are passed on to the leader; `comparer`, digests of the rows.
//! `admission` limits unauthenticated connections. `forwarding` and `ticket` hide a failover from clients.
//!
//! It never knows: a client's protocol, what is in a round.

mod admission;
pub mod cluster;
pub mod digests;
mod epoch;
pub mod forwarding;
mod handshake;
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

/// For the fuzzers: takes a connection's first message as a node does, and says what it was.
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
    roster.enter(&mut profile);
    let differences = roster.all().flat_map(|other| other.settings.differences(&profile.settings));
    Ok(format!("{purpose:?} at {}, {} differences", profile.peers, differences.count()))
}
