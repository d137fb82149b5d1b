//! Keeps [mistakes](Diagnostic::is_mistake) out of the catalog, and lists those that it has anyway.
//!
//! A pack must be free of mistakes to be deployed, and no later change may add one. A stored pack can still
//! have them: after an upgrade or a rollback, or if an operator has accepted a TTL that cuts its windows.

use crate::{
    CompiledCatalog, Diagnostic, PackError, PackProcedures,
    compile::{diagnostic::TtlCut, pack_schema::has_pack, shadow},
};
use serde::{Deserialize, Serialize};
use std::{cell::LazyCell, collections::BTreeSet, fmt, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableDef},
    ddl,
    suggest::did_you_mean,
};

type Compiled = Result<PackProcedures, Vec<Diagnostic>>;

/// An error in a deployed pack, whose rules may therefore not work as written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PackFault {
    pub pack: String,
    pub file: String,
    pub line: usize,
    /// The description, which quotes the rules. It is omitted where callers need not log in to a server that
    /// has users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

impl fmt::Display for PackFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PackFault { pack, file, line, message } = self;
        write!(f, "pack {pack} has an error at {file}:{line}")?;
        message.iter().try_for_each(|message| write!(f, ": {message}"))
    }
}

/// The maximum number of faults to list for one pack. They are part of every health check.
const FAULTS_MAX: usize = 10;

/// Returns the first mistakes of each pack, or its errors if it does not compile.
pub fn faults(catalog: &CompiledCatalog) -> impl Iterator<Item = PackFault> {
    catalog.packs().flat_map(|(pack, compiled)| {
        let errors = compiled.as_ref().err().into_iter().flatten().filter(|found| found.is_error);
        errors.chain(mistakes(compiled)).take(FAULTS_MAX).map(|found| PackFault {
            pack: pack.name.clone(),
            file: found.file.clone(),
            line: found.line,
            message: Some(found.message.clone()),
        })
    })
}

/// Rejects a pack that is being deployed if it has a mistake.
pub(super) fn check_new(pack: &PackDef, compiled: &Compiled) -> Result<(), PackError> {
    reject(pack, mistakes(compiled))
}

/// Rejects a shadow that has a mistake, because it could never be deployed. Mistakes in the active rules are
/// ignored, because the shadow may be the fix.
pub fn check_shadow(after: &CompiledCatalog, name: &str) -> Result<(), PackError> {
    for (pack, compiled) in after.packs().filter(|(pack, _)| pack.name == name) {
        reject(pack, mistakes(compiled).filter(|found| shadow::is_shadow_diagnostic(found)))?;
    }
    Ok(())
}

/// Rejects a change that introduces a mistake in an unchanged pack. For TTLs, see [`check_ttls`].
pub fn check_unchanged(before: &Arc<Catalog>, after: &CompiledCatalog) -> Result<(), PackError> {
    // Mistakes are rare, so compile the old catalog lazily.
    let earlier = LazyCell::new(|| CompiledCatalog::from(before.clone()));
    for (pack, compiled) in after.packs().filter(|(pack, _)| has_pack(before, pack)) {
        let is_new = |mistake: &&Diagnostic| {
            // Compare locations, because a message can quote a column type that has changed.
            let count = |compiled: &Compiled| {
                let others = mistakes(compiled).filter(|other| other.cut.is_none());
                others.filter(|other| other.file == mistake.file && other.line == mistake.line).count()
            };

            let known = earlier.packs().find(|(known, _)| known.name == pack.name);
            mistake.cut.is_none() && count(compiled) > known.map_or(0, |(_, old)| count(old))
        };

        reject(pack, mistakes(compiled).filter(is_new))?;
    }

    Ok(())
}

/// A name in `CUT WINDOWS OF` that is not that of a policy.
#[derive(Debug, thiserror::Error)]
#[error("CUT WINDOWS OF names the unknown policy '{name}'{hint}")]
pub struct UnknownPolicy {
    name: String,
    hint: String,
}

/// Checks that each table and policy in `accepted` names a deployed policy.
pub fn check_cut_policies(
    after: &CompiledCatalog,
    accepted: &[(String, String)],
) -> Result<(), UnknownPolicy> {
    if accepted.is_empty() {
        return Ok(());
    }

    // A cut can also belong to a policy that exists only in a shadow.
    let policies = after.policies();
    let cuts =
        after.packs().flat_map(|(_, compiled)| mistakes(compiled)).filter_map(|found| found.cut.as_ref());
    let active = policies.iter().map(|policy| policy.id.full_name.as_str());
    let known = BTreeSet::from_iter(active.chain(cuts.map(|cut| cut.policy.as_str())));

    let is_known = |name: &str| known.iter().any(|known| known.eq_ignore_ascii_case(name));
    let Some((_, name)) = accepted.iter().find(|(_, name)| !is_known(name)) else { return Ok(()) };
    let mut hint = did_you_mean(name, known.iter().copied());
    if hint.is_empty() {
        hint = "; use the form 'pack.policy', or omit the clause to see the affected policies".to_string();
    }

    Err(UnknownPolicy { name: name.clone(), hint })
}

/// A TTL that would cut the windows of deployed rules.
#[derive(Debug, thiserror::Error)]
#[error(
    "the TTL of {table} would delete rows that deployed rules need:{reasons}\nTo accept that these rules miss \
     events, run: {statement}"
)]
pub struct TtlTooShort {
    table: String,
    /// One line for each affected window.
    reasons: String,
    statement: String,
}

/// Rejects a TTL that is added, shortened or moved if it then deletes rows that a policy needs, unless
/// `accepted` has the names of that table and policy. The error shows the statement that accepts it.
pub fn check_ttls(
    before: &Catalog,
    after: &CompiledCatalog,
    accepted: &[(String, String)],
) -> Result<(), TtlTooShort> {
    let is_tightened = |cut: &TtlCut| {
        let table = after.table(cut.table);
        before.find(&table.name).is_none_or(|old| expires_sooner(before.table(old), table))
    };
    let cuts = after.packs().flat_map(|(_, compiled)| mistakes(compiled));
    let cuts = cuts.filter_map(|found| Some((found.cut.as_ref().filter(|cut| is_tightened(cut))?, found)));
    let cuts = Vec::from_iter(cuts);

    let is_accepted = |cut: &TtlCut| {
        let name = &after.table(cut.table).name;
        accepted.iter().any(|(table, policy)| table == name && policy.eq_ignore_ascii_case(&cut.policy))
    };
    let Some((first, _)) = cuts.iter().find(|(cut, _)| !is_accepted(cut)) else { return Ok(()) };

    let table = after.table(first.table);
    let of_table = cuts.iter().filter(|(cut, _)| cut.table == first.table);
    let policies = BTreeSet::from_iter(of_table.clone().map(|(cut, _)| cut.policy.as_str()));
    let statement = ddl::cutting_ttl_statement(table, policies.into_iter()).expect("the table has a TTL");
    let reasons =
        of_table.take(FAULTS_MAX).map(|(cut, found)| format!("\n- {}: {}", cut.policy, found.message));

    Err(TtlTooShort { table: table.name.clone(), reasons: reasons.collect(), statement })
}

/// Returns whether some rows may expire sooner in `new`.
fn expires_sooner(old: &TableDef, new: &TableDef) -> bool {
    match (&old.ttl, &new.ttl) {
        (Some(before), Some(after)) => {
            after.period_us < before.period_us
                || old.columns[before.column].name != new.columns[after.column].name
        }
        (_, after) => after.is_some(),
    }
}

fn mistakes(compiled: &Compiled) -> impl Iterator<Item = &Diagnostic> {
    compiled.iter().flat_map(|compiled| &compiled.warnings).filter(|found| found.is_mistake)
}

/// Fails if there are any `mistakes`, and reports them as errors.
fn reject<'a>(pack: &PackDef, mistakes: impl Iterator<Item = &'a Diagnostic>) -> Result<(), PackError> {
    let found = Vec::from_iter(mistakes.map(|mistake| Diagnostic { is_error: true, ..mistake.clone() }));
    if found.is_empty() { Ok(()) } else { Err(PackError::Invalid { pack: pack.name.clone(), found }) }
}
