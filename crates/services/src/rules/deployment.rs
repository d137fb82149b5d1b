//! The ways in which a pack changes: it is deployed, rolled back, gets a shadow, or has a rule demoted. Each
//! is one change of the schema, planned over the pack that is in force when its turn has come.

use super::{RulesService, conflict::WorkingCopy};
use tollgate_node::{
    calls::{
        schema_change::{SchemaRejection, beside},
        system,
    },
    security::{Caller, subject},
};
use tollgate_registry::{Registry, privileges::Permission, schema_change::SchemaChange};
use tollgate_rules::{
    Policies, Policy,
    casework::decisions::RulesetFind,
    compile::shadow,
    deploy::{
        change_warnings,
        deployments::{self, Deployment, DeploymentKind, DeploymentTerms, DeploymentsRead, Propose},
    },
    model::{Guard, Ruleset},
    runtime::guards::{self, Breach, ByRule},
};
use tollgate_schema::{
    catalog::{Catalog, PackDef},
    ddl,
    suggest::did_you_mean,
};

/// Files come into force when their node leads, however long ago it has read them.
const NEWER_FILES: &str = "another node was started with newer schemas or packs than the leader. If this deployment \
     changes nothing, or that node gets other files again, its version of the pack comes into force when it takes \
     over: `tollgate cluster transfer` to it to have that settled";

/// The author and preconditions of a pack deployment.
#[derive(Default)]
pub struct DeployRequest {
    /// `None` if the server initiated the deployment.
    pub caller: Option<Caller>,
    pub author: Option<String>,
    pub note: Option<String>,
    /// The ruleset that must be active for the deployment to proceed.
    pub only_over: Option<String>,
    pub terms: DeploymentTerms,
    /// Enables conflict detection.
    pub working_copy: Option<WorkingCopy>,
}

pub struct Receipt {
    pub ruleset: Ruleset,
    /// Nothing has changed yet: a second person has to ask for the same.
    pub is_proposal: bool,
    pub warnings: Vec<String>,
}

/// Whether a second person has asked for the same.
enum Approval {
    Given,
    /// The warnings name those who want these rules on other terms.
    Missing {
        warnings: Vec<String>,
    },
}

/// The pack of that name, in any case.
pub fn in_force<'r>(registry: &'r Registry, name: &str) -> Result<&'r PackDef, SchemaRejection> {
    let packs = &registry.catalog().packs;
    packs.iter().find(|pack| pack.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
        let hint = did_you_mean(name, packs.iter().map(|pack| pack.name.as_str()));
        SchemaRejection::Unknown(format!("there is no pack {name}{hint}"))
    })
}

/// A version of a pack: the one in its shadow, one that is or was in force, or one that was proposed.
pub async fn version(
    service: &RulesService,
    pack: &PackDef,
    ruleset: Ruleset,
) -> Result<PackDef, SchemaRejection> {
    if let Some(found) = shadow::pack_of(pack).filter(|found| tollgate_rules::ruleset(found) == ruleset) {
        return Ok(found);
    }
    for keeper in [pack.name.clone(), deployments::PROPOSALS.to_string()] {
        let kept =
            system::call(&service.router, Some(0), RulesetFind { pack: keeper, ruleset: ruleset.0 }).await?;
        if let Some(found) = kept.and_then(|kept| kept.pack(&pack.name)) {
            return Ok(found);
        }
    }
    Err(SchemaRejection::Unknown(format!("the files of ruleset {ruleset} of {} are not kept", pack.name)))
}

/// Of a pack that is in force. Its policies know it, and to hash a thousand rules takes milliseconds.
pub fn ruleset_in_force(registry: &Registry, pack: &PackDef) -> Ruleset {
    registry
        .policies()
        .of_pack(&pack.name)
        .next()
        .map_or_else(|| tollgate_rules::ruleset(pack), |policy| policy.id.ruleset)
}

/// Hashes a new pack where no call waits for that.
async fn with_ruleset(pack: PackDef) -> Result<(Ruleset, PackDef), SchemaRejection> {
    beside(move || (tollgate_rules::ruleset(&pack), pack)).await
}

fn ruleset_of(registry: &Registry, pack: &str) -> String {
    in_force(registry, pack).map_or("none".to_string(), |known| ruleset_in_force(registry, known).to_string())
}

impl DeployRequest {
    fn check(&self, registry: &Registry, pack: &str) -> Result<(), SchemaRejection> {
        self.caller.iter().try_for_each(Caller::check_revoked)?;
        let now = ruleset_of(registry, pack);
        match self.only_over.clone().filter(|expected| *expected != now) {
            Some(expected) => Err(SchemaRejection::RulesetChanged { pack: pack.to_string(), now, expected }),
            None => Ok(()),
        }
    }

    /// A pack's DDL could unmask any table, or give its author a topic for any procedure, so it takes what
    /// all DDL takes.
    fn check_schema(&self, before: &Catalog, after: &Catalog, pack: &str) -> Result<(), SchemaRejection> {
        let Catalog { tables, topics, procedures, query_views, tasks, roles, packs: _ } = before;
        let is_same = (tables, topics, procedures) == (&after.tables, &after.topics, &after.procedures)
            && (query_views, tasks, roles) == (&after.query_views, &after.tasks, &after.roles);
        let Some(caller) = self.caller.as_ref().filter(|_| !is_same) else { return Ok(()) };
        let allowed = caller.require(
            Permission::Admin,
            format_args!("change tables, views, topics or procedures, as the schema.sql of {pack} does"),
        );
        Ok(allowed?)
    }

    fn line(&self, pack: &PackDef, kind: DeploymentKind) -> Deployment {
        Deployment { author: self.author.clone(), note: self.note.clone(), ..Deployment::new(pack, kind) }
    }

    /// What is concluded from the history holds only until the next deployment.
    async fn history(
        &mut self,
        service: &RulesService,
        pack: &str,
    ) -> Result<Vec<Deployment>, SchemaRejection> {
        self.only_over.get_or_insert_with(|| ruleset_of(&service.router.registry(), pack));
        Ok(system::call(&service.router, Some(0), DeploymentsRead { pack: pack.to_string() }).await?)
    }

    /// Puts a pack in force, which ends its shadow.
    pub async fn deploy(self, service: &RulesService, pack: PackDef) -> Result<Receipt, SchemaRejection> {
        service.change_control.admit_new_text()?;
        self.put_in_force(service, pack, ByRule::new()).await
    }

    /// Goes back to a ruleset that was in force: without `to`, the one before.
    pub async fn roll_back(
        mut self,
        service: &RulesService,
        pack: &str,
        to: Option<Ruleset>,
    ) -> Result<Receipt, SchemaRejection> {
        let history = self.history(service, pack).await?;
        let before = deployments::ruleset_before(&history);
        let to = to
            .or(before)
            .ok_or_else(|| SchemaRejection::Unknown(format!("{pack} has no earlier rules to go back to")))?;
        let kept =
            system::call(&service.router, Some(0), RulesetFind { pack: pack.to_string(), ruleset: to.0 })
                .await?;
        let former = kept.and_then(|kept| kept.pack(pack));
        let former = former
            .ok_or_else(|| SchemaRejection::Unknown(format!("ruleset {to} of {pack} was never in force")))?;
        self.terms.is_rollback = true;
        // A rule that was demoted then does not come back unnoticed.
        self.put_in_force(service, former, deployments::last_guards(&history, to)).await
    }

    /// `guards`: those that the pack had when it was last in force.
    async fn put_in_force(
        mut self,
        service: &RulesService,
        pack: PackDef,
        mut guards: ByRule<Guard>,
    ) -> Result<Receipt, SchemaRejection> {
        let ((ruleset, pack), is_rollback) = (with_ruleset(pack).await?, self.terms.is_rollback);
        let change_by = if is_rollback { SchemaChange::by_rules } else { SchemaChange::by_pack };
        let mut overwritten = None;
        // An approval cannot conflict: its proposal was checked, and any later deployment voids a proposal.
        if !service.change_control.wants_four_eyes() {
            overwritten = self.check_conflicts(service, &pack).await?;
        } else if let Approval::Missing { mut warnings } = self.seek_approval(service, &pack).await? {
            warnings.extend(self.check_conflicts(service, &pack).await?);
            self.propose(service, pack).await?;
            return Ok(Receipt { ruleset, is_proposal: true, warnings });
        }
        let other_keys =
            service.cluster.as_ref().map(|cluster| cluster.with_other_token_key()).unwrap_or_default();
        let has_older_files = service.change_control.has_older_files();
        let record = self.caller.as_ref().map(|caller| caller.begin_change(format!("deploy {}", pack.name)));
        let planned = record.clone();
        let plan = move |registry: &Registry, now_us| {
            self.check(registry, &pack.name)?;
            let (mut change, warnings) = change_by(registry, &pack, now_us)?;
            let mut warnings: Vec<_> = warnings.iter().map(ToString::to_string).chain(overwritten).collect();
            self.check_schema(registry.catalog(), change.after(), &pack.name)?;
            let policies = change.after().policies();
            if is_rollback
                && let Some(column) =
                    change_warnings::tokens_lacking_in(registry.policies(), &policies).first()
            {
                return Err(SchemaRejection::User(format!(
                    "those rules would keep {column} in clear, which is a token now. Deploy them with that token"
                )));
            }
            warnings.extend(ddl::change_warnings(registry.catalog(), change.after()));
            warnings.extend(tollgate_rules::rollback_warnings(change.after(), &pack.name));
            warnings.extend(change_warnings::find(registry.policies(), &policies));
            warnings.extend(has_older_files.then(|| NEWER_FILES.to_string()));
            if !other_keys.is_empty() && policies.of_pack(&pack.name).any(|policy| policy.has_tokens()) {
                // After a failover every card would be a new one, and none would be on a list.
                return Err(SchemaRejection::User(format!(
                    "the pack keeps tokens, and these nodes do not have the leader's token_key_file: {}. \
                     Give all nodes the same key first",
                    other_keys.join(", ")
                )));
            }
            warnings.extend(self.settle_guards(
                &mut guards,
                &pack.name,
                [registry.policies(), &policies],
                now_us,
            ));
            let pack = guards::with(pack, &guards);
            if !guards.is_empty() {
                change = change_by(registry, &pack, now_us)?.0;
            }
            let kind = if is_rollback { DeploymentKind::Rollback } else { DeploymentKind::Deployment };
            change.describe(&self.line(&pack, kind));
            if let Some(record) = planned {
                record.describe(|| subject::catalog_changes(registry.catalog(), change.after()));
            }
            Ok((change, warnings))
        };
        let outcome = service.schema_changes.by_plan(plan).await;
        if let Some(record) = record {
            record.finish(outcome.is_ok()).await;
        }
        Ok(Receipt { ruleset, is_proposal: false, warnings: outcome? })
    }

    /// Rejects a pack that would overwrite unseen changes. Reading the history pins the active ruleset, so
    /// the deployment fails if another one commits after this check.
    async fn check_conflicts(
        &mut self,
        service: &RulesService,
        pack: &PackDef,
    ) -> Result<Option<String>, SchemaRejection> {
        let Some(copy) = self.working_copy.take() else { return Ok(None) };
        let history = self.history(service, &pack.name).await?;
        let registry = service.router.registry();
        self.check(&registry, &pack.name)?;
        let Ok(active) = in_force(&registry, &pack.name) else { return Ok(None) };
        let active = (ruleset_in_force(&registry, active), active.clone());
        copy.check(service, &history, active, pack.clone()).await
    }

    /// Validates a pack and stores it for a second person to approve.
    async fn propose(self, service: &RulesService, pack: PackDef) -> Result<(), SchemaRejection> {
        let registry = service.router.registry();
        let validate = move || {
            self.check(&registry, &pack.name)?;
            let change_by =
                if self.terms.is_rollback { SchemaChange::by_rules } else { SchemaChange::by_pack };
            change_by(&registry, &pack, 0)?;
            let proposer = serde_json::json!(self.caller.as_ref().and_then(Caller::identity));
            let line = self.line(&pack, DeploymentKind::Proposal);
            Ok::<_, SchemaRejection>(Propose::new(line, &self.terms, &pack, proposer))
        };
        let proposal = beside(validate).await??;
        Ok(system::call(&service.router, Some(0), proposal).await?)
    }

    /// Adds the guards that are asked for, and those that go on. Answers what the author should know; the
    /// note says which rules count again.
    fn settle_guards(
        &mut self,
        guards: &mut ByRule<Guard>,
        pack: &str,
        [before, after]: [&Policies; 2],
        now_us: i64,
    ) -> Vec<String> {
        let request = self.terms.guard.as_ref();
        let (granted, mut warnings) =
            request.map(|it| it.grant(pack, [before, after], now_us)).unwrap_or_default();
        guards.extend(granted);
        for (policy, rules) in guards::inherited(pack, [before, after], now_us) {
            for (rule, guard) in rules {
                if guard.is_demoted && self.terms.reinstates {
                    let news = format!("{policy}.{rule} counts again");
                    self.note = Some(self.note.take().map_or(news.clone(), |note| format!("{note}; {news}")));
                    warnings.push(news);
                } else {
                    guards.entry(policy.clone()).or_default().insert(rule, guard);
                }
            }
        }
        warnings
    }

    /// With an approval, the order gets the terms that the two agree on.
    async fn seek_approval(
        &mut self,
        service: &RulesService,
        pack: &PackDef,
    ) -> Result<Approval, SchemaRejection> {
        let refusal = || {
            SchemaRejection::User(
                "this server wants four eyes on a change of rules: name its author".to_string(),
            )
        };
        let author = self.author.clone().ok_or_else(refusal)?;
        let history = self.history(service, &pack.name).await?;
        let pack = pack.clone();
        let sha256 = beside(move || tollgate_rules::sha256(&pack)).await?;
        let proposals = deployments::proposals_of_others(&history, &sha256, &author, |proposer| {
            service.security.permits(serde_json::from_value(proposer).ok().as_ref(), Permission::Rules)
        });
        if let Some(terms) = proposals.iter().find_map(|(_, terms)| self.terms.agreement(terms)) {
            self.terms = terms;
            return Ok(Approval::Given);
        }
        let warnings = proposals.iter().map(|(other, terms)| match terms.command() {
            same if same == self.terms.command() => {
                format!("the back-test of {other} gave the guard other figures than yours: {other} has to ask again")
            }
            command => format!("{other} has proposed these rules with `{command}`; to approve that, ask for the same"),
        });
        Ok(Approval::Missing { warnings: warnings.collect() })
    }

    /// Puts a pack in the shadow of the one in force. One without files ends the shadow.
    pub async fn shadow(
        self,
        service: &RulesService,
        candidate: PackDef,
    ) -> Result<Receipt, SchemaRejection> {
        if !candidate.files.is_empty() {
            service.change_control.admit_new_text()?;
        }
        let ((ruleset, candidate), before) = (with_ruleset(candidate).await?, service.router.registry());
        let plan = move |registry: &Registry, now_us| {
            self.check(registry, &candidate.name)?;
            let pack = in_force(registry, &candidate.name)?;
            let line = match shadow::pack_of(pack) {
                _ if !candidate.files.is_empty() => self.line(&candidate, DeploymentKind::Shadow),
                Some(former) => self.line(&former, DeploymentKind::EndOfShadow),
                None => return Err(SchemaRejection::Unknown(format!("{} has no shadow", pack.name))),
            };
            let mut change = SchemaChange::by_shadow(registry, pack, &candidate.files, now_us)?;
            change.describe(&line);
            Ok((change, Vec::new()))
        };
        service.schema_changes.by_plan(plan).await?;
        let after = service.router.registry();
        let warnings = change_warnings::slower_in(before.policies(), after.policies());
        Ok(Receipt { ruleset, is_proposal: false, warnings: warnings.collect() })
    }
}

/// Has a rule no longer count, unless other rules were deployed meanwhile.
pub(super) async fn demote(
    service: &RulesService,
    policy: &Policy,
    Breach { rule, reason }: Breach,
) -> Result<(), SchemaRejection> {
    let order = DeployRequest {
        note: Some(reason),
        only_over: Some(policy.id.ruleset.to_string()),
        ..DeployRequest::default()
    };
    let (pack, policy) = (policy.id.pack.clone(), policy.id.name.clone());
    let plan = move |registry: &Registry, now_us| {
        order.check(registry, &pack)?;
        let pack = in_force(registry, &pack)?;
        let mut guards = guards::of(pack);
        guards.entry(policy).or_default().entry(rule).and_modify(|guard| guard.is_demoted = true);
        let pack = &guards::with(pack.clone(), &guards);
        let mut change = SchemaChange::by_attachments(registry, pack, now_us)?;
        change.describe(&order.line(pack, DeploymentKind::Demotion));
        Ok((change, Vec::new()))
    };
    service.schema_changes.by_plan(plan).await.map(drop)
}
