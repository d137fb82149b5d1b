//! Tracks the progress of stream exports. Each partition stores the acknowledged offsets for its own rows.

use super::{
    FIRST_TABLES,
    tables::{ReadTables, Tables, TollgateExports},
};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use tollgate_storage::Store;

/// The time of a position that a restore has carried over from another database.
pub const INHERITED_US: i64 = 0;

system_call! {
    /// Records that all rows before `next_offset` have been delivered.
    ExportCommit("@ExportKeep") -> () {
        export: String,
        stream: String,
        next_offset: i64,
    }
}

system_call! {
    /// Lists the export positions of a partition.
    ExportList("@Exports") -> Vec<ExportPosition> {}
}

message! {
    /// The next offset that an export will read from a stream.
    struct ExportPosition {
        export: String,
        stream: String,
        next_offset: i64,
        /// Whether a restore has carried the position over from another database.
        is_inherited: bool,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![Procedure::system(commit), Procedure::system(list).read_only()]
}

fn commit(tx: &mut Tx<'_>, call: ExportCommit) -> Result<(), Abort> {
    commit_position(tx, &call.export, &call.stream, call.next_offset)
}

/// Records that all rows before `next_offset` have been delivered. The position never decreases.
pub fn commit_position(tx: &mut Tx<'_>, export: &str, stream: &str, next_offset: i64) -> Result<(), Abort> {
    let at = tx.now_us();
    let stored = tx.read().tollgate_exports().get(export, stream).map(|row| row.next_offset());
    let next_offset = stored.map_or(next_offset, |stored| stored.max(next_offset));
    tx.tollgate_exports().upsert(TollgateExports { name: export, stream, next_offset, at })?;
    Ok(())
}

/// Returns an export's committed position in this partition of a stream, if any.
pub fn position(store: &Store, export: &str, stream: &str) -> Option<u64> {
    let row = ReadTables::new(store, &FIRST_TABLES).tollgate_exports().get(export, stream)?;
    u64::try_from(row.next_offset()).ok()
}

/// The prefix of the names under which webhooks store their positions. No export can have such a name.
pub const WEBHOOK_PREFIX: &str = "webhook:";

/// Returns the position of the webhook that is furthest behind in this partition of a stream, if any.
pub fn slowest_webhook(store: &Store, stream: &str) -> Option<u64> {
    let rows = ReadTables::new(store, &FIRST_TABLES).tollgate_exports().scan();
    let rows = rows.filter(|row| row.stream() == stream && row.name().starts_with(WEBHOOK_PREFIX));
    rows.filter_map(|row| u64::try_from(row.next_offset()).ok()).min()
}

fn list(tx: &mut Tx<'_>, _: ExportList) -> Result<Vec<ExportPosition>, Abort> {
    let positions = tx.read().tollgate_exports().scan().map(|row| ExportPosition {
        export: row.name().to_string(),
        stream: row.stream().to_string(),
        next_offset: row.next_offset(),
        is_inherited: row.at() == INHERITED_US,
    });
    Ok(positions.collect())
}
