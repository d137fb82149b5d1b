//! Tollgate as a risk service: a node with the `payments` pack deployed.

use std::{net::SocketAddr, path::Path};

use serde_json::json;

use super::Service;
use crate::contenders::{Contender as _, Options, tollgate};
use tollgate_testkit::published_assessment::{BLOCKED_MERCHANT, BLOCKED_USER};

pub(in crate::risk) struct Tollgate(tollgate::Tollgate);

impl Tollgate {
    pub(in crate::risk) fn start(options: &Options) -> anyhow::Result<Tollgate> {
        let node = Tollgate(tollgate::Tollgate::start(options, "sync", tollgate::Purpose::Speed)?);
        let pack = Path::new(env!("CARGO_MANIFEST_DIR")).join("../procedures/packs/payments");
        node.0.deploy(&pack)?;

        for (list, entry) in [("blocked_users", BLOCKED_USER), ("blocked_merchants", BLOCKED_MERCHANT)] {
            node.0.post(
                &format!("/api/v1/lists/{list}"),
                &json!({ "put": [{ "entry": entry }] }).to_string(),
            )?;
        }

        Ok(node)
    }
}

impl Service for Tollgate {
    fn version(&self) -> String {
        self.0.version()
    }

    fn address(&self) -> SocketAddr {
        self.0.http()
    }

    fn process_ids(&self) -> Vec<u32> {
        vec![self.0.process_id()]
    }

    fn log_tail(&self) -> String {
        self.0.log_tail()
    }

    fn callers(&self) -> usize {
        128
    }
}
