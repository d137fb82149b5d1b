//! The profiles that a node knows, its own among them. They are passed on in greetings and kept in a file, so
//! that a node finds the others after a restart. Who has a vote is not said here but in the log.

use super::profile::Profile;
use crate::node::directory;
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
        (own.schemas_edition, own.schemas_given_us) = match self.get(own.member).zip(self.newest()) {
            Some((before, _)) if is_same(&before) => (before.schemas_edition, before.schemas_given_us),
            Some((_, newest)) => {
                // Nodes get their files one after the other, and those are as old as the first one's.
                let of_first = Some(newest).filter(is_same).and_then(|newest| newest.schemas_given_us);
                (newest.schemas_edition.saturating_add(1), of_first.or(Some(own.started_ms * 1000)))
            }
            None => (0, None),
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

    pub(super) fn all(&self) -> impl Iterator<Item = &Profile> {
        self.0.values()
    }
}
