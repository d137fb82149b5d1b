//! The deployment history of a pack: deployments, rollbacks, proposals, shadows and demotions. Rollbacks and
//! two-person approval are based on it.

use super::versions::{self, Versions};
use crate::{
    TEST_SUFFIX, is_attachment,
    model::{Guard, Ruleset, SystemTables, clip, iso},
    ruleset,
    runtime::{
        guards::{self, ByRule, GuardRequest},
        system_tables::IndexKey,
    },
    sha256,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use tollgate_cel::format_duration;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateDeployments, TollgateDeploymentsRef, TollgateRulesets},
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use tollgate_schema::{catalog::PackDef, ddl};
use tollgate_storage::{Store, typed::Access};
use utoipa::ToSchema;

/// The limit on returned history entries. Deployments, rollbacks and demotions share one such limit, and all
/// other entries share a second one.
const HISTORY_MAX: usize = 500;

/// The pseudo pack name under which proposed files are stored for the approver. It is not a valid pack name,
/// so a rollback cannot activate unapproved files.
pub const PROPOSALS: &str = "@proposals";

message! {
    /// The type of a history entry.
    enum DeploymentKind {
        Deployment,
        Rollback,
        /// A deployment that awaits approval by a second user.
        Proposal,
        Shadow,
        EndOfShadow,
        Demotion,
    }
}

/// The name of each kind in rows and responses.
const KINDS: [(DeploymentKind, &str); 6] = [
    (DeploymentKind::Deployment, "deployment"),
    (DeploymentKind::Rollback, "rollback"),
    (DeploymentKind::Proposal, "proposal"),
    (DeploymentKind::Shadow, "shadow"),
    (DeploymentKind::EndOfShadow, "end of shadow"),
    (DeploymentKind::Demotion, "demotion"),
];

impl DeploymentKind {
    /// Returns the name used in rows, responses and the server log.
    pub fn name(self) -> &'static str {
        debug_assert!(KINDS[self as usize].0 == self, "KINDS must be in declaration order");
        KINDS[self as usize].1
    }

    /// Returns the kind of a row, or `None` if a newer release wrote an unknown kind.
    fn from_row(entry: &TollgateDeploymentsRef<'_>) -> Option<DeploymentKind> {
        KINDS.into_iter().find(|(_, word)| *word == entry.kind()).map(|(kind, _)| kind)
    }

    fn changes_decisions(self) -> bool {
        matches!(self, DeploymentKind::Deployment | DeploymentKind::Rollback | DeploymentKind::Demotion)
    }
}

message! {
    /// An entry in the deployment history.
    struct Deployment {
        pack: String,
        kind: DeploymentKind,
        ruleset: i64,
        author: Option<String>,
        note: Option<String>,
        /// The pack's guards after this entry, as JSON. A proposal stores its [`DeploymentTerms`] here
        /// instead.
        guards: Option<String>,
        /// The timestamp, which is assigned when the entry is recorded.
        at_us: i64,
    }
}

system_call! {
    /// Returns the latest history entries, oldest first. Must run in partition 0.
    DeploymentsRead("@Deployments") -> Vec<Deployment> {
        pack: String,
    }
}

system_call! {
    /// Records a proposal without changing any rules. Must run in partition 0.
    Propose("@Propose") -> () {
        proposal: Deployment,
        /// The proposed pack, as DDL.
        ddl: String,
    }
}

/// The options of a deployment. They determine which rules take effect, so the proposer and the approver must
/// agree on them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentTerms {
    /// Whether this is a rollback, which leaves tables unchanged and restores the target version's demotions.
    pub is_rollback: bool,
    pub guard: Option<GuardRequest>,
    /// Whether to reinstate demoted rules.
    pub reinstates: bool,
}

impl DeploymentTerms {
    /// Merges the terms of two approvers, or returns `None` if they disagree.
    pub fn merge(&self, other: &DeploymentTerms) -> Option<DeploymentTerms> {
        let guard = match (&self.guard, &other.guard) {
            (None, None) => None,
            (ours, theirs) => Some(ours.as_ref()?.merge(theirs.as_ref()?)?),
        };
        let is_same = self.is_rollback == other.is_rollback && self.reinstates == other.reinstates;
        is_same.then_some(DeploymentTerms { guard, ..*self })
    }

    /// Returns the equivalent CLI subcommand, such as `deploy --guard 1d`.
    pub fn command(&self) -> String {
        let verb = if self.is_rollback { "rollback" } else { "deploy" };
        let guard = self.guard_duration().map_or(String::new(), |time| format!(" --guard {time}"));
        format!("{verb}{guard}{}", if self.reinstates { " --reinstate" } else { "" })
    }

    fn guard_duration(&self) -> Option<String> {
        self.guard.as_ref().map(|guard| format_duration(guard.lasts_us))
    }
}

/// An entry in a pack's deployment history.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DeploymentEntry {
    /// The time of the change.
    pub at: String,
    /// One of `deployment`, `rollback`, `proposal`, `shadow`, `end of shadow` and `demotion`.
    pub kind: String,
    /// The pack version.
    pub ruleset: String,
    /// The version number, or null if the ruleset has never been active.
    pub version: Option<u32>,
    /// The full hash of the files, for a proposal.
    pub sha256: Option<String>,
    pub author: Option<String>,
    pub note: Option<String>,
    pub terms: Option<ProposalTerms>,
}

/// A deployment that waits for its indexes and entity copies. The earlier rules decide meanwhile.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeploymentProgress {
    pub pack: String,
    /// The version that will be activated.
    pub ruleset: String,
    /// One of `deployment`, `rollback` and `shadow`.
    pub kind: String,
    pub author: Option<String>,
    /// The time of the request.
    pub requested_at: String,
    /// One of `building indexes`, `building entity copies`, `waiting for disk space`, `activating` and
    /// `failed`.
    pub phase: String,
    /// The number of rows that the phase has processed.
    pub rows_done: u64,
    /// The estimated number of rows in the phase.
    pub rows_total: u64,
    /// The reason that the rules could not be activated.
    pub error: Option<String>,
}

impl DeploymentProgress {
    /// Returns whether the rules will run in shadow mode.
    pub fn is_shadow(&self) -> bool {
        self.kind == DeploymentKind::Shadow.name()
    }
}

/// The options of a proposal, which its approver must repeat.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ProposalTerms {
    /// Whether a rollback is proposed.
    pub rollback: bool,
    /// The guard period, such as `1d`.
    pub guard: Option<String>,
    /// Whether demoted rules would be reinstated.
    pub reinstate: bool,
    /// The equivalent CLI subcommand, such as `deploy --guard 1d`.
    pub command: String,
}

/// The fields that a proposal stores next to its [`DeploymentTerms`].
#[derive(Serialize, Deserialize)]
struct Endorsement {
    sha256: String,
    proposer: Json,
}

/// The JSON that a proposal stores in [`Deployment::guards`].
#[derive(Serialize)]
struct StoredProposal<'a> {
    #[serde(flatten)]
    terms: &'a DeploymentTerms,
    #[serde(flatten)]
    endorsement: Endorsement,
}

impl Propose {
    /// Creates a proposal. `proposer` is an opaque identity, which is authorized again at the approval.
    pub fn new(mut proposal: Deployment, terms: &DeploymentTerms, pack: &PackDef, proposer: Json) -> Propose {
        let stored = StoredProposal { terms, endorsement: Endorsement { sha256: sha256(pack), proposer } };
        proposal.guards = Some(serde_json::to_string(&stored).expect("all map keys are strings"));
        let mut pack = pack.clone();
        pack.files.retain(|(name, _)| !name.ends_with(TEST_SUFFIX));
        Propose { proposal, ddl: ddl::pack_text(&pack) }
    }
}

impl Deployment {
    pub fn new(pack: &PackDef, kind: DeploymentKind) -> Deployment {
        Deployment {
            pack: pack.name.clone(),
            kind,
            ruleset: ruleset(pack).0,
            author: None,
            note: None,
            guards: guards::text(pack).map(str::to_string),
            at_us: 0,
        }
    }

    fn from_row(entry: &TollgateDeploymentsRef<'_>) -> Option<Deployment> {
        Some(Deployment {
            pack: entry.pack().to_string(),
            kind: DeploymentKind::from_row(entry)?,
            ruleset: entry.ruleset(),
            author: entry.author().map(str::to_string),
            note: entry.note().map(str::to_string),
            guards: entry.guards().map(str::to_string),
            at_us: entry.at(),
        })
    }

    /// Returns the entry as the HTTP API shows it.
    pub fn describe(&self, versions: &Versions) -> DeploymentEntry {
        DeploymentEntry {
            at: iso(self.at_us),
            kind: self.kind.name().to_string(),
            ruleset: Ruleset(self.ruleset).to_string(),
            version: versions.number(Ruleset(self.ruleset)),
            sha256: self.endorsement().map(|endorsement| endorsement.sha256),
            author: self.author.clone(),
            note: self.note.clone(),
            terms: self.terms().map(|terms| ProposalTerms {
                rollback: terms.is_rollback,
                guard: terms.guard_duration(),
                reinstate: terms.reinstates,
                command: terms.command(),
            }),
        }
    }

    /// Returns the terms of a proposal.
    fn terms(&self) -> Option<DeploymentTerms> {
        if self.kind != DeploymentKind::Proposal {
            return None;
        }
        Some(self.guards.as_deref().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default())
    }

    fn endorsement(&self) -> Option<Endorsement> {
        if self.kind != DeploymentKind::Proposal {
            return None;
        }
        serde_json::from_str(self.guards.as_deref()?).ok()
    }

    fn guards(&self) -> ByRule<Guard> {
        guards::read(self.guards.as_deref())
    }

    /// Returns whether this entry is a deployment or rollback.
    pub fn activates_ruleset(&self) -> bool {
        matches!(self.kind, DeploymentKind::Deployment | DeploymentKind::Rollback)
    }
}

/// Returns the target ruleset of a rollback. Repeated rollbacks move further back instead of undoing each
/// other.
pub fn ruleset_before(history: &[Deployment]) -> Option<Ruleset> {
    // Replay the history as a stack, in which a rollback pops every version after its target.
    let mut versions: Vec<i64> = Vec::new();
    for entry in history.iter().filter(|entry| entry.activates_ruleset()) {
        match versions.iter().rposition(|version| *version == entry.ruleset) {
            Some(index) if entry.kind == DeploymentKind::Rollback => versions.truncate(index + 1),
            _ if versions.last() == Some(&entry.ruleset) => {}
            _ => versions.push(entry.ruleset),
        }
    }

    versions.iter().rev().nth(1).copied().map(Ruleset)
}

/// Returns the version that a local copy is based on: the last of `bases` that has been active on this
/// server. The others were deployed to other servers or still await approval.
pub fn common_base(history: &[Deployment], active: Ruleset, bases: &[Ruleset]) -> Option<Ruleset> {
    bases.iter().copied().rfind(|base| {
        let mut entries = history.iter().filter(|entry| entry.ruleset == base.0);
        let last = entries.rfind(|entry| entry.activates_ruleset() || entry.kind == DeploymentKind::Proposal);
        *base == active || last.is_some_and(Deployment::activates_ruleset)
    })
}

/// Returns the guards that a ruleset had when it was last active.
pub fn last_guards(history: &[Deployment], ruleset: Ruleset) -> ByRule<Guard> {
    let mut entries = history.iter().filter(|entry| entry.kind.changes_decisions());
    entries.rfind(|entry| entry.ruleset == ruleset.0).map(Deployment::guards).unwrap_or_default()
}

/// Returns the other users who proposed exactly these rules since the last deployment or rollback, with their
/// terms, newest first. Only each user's latest proposal counts. A proposal to reinstate rules is invalidated
/// by a later demotion.
pub fn proposals_of_others<'h>(
    history: &'h [Deployment],
    sha256: &str,
    author: &str,
    is_authorized: impl Fn(Json) -> bool,
) -> Vec<(&'h str, DeploymentTerms)> {
    // Starting with the approver excludes their own proposals.
    let mut authors = BTreeSet::from([author.to_lowercase()]);
    let open = history.iter().rev().take_while(|entry| !entry.activates_ruleset());
    let mut proposals = Vec::new();
    let mut has_later_demotion = false;

    for entry in open {
        has_later_demotion |= entry.kind == DeploymentKind::Demotion;

        // Compare the full hash, because an attacker could find other files with the same short ID.
        let is_endorsed = entry
            .endorsement()
            .is_some_and(|endorsement| endorsement.sha256 == sha256 && is_authorized(endorsement.proposer));
        if is_endorsed
            && let Some((other, terms)) = entry.author.as_deref().zip(entry.terms())
            && authors.insert(other.to_lowercase())
            && !(terms.reinstates && has_later_demotion)
        {
            proposals.push((other, terms));
        }
    }

    proposals
}

message! {
    /// A deployed ruleset, stored as the DDL of its catalog.
    struct StoredRuleset {
        /// The time of the first deployment, in microseconds since the Unix epoch.
        at_us: i64,
        ddl: String,
    }
}

impl StoredRuleset {
    /// Returns the stored pack without its attachments.
    pub fn pack(&self, name: &str) -> Option<PackDef> {
        let mut pack = ddl::parse(&self.ddl).ok()?.packs.into_iter().find(|pack| pack.name == name)?;
        pack.files.retain(|(name, _)| !is_attachment(name));
        Some(pack)
    }
}

pub(crate) fn procedures() -> [Procedure; 3] {
    [Procedure::system(read).read_only(), Procedure::system(propose), versions::procedure()]
}

fn propose(tx: &mut Tx<'_>, call: Propose) -> Result<(), Abort> {
    let at = tx.now_us();
    let ruleset = call.proposal.ruleset;
    tx.tollgate_rulesets().upsert(TollgateRulesets { pack: PROPOSALS, ruleset, at, ddl: &call.ddl })?;
    record(tx.store_mut(), &call.proposal, at)
}

/// Returns a pack's history rows, oldest first, or nothing if the table does not exist yet. `store` must be
/// partition 0.
pub(super) fn rows<'s>(store: &'s Store, pack: &str) -> Vec<TollgateDeploymentsRef<'s>> {
    let Some(table) = store.catalog().find("TOLLGATE_DEPLOYMENTS") else { return Vec::new() };
    IndexKey::new(pack).rows(store, table, 0, 0).map(TollgateDeploymentsRef::from).collect()
}

/// Returns whether a row records a deployment or rollback.
pub(super) fn is_activation(row: &TollgateDeploymentsRef<'_>) -> bool {
    matches!(DeploymentKind::from_row(row), Some(DeploymentKind::Deployment | DeploymentKind::Rollback))
}

fn read(tx: &mut Tx<'_>, DeploymentsRead { pack }: DeploymentsRead) -> Result<Vec<Deployment>, Abort> {
    // Count separately, so that a flood of proposals cannot displace the entries that rollbacks need.
    let mut changes = 0;
    let mut others = 0;
    let is_recent = |row: &TollgateDeploymentsRef<'_>| {
        let is_change = DeploymentKind::from_row(row).is_some_and(DeploymentKind::changes_decisions);
        let count = if is_change { &mut changes } else { &mut others };
        *count += 1;
        *count <= HISTORY_MAX
    };

    let recent: Vec<_> = rows(tx.store(), &pack).into_iter().rev().filter(is_recent).collect();
    Ok(recent.iter().rev().filter_map(Deployment::from_row).collect())
}

/// Returns a pack's full history. `store` must be partition 0.
pub fn history(store: &Store, pack: &str) -> Vec<Deployment> {
    rows(store, pack).iter().filter_map(Deployment::from_row).collect()
}

/// Appends an entry to the history. `store` must be partition 0.
pub fn record(store: &mut Store, entry: &Deployment, now_us: i64) -> Result<(), Abort> {
    let tables = SystemTables::new(store.catalog());
    let mut tx = tables.tx(store, now_us);
    let serial = rows(tx.store(), &entry.pack).last().map_or(1, |last| last.serial() + 1);

    Ok(tx.tollgate_deployments().insert(TollgateDeployments {
        pack: &entry.pack,
        serial,
        at: now_us,
        kind: entry.kind.name(),
        ruleset: entry.ruleset,
        author: entry.author.as_deref(),
        note: entry.note.as_deref().map(clip),
        guards: entry.guards.as_deref(),
    })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposals_do_not_displace_deployments() {
        let mut store = Store::new(std::sync::Arc::new(tollgate_procedures::builtin::catalog()));
        let pack = PackDef { name: "wallet".to_string(), files: Vec::new() };
        for kind in
            [DeploymentKind::Deployment].into_iter().chain([DeploymentKind::Proposal; HISTORY_MAX + 1])
        {
            record(&mut store, &Deployment::new(&pack, kind), 1).unwrap();
        }

        let tables = SystemTables::new(store.catalog());
        let entries = read(&mut tables.tx(&mut store, 2), DeploymentsRead { pack: pack.name }).unwrap();
        assert_eq!((entries.len(), entries[0].kind), (HISTORY_MAX + 1, DeploymentKind::Deployment));
    }

    #[test]
    fn stored_proposal_format_is_stable() {
        let pack = PackDef { name: "wallet".to_string(), files: Vec::new() };
        let entry = Deployment::new(&pack, DeploymentKind::Proposal);
        let stored = Propose::new(entry, &DeploymentTerms::default(), &pack, "ann".into()).proposal.guards;
        let expected =
            r#"{"is_rollback":false,"guard":null,"reinstates":false,"sha256":"?","proposer":"ann"}"#;
        assert_eq!(stored, Some(expected.replace('?', &sha256(&pack))));
    }

    #[test]
    fn demotion_invalidates_reinstate_proposal() {
        let pack = PackDef { name: "wallet".to_string(), files: Vec::new() };
        let by_ann =
            Deployment { author: Some("ann".into()), ..Deployment::new(&pack, DeploymentKind::Proposal) };
        let proposal = Propose::new(
            by_ann,
            &DeploymentTerms { reinstates: true, ..DeploymentTerms::default() },
            &pack,
            Json::Null,
        )
        .proposal;

        let mut history = [Deployment::new(&pack, DeploymentKind::Demotion), proposal];
        assert_eq!(proposals_of_others(&history, &sha256(&pack), "bob", |_| true).len(), 1);

        history.reverse();
        assert_eq!(proposals_of_others(&history, &sha256(&pack), "bob", |_| true), []);
    }

    #[test]
    fn approval_ignores_short_id_collision() {
        let [harmless, harmful] =
            ["a", "b"].map(|text| PackDef { name: "p".into(), files: vec![("p.toml".into(), text.into())] });
        let colliding =
            Deployment { author: Some("ann".into()), ..Deployment::new(&harmful, DeploymentKind::Proposal) };
        let history = [Propose::new(colliding, &DeploymentTerms::default(), &harmless, Json::Null).proposal];
        let count = |pack| proposals_of_others(&history, &sha256(pack), "bob", |_| true).len();
        assert_eq!([count(&harmless), count(&harmful)], [1, 0]);
    }
}
