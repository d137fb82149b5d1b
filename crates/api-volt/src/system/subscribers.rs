//! Pushes topology and procedure list changes to connections that called `@Subscribe`.
//!
//! Each connection tracks the last values it was sent, in a response or a push, so that only changes are
//! pushed.

use crate::{
    system_tables::{
        catalog,
        info::{ClusterInfo, NodeStats, PartitionInfo, ProcedureInfo},
        statistics::{self, Request, Selector},
    },
    writer::ConnectionSink,
};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use tollgate_protocol::volt::invocation::{HANDLE_PUSH_PROCEDURES, HANDLE_PUSH_TOPOLOGY};
use tollgate_schema::{catalog::Catalog, codec::response, ring::Ring};

/// Weak references to the subscription state of all connections.
#[derive(Default)]
pub(super) struct Subscribers(Mutex<Vec<Weak<Subscriber>>>);

/// The subscription state of one connection.
pub(super) struct Subscriber {
    sink: Arc<ConnectionSink>,
    sent: Mutex<SentVersions>,
}

/// The topology and procedure list last sent to a connection.
#[derive(Default)]
struct SentVersions {
    subscribed: bool,
    topology: Option<Topology>,
    procedures: Option<Arc<Vec<ProcedureInfo>>>,
}

/// The cluster state that clients use for routing.
#[derive(Clone, PartialEq, Eq)]
struct Topology {
    coordinator: i32,
    partitions: Vec<PartitionInfo>,
    /// Node start times, included so that a restart triggers a push even if it was too quick to change the
    /// membership. Clients reconnect to a node only after a push.
    starts_ms: Vec<i64>,
}

impl Topology {
    fn new(cluster: &ClusterInfo) -> Topology {
        let starts_ms = cluster.nodes.iter().map(|node| node.start_ms).collect();
        Topology { coordinator: cluster.coordinator, partitions: cluster.partitions.clone(), starts_ms }
    }
}

impl Subscribers {
    /// Registers a connection, initially unsubscribed. Dropping the result unregisters it.
    pub(super) fn add(&self, sink: Arc<ConnectionSink>) -> Arc<Subscriber> {
        let subscriber = Arc::new(Subscriber { sink, sent: Mutex::default() });
        self.0.lock().push(Arc::downgrade(&subscriber));
        subscriber
    }

    /// Pushes the topology and the procedure list to each subscriber whose copy is out of date.
    pub(super) fn push_changes(
        &self,
        cluster: &ClusterInfo,
        procedures: &Arc<Vec<ProcedureInfo>>,
        ring: &Ring,
    ) {
        let subscribers: Vec<Arc<Subscriber>> = {
            let mut all = self.0.lock();
            all.retain(|subscriber| subscriber.strong_count() > 0);
            all.iter().filter_map(Weak::upgrade).collect()
        };

        for subscriber in subscribers {
            let frames = subscriber.sent.lock().encode_updates(cluster, procedures, ring);
            if !frames.is_empty() {
                subscriber.sink.enqueue(frames, 0);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

impl Subscriber {
    pub(super) fn subscribe(&self) {
        self.sent.lock().subscribed = true;
    }

    pub(super) fn mark_topology_sent(&self, cluster: &ClusterInfo) {
        self.sent.lock().topology = Some(Topology::new(cluster));
    }

    pub(super) fn mark_procedures_sent(&self, procedures: &Arc<Vec<ProcedureInfo>>) {
        self.sent.lock().procedures = Some(procedures.clone());
    }
}

impl SentVersions {
    /// Returns a push frame for each value that has changed, and marks those values as sent.
    fn encode_updates(
        &mut self,
        cluster: &ClusterInfo,
        procedures: &Arc<Vec<ProcedureInfo>>,
        ring: &Ring,
    ) -> Vec<u8> {
        let mut frames = Vec::new();
        if !self.subscribed {
            return frames;
        }

        let topology = Topology::new(cluster);
        if self.topology.as_ref() != Some(&topology) {
            let request = Request { selector: Selector::Topo, flag: false };
            let result = statistics::respond(request, cluster, ring, &NodeStats::default());
            response::write_success(&mut frames, HANDLE_PUSH_TOPOLOGY, result.tables());
            self.topology = Some(topology);
        }

        if self.procedures.as_ref() != Some(procedures) {
            let selector = catalog::Selector::Procedures;
            let result = catalog::respond(selector, &Catalog::default(), procedures, &[]);
            response::write_success(&mut frames, HANDLE_PUSH_PROCEDURES, result.tables());
            self.procedures = Some(procedures.clone());
        }

        frames
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system_tables::info::{NodeInfo, Routing};
    use tollgate_schema::codec::{
        frame::{self, Frame},
        response::Response,
    };

    fn cluster(leader: i32) -> ClusterInfo {
        let partitions = vec![PartitionInfo { leader, replicas: vec![0, 1] }];
        ClusterInfo { partitions, ..ClusterInfo::default() }
    }

    fn procedures(name: &str) -> Arc<Vec<ProcedureInfo>> {
        let name = name.to_string();
        let routing = Routing::Everywhere;
        Arc::new(vec![ProcedureInfo { name, read_only: true, routing, params: Vec::new() }])
    }

    fn handles(mut frames: &[u8]) -> Vec<i64> {
        let mut handles = Vec::new();
        while let Ok(Frame::Whole { body, rest }) = frame::split(frames) {
            handles.push(Response::read(body).expect("a push is a valid response frame").handle);
            frames = rest;
        }
        handles
    }

    #[test]
    fn unsubscribed_connection_gets_no_pushes() {
        assert!(
            SentVersions::default().encode_updates(&cluster(0), &procedures("A"), &Ring::new(1)).is_empty()
        );
    }

    #[test]
    fn each_change_is_pushed_once() {
        let ring = Ring::new(1);
        let mut sent = SentVersions { subscribed: true, ..SentVersions::default() };
        let mut check = |leader, name, expected: &[i64]| {
            assert_eq!(handles(&sent.encode_updates(&cluster(leader), &procedures(name), &ring)), expected);
        };

        check(0, "A", &[HANDLE_PUSH_TOPOLOGY, HANDLE_PUSH_PROCEDURES]);
        check(0, "A", &[]);
        check(1, "A", &[HANDLE_PUSH_TOPOLOGY]);
        check(1, "A", &[]);
        check(1, "B", &[HANDLE_PUSH_PROCEDURES]);
        check(0, "B", &[HANDLE_PUSH_TOPOLOGY]);
    }

    #[test]
    fn node_restart_triggers_topology_push() {
        let mut sent = SentVersions { subscribed: true, ..SentVersions::default() };
        let pushes = [1, 1, 2].map(|start_ms| {
            let cluster =
                ClusterInfo { nodes: vec![NodeInfo { start_ms, ..NodeInfo::default() }], ..cluster(0) };
            handles(&sent.encode_updates(&cluster, &procedures("A"), &Ring::new(1)))
                .contains(&HANDLE_PUSH_TOPOLOGY)
        });
        assert_eq!(pushes, [true, false, true]);
    }

    #[test]
    fn values_already_sent_are_not_pushed() {
        let mut sent = SentVersions {
            subscribed: true,
            topology: Some(Topology::new(&cluster(0))),
            procedures: Some(procedures("A")),
        };
        assert!(sent.encode_updates(&cluster(0), &procedures("A"), &Ring::new(1)).is_empty());
    }
}
