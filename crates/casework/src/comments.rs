//! Comment threads on cases and entities. The thread of a case also records its activity.

pub mod words;

use crate::cases;
use serde::{Deserialize, Serialize};
use tollgate_procedures::{
    Footprint,
    abort::Abort,
    builtin::tables::{Tables, TollgateComments, TollgateCommentsRef},
    system_call::{message, system_call},
    transaction::{MultiTx, Tx},
};
use tollgate_rules::{
    model::{NEVER_US, Policies, SystemTables, iso, json_message},
    runtime::{cases::Case, system_tables::IndexKey},
};
use tollgate_schema::timestamp::MICROS_PER_DAY;
use tollgate_storage::typed::Access;
use utoipa::ToSchema;

/// The maximum size of a comment.
pub const TEXT_BYTES_MAX: usize = 4096;
/// The maximum number of entries of each kind in a thread. Further comments are rejected, and further
/// activity replaces the oldest.
const ENTRIES_MAX: usize = 200;
const ENTITY_RETENTION_US: i64 = 400 * MICROS_PER_DAY;
/// The period in which an author's identical comment is treated as a retry.
const RETRY_US: i64 = 60_000_000;

message! {
    /// The case or entity that a thread belongs to.
    struct Subject {
        /// The entity type, or `None` for a case.
        entity: Option<String>,
        /// The normalized entity key, or the case ID.
        key: String,
    }
}

impl Subject {
    pub fn case(id: &str) -> Subject {
        Subject { entity: None, key: id.into() }
    }

    pub fn entity(entity: &str, key: &str) -> Subject {
        Subject { entity: Some(entity.into()), key: key.into() }
    }

    pub(crate) fn footprint(&self) -> Option<Footprint> {
        let mut footprint = Footprint::default();
        footprint.add_in(0, (self.entity.as_ref()?, &self.key));
        Some(footprint)
    }
}

/// Returns the key of an entity's rows in `TOLLGATE_COMMENTS`.
pub fn entity_subject(entity: &str, key: &str) -> String {
    format!("entity/{entity}/{key}")
}

/// The kind of a thread entry.
// The discriminant is stored in rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum CommentKind {
    Comment,
    Assigned,
    Released,
    Verdict,
}

/// A comment, or a change to a case.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Comment {
    /// The ID within the thread.
    pub id: i64,
    pub at: String,
    pub author: String,
    pub kind: CommentKind,
    /// The comment, the new assignee, the released assignee or the verdict, depending on `kind`.
    pub text: String,
    /// Whether the text is never masked, because it cannot quote personal data from Tollgate.
    pub public: bool,
}

/// A complete thread, oldest entry first.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct CommentThread {
    pub comments: Vec<Comment>,
    /// The pack of the case, or null for an entity.
    pub pack: Option<String>,
}

json_message!(CommentThread);

system_call! {
    /// Returns a thread, or `None` if the case does not exist.
    CommentsList("@Comments") -> Option<CommentThread> {
        subject: Subject,
    }
}

system_call! {
    /// Adds a comment and returns the thread.
    CommentAdd("@CommentAdd") -> Option<CommentThread> {
        subject: Subject,
        author: String,
        text: String,
        /// Whether personal data is masked for the author.
        is_masked: bool,
    }
}

system_call! {
    /// Deletes a comment if it exists, and returns the thread.
    CommentDelete("@CommentDelete") -> Option<CommentThread> {
        subject: Subject,
        id: i64,
        /// The user who must have written the comment, or `None` for an administrator.
        author: Option<String>,
    }
}

/// Access to the rows of one thread.
pub(crate) struct Thread {
    tables: SystemTables,
    subject: String,
    /// The pack of the case, or `None` for an entity.
    pack: Option<String>,
}

impl Thread {
    pub(crate) fn of_case(tables: &SystemTables, case: &Case) -> Thread {
        let pack = case.policy.split('.').next().map(String::from);
        Thread { tables: tables.clone(), subject: case.subject(), pack }
    }

    fn rows<'a>(&self, tx: &'a Tx<'_>) -> Vec<TollgateCommentsRef<'a>> {
        let rows =
            IndexKey::new(&self.subject).all(tx.store(), self.tables.table_id(TollgateComments::ID), 0);
        rows.map(TollgateCommentsRef::from).collect()
    }

    pub(crate) fn append(
        &self,
        tx: &mut Tx<'_>,
        kind: CommentKind,
        author: &str,
        body: &str,
        is_public: bool,
    ) -> Result<(), Abort> {
        let mut rows = self.rows(tx);
        let at = tx.now_us();
        let is_comment = kind == CommentKind::Comment;

        // IDs derive from the time, so that a retried deletion cannot hit a later comment.
        let serial = rows.last().map_or(at, |last| at.max(last.serial() + 1));

        rows.retain(|row| row.kind() == kind as i8);
        let previous = rows.iter().rfind(|row| row.author() == author);
        if is_comment && previous.is_some_and(|row| row.body() == body && at - row.at() < RETRY_US) {
            return Ok(());
        }

        if rows.len() >= ENTRIES_MAX {
            if is_comment {
                return Err(Abort::user(format!(
                    "a thread is limited to {ENTRIES_MAX} comments; delete one first"
                )));
            }

            let oldest = rows[0].serial();
            tx.tollgate_comments().delete(&self.subject, oldest)?;
        }

        tx.tollgate_comments().insert(TollgateComments {
            subject: &self.subject,
            serial,
            pack: self.pack.as_deref().unwrap_or_default(),
            at,
            kind: kind as i8,
            author,
            is_public: is_public.into(),
            body,
            expires: if self.pack.is_some() { NEVER_US } else { at + ENTITY_RETENTION_US },
        })?;

        words::add(tx, kind as i8, at, body)
    }
}

/// Applies `change` to a thread and returns its entries.
fn with_thread(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    subject: &Subject,
    change: impl FnOnce(&Thread, &mut Tx<'_>) -> Result<(), Abort>,
) -> Result<Option<CommentThread>, Abort> {
    use CommentKind::{Assigned, Released, Verdict};

    let (thread, partition) = match &subject.entity {
        Some(entity) => {
            let tables = SystemTables::new(tx.held_stores()[0].catalog());
            (Thread { tables, subject: entity_subject(entity, &subject.key), pack: None }, 0)
        }
        None => match cases::find(policies, tx, &subject.key) {
            Some((policy, partition, case)) => {
                (Thread::of_case(&policy.sources.system_tables, &case), partition)
            }
            None => return Ok(None),
        },
    };

    let mut tx = tx.partition(partition);
    change(&thread, &mut tx)?;

    let comments: Vec<_> = thread
        .rows(&tx)
        .into_iter()
        .filter_map(|row| {
            Some(Comment {
                id: row.serial(),
                at: iso(row.at()),
                author: row.author().into(),
                kind: *[CommentKind::Comment, Assigned, Released, Verdict].get(row.kind() as usize)?,
                text: row.body().into(),
                public: row.is_public() != 0,
            })
        })
        .collect();

    Ok(Some(CommentThread { comments, pack: thread.pack }))
}

pub(crate) fn list(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: CommentsList,
) -> Result<Option<CommentThread>, Abort> {
    with_thread(policies, tx, &call.subject, |_, _| Ok(()))
}

pub(crate) fn add(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: CommentAdd,
) -> Result<Option<CommentThread>, Abort> {
    with_thread(policies, tx, &call.subject, |thread, tx| {
        thread.append(tx, CommentKind::Comment, &call.author, &call.text, call.is_masked)
    })
}

pub(crate) fn delete(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: CommentDelete,
) -> Result<Option<CommentThread>, Abort> {
    with_thread(policies, tx, &call.subject, |thread, tx| {
        let read = tx.read();
        let Some(row) = read.tollgate_comments().get(&thread.subject, call.id) else { return Ok(()) };
        if row.kind() != CommentKind::Comment as i8 {
            return Err(Abort::user("the activity of a case cannot be deleted"));
        }

        if call.author.as_ref().is_some_and(|author| author != row.author()) {
            return Err(Abort::user(format!(
                "only {} or an administrator can delete this comment",
                row.author()
            )));
        }

        let at = row.at();
        let body = row.body().to_string();
        tx.tollgate_comments().delete(&thread.subject, call.id)?;
        words::remove(tx, at, &body)
    })
}
