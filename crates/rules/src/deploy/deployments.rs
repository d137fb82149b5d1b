//! The history of a pack: who put which rules in force or in the shadow, who proposed some, what a guard did.
//! Rollbacks and the second pair of eyes go by it.

use crate::{
    TEST_SUFFIX,
    casework::decisions::KeptRuleset,
    is_attachment,
    model::{Guard, Ruleset, SystemTables, clip, iso},
    ruleset,
    runtime::{
        guards::{self, ByRule, GuardRequest},
        system_tables::IndexKey,
    },
    sha256,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use tollgate_cel::span_text;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateDeployments, TollgateDeploymentsRef, TollgateRulesets},
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use tollgate_schema::{catalog::PackDef, ddl};
use tollgate_storage::{Store, typed::Access};

/// An answer has the newest so many deployments, rollbacks and demotions, and as many other lines.
const HISTORY_MAX: usize = 500;

/// The name under which the files of proposals are kept, for the second person to read. It is no pack's, so
/// no rollback finds them.
pub const PROPOSALS: &str = "@proposals";

message! {
    enum DeploymentKind {
        Deployment,
        Rollback,
        /// It waits for a second person.
        Proposal,
        Shadow,
        EndOfShadow,
        Demotion,
    }
}

/// As rows and answers have them.
const KINDS: [(DeploymentKind, &str); 6] = [
    (DeploymentKind::Deployment, "deployment"),
    (DeploymentKind::Rollback, "rollback"),
    (DeploymentKind::Proposal, "proposal"),
    (DeploymentKind::Shadow, "shadow"),
    (DeploymentKind::EndOfShadow, "end of shadow"),
    (DeploymentKind::Demotion, "demotion"),
];

impl DeploymentKind {
    /// `None` for a kind that a later release has written.
    fn of(line: &TollgateDeploymentsRef<'_>) -> Option<DeploymentKind> {
        KINDS.into_iter().find(|(_, word)| *word == line.kind()).map(|(kind, _)| kind)
    }

    fn changes_decisions(self) -> bool {
        matches!(self, DeploymentKind::Deployment | DeploymentKind::Rollback | DeploymentKind::Demotion)
    }
}

message! {
    /// One line of the history.
    struct Deployment {
        pack: String,
        kind: DeploymentKind,
        ruleset: i64,
        author: Option<String>,
        note: Option<String>,
        /// Those that the pack has with it, as it keeps them. A proposal has its [`DeploymentTerms`] here.
        guards: Option<String>,
        /// It is set when the line is written.
        at_us: i64,
    }
}

system_call! {
    /// The latest lines, the oldest first; in partition 0.
    DeploymentsRead("@Deployments") -> Vec<Deployment> {
        pack: String,
    }
}

system_call! {
    /// Writes a line that changes no rules; in partition 0.
    Propose("@Propose") -> () {
        proposal: Deployment,
        /// The pack that is proposed.
        ddl: String,
    }
}

/// How rules come into force. It decides which of them count, so four eyes have to agree on this, too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentTerms {
    /// Tables stay as they are, and rules that were demoted in that version are so again.
    pub is_rollback: bool,
    pub guard: Option<GuardRequest>,
    /// Demoted rules count again.
    pub reinstates: bool,
}

impl DeploymentTerms {
    /// `None` if the two ask for different things.
    pub fn agreement(&self, other: &DeploymentTerms) -> Option<DeploymentTerms> {
        let guard = match (&self.guard, &other.guard) {
            (None, None) => None,
            (own, other) => Some(own.as_ref()?.agreement(other.as_ref()?)?),
        };
        let is_same = (self.is_rollback, self.reinstates) == (other.is_rollback, other.reinstates);
        is_same.then_some(DeploymentTerms { guard, ..*self })
    }

    /// As the command line asks for them: `deploy --guard 1d`.
    pub fn command(&self) -> String {
        let verb = if self.is_rollback { "rollback" } else { "deploy" };
        let guard = self.guard_time().map_or(String::new(), |time| format!(" --guard {time}"));
        format!("{verb}{guard}{}", if self.reinstates { " --reinstate" } else { "" })
    }

    fn guard_time(&self) -> Option<String> {
        self.guard.as_ref().map(|guard| span_text(guard.lasts_us))
    }

    fn to_json(&self) -> Json {
        json!({
            "rollback": self.is_rollback,
            "guard": self.guard_time(),
            "reinstate": self.reinstates,
            "command": self.command(),
        })
    }
}

/// The fields that a proposal stores next to its [`DeploymentTerms`]. Older versions did not write them.
#[derive(Deserialize)]
struct Endorsement {
    sha256: String,
    proposer: Json,
}

impl Propose {
    /// Creates a proposal. `proposer` is an opaque identity, which is authorized again at the approval.
    pub fn new(mut proposal: Deployment, terms: &DeploymentTerms, pack: &PackDef, proposer: Json) -> Propose {
        let mut stored = json!(terms);
        stored["sha256"] = sha256(pack).into();
        stored["proposer"] = proposer;
        proposal.guards = Some(stored.to_string());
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

    fn from_row(line: &TollgateDeploymentsRef<'_>) -> Option<Deployment> {
        Some(Deployment {
            pack: line.pack().to_string(),
            kind: DeploymentKind::of(line)?,
            ruleset: line.ruleset(),
            author: line.author().map(str::to_string),
            note: line.note().map(str::to_string),
            guards: line.guards().map(str::to_string),
            at_us: line.at(),
        })
    }

    pub fn to_json(&self) -> Json {
        json!({
            "at": iso(self.at_us),
            "kind": KINDS[self.kind as usize].1,
            "ruleset": Ruleset(self.ruleset).to_string(),
            "sha256": self.endorsement().map(|endorsement| endorsement.sha256),
            "author": self.author,
            "note": self.note,
            "terms": self.terms().as_ref().map(DeploymentTerms::to_json),
        })
    }

    /// Of a proposal. One from before they were kept counts as a plain deployment.
    fn terms(&self) -> Option<DeploymentTerms> {
        let read = || self.guards.as_deref().and_then(|text| serde_json::from_str(text).ok());
        (self.kind == DeploymentKind::Proposal).then(|| read().unwrap_or_default())
    }

    fn endorsement(&self) -> Option<Endorsement> {
        serde_json::from_str(self.guards.as_deref().filter(|_| self.kind == DeploymentKind::Proposal)?).ok()
    }

    fn guards(&self) -> ByRule<Guard> {
        guards::read(self.guards.as_deref())
    }

    pub fn puts_in_force(&self) -> bool {
        matches!(self.kind, DeploymentKind::Deployment | DeploymentKind::Rollback)
    }
}

/// The ruleset that a rollback returns to. A second one goes further back, not to what was just taken back.
pub fn ruleset_before(history: &[Deployment]) -> Option<Ruleset> {
    let mut versions: Vec<i64> = Vec::new();
    for line in history.iter().filter(|line| line.puts_in_force()) {
        match versions.iter().rposition(|version| *version == line.ruleset) {
            Some(place) if line.kind == DeploymentKind::Rollback => versions.truncate(place + 1),
            _ if versions.last() == Some(&line.ruleset) => {}
            _ => versions.push(line.ruleset),
        }
    }
    versions.iter().rev().nth(1).copied().map(Ruleset)
}

/// Returns the version that a local copy is based on: the last of `bases` that has been active on this
/// server. The others were deployed to other servers or still await approval.
pub fn common_base(history: &[Deployment], active: Ruleset, bases: &[Ruleset]) -> Option<Ruleset> {
    bases.iter().copied().rfind(|base| {
        let mut lines = history.iter().filter(|line| line.ruleset == base.0);
        let last = lines.rfind(|line| line.puts_in_force() || line.kind == DeploymentKind::Proposal);
        *base == active || last.is_some_and(Deployment::puts_in_force)
    })
}

/// The guards that a ruleset had when it was last in force.
pub fn last_guards(history: &[Deployment], ruleset: Ruleset) -> ByRule<Guard> {
    let mut lines = history.iter().filter(|line| line.kind.changes_decisions());
    lines.rfind(|line| line.ruleset == ruleset.0).map(Deployment::guards).unwrap_or_default()
}

/// Who else has proposed these very rules since others were last put in force, and on what terms. Each one's
/// last word counts, and the latest comes first. Nobody has asked to reinstate a rule that was demoted later.
pub fn proposals_of_others<'h>(
    history: &'h [Deployment],
    sha256: &str,
    author: &str,
    is_authorized: impl Fn(Json) -> bool,
) -> Vec<(&'h str, DeploymentTerms)> {
    let mut authors = BTreeSet::from([author.to_lowercase()]);
    let open = history.iter().rev().take_while(|line| !line.puts_in_force());
    let (mut proposals, mut has_later_demotion) = (Vec::new(), false);
    for line in open {
        has_later_demotion |= line.kind == DeploymentKind::Demotion;
        if line.endorsement().is_some_and(|it| it.sha256 == sha256 && is_authorized(it.proposer))
            && let Some((other, terms)) = line.author.as_deref().zip(line.terms())
            && authors.insert(other.to_lowercase())
            && !(terms.reinstates && has_later_demotion)
        {
            proposals.push((other, terms));
        }
    }
    proposals
}

impl KeptRuleset {
    /// The pack's own files as they were.
    pub fn pack(&self, name: &str) -> Option<PackDef> {
        let mut pack = ddl::parse(&self.ddl).ok()?.packs.into_iter().find(|pack| pack.name == name)?;
        pack.files.retain(|(name, _)| !is_attachment(name));
        Some(pack)
    }
}

pub(crate) fn procedures() -> [Procedure; 2] {
    [Procedure::own(read).read_only(), Procedure::own(propose)]
}

fn propose(tx: &mut Tx<'_>, call: Propose) -> Result<(), Abort> {
    let (at, ruleset) = (tx.now_us(), call.proposal.ruleset);
    tx.tollgate_rulesets().upsert(TollgateRulesets { pack: PROPOSALS, ruleset, at, ddl: &call.ddl })?;
    record(tx.store_mut(), &call.proposal, at)
}

/// A pack's rows, the oldest first; none in data that has no table for them yet. `store`: partition 0.
fn rows<'s>(store: &'s Store, pack: &str) -> Vec<TollgateDeploymentsRef<'s>> {
    let Some(table) = store.catalog().find("TOLLGATE_DEPLOYMENTS") else { return Vec::new() };
    IndexKey::of(pack).rows(store, table, 0, 0).map(TollgateDeploymentsRef::from).collect()
}

fn read(tx: &mut Tx<'_>, DeploymentsRead { pack }: DeploymentsRead) -> Result<Vec<Deployment>, Abort> {
    let mut counts = [0; 2];
    // Anybody can propose without end, and that must not push out what rollbacks go by.
    let is_recent = |row: &TollgateDeploymentsRef<'_>| {
        let count =
            &mut counts[usize::from(DeploymentKind::of(row).is_some_and(DeploymentKind::changes_decisions))];
        *count += 1;
        *count <= HISTORY_MAX
    };
    let recent = Vec::from_iter(rows(tx.store(), &pack).into_iter().rev().filter(is_recent));
    Ok(recent.iter().rev().filter_map(Deployment::from_row).collect())
}

/// A pack's whole history. `store`: partition 0.
pub fn history(store: &Store, pack: &str) -> Vec<Deployment> {
    rows(store, pack).iter().filter_map(Deployment::from_row).collect()
}

/// Writes the line of the rules that are in force, if the history has none.
pub fn begin_history(store: &mut Store, in_force: &Deployment) -> Result<(), Abort> {
    let tables = SystemTables::new(store.catalog());
    let tx = tables.tx(store, 0);
    let is_new = rows(tx.store(), &in_force.pack)
        .iter()
        .all(|line| line.kind() == KINDS[DeploymentKind::Proposal as usize].1);
    let since_us = tx.read().tollgate_rulesets().get(&in_force.pack, in_force.ruleset).map(|kept| kept.at());
    since_us.filter(|_| is_new).map_or(Ok(()), |since_us| record(store, in_force, since_us))
}

/// Writes a line in partition 0.
pub fn record(store: &mut Store, line: &Deployment, now_us: i64) -> Result<(), Abort> {
    let tables = SystemTables::new(store.catalog());
    let tx = &mut tables.tx(store, now_us);
    let serial = rows(tx.store(), &line.pack).last().map_or(1, |last| last.serial() + 1);
    Ok(tx.tollgate_deployments().insert(TollgateDeployments {
        pack: &line.pack,
        serial,
        at: now_us,
        kind: KINDS[line.kind as usize].1,
        ruleset: line.ruleset,
        author: line.author.as_deref(),
        note: line.note.as_deref().map(clip),
        guards: line.guards.as_deref(),
    })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flood_of_proposals_hides_a_deployment() {
        let mut store = Store::new(std::sync::Arc::new(tollgate_procedures::builtin::catalog()));
        let pack = PackDef { name: "wallet".to_string(), files: Vec::new() };
        for kind in
            [DeploymentKind::Deployment].into_iter().chain([DeploymentKind::Proposal; HISTORY_MAX + 1])
        {
            record(&mut store, &Deployment::new(&pack, kind), 1).unwrap();
        }
        let tables = SystemTables::new(store.catalog());
        let lines = read(&mut tables.tx(&mut store, 2), DeploymentsRead { pack: pack.name }).unwrap();
        assert_eq!((lines.len(), lines[0].kind), (HISTORY_MAX + 1, DeploymentKind::Deployment));
    }

    #[test]
    fn a_proposal_to_reinstate_does_not_reach_beyond_the_next_demotion() {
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
    fn an_approval_does_not_match_other_rules_with_the_same_short_id() {
        let [harmless, harmful] =
            ["a", "b"].map(|text| PackDef { name: "p".into(), files: vec![("p.toml".into(), text.into())] });
        let colliding =
            Deployment { author: Some("ann".into()), ..Deployment::new(&harmful, DeploymentKind::Proposal) };
        let history = [Propose::new(colliding, &DeploymentTerms::default(), &harmless, Json::Null).proposal];
        let count = |pack| proposals_of_others(&history, &sha256(pack), "bob", |_| true).len();
        assert_eq!([count(&harmless), count(&harmful)], [1, 0]);
    }
}
