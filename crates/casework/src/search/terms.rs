//! The contents of an index block.
//!
//! A *term* is a combination of pack, policy, action, outcome, rule and label. A decision has one term per
//! matched rule, or one without a rule. Indexing combinations makes a rare combination of common values as
//! easy to find as a rare value. Names are stored as 16-bit hashes, so a term can match falsely.

use super::{
    filter::{FRAUD, Filter},
    partition::Entry,
    varint,
};
use rustc_hash::FxHashMap;
use std::ops::Range;
use tollgate_procedures::abort::Abort;
use tollgate_rules::{Policies, Policy};

/// The number of terms above which a block stores none and matches every search.
const TERMS_MAX: usize = 4096;
const VERSION: u8 = 1;
/// The number of low bits that hold the outcome in its field.
const OUTCOME_BITS: u16 = 3;
const OUTCOME_MASK: u16 = (1 << OUTCOME_BITS) - 1;

/// The pack, policy, action, outcome, rule and label. Zero means no rule or no label.
type Term = [u16; 6];

/// Returns a stable, nonzero hash that ignores ASCII case.
fn hash(name: &str) -> u16 {
    let sum = name.bytes().fold(0u32, |sum, byte| sum.wrapping_mul(33).wrapping_add((byte | 0x20).into()));
    ((sum.wrapping_mul(0x9E37_79B1) >> 16) as u16).max(1)
}

fn score_bit(score: u16) -> i128 {
    1 << score.min(126)
}

/// A summary of the decisions that have a term.
#[derive(Clone, Copy)]
struct Posting {
    /// A bit for each score that occurs.
    scores: i128,
    first_us: i64,
    last_us: i64,
}

/// The terms of a set of decisions.
#[derive(Clone, Default)]
pub(super) struct Terms {
    postings: FxHashMap<Term, Posting>,
    /// Whether terms are missing, so that every search must read the block's range.
    pub(super) is_saturated: bool,
}

impl Terms {
    pub(super) fn add(&mut self, entry: &Entry<'_>) {
        let outline = &entry.outline;
        let at_us = entry.outline.decided_us;

        // Checking a label takes a random read. A salt gives each fraud its own term, with its exact time.
        let salt = if entry.is_fraud() == Some(true) { ((at_us % 8191) as u16) << OUTCOME_BITS } else { 0 };
        let pack = hash(&outline.pack);
        let policy = hash(&outline.policy);
        let action = hash(outline.action);
        let outcome = outline.outcome as u16 | salt;
        let label = entry.label.as_deref().map_or(0, hash);
        let scores = outline.score.map_or(0, |score| score_bit(score.into()));

        for rule in outline.rules.iter().copied().map(hash).chain(outline.rules.is_empty().then_some(0)) {
            let posting = Posting { scores, first_us: at_us, last_us: at_us };
            self.insert([pack, policy, action, outcome, rule, label], posting);
        }
    }

    fn insert(&mut self, term: Term, new: Posting) {
        let old = self.postings.entry(term).or_insert(new);
        old.scores |= new.scores;
        old.first_us = old.first_us.min(new.first_us);
        old.last_us = old.last_us.max(new.last_us);
    }

    /// Adds the terms of `other` to those of a block. Only the lowest blocks keep the salt.
    pub(super) fn merge(&mut self, other: &Terms, height: i64) {
        self.is_saturated |= other.is_saturated;
        for (&[pack, policy, action, outcome, rule, label], posting) in &other.postings {
            let outcome = if height == 0 { outcome } else { outcome & OUTCOME_MASK };
            self.insert([pack, policy, action, outcome, rule, label], *posting);
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        if self.is_saturated || self.postings.len() > TERMS_MAX {
            return Vec::new();
        }

        let mut out = vec![VERSION];
        let mut previous_us = 0;
        let mut postings = Vec::from_iter(&self.postings);
        postings.sort_unstable_by_key(|(term, posting)| (posting.first_us, **term));

        for (term, posting) in postings {
            out.extend_from_slice(term.map(u16::to_le_bytes).as_flattened());
            varint::write(posting.scores, &mut out);
            varint::write(posting.first_us - previous_us, &mut out);
            varint::write(posting.last_us - posting.first_us, &mut out);
            previous_us = posting.first_us;
        }

        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Terms, Abort> {
        let mut terms = Terms { is_saturated: bytes.is_empty(), ..Terms::default() };
        visit(bytes, |term, posting| terms.insert(term, posting)).ok_or_else(varint::corrupt)?;
        Ok(terms)
    }
}

fn visit(mut bytes: &[u8], mut visit: impl FnMut(Term, Posting)) -> Option<()> {
    if bytes.split_off_first().is_some_and(|version| *version != VERSION) {
        return None;
    }

    let mut first_us = 0i64;
    while !bytes.is_empty() {
        let (fields, _) = bytes.split_off(..size_of::<Term>())?.as_chunks();
        let scores = varint::read(&mut bytes)?;
        first_us = first_us.checked_add(varint::read(&mut bytes)?)?;
        let last_us = first_us.checked_add(varint::read(&mut bytes)?)?;
        visit(
            std::array::from_fn(|index| u16::from_le_bytes(fields[index])),
            Posting { scores, first_us, last_us },
        );
    }

    Some(())
}

/// A filter in the form that applies to terms.
pub(super) struct TermFilter {
    /// The pack, policy, action and rule.
    names: [Option<u16>; 4],
    /// A further restriction to pairs of pack and policy.
    policies: Option<Vec<[u16; 2]>>,
    outcomes: u16,
    scores: Option<i128>,
    is_labeled: Option<bool>,
    labels: Option<Vec<u16>>,
}

impl TermFilter {
    /// Converts a filter, optionally for `only` some policies. Returns `None` if all terms match.
    pub(super) fn new(filter: &Filter, policies: &Policies, only: Option<&[&Policy]>) -> Option<TermFilter> {
        let events = policies.iter().map(|policy| &policy.event);
        let labels = match (filter.label.as_deref(), filter.label_states()) {
            (Some(FRAUD), _) => {
                Some(events.flat_map(|event| &event.fraud).map(|label| hash(label)).collect())
            }
            (Some(label), None) => Some(events.map(|event| hash(event.canonical_label(label))).collect()),
            _ => None,
        };

        let unrestricted = Filter { from_us: filter.from_us, to_us: filter.to_us, ..Filter::default() };
        (*filter != unrestricted).then(|| TermFilter {
            names: [&filter.pack, &filter.policy, &filter.action, &filter.rule]
                .map(|name| name.as_deref().map(hash)),
            policies: only.map(|only| {
                only.iter().map(|policy| [hash(&policy.id.pack), hash(&policy.id.name)]).collect()
            }),
            outcomes: filter.outcomes,
            scores: filter.scores().map(|scores| scores.fold(0, |bits, score| bits | score_bit(score))),
            is_labeled: filter.label.as_ref().map(|_| filter.label_states() != Some(&[None])),
            labels,
        })
    }

    /// Returns the parts of `times` in which a block with these terms may have matches. They can overlap.
    pub(super) fn spans(&self, terms: &[u8], times: &Range<i64>) -> Result<Vec<Range<i64>>, Abort> {
        if terms.is_empty() {
            return Ok(Vec::from([times.clone()]));
        }

        let mut spans = Vec::new();
        let check = |[pack, policy, action, outcome, rule, label]: Term, posting: Posting| {
            let mut names = self.names.iter().zip([pack, policy, action, rule]);
            let span = posting.first_us.max(times.start)..(posting.last_us + 1).min(times.end);
            let is_match = names.all(|(wanted, name)| wanted.is_none_or(|wanted| wanted == name))
                && self.policies.as_ref().is_none_or(|policies| policies.contains(&[pack, policy]))
                && self.outcomes & (1 << (outcome & OUTCOME_MASK)) != 0
                && self.scores.is_none_or(|scores| scores & posting.scores != 0)
                && self.is_labeled.is_none_or(|is_labeled| is_labeled == (label != 0))
                && self.labels.as_ref().is_none_or(|labels| labels.contains(&label));
            if is_match && !span.is_empty() {
                spans.push(span);
            }
        };

        visit(terms, check).ok_or_else(varint::corrupt)?;
        Ok(spans)
    }
}
