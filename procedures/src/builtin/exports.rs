//! How far exports have come with the rows of streams: an acknowledged position is a row in the partition of
//! the rows.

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

system_call! {
    /// Keeps a position: the rows before it have arrived.
    ExportKeep("@ExportKeep") -> () {
        export: String,
        stream: String,
        next_offset: i64,
    }
}

system_call! {
    /// The positions that are kept in a partition.
    ExportList("@Exports") -> Vec<ExportPosition> {}
}

message! {
    struct ExportPosition {
        export: String,
        stream: String,
        next_offset: i64,
    }
}

system_call! {
    /// Asks for the rows of an export's next file, and answers the claim that is in force then. A claim stays
    /// until a position behind it is kept.
    ExportClaim("@ExportClaim") -> FileClaim {
        export: String,
        stream: String,
        wanted: FileClaim,
    }
}

message! {
    /// The rows of one file of the lake.
    struct FileClaim {
        /// The export's position.
        from: i64,
        /// The offset behind the last row.
        to: i64,
        /// Of the first row. It says which folder the file is in, also when that row has been trimmed.
        time_us: i64,
    }
}

impl FileClaim {
    /// Of an export that has come so far and has claimed nothing more.
    pub fn at(position: i64) -> FileClaim {
        FileClaim { from: position, to: position, time_us: 0 }
    }

    pub fn is_open(&self) -> bool {
        self.from < self.to
    }

    /// What is in force after somebody has asked for rows. They may begin behind the position: those between
    /// were trimmed.
    pub fn after(self, wanted: FileClaim) -> FileClaim {
        if !self.is_open() && wanted.is_open() && wanted.from >= self.from { wanted } else { self }
    }
}

/// The procedures that keep and list the positions of exports.
pub(super) fn procedures() -> Vec<Procedure> {
    vec![Procedure::own(keep), Procedure::own(list).read_only(), Procedure::own(claim)]
}

fn keep(tx: &mut Tx<'_>, call: ExportKeep) -> Result<(), Abort> {
    keep_position(tx, &call.export, &call.stream, call.next_offset)
}

/// A claim is a row beside the position, under a name that no export can have.
fn claim(tx: &mut Tx<'_>, call: ExportClaim) -> Result<FileClaim, Abort> {
    let ExportClaim { export, stream, wanted } = call;
    let name = format!("{export}/claim");
    let from = tx.read().tollgate_exports().get(&export, &stream).map_or(0, |row| row.next_offset());
    let last = tx.read().tollgate_exports().get(&name, &stream).map(|row| (row.next_offset(), row.at()));
    let before = match last {
        Some((to, time_us)) if to > from => FileClaim { from, to, time_us },
        _ => FileClaim::at(from),
    };
    let after = before.clone().after(wanted);
    if after != before {
        keep_position(tx, &export, &stream, after.from)?;
        let row = TollgateExports { name: &name, stream: &stream, next_offset: after.to, at: after.time_us };
        tx.tollgate_exports().upsert(row)?;
    }
    Ok(after)
}

/// The rows before that offset have arrived. A position never goes back.
pub fn keep_position(tx: &mut Tx<'_>, export: &str, stream: &str, next_offset: i64) -> Result<(), Abort> {
    let at = tx.now_us();
    let known = tx.read().tollgate_exports().get(export, stream).map(|row| row.next_offset());
    let next_offset = known.map_or(next_offset, |known| known.max(next_offset));
    tx.tollgate_exports().upsert(TollgateExports { name: export, stream, next_offset, at })?;
    Ok(())
}

/// The position of an export in this partition's part of a stream, if one was ever kept.
pub fn position(store: &Store, export: &str, stream: &str) -> Option<u64> {
    let row = ReadTables::new(store, &FIRST_TABLES).tollgate_exports().get(export, stream)?;
    u64::try_from(row.next_offset()).ok()
}

fn list(tx: &mut Tx<'_>, _: ExportList) -> Result<Vec<ExportPosition>, Abort> {
    let positions = tx.read().tollgate_exports().scan().map(|row| ExportPosition {
        export: row.name().to_string(),
        stream: row.stream().to_string(),
        next_offset: row.next_offset(),
    });
    Ok(positions.collect())
}
