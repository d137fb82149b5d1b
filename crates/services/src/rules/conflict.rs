//! Detects deployments that would overwrite changes made on the server since the client last synchronized.

use super::{RulesService, deployment::version};
use tollgate_node::calls::schema_change::{SchemaRejection, run_in_background};
use tollgate_rules::{
    deploy::{
        deployments::{self, Deployment},
        diff::{self, Difference},
    },
    model::{Ruleset, iso},
};
use tollgate_schema::catalog::PackDef;

/// Maximum number of deployments, and of differences, in a report.
const REPORTED_MAX: usize = 40;

/// The synchronization state of the local copy that is being deployed.
pub struct WorkingCopy {
    /// The rulesets recorded each time this copy was deployed or pulled, oldest first.
    pub bases: Vec<Ruleset>,
    /// Turns a conflict into a warning.
    pub force: bool,
    pub author: Option<String>,
}

impl WorkingCopy {
    /// Checks whether `candidate` may replace `active`. Returns a warning if that is allowed but overwrites
    /// changes.
    ///
    /// # Errors
    ///
    /// Returns [`SchemaRejection::Conflict`] if there is a conflict and `force` is not set.
    pub(super) async fn check(
        self,
        service: &RulesService,
        history: &[Deployment],
        ruleset: Ruleset,
        active: PackDef,
        candidate: PackDef,
    ) -> Result<Option<String>, SchemaRejection> {
        let base = deployments::common_base(history, ruleset, &self.bases);
        let base_pack = match base {
            Some(base) if base == ruleset => return Ok(None),
            Some(base) => Some(version(service, &active, base).await?),
            None => None,
        };

        let name = active.name.clone();
        let compare = move || match base_pack {
            Some(base) => diff::overwritten(&base, &active, &candidate),
            None => diff::between(&active, &candidate),
        };
        let lost = run_in_background(compare).await?;

        let deployed = history.iter().rev().filter(|line| line.activates_ruleset());
        let unseen: Vec<_> = deployed.take_while(|line| Some(Ruleset(line.ruleset)) != base).collect();

        // A fresh checkout has no base ruleset, so its local edits cannot be distinguished from changes made
        // on the server. In that case, infer a conflict from the deployment history.
        let is_by_other =
            unseen.first().is_some_and(|line| line.author.is_some() && line.author != self.author);
        let was_changed = unseen.len() > 1;
        let removes = lost.iter().any(|difference| difference.after.is_none());
        let is_conflict = base.is_some() || is_by_other || was_changed && removes;
        if lost.is_empty() || !(is_conflict || was_changed || removes) {
            return Ok(None);
        }

        let problem = match base {
            Some(base) => {
                format!(
                    "pack {name} has changed since this directory was deployed or pulled as ruleset {base}"
                )
            }
            None => {
                format!("this directory has no record of a deployment or pull of pack {name} on this server")
            }
        };

        let report = format!("{problem}:{}", list(&unseen, |line| describe_deployment(line)));
        let lost = list(&lost, describe_difference);
        if self.force || !is_conflict {
            return Ok(Some(format!("{report}\nThis deployment overwrites:{lost}")));
        }

        Err(SchemaRejection::Conflict(format!(
            "{report}\nDeploying would overwrite:{lost}\nNothing was deployed. Get these changes with \
             `tollgate rules pull`, or discard them with `tollgate rules deploy --force`"
        )))
    }
}

fn list<T>(items: &[T], describe: impl Fn(&T) -> String) -> String {
    let rest = (items.len() > REPORTED_MAX).then(|| format!("and {} more", items.len() - REPORTED_MAX));
    let lines = items.iter().take(REPORTED_MAX).map(describe).chain(rest);
    lines.map(|line| format!("\n  {:.200}", line.replace(char::is_control, " "))).collect()
}

fn describe_deployment(line: &Deployment) -> String {
    let author = line.author.as_deref().unwrap_or("an unnamed author");
    let note = line.note.as_ref().map(|note| format!(": {note}")).unwrap_or_default();
    format!("ruleset {} by {author} at {}{note}", Ruleset(line.ruleset), iso(line.at_us))
}

fn describe_difference(Difference { file, key, before, after }: &Difference) -> String {
    let before = before.as_deref().unwrap_or("(absent)");
    let after = after.as_deref().unwrap_or("(absent)");

    // Long values are truncated, so start shortly before the point at which they differ.
    let common = before.chars().zip(after.chars()).take_while(|(left, right)| left == right).count();
    let skipped = if common > 40 { common - 20 } else { 0 };
    let excerpt = |text: &str| {
        let ellipsis = if skipped > 0 { "..." } else { "" };
        String::from_iter(ellipsis.chars().chain(text.chars().skip(skipped).take(60)))
    };
    format!("{file} {key}: {} -> {}", excerpt(before), excerpt(after))
}
