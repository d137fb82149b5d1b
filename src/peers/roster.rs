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

    /// Takes the profile that this node starts with, and gives it the edition of its schemas.
    pub(super) fn enter(&mut self, own: &mut Profile) {
        own.schemas_edition = match self.get(own.member) {
            Some(before) if before.settings.has_schemas_of(&own.settings) => before.schemas_edition,
            Some(_) => self.all().map(|profile| profile.schemas_edition).max().unwrap_or(0).saturating_add(1),
            None => 0,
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

    pub(super) fn all(&self) -> impl Iterator<Item = &Profile> {
        self.0.values()
    }
}
