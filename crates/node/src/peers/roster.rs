//! The profiles that a node knows, its own among them. They are passed on in greetings and kept in a file, so
//! that a node finds the others after a restart. Who has a vote is not said here but in the log.

use super::profile::Profile;
use crate::runtime::directory;
use anyhow::{Context, Result};
use std::{collections::BTreeMap, path::Path};

const FILE: &str = "nodes.json";
/// Members, and some that ask to join or were removed.
const PROFILES_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Roster(BTreeMap<u64, Profile>);

impl Roster {
    pub(super) fn read(data_dir: &Path) -> Result<Roster> {
        let path = data_dir.join(FILE);
        let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(&path)?)?);
        let known = path.exists().then(read).transpose();
        let known = known.with_context(|| {
            format!("{}, which the seeds can make up for if it is removed", path.display())
        })?;
        Ok(Roster(known.unwrap_or_default()))
    }

    pub(super) fn write(&self, data_dir: &Path) -> Result<()> {
        directory::write(data_dir, &data_dir.join(FILE), &serde_json::to_string_pretty(&self.0)?)
    }

    /// Takes the profile that this node starts with, and gives it the edition and the age of its schemas.
    pub(super) fn enter(&mut self, own: &mut Profile) {
        let is_same = |other: &&Profile| other.settings.has_schemas_of(&own.settings);
        let started_us = Some(own.started_ms * 1000);
        (own.schemas_edition, own.schemas_given_us) = match self.get(own.member).zip(self.newest()) {
            Some((before, _)) if is_same(&before) => (before.schemas_edition, before.schemas_given_us),
            Some((_, newest)) => {
                // Nodes get their files one after the other, and those are as old as the first one's.
                // That one may have been down, and so have an edition that is too low.
                let newest_us = self.given_us(newest);
                let alike = self.all().filter(is_same).map(|other| self.given_us(other));
                let of_first = alike.filter(|given_us| *given_us >= newest_us).min().flatten();
                (newest.schemas_edition.saturating_add(1), of_first.or(started_us))
            }
            None => (0, started_us),
        };
        self.0.insert(own.member, own.clone());
    }

    /// What a node says of itself counts; what it says of another, only if that one is not known.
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

    /// The node that was given other schemas or packs last.
    pub(super) fn newest(&self) -> Option<&Profile> {
        self.all().max_by_key(|profile| profile.schemas_edition)
    }

    /// When the first node was given the schemas of that one. Nodes that had not heard of each other when
    /// they got them have the same edition.
    pub(super) fn given_us(&self, of: &Profile) -> Option<i64> {
        let is_alike = |other: &&Profile| {
            other.schemas_edition == of.schemas_edition && other.settings.has_schemas_of(&of.settings)
        };
        self.all().filter(is_alike).filter_map(|profile| profile.schemas_given_us).min()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Profile> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Starts a member at that millisecond with the schemas of that checksum; the roster is everybody's.
    fn start(roster: &mut Roster, member: u64, schemas: u32, started_ms: i64) {
        let port = json!({ "host": "h", "port": 1 });
        let retention = json!({ "stream_rows": 1, "sessions_us": 1, "exports": [] });
        let profile = json!({
            "member": member, "name": "n", "version": "1", "started_ms": started_ms, "schemas_edition": 0,
            "peers": port, "volt": port, "http": port, "kafka": port, "kafka_advertised": port,
            "settings": { "retention": retention, "checksums": { "schema and packs": schemas } },
        });
        roster.enter(&mut serde_json::from_value(profile).expect("a profile"));
    }

    fn newest_given_ms(roster: &Roster) -> Option<i64> {
        roster.given_us(roster.newest()?).map(|given_us| given_us / 1000)
    }

    #[test]
    fn files_are_as_old_as_the_start_of_the_first_node_that_had_them() {
        let mut roster = Roster::default();
        (1..=3).for_each(|member| start(&mut roster, member, 7, member as i64));
        assert_eq!(newest_given_ms(&roster), Some(1));

        // The second node has not heard of the first one's change.
        let mut of_second = roster.clone();
        start(&mut roster, 1, 8, 10);
        start(&mut of_second, 2, 8, 20);
        roster.learn(of_second.get(2).expect("its own").clone(), Vec::new());
        assert_eq!(newest_given_ms(&roster), Some(10));
        for member in [3, 1] {
            start(&mut roster, member, 8, 30);
            assert_eq!(newest_given_ms(&roster), Some(10));
        }

        // Files that are taken back are new; those that are left when the others' nodes are gone are not.
        let mut without = roster.clone();
        start(&mut roster, 3, 9, 40);
        start(&mut roster, 3, 8, 50);
        assert_eq!(newest_given_ms(&roster), Some(50));
        start(&mut without, 3, 9, 40);
        without.forget(3);
        assert_eq!(newest_given_ms(&without), Some(10));
    }

    #[test]
    fn the_files_of_a_node_that_was_down_count_when_another_gets_them_and_from_its_own_start() {
        let mut roster = Roster::default();
        (1..=3).for_each(|member| start(&mut roster, member, 7, 1));
        let mut of_third = roster.clone();
        [1, 2].into_iter().for_each(|member| start(&mut roster, member, 8, 10));
        start(&mut of_third, 3, 9, 30);
        roster.learn(of_third.get(3).expect("its own").clone(), Vec::new());
        assert_eq!(newest_given_ms(&roster), Some(10), "they may be what the others had long ago");
        start(&mut roster, 1, 9, 40);
        assert_eq!(newest_given_ms(&roster), Some(30));
    }
}
