//! The word index of comments, with which an erasure finds those that mention its subject.
//!
//! A row maps the fingerprint of a word to the time of a comment in the same partition. It expires on its
//! own, so it can outlive a case, and the comment of a long-lived case can outlive it.

use super::{CommentKind, ENTITY_RETENTION_US};
use crate::search::keys::{encode, fingerprint};
use std::{collections::BTreeSet, ops::Bound};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateCommentWords, TollgateCommentWordsRef, TollgateComments},
    transaction::Tx,
};
use tollgate_rules::model::SystemTables;
use tollgate_schema::{redact, types::Type};
use tollgate_storage::{
    ReadSnapshot, key,
    tier::{Direction, RowStream},
};

/// The position of the index `TOLLGATE_COMMENTS_BY_TIME`.
const BY_TIME: usize = 1;

fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty())
}

fn fingerprints(text: &str) -> BTreeSet<i64> {
    split(text).map(|word| fingerprint(word).into()).collect()
}

/// Indexes an entry that was written at `at`, if it is a comment.
pub fn add(tx: &mut Tx<'_>, kind: i8, at: i64, body: &str) -> Result<(), Abort> {
    if kind == CommentKind::Comment as i8 {
        // The store redacts the body, and a card number could be recovered from its fingerprint.
        for word in fingerprints(&redact::text(body)) {
            tx.tollgate_comment_words().upsert(TollgateCommentWords { word, at })?;
        }
    }
    Ok(())
}

/// Removes the words of a deleted comment.
pub fn remove(tx: &mut Tx<'_>, at: i64, body: &str) -> Result<(), Abort> {
    for word in fingerprints(body) {
        tx.tollgate_comment_words().delete(word, at)?;
    }
    Ok(())
}

/// Returns the comments on disk that may mention `key`, or `None` if it has no word to look up.
pub fn candidates<'a>(
    snapshot: &'a ReadSnapshot,
    tables: &SystemTables,
    key: &str,
    now_us: i64,
) -> Option<RowStream<'a>> {
    let comments = snapshot.reader(tables.table_id(TollgateComments::ID));
    let written_in = move |from_us: i64, to_us: i64| {
        let [from, to] = [from_us, to_us].map(|time_us| {
            let mut encoded = Vec::new();
            key::push_integer(CommentKind::Comment as i64, Type::TinyInt, &mut encoded);
            [encoded, encode(&[time_us])].concat()
        });
        comments.disk_range(BY_TIME, &from, &to)
    };

    let words = snapshot.reader(tables.table_id(TollgateCommentWords::ID));
    let indexed_us = now_us - ENTITY_RETENTION_US;
    let longest = i64::from(fingerprint(split(key).max_by_key(|word| word.len())?));
    let [from, to] = [indexed_us, i64::MAX].map(|time_us| encode(&[longest, time_us]));
    let all = fingerprints(key);

    let indexed = words
        .index_range(0, Bound::Included(&from), Bound::Included(&to), Direction::Forward)
        .map(|row| TollgateCommentWordsRef::from(row.row()).at())
        .filter(move |at_us| all.iter().all(|word| words.get(&encode(&[*word, *at_us])).is_some()))
        .flat_map(move |at_us| written_in(at_us, at_us + 1));
    Some(Box::new(written_in(i64::MIN + 1, indexed_us).chain(indexed)))
}
