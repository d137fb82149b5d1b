//! Additive counts and amounts of decisions, in memory and in the tables of totals.

use super::{partition::Entry, varint};
use rustc_hash::FxHashMap;
use std::borrow::Cow;
use tollgate_procedures::{abort::Abort, builtin::tables::TollgateTalliesRef, transaction::Outcome};
use tollgate_rules::model::{Currency, currency_code, scaled_amount};
use tollgate_schema::value::Value;

pub use tollgate_rules::model::AMOUNT_SCALE;

/// The resolution of totals.
pub const MINUTE_US: i64 = 60_000_000;
const VERSION: u8 = 1;
const LABEL_STATES: [Option<bool>; 3] = [None, Some(false), Some(true)];

/// The decisions that a cell counts. Only the first two measures have amounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    Decisions,
    /// Those that the named rule matched.
    Rule,
    /// Those in which the named field was NULL.
    MissingField,
    /// Those in which any field was NULL.
    MissingAny,
    /// Those that shadow rules evaluated.
    Shadowed,
    /// Those for which the shadow rules chose another action.
    ShadowChanged,
    /// Those that were imported, so that no rule evaluated them.
    Imported,
}

impl Measure {
    const ALL: [Measure; 7] = [
        Self::Decisions,
        Self::Rule,
        Self::MissingField,
        Self::MissingAny,
        Self::Shadowed,
        Self::ShadowChanged,
        Self::Imported,
    ];
}

/// The count and amount for one combination of dimensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell<'a> {
    /// The start of the period.
    pub start_us: i64,
    /// The policy, as `pack.name`.
    pub policy: &'a str,
    pub action: &'a str,
    pub outcome: Outcome,
    /// The currency code, or an empty string if the policy declared none.
    pub currency: &'a str,
    /// Whether the label counts as fraud, or `None` for unlabeled decisions.
    pub is_fraud: Option<bool>,
    pub measure: Measure,
    /// The rule or field, if the measure has one.
    pub name: &'a str,
    pub count: i64,
    /// The sum of the amounts, multiplied by [`AMOUNT_SCALE`].
    pub amount: i128,
}

/// The dimensions of a cell.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Key {
    start_us: i64,
    /// The dictionary numbers of the policy, action, currency and name. Zero is the empty string.
    names: [u32; 4],
    /// The outcome, label state and measure.
    kind: u8,
}

fn kind(outcome: Outcome, is_fraud: Option<bool>, measure: Measure) -> u8 {
    (outcome as u8) << 5 | is_fraud.map_or(0, |fraud| 1 + u8::from(fraud)) << 3 | measure as u8
}

impl Key {
    fn cell<'a>(
        self,
        (count, amount): (i64, i128),
        name: impl Fn(usize) -> Option<&'a str>,
    ) -> Option<Cell<'a>> {
        let name = |index: usize| (self.names[index] as usize).checked_sub(1).map_or(Some(""), &name);
        let kind = usize::from(self.kind);
        Some(Cell {
            start_us: self.start_us,
            policy: name(0)?,
            action: name(1)?,
            outcome: *Outcome::ALL.get(kind >> 5)?,
            currency: name(2)?,
            is_fraud: *LABEL_STATES.get(kind >> 3 & 3)?,
            measure: *Measure::ALL.get(kind & 7)?,
            name: name(3)?,
            count,
            amount,
        })
    }
}

/// An accumulator of cells.
#[derive(Default)]
pub struct Cells {
    names: Vec<String>,
    numbers: FxHashMap<String, u32>,
    sums: FxHashMap<Key, (i64, i128)>,
}

impl<'a> Extend<Cell<'a>> for Cells {
    fn extend<I: IntoIterator<Item = Cell<'a>>>(&mut self, cells: I) {
        for cell in cells {
            let names = [cell.policy, cell.action, cell.currency, cell.name].map(|name| self.number(name));
            let kind = kind(cell.outcome, cell.is_fraud, cell.measure);
            self.add(Key { start_us: cell.start_us, names, kind }, cell.count, cell.amount);
        }
    }
}

impl Cells {
    /// Returns the number of cells.
    pub fn size(&self) -> usize {
        self.sums.len()
    }

    /// Returns the cells that are not zero, in unspecified order.
    pub fn iter(&self) -> impl Iterator<Item = Cell<'_>> {
        let sums = self.sums.iter().filter(|(_, sum)| **sum != (0, 0));
        sums.filter_map(|(key, sum)| key.cell(*sum, |index| Some(self.names[index].as_str())))
    }

    fn number(&mut self, name: &str) -> u32 {
        if name.is_empty() {
            return 0;
        }
        if let Some(number) = self.numbers.get(name) {
            return *number;
        }

        self.names.push(name.to_string());
        let number = self.names.len() as u32;
        self.numbers.insert(name.to_string(), number);
        number
    }

    fn add(&mut self, key: Key, count: i64, amount: i128) {
        let (total_count, total_amount) = self.sums.entry(key).or_default();
        *total_count += count;
        *total_amount = total_amount.saturating_add(amount);
    }

    /// Adds a decision to its minute `count` times.
    pub(super) fn count(&mut self, entry: &Entry<'_>, is_fraud: Option<bool>, count: i64) {
        let outline = &entry.outline;
        let event = entry.policy.map(|policy| &policy.event);
        let value = |position: usize| outline.value(event?, position)?.to_value();
        let amount = event
            .and_then(|event| value(event.money?))
            .map_or(0, |amount| scaled_amount(&amount))
            .saturating_mul(count.into());
        let currency = match event.and_then(|event| event.currency.as_ref()) {
            Some(Currency::Fixed(code)) => Cow::from(code),
            Some(Currency::Column(position)) => currency_code(&value(*position).unwrap_or(Value::Null)),
            None => Cow::from(""),
        };

        let policy = match entry.policy {
            Some(policy) => self.number(&policy.id.full_name),
            None => self.number(&format!("{}.{}", outline.pack, stored_name(&outline.policy))),
        };

        // A file can have any number of other actions, each of which would enlarge the rows of totals.
        let is_foreign = outline.is_imported && outline.outcome == Outcome::None;
        let action = self.number(if is_foreign { "" } else { outline.action });
        let currency = self.number(&currency);
        let start_us = floor(outline.decided_us, MINUTE_US);

        let mut add = |measure, name: &str| {
            let has_amount = matches!(measure, Measure::Decisions | Measure::Rule);
            let (currency, amount) = if has_amount { (currency, amount) } else { (0, 0) };
            let names = [policy, action, currency, self.number(name)];
            self.add(Key { start_us, names, kind: kind(outline.outcome, is_fraud, measure) }, count, amount);
        };

        add(Measure::Decisions, "");
        for rule in outline.rules.iter() {
            add(Measure::Rule, rule);
        }

        if outline.is_imported {
            add(Measure::Imported, "");
        }

        // Missing fields indicate a fault in a live integration, which a file is not.
        let event = event.filter(|_| !outline.is_imported);
        for (index, field) in event.into_iter().flat_map(|event| outline.missing_fields(event)).enumerate() {
            add(Measure::MissingField, field);
            if index == 0 {
                add(Measure::MissingAny, "");
            }
        }

        if let Some(shadow) = &outline.shadow_action {
            add(Measure::Shadowed, "");
            if shadow != outline.action {
                add(Measure::ShadowChanged, "");
            }
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        let mut previous_us = 0;
        varint::write(self.names.len() as u64, &mut out);
        for name in &self.names {
            varint::write(name.len() as u64, &mut out);
            out.extend_from_slice(name.as_bytes());
        }

        let mut sums: Vec<_> = self.sums.iter().filter(|(_, sum)| **sum != (0, 0)).collect();
        sums.sort_unstable();
        for (key, (count, amount)) in sums {
            varint::write(key.start_us - previous_us, &mut out);
            previous_us = key.start_us;

            for name in key.names.iter() {
                varint::write(*name, &mut out);
            }
            out.push(key.kind);
            varint::write(*count, &mut out);
            varint::write(*amount, &mut out);
        }

        out
    }
}

/// Decodes the `CELLS` column.
pub fn decode(mut bytes: &[u8]) -> Result<Vec<Cell<'_>>, Abort> {
    read_cells(&mut bytes).ok_or_else(varint::corrupt)
}

fn read_cells<'a>(from: &mut &'a [u8]) -> Option<Vec<Cell<'a>>> {
    if *from.split_off_first()? != VERSION {
        return None;
    }

    let mut dictionary = Vec::new();
    let mut cells = Vec::new();
    let mut start_us = 0i64;

    for _ in 0..varint::read::<usize>(from)? {
        let length: usize = varint::read(from)?;
        dictionary.push(str::from_utf8(from.split_off(..length)?).ok()?);
    }

    while !from.is_empty() {
        start_us = start_us.checked_add(varint::read(from)?)?;
        let names = [varint::read(from)?, varint::read(from)?, varint::read(from)?, varint::read(from)?];
        let key = Key { start_us, names, kind: *from.split_off_first()? };
        cells.push(
            key.cell((varint::read(from)?, varint::read(from)?), |index| dictionary.get(index).copied())?,
        );
    }

    Some(cells)
}

/// Returns the part of a policy's name that its full name includes.
pub(super) fn stored_name(policy: &str) -> &str {
    &policy[..policy.floor_char_boundary(256)]
}

/// Returns the cells of a tally, which counts decisions that are not stored.
pub fn of_tally(tally: TollgateTalliesRef<'_>) -> impl Iterator<Item = Cell<'_>> {
    let decisions = Cell {
        start_us: tally.at(),
        policy: tally.policy(),
        action: tally.action(),
        outcome: Outcome::ALL.get(tally.outcome() as usize).copied().unwrap_or_default(),
        currency: tally.currency(),
        is_fraud: None,
        measure: Measure::Decisions,
        name: "",
        count: tally.decisions(),
        amount: tally.amount().0,
    };

    let fields = tally.missing().lines().map(|field| (Measure::MissingField, field));
    let any = (!tally.missing().is_empty()).then_some((Measure::MissingAny, ""));
    let shadowed = (tally.is_shadowed() == 1).then_some((Measure::Shadowed, ""));
    let others = fields.chain(any).chain(shadowed);
    others
        .map(move |(measure, name)| Cell { measure, name, currency: "", amount: 0, ..decisions })
        .chain([decisions])
}

/// Rounds a time down to a multiple of `width_us`.
pub fn floor(time_us: i64, width_us: i64) -> i64 {
    time_us - time_us.rem_euclid(width_us)
}
