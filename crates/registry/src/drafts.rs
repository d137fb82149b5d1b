//! The system procedures that store drafts, which are undeployed changes to packs, in partition 0.
//!
//! A write names the revision that it replaces. Revisions are timestamps, so a draft that is deleted and
//! created again does not repeat one.

use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateDrafts, TollgateDraftsRef},
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use tollgate_storage::typed::Access;

/// The maximum size of [`Draft::changes`].
pub const CHANGES_BYTES_MAX: usize = 1 << 20;

/// The maximum number of drafts of all packs, which bounds their memory and the scans of the table.
const DRAFTS_MAX: usize = 200;

message! {
    /// A row of `TOLLGATE_DRAFTS`.
    struct Draft {
        pack: String,
        name: String,
        /// The time of the last write, in microseconds since the Unix epoch.
        revision: i64,
        author: Option<String>,
        base: i64,
        ruleset: i64,
        changes: String,
    }
}

system_call! {
    /// Returns the drafts of a pack without their changes, ordered by name.
    DraftList("@DraftList") -> Vec<Draft> {
        pack: String,
    }
}

system_call! {
    /// Returns a draft.
    DraftRead("@DraftRead") -> Option<Draft> {
        pack: String,
        name: String,
    }
}

system_call! {
    /// Stores a draft if its revision is current, or is 0 and the draft is new. Returns the new revision.
    DraftWrite("@DraftWrite") -> Option<i64> {
        draft: Draft,
    }
}

system_call! {
    /// Deletes a draft if the revision is current. Returns whether the draft is gone.
    DraftDelete("@DraftDelete") -> bool {
        pack: String,
        name: String,
        revision: i64,
    }
}

pub(crate) fn procedures() -> [Procedure; 4] {
    [
        Procedure::system(list).read_only(),
        Procedure::system(read).read_only(),
        Procedure::system(write).loading(),
        Procedure::system(delete),
    ]
}

fn summary(row: &TollgateDraftsRef<'_>) -> Draft {
    Draft {
        pack: row.pack().to_string(),
        name: row.name().to_string(),
        revision: row.updated_at(),
        author: row.author().map(str::to_string),
        base: row.base(),
        ruleset: row.ruleset(),
        changes: String::new(),
    }
}

fn summaries(tx: &Tx<'_>) -> Vec<Draft> {
    crate::stored_models::rows(tx.store(), "TOLLGATE_DRAFTS").map(|row| summary(&row.into())).collect()
}

fn list(tx: &mut Tx<'_>, DraftList { pack }: DraftList) -> Result<Vec<Draft>, Abort> {
    let mut drafts = summaries(tx);
    drafts.retain(|draft| draft.pack == pack);
    drafts.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(drafts)
}

fn read(tx: &mut Tx<'_>, DraftRead { pack, name }: DraftRead) -> Result<Option<Draft>, Abort> {
    let tables = tx.read();
    let row = tables.tollgate_drafts().get(&pack, &name);
    Ok(row.map(|row| Draft { changes: row.changes().to_string(), ..summary(&row) }))
}

fn current_revision(tx: &Tx<'_>, pack: &str, name: &str) -> Option<i64> {
    tx.read().tollgate_drafts().get(pack, name).map(|row| row.updated_at())
}

fn write(tx: &mut Tx<'_>, DraftWrite { draft }: DraftWrite) -> Result<Option<i64>, Abort> {
    let current = current_revision(tx, &draft.pack, &draft.name);
    if current.unwrap_or(0) != draft.revision {
        return Ok(None);
    }
    if current.is_none() {
        make_space(tx)?;
    }

    let updated_at = tx.now_us().max(draft.revision + 1);
    tx.tollgate_drafts().upsert(TollgateDrafts {
        pack: &draft.pack,
        name: &draft.name,
        updated_at,
        author: draft.author.as_deref(),
        base: draft.base,
        ruleset: draft.ruleset,
        changes: &draft.changes,
    })?;

    Ok(Some(updated_at))
}

/// Enforces [`DRAFTS_MAX`]. Users cannot reach the drafts of a dropped pack, so those are evicted.
fn make_space(tx: &mut Tx<'_>) -> Result<(), Abort> {
    let drafts = summaries(tx);
    if drafts.len() < DRAFTS_MAX {
        return Ok(());
    }

    let packs = &tx.store().catalog().packs;
    let Some(orphan) = drafts.iter().find(|draft| packs.iter().all(|pack| pack.name != draft.pack)) else {
        return Err(Abort::user(format!("the limit of {DRAFTS_MAX} drafts is reached; discard one first")));
    };

    tx.tollgate_drafts().delete(&orphan.pack, &orphan.name)?;
    Ok(())
}

fn delete(tx: &mut Tx<'_>, DraftDelete { pack, name, revision }: DraftDelete) -> Result<bool, Abort> {
    if current_revision(tx, &pack, &name).is_some_and(|current| current != revision) {
        return Ok(false);
    }
    tx.tollgate_drafts().delete(&pack, &name)?;
    Ok(true)
}
