//! Pack deployment, rollback, shadow deployment and rule demotion. Each operation is a single schema change,
//! planned against the pack that is active when the change executes. If its rules must wait for indexes or
//! entity copies, it becomes [`pending`], and is planned again when they are complete.

use super::{RulesService, conflict::WorkingCopy, pack_tests, pending};
use std::sync::Arc;
use tollgate_casework::decisions::RulesetFind;
use tollgate_node::{
    calls::{
        models,
        schema_change::{Applied, SchemaRejection, breaking_changes, run_in_background},
        system,
    },
    security::{Caller, subject},
};
use tollgate_registry::{
    Registry,
    privileges::Permission,
    schema_change::{
        SchemaChange,
        builds::{DeployOptions, PendingDeployment, Request},
    },
    stored_models::ModelRetain,
};
use tollgate_rules::{
    Policies, Policy, TEST_SUFFIX,
    compile::shadow,
    deploy::{
        change_warnings,
        deployments::{
            self, Deployment, DeploymentKind, DeploymentProgress, DeploymentTerms, DeploymentsRead, Propose,
        },
        mistakes,
    },
    model::{Guard, Ruleset},
    model_store,
    runtime::{
        guards::{self, Breach, ByRule},
        suppression::SuppressedRules,
    },
};
use tollgate_schema::{catalog::PackDef, ddl, suggest::did_you_mean};

/// Warning that another node has newer startup files. A node applies those files when it becomes the leader,
/// however long ago it read them.
const NEWER_FILES: &str = "another node was started with newer schemas or packs than the leader. If this deployment changes \
     nothing, or that node's files change again, its version of the pack is activated when it becomes the \
     leader; to resolve this now, make it the leader with `tollgate cluster transfer`";

/// The author and preconditions of a pack deployment.
#[derive(Default)]
pub struct DeployRequest {
    /// `None` if the server initiated the deployment.
    pub caller: Option<Caller>,
    pub author: Option<String>,
    pub note: Option<String>,
    /// The ruleset that must be active for the deployment to proceed.
    pub expected_ruleset: Option<String>,
    pub terms: DeploymentTerms,
    /// Enables conflict detection.
    pub working_copy: Option<WorkingCopy>,
    /// Whether to deploy without running the pack's test cases.
    pub skips_tests: bool,
    /// Whether the deployment may delete or orphan stored data.
    pub allows_breaking_changes: bool,
    /// The pending deployment that this request activates.
    pub resumes: Option<PendingDeployment>,
}

/// The result of a deployment request.
pub struct Receipt {
    pub ruleset: Ruleset,
    /// Whether the request was only stored as a proposal. A second user must submit the same request to
    /// approve it.
    pub is_proposal: bool,
    /// Set if the rules are not active yet, because their indexes or entity copies are being built.
    pub pending: Option<DeploymentProgress>,
    pub warnings: Vec<String>,
}

/// The result of the four-eyes approval check.
enum Approval {
    Given,
    /// No matching proposal exists. The warnings name users who proposed the same rules with different
    /// options.
    Missing {
        warnings: Vec<String>,
    },
}

/// Returns the active pack with this name, ignoring case.
pub fn active_pack<'r>(registry: &'r Registry, name: &str) -> Result<&'r PackDef, SchemaRejection> {
    let packs = &registry.catalog().packs;
    packs.iter().find(|pack| pack.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
        let hint = did_you_mean(name, packs.iter().map(|pack| pack.name.as_str()));
        SchemaRejection::Unknown(format!("unknown pack {name}{hint}"))
    })
}

/// Looks up a version of a pack among its shadow, its current and earlier deployments, and proposals.
pub async fn version(
    service: &RulesService,
    pack: &PackDef,
    ruleset: Ruleset,
) -> Result<PackDef, SchemaRejection> {
    if let Some(found) = shadow::pack_of(pack).filter(|found| tollgate_rules::ruleset(found) == ruleset) {
        return Ok(found);
    }

    for owner in [pack.name.clone(), deployments::PROPOSALS.to_string()] {
        let stored =
            system::call(&service.router, Some(0), RulesetFind { pack: owner, ruleset: ruleset.0 }).await?;
        if let Some(found) = stored.and_then(|stored| stored.pack(&pack.name)) {
            return Ok(found);
        }
    }

    Err(SchemaRejection::Unknown(format!(
        "the files of ruleset {ruleset} of pack {} are not stored",
        pack.name
    )))
}

/// Returns the ruleset of an active pack. It uses the value cached in the pack's policies, because hashing a
/// thousand rules takes milliseconds.
pub fn active_ruleset(registry: &Registry, pack: &PackDef) -> Ruleset {
    registry
        .policies()
        .of_pack(&pack.name)
        .next()
        .map_or_else(|| tollgate_rules::ruleset(pack), |policy| policy.id.ruleset)
}

/// Computes the ruleset hash of a new pack off the network thread.
async fn with_ruleset(pack: PackDef) -> Result<(Ruleset, PackDef), SchemaRejection> {
    run_in_background(move || (tollgate_rules::ruleset(&pack), pack)).await
}

/// Keeps the active ruleset ID if `pack` differs only in referencing models that are stored inline.
fn preserve_ruleset(registry: &Registry, pack: PackDef) -> PackDef {
    let Ok(active) = active_pack(registry, &pack.name) else { return pack };
    let inline = model_store::inline_like(&pack, active);
    if inline != pack && tollgate_rules::sha256(&inline) == tollgate_rules::sha256(active) {
        inline
    } else {
        pack
    }
}

fn ruleset_of(registry: &Registry, pack: &str) -> String {
    active_pack(registry, pack)
        .map_or("none".to_string(), |known| active_ruleset(registry, known).to_string())
}

impl DeployRequest {
    fn check(&self, registry: &Registry, pack: &str) -> Result<(), SchemaRejection> {
        if let Some(caller) = &self.caller {
            caller.check_revoked()?;
        }

        let now = ruleset_of(registry, pack);
        match self.expected_ruleset.clone().filter(|expected| *expected != now) {
            Some(expected) => Err(SchemaRejection::RulesetChanged { pack: pack.to_string(), now, expected }),
            None => Ok(()),
        }
    }

    /// Requires the admin permission if the pack changes the schema. Like any DDL, a pack's DDL could unmask
    /// a table or expose a procedure through a topic.
    fn check_schema(&self, change: &SchemaChange, pack: &str) -> Result<(), SchemaRejection> {
        if !change.changes_schema() {
            return Ok(());
        }

        if self.resumes.as_ref().is_some_and(|pending| !pending.options.changes_schema) {
            return Err(SchemaRejection::User(format!(
                "the schema has changed since {pack} was submitted; deploy it again"
            )));
        }

        if let Some(caller) = &self.caller {
            caller.require(
                Permission::Admin,
                format_args!("change tables, views, topics or procedures through the schema.sql of {pack}"),
            )?;
        }
        Ok(())
    }

    /// Rejects breaking changes unless the user has allowed them. A rollback is exempt, because it can be
    /// urgent and leaves tables unchanged. A pending deployment was checked when it was requested.
    fn check_breaking(
        &self,
        registry: &Registry,
        suppressed_rules: &[String],
        change: &SchemaChange,
    ) -> Result<(), SchemaRejection> {
        if self.allows_breaking_changes || self.terms.is_rollback || self.resumes.is_some() {
            return Ok(());
        }

        let found = breaking_changes(registry.catalog(), registry.policies(), suppressed_rules, change);
        found.map_or(Ok(()), |changes| Err(SchemaRejection::Breaking(changes)))
    }

    /// Returns the request to store if the rules must wait.
    fn deferrable(&self, pack: PackDef, change: &SchemaChange, is_shadow: bool) -> Request {
        let options = DeployOptions {
            is_shadow,
            author: self.author.clone(),
            // The store cannot redact the encoded details of a pending deployment.
            note: self.note.as_deref().map(|note| tollgate_schema::redact::text(note).into_owned()),
            terms: self.terms.clone(),
            changes_schema: change.changes_schema(),
        };
        Request::Deploy { pack, options, resumes: self.resumes.as_ref().map(|pending| pending.requested_us) }
    }

    fn history_entry(&self, pack: &PackDef, kind: DeploymentKind) -> Deployment {
        Deployment { author: self.author.clone(), note: self.note.clone(), ..Deployment::new(pack, kind) }
    }

    /// Reads the deployment history. Also sets `expected_ruleset` to the active ruleset if it is unset, so
    /// that this request fails if another deployment makes the history outdated.
    async fn history(
        &mut self,
        service: &RulesService,
        pack: &str,
    ) -> Result<Vec<Deployment>, SchemaRejection> {
        self.expected_ruleset.get_or_insert_with(|| ruleset_of(&service.router.registry(), pack));
        Ok(system::call(&service.router, Some(0), DeploymentsRead { pack: pack.to_string() }).await?)
    }

    /// Activates a pack and ends its shadow deployment, if any.
    pub async fn deploy(
        self,
        service: &Arc<RulesService>,
        pack: PackDef,
    ) -> Result<Receipt, SchemaRejection> {
        service.change_control.require_upgrade_complete()?;
        let registry = service.router.registry();
        let pack = run_in_background(move || preserve_ruleset(&registry, pack)).await?;
        let tests = pack_tests::tests_of(&pack);
        let mut receipt = self.activate(service, pack, ByRule::new()).await?;

        // A proposal must not replace the tests of the active ruleset.
        let is_active = ruleset_of(&service.router.registry(), &tests.name) == receipt.ruleset.to_string();
        if !(receipt.is_proposal && is_active) {
            receipt.warnings.extend(pack_tests::store(service, receipt.ruleset, tests).await);
        }

        receipt.pending = pending::wait(service, receipt.pending.take()).await?;
        Ok(receipt)
    }

    /// Reactivates the earlier ruleset `to`, which defaults to the previous one.
    pub async fn roll_back(
        mut self,
        service: &Arc<RulesService>,
        pack: &str,
        to: Option<Ruleset>,
    ) -> Result<Receipt, SchemaRejection> {
        let history = self.history(service, pack).await?;
        let before = deployments::ruleset_before(&history);
        let to = to.or(before).ok_or_else(|| {
            SchemaRejection::Unknown(format!("pack {pack} has no earlier ruleset to roll back to"))
        })?;

        let stored =
            system::call(&service.router, Some(0), RulesetFind { pack: pack.to_string(), ruleset: to.0 })
                .await?;
        let former = stored.and_then(|stored| stored.pack(pack));
        let former = former.ok_or_else(|| {
            SchemaRejection::Unknown(format!("ruleset {to} of pack {pack} was never active"))
        })?;

        self.terms.is_rollback = true;
        // Restore the ruleset's guards too, so that a demoted rule is not silently reinstated.
        let mut receipt = self.activate(service, former, deployments::last_guards(&history, to)).await?;
        receipt.pending = pending::wait(service, receipt.pending.take()).await?;
        Ok(receipt)
    }

    /// Activates a pack, or stores a proposal if approval is still required. For a rollback, `guards` holds
    /// the guards from when the pack was last active.
    async fn activate(
        mut self,
        service: &Arc<RulesService>,
        pack: PackDef,
        guards: ByRule<Guard>,
    ) -> Result<Receipt, SchemaRejection> {
        let (ruleset, pack) = with_ruleset(pack).await?;
        let _models = models::load(&service.router, &pack).await?;
        let mut overwritten = None;

        // A request that approves a proposal needs no conflict check. The proposal was checked when it was
        // submitted, and any deployment since then would have voided it.
        if !service.change_control.requires_four_eyes() {
            overwritten = self.check_conflicts(service, &pack).await?;
        } else if let Approval::Missing { mut warnings } = self.check_approval(service, &pack).await? {
            warnings.extend(self.check_conflicts(service, &pack).await?);
            self.propose(service, pack).await?;
            return Ok(Receipt { ruleset, is_proposal: true, pending: None, warnings });
        }

        self.run_tests(service, &pack).await?;

        let Applied { warnings, pending } = self.apply(service, pack, guards, overwritten).await?;
        Ok(Receipt { ruleset, is_proposal: false, pending, warnings })
    }

    /// Makes the schema change of an approved and tested deployment. `overwritten` is a warning to include.
    async fn apply(
        mut self,
        service: &RulesService,
        pack: PackDef,
        mut guards: ByRule<Guard>,
        overwritten: Option<String>,
    ) -> Result<Applied, SchemaRejection> {
        let suppressed = system::call(&service.router, None, SuppressedRules {}).await?;
        let is_rollback = self.terms.is_rollback;
        let change_by = if is_rollback { SchemaChange::by_rules } else { SchemaChange::by_pack };
        let mismatched_nodes =
            service.cluster.as_ref().map(|cluster| cluster.token_key_mismatches()).unwrap_or_default();
        let has_older_files = service.change_control.has_older_files();
        let record = self.caller.as_ref().map(|caller| caller.begin_change(format!("deploy {}", pack.name)));
        let planned = record.clone();

        let plan = move |registry: &Registry, now_us| {
            self.check(registry, &pack.name)?;
            let (mut change, warnings) = change_by(registry, &pack, now_us)?;
            let mut warnings: Vec<_> = warnings.iter().map(ToString::to_string).chain(overwritten).collect();
            self.check_schema(&change, &pack.name)?;
            if let Some(caller) = &self.caller {
                caller.check_schema_change(registry.catalog(), change.after())?;
            }
            self.check_breaking(registry, &suppressed, &change)?;

            // The other guards are resolved again at the activation, which starts their period.
            let request = self.deferrable(guards::with_guards(pack.clone(), &guards), &change, false);

            let policies = change.after().policies();
            warnings.extend(ddl::change_warnings(registry.catalog(), change.after()));
            warnings.extend(tollgate_rules::rollback_warnings(change.after(), &pack.name));
            warnings.extend(change_warnings::find(registry.policies(), &policies));
            warnings.extend(change_warnings::unfilled_columns(
                registry.policies(),
                &policies,
                change.after(),
            ));

            // Only a rollback can activate a pack that has faults.
            let faults = mistakes::faults(change.after()).filter(|fault| fault.pack == pack.name);
            warnings.extend(faults.map(|fault| fault.to_string()));
            if has_older_files {
                warnings.push(NEWER_FILES.to_string());
            }

            if !mismatched_nodes.is_empty() && policies.of_pack(&pack.name).any(|policy| policy.has_tokens())
            {
                // These nodes could no longer take over from the leader.
                return Err(SchemaRejection::User(format!(
                    "the pack uses tokens, but these nodes do not have the leader's token key: {}; \
                     configure the same key on all nodes first",
                    mismatched_nodes.join(", ")
                )));
            }

            warnings.extend(self.resolve_guards(
                &mut guards,
                &pack.name,
                [registry.policies(), &policies],
                now_us,
            ));

            let pack = guards::with_guards(pack, &guards);
            if !guards.is_empty() {
                change = change_by(registry, &pack, now_us)?.0;
            }

            let kind = if is_rollback { DeploymentKind::Rollback } else { DeploymentKind::Deployment };
            change.set_deployment(&self.history_entry(&pack, kind));
            change.request(request);
            if let Some(record) = planned {
                record.describe(|| subject::catalog_changes(registry.catalog(), change.after()));
            }

            Ok((change, warnings))
        };

        let outcome = service.schema_changes.apply_plan(plan).await;
        if let Some(record) = record {
            record.finish(outcome.is_ok()).await;
        }

        outcome
    }

    /// Rejects a pack that would overwrite changes that its author has not seen. Reading the history sets
    /// `expected_ruleset`, so this deployment fails if another deployment commits after the check.
    async fn check_conflicts(
        &mut self,
        service: &RulesService,
        pack: &PackDef,
    ) -> Result<Option<String>, SchemaRejection> {
        let Some(copy) = self.working_copy.take() else { return Ok(None) };
        let history = self.history(service, &pack.name).await?;
        let registry = service.router.registry();
        self.check(&registry, &pack.name)?;

        let Ok(active) = active_pack(&registry, &pack.name) else { return Ok(None) };
        copy.check(service, &history, active_ruleset(&registry, active), active.clone(), pack.clone()).await
    }

    /// Runs the pack's test cases, or records in the note that they were skipped. Rollbacks are not tested.
    async fn run_tests(
        &mut self,
        service: &Arc<RulesService>,
        pack: &PackDef,
    ) -> Result<(), SchemaRejection> {
        if self.terms.is_rollback || !pack.files.iter().any(|(name, _)| name.ends_with(TEST_SUFFIX)) {
            return Ok(());
        }
        if self.skips_tests {
            self.append_note("tests skipped");
            return Ok(());
        }

        self.check(&service.router.registry(), &pack.name)?;
        pack_tests::require_success(service, pack.clone()).await
    }

    fn append_note(&mut self, notice: &str) {
        self.note = Some(self.note.take().map_or(notice.to_string(), |note| format!("{note}; {notice}")));
    }

    /// Validates a pack and stores it for a second person to approve.
    async fn propose(mut self, service: &Arc<RulesService>, pack: PackDef) -> Result<(), SchemaRejection> {
        self.run_tests(service, &pack).await?;
        let hashes = Vec::from_iter(model_store::references(&pack).map(|(_, hash)| hash.to_string()));
        let suppressed = system::call(&service.router, None, SuppressedRules {}).await?;
        let registry = service.router.registry();
        let validate = move || {
            self.check(&registry, &pack.name)?;
            let change_by =
                if self.terms.is_rollback { SchemaChange::by_rules } else { SchemaChange::by_pack };
            let (change, _) = change_by(&registry, &pack, 0)?;
            self.check_breaking(&registry, &suppressed, &change)?;

            let proposer = serde_json::json!(self.caller.as_ref().and_then(Caller::identity));
            let history_entry = self.history_entry(&pack, DeploymentKind::Proposal);
            Ok::<_, SchemaRejection>(Propose::new(history_entry, &self.terms, &pack, proposer))
        };

        let proposal = run_in_background(validate).await??;
        for sha256 in hashes {
            system::call(&service.router, Some(0), ModelRetain { sha256 }).await?;
        }

        Ok(system::call(&service.router, Some(0), proposal).await?)
    }

    /// Adds the requested and inherited guards to `guards`, and returns warnings for the author. Reinstated
    /// rules are also listed in the deployment note.
    fn resolve_guards(
        &mut self,
        guards: &mut ByRule<Guard>,
        pack: &str,
        [before, after]: [&Policies; 2],
        now_us: i64,
    ) -> Vec<String> {
        let request = self.terms.guard.as_ref();
        let (granted, mut warnings) =
            request.map(|request| request.grant(pack, [before, after], now_us)).unwrap_or_default();
        guards.extend(granted);

        for (policy, rules) in guards::inherited(pack, [before, after], now_us) {
            for (rule, guard) in rules {
                if guard.is_demoted && self.terms.reinstates {
                    let notice = format!("{policy}.{rule} is reinstated");
                    self.append_note(&notice);
                    warnings.push(notice);
                } else {
                    guards.entry(policy.clone()).or_default().insert(rule, guard);
                }
            }
        }

        warnings
    }

    /// Looks for a matching proposal by another user. If one exists, this request adopts the agreed terms.
    async fn check_approval(
        &mut self,
        service: &RulesService,
        pack: &PackDef,
    ) -> Result<Approval, SchemaRejection> {
        let missing_author = || {
            SchemaRejection::User(
                "rule changes require four-eyes approval on this server; specify an author".to_string(),
            )
        };

        let author = self.author.clone().ok_or_else(missing_author)?;
        let history = self.history(service, &pack.name).await?;
        let pack = pack.clone();
        let sha256 = run_in_background(move || tollgate_rules::sha256(&pack)).await?;
        let proposals = deployments::proposals_of_others(&history, &sha256, &author, |proposer| {
            service.security.permits(serde_json::from_value(proposer).ok().as_ref(), Permission::Rules)
        });

        let may_approve = |other: &str| self.caller.as_ref().is_none_or(|caller| caller.may_approve(other));
        let mut eligible = proposals.iter().filter(|(other, _)| may_approve(other));
        if let Some(terms) = eligible.find_map(|(_, terms)| self.terms.merge(terms)) {
            self.terms = terms;
            return Ok(Approval::Given);
        }

        let warnings = proposals.iter().map(|(other, terms)| match terms.command() {
            _ if !may_approve(other) => format!(
                "another user must approve the proposal by {other}: an API key cannot approve, and a user \
                 cannot approve the proposal of a key that they created"
            ),
            same if same == self.terms.command() => {
                format!(
                    "the guard figures from the backtest by {other} differ from yours; {other} must \
                     submit the request again"
                )
            }
            command => {
                format!("{other} has proposed these rules with `{command}`; to approve, use the same command")
            }
        });

        Ok(Approval::Missing { warnings: warnings.collect() })
    }

    /// Deploys `candidate` as the shadow of the active pack. A candidate without files removes the shadow.
    pub async fn shadow(
        self,
        service: &RulesService,
        candidate: PackDef,
    ) -> Result<Receipt, SchemaRejection> {
        if !candidate.files.is_empty() {
            service.change_control.require_upgrade_complete()?;
        }

        let _models = models::load(&service.router, &candidate).await?;
        let (ruleset, candidate) = with_ruleset(candidate).await?;
        let before = service.router.registry();

        // A shadow that has not started yet has no end to record.
        if candidate.files.is_empty()
            && shadow::pack_of(active_pack(&before, &candidate.name)?).is_none()
            && pending::progress(service, &candidate.name).await?.is_some_and(|pending| pending.is_shadow())
        {
            self.check(&before, &candidate.name)?;
            pending::cancel(service, &candidate.name).await?;
            return Ok(Receipt { ruleset, is_proposal: false, pending: None, warnings: Vec::new() });
        }

        let Applied { warnings, pending } = self.apply_shadow(service, candidate).await?;
        Ok(Receipt { ruleset, is_proposal: false, pending: pending::wait(service, pending).await?, warnings })
    }

    async fn apply_shadow(
        self,
        service: &RulesService,
        candidate: PackDef,
    ) -> Result<Applied, SchemaRejection> {
        let plan = move |registry: &Registry, now_us| {
            self.check(registry, &candidate.name)?;
            let pack = active_pack(registry, &candidate.name)?;
            let history_entry = match shadow::pack_of(pack) {
                _ if !candidate.files.is_empty() => self.history_entry(&candidate, DeploymentKind::Shadow),
                Some(former) => self.history_entry(&former, DeploymentKind::EndOfShadow),
                None => return Err(SchemaRejection::Unknown(format!("{} has no shadow", pack.name))),
            };

            let mut change = SchemaChange::by_shadow(registry, pack, &candidate.files, now_us)?;
            change.set_deployment(&history_entry);
            change.request(self.deferrable(candidate, &change, true));

            let policies = change.after().policies();
            let warnings =
                Vec::from_iter(change_warnings::multi_partition_warnings(registry.policies(), &policies));
            Ok((change, warnings))
        };

        service.schema_changes.apply_plan(plan).await
    }
}

/// Plans a pending deployment again. It was authorized, approved and tested when it was requested.
pub(super) async fn resume(
    service: &RulesService,
    pending: &PendingDeployment,
) -> Result<(), SchemaRejection> {
    let Some(text) = service.schema_changes.pending_ddl(pending.pack.clone()).await? else { return Ok(()) };
    let pack = run_in_background(move || ddl::parse(&text).ok()?.packs.pop()).await?;
    let pack = pack.ok_or_else(|| SchemaRejection::User("the stored files cannot be read".to_string()))?;
    let _models = models::load(&service.router, &pack).await?;

    let DeployOptions { is_shadow, author, note, terms, .. } = pending.options.clone();
    let request =
        DeployRequest { author, note, terms, resumes: Some(pending.clone()), ..DeployRequest::default() };
    if is_shadow {
        return request.apply_shadow(service, pack).await.map(drop);
    }

    let restored = guards::from_pack(&pack);
    request.apply(service, guards::with_guards(pack, &ByRule::new()), restored, None).await.map(drop)
}

/// Demotes a rule so that it no longer affects decisions. Fails if another ruleset has been deployed since.
pub(super) async fn demote(
    service: &RulesService,
    policy: &Policy,
    Breach { rule, reason }: Breach,
) -> Result<(), SchemaRejection> {
    let request = DeployRequest {
        note: Some(reason),
        expected_ruleset: Some(policy.id.ruleset.to_string()),
        ..DeployRequest::default()
    };

    let pack = policy.id.pack.clone();
    let policy = policy.id.name.clone();
    let plan = move |registry: &Registry, now_us| {
        request.check(registry, &pack)?;
        let pack = active_pack(registry, &pack)?;
        let mut guards = guards::from_pack(pack);
        guards.entry(policy).or_default().entry(rule).and_modify(|guard| guard.is_demoted = true);

        let pack = &guards::with_guards(pack.clone(), &guards);
        let mut change = SchemaChange::by_attachments(registry, pack, now_us)?;
        change.set_deployment(&request.history_entry(pack, DeploymentKind::Demotion));
        Ok((change, Vec::new()))
    };

    service.schema_changes.apply_plan(plan).await.map(drop)
}
