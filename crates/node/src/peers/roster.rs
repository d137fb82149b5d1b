//! The profiles of all known nodes, including this one.
//!
//! Profiles are exchanged in greetings and stored in a file, so a node can find its peers after a restart.
//! Voting membership is recorded in the Raft log instead.

use super::profile::Profile;
use crate::runtime::directory;
use anyhow::{Context, Result};
use std::{collections::BTreeMap, path::Path};

const FILE: &str = "nodes.json";
/// Maximum number of profiles, including those of joining and removed nodes.
const PROFILES_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Roster(BTreeMap<u64, Profile>);

impl Roster {
    pub(super) fn read(data_dir: &Path) -> Result<Roster> {
        let path = data_dir.join(FILE);
        if !path.exists() {
            return Ok(Roster::default());
        }

        let read = || anyhow::Ok(Roster(serde_json::from_slice(&std::fs::read(&path)?)?));
        read().with_context(|| {
            format!("cannot read {} (delete it to rebuild it from the seeds)", path.display())
        })
    }

    pub(super) fn write(&self, data_dir: &Path) -> Result<()> {
        directory::write(data_dir, &data_dir.join(FILE), &serde_json::to_string_pretty(&self.0)?)
    }

    /// Adds this node's profile at startup, and fills in the edition and timestamp of its schema files.
    pub(super) fn register_local(&mut self, local: &mut Profile) {
        let is_same = |other: &&Profile| other.settings.has_same_schemas(&local.settings);
        let started_us = local.started_ms.saturating_mul(1000);
        let (edition, given_us) = match self.get(local.member).zip(self.newest()) {
            // A restart with unchanged files must not make them look newer than another node's.
            Some((before, _)) if is_same(&before) => (before.schemas_edition, before.schemas_given_us),
            Some((_, newest)) => {
                // Files are rolled out node by node, so use the timestamp of the first node that had them. Do
                // not reuse that node's edition (the logical version of its files), which may be too low if
                // the node was down during an earlier change.
                let newest_us = self.given_us(newest);
                let matching = self.all().filter(is_same).map(|other| self.given_us(other));
                let earliest_us = matching.filter(|given_us| *given_us >= newest_us).min();
                (newest.schemas_edition.saturating_add(1), earliest_us.unwrap_or(started_us))
            }
            None => (0, started_us),
        };

        local.schemas_edition = edition;
        local.schemas_given_us = given_us;
        self.0.insert(local.member, local.clone());
    }

    /// Merges the profiles from a greeting. The sender's profile replaces the stored one, while `others` only
    /// add unknown nodes.
    pub(super) fn learn(&mut self, sender: Profile, others: Vec<Profile>) {
        self.0.remove(&sender.member);
        for profile in [sender].into_iter().chain(others) {
            if self.0.len() < PROFILES_MAX {
                self.0.entry(profile.member).or_insert(profile);
            }
        }
    }

    pub(super) fn forget(&mut self, member: u64) {
        self.0.remove(&member);
    }

    pub(super) fn get(&self, member: u64) -> Option<&Profile> {
        self.0.get(&member)
    }

    /// Returns the node with the most recently changed schema or pack files.
    pub(super) fn newest(&self) -> Option<&Profile> {
        self.all().max_by_key(|profile| profile.schemas_edition)
    }

    /// Returns the earliest time at which any node had the schema files of `node`. Nodes that received the
    /// files without knowing of each other share an edition.
    pub(super) fn given_us(&self, node: &Profile) -> i64 {
        let is_match = |other: &&Profile| {
            other.schemas_edition == node.schemas_edition && other.settings.has_same_schemas(&node.settings)
        };

        self.all()
            .filter(is_match)
            .map(|profile| profile.schemas_given_us)
            .fold(node.schemas_given_us, i64::min)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Profile> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Simulates the start of a member whose schema checksum is `schemas`. All members share `roster`.
    fn start(roster: &mut Roster, member: u64, schemas: u32, started_ms: i64) {
        let port = json!({ "host": "h", "port": 1 });
        let retention =
            json!({ "stream_rows": 1, "sessions_us": 1, "exports": [], "webhook_backlog_rows": 1 });
        let profile = json!({
            "member": member, "name": "n", "version": "1", "started_ms": started_ms, "schemas_edition": 0,
            "cluster_version": 10, "schemas_given_us": 0, "config_checksum": 0,
            "peers": port, "volt": port, "http": port, "kafka": port, "kafka_advertised": port,
            "settings": { "retention": retention, "checksums": { "schema and packs": schemas } },
        });
        roster.register_local(&mut serde_json::from_value(profile).expect("a profile"));
    }

    fn newest_given_ms(roster: &Roster) -> Option<i64> {
        Some(roster.given_us(roster.newest()?) / 1000)
    }

    #[test]
    fn schema_timestamp_is_start_of_first_node_with_files() {
        let mut roster = Roster::default();
        for member in 1..=3 {
            start(&mut roster, member, 7, member as i64);
        }
        assert_eq!(newest_given_ms(&roster), Some(1));

        // The second node has not heard of the first one's change.
        let mut second_roster = roster.clone();
        start(&mut roster, 1, 8, 10);
        start(&mut second_roster, 2, 8, 20);
        roster.learn(second_roster.get(2).expect("the node's own profile").clone(), Vec::new());
        assert_eq!(newest_given_ms(&roster), Some(10));

        for member in [3, 1] {
            start(&mut roster, member, 8, 30);
            assert_eq!(newest_given_ms(&roster), Some(10));
        }

        // Reverting to earlier files counts as a new change. Removing the only node with newer files does
        // not.
        let mut without = roster.clone();
        start(&mut roster, 3, 9, 40);
        start(&mut roster, 3, 8, 50);
        assert_eq!(newest_given_ms(&roster), Some(50));

        start(&mut without, 3, 9, 40);
        without.forget(3);
        assert_eq!(newest_given_ms(&without), Some(10));
    }

    #[test]
    fn files_of_offline_node_become_newest_once_second_node_has_them() {
        let mut roster = Roster::default();
        for member in 1..=3 {
            start(&mut roster, member, 7, 1);
        }

        let mut third_roster = roster.clone();
        for member in [1, 2] {
            start(&mut roster, member, 8, 10);
        }

        start(&mut third_roster, 3, 9, 30);
        roster.learn(third_roster.get(3).expect("the node's own profile").clone(), Vec::new());
        assert_eq!(newest_given_ms(&roster), Some(10), "the offline node's files may be outdated");

        start(&mut roster, 1, 9, 40);
        assert_eq!(newest_given_ms(&roster), Some(30));
    }
}
