//! Runs a walk that has a [`Summary`]. It takes the rows of a page column by column, in loops that do one
//! thing each, and never makes a datum of a row that is like one before. It never knows what is done with the
//! rows that it gives.

use super::{Cache, Context, Flow, columns::read_column, pass};
use crate::{
    error::Result,
    plan::{AggregateKind, Period, Subtotal, Summary, SummaryKey},
};
use rustc_hash::FxHashMap;
use tollgate_schema::row::{self, RowRef};
use tollgate_storage::prefetch_line;

/// With so many different rows the walk gives them and begins anew. That bounds its memory to some
/// megabytes, and keeps its hash table near the processor.
const CLASSES_MAX: usize = if cfg!(test) { 5 } else { 1 << 17 };

/// The same with so many bytes in the first rows of the classes.
const FIRSTS_BYTES_MAX: usize = 16 << 20;

/// The same with this many subtotals in all classes together.
const AMOUNTS_MAX: usize = 1 << 19;

/// The amounts of so many classes stay in the processor's cache.
const CLASSES_NEAR: usize = 1 << 12;

/// The value of a [`Subtotal`]. None lies across two lines of the cache.
#[derive(Clone, Copy, Default)]
#[repr(align(32))]
pub(super) struct Amount {
    /// Of the values that are not NULL.
    pub(super) count: i64,
    /// Their sum, the least or the greatest.
    pub(super) number: i128,
}

/// The numbers of classes by their keys. It is a hash table of our own because its places can be asked for
/// ahead, for all rows of a page at once.
struct ClassNumbers {
    /// A key and its number, or [`FREE`]. Their count is a power of two, and half of them at most are taken.
    places: Vec<(u64, u32)>,
}

const FREE: u32 = u32::MAX;

impl ClassNumbers {
    /// Where the search for a key begins: the high bits of its product with 2^64 over the golden ratio.
    #[inline]
    fn home(&self, key: u64) -> usize {
        (key.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (self.places.len().leading_zeros() + 1)) as usize
    }

    /// The number of a key, which is [`FREE`] if it is new.
    #[inline]
    fn number(&mut self, key: u64) -> &mut u32 {
        let mut place = self.home(key);
        while self.places[place].0 != key && self.places[place].1 != FREE {
            place = (place + 1) & (self.places.len() - 1);
        }
        self.places[place].0 = key;
        &mut self.places[place].1
    }

    fn make_room(&mut self, keys: usize) {
        if 2 * keys >= self.places.len() {
            let larger = vec![(0, FREE); (2 * keys + 2).next_power_of_two()];
            let taken = std::mem::replace(&mut self.places, larger).into_iter();
            taken.filter(|(_, number)| *number != FREE).for_each(|(key, number)| *self.number(key) = number);
        }
    }
}

/// The rows so far, in classes of those that are alike. It keeps copies, so that a page can be let go.
pub(super) struct Classes<'p> {
    summary: &'p Summary,
    /// The key of a class is its columns next to each other, in 64 bits.
    numbers: ClassNumbers,
    /// What a string is in a key; NULL is 0.
    strings: FxHashMap<Box<[u8]>, u32>,
    /// The first row of each class: the lengths of its two parts, and the parts of all in a row.
    firsts: Vec<(u32, u32)>,
    firsts_bytes: Vec<u8>,
    /// For each subtotal, those of all classes.
    amounts: Vec<Vec<Amount>>,
    /// For each row of the page: one of its columns, its keys, and its class.
    column: Vec<i64>,
    keys: Vec<u64>,
    classes: Vec<u32>,
}

impl<'p> Classes<'p> {
    pub(super) fn new(summary: &'p Summary) -> Classes<'p> {
        let (strings, firsts, firsts_bytes, column, keys, classes) = Default::default();
        let numbers = ClassNumbers { places: Vec::new() };
        let amounts = vec![Vec::new(); summary.subtotals.len()];
        Classes { summary, numbers, strings, firsts, firsts_bytes, amounts, column, keys, classes }
    }

    /// Takes in rows of a page.
    pub(super) fn add(&mut self, rows: &[RowRef<'_>]) {
        self.read_keys(rows);
        self.classify(rows);
        for (subtotal, amounts) in self.summary.subtotals.iter().zip(&mut self.amounts) {
            amounts.resize(self.firsts.len(), Amount::default());
            if amounts.len() > CLASSES_NEAR {
                self.classes.iter().for_each(|class| prefetch_line(&raw const amounts[*class as usize]));
            }
            add_up(subtotal, rows, (&self.classes, &mut self.column), amounts);
        }
    }

    fn read_keys(&mut self, rows: &[RowRef<'_>]) {
        self.keys.clear();
        self.keys.resize(rows.len(), 0);
        for SummaryKey { load, period, bits } in &self.summary.keys {
            if let row::Slot::Tail { ordinal } = load.place {
                self.column.clear();
                self.column.extend(rows.iter().map(|row| {
                    let Some(string) = row.tail_value(ordinal as usize) else { return 0 };
                    let (known, next) = (self.strings.get(string).copied(), self.strings.len() as u32 + 1);
                    i64::from(known.unwrap_or_else(|| *self.strings.entry(string.into()).or_insert(next)))
                }));
            } else {
                read_column(load, rows, &mut self.column);
            }
            match period {
                Some(Period::Second) => count_periods::<{ Period::Second as i64 }>(&mut self.column),
                Some(Period::Minute) => count_periods::<{ Period::Minute as i64 }>(&mut self.column),
                Some(Period::Hour) => count_periods::<{ Period::Hour as i64 }>(&mut self.column),
                None => {}
            }
            let mask = u64::MAX >> (u64::BITS - bits);
            for (key, number) in self.keys.iter_mut().zip(&self.column) {
                *key = key.unbounded_shl(*bits) | *number as u64 & mask;
            }
        }
    }

    fn classify(&mut self, rows: &[RowRef<'_>]) {
        self.numbers.make_room(self.firsts.len() + rows.len());
        self.keys
            .iter()
            .for_each(|key| prefetch_line(&raw const self.numbers.places[self.numbers.home(*key)]));
        self.classes.resize(rows.len(), 0);
        for ((key, row), class) in self.keys.iter().zip(rows).zip(&mut self.classes) {
            let number = self.numbers.number(*key);
            if *number == FREE {
                *number = self.firsts.len() as u32;
                self.firsts.push((row.fixed.len() as u32, row.tail.len() as u32));
                self.firsts_bytes.extend_from_slice(row.fixed);
                self.firsts_bytes.extend_from_slice(row.tail);
            }
            *class = *number;
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.firsts.len() >= CLASSES_MAX
            || self.firsts_bytes.len() >= FIRSTS_BYTES_MAX
            || self.firsts.len() * self.amounts.len() >= AMOUNTS_MAX
    }

    /// Shows a row of each class, with its subtotals in their caches, and forgets all.
    pub(super) fn give(
        &mut self,
        context: &mut Context<'_>,
        mut visit: impl FnMut(&mut Context<'_>, RowRef<'_>) -> Result<Flow>,
    ) -> Result<Flow> {
        let mut rest = &self.firsts_bytes[..];
        for (class, lengths) in self.firsts.iter().enumerate() {
            let [fixed, tail] = <[u32; 2]>::from(*lengths)
                .map(|length| rest.split_off(..length as usize).expect("the row was copied"));
            for (subtotal, amounts) in self.summary.subtotals.iter().zip(&self.amounts) {
                context.caches[subtotal.cache] = Cache::Amount(amounts[class]);
            }
            pass!(visit(context, RowRef { fixed, tail }));
        }
        self.firsts.clear();
        self.firsts_bytes.clear();
        self.numbers.places.clear();
        self.strings.clear();
        self.amounts.iter_mut().for_each(Vec::clear);
        Ok(Flow::More)
    }
}

/// Makes each time the number of its period, and NULL the one before the first. The length is a constant so
/// that the compiler multiplies instead of dividing.
fn count_periods<const LENGTH_US: i64>(times: &mut [i64]) {
    times.iter_mut().for_each(|time| *time = time.div_euclid(LENGTH_US) - i64::from(*time == i64::MIN));
}

/// Adds each row to the amount of its class.
fn add_up(
    subtotal: &Subtotal,
    rows: &[RowRef<'_>],
    (classes, column): (&[u32], &mut Vec<i64>),
    amounts: &mut [Amount],
) {
    let Some(load) = &subtotal.column else {
        return classes.iter().for_each(|class| amounts[*class as usize].count += 1);
    };
    let null = read_column(load, rows, column);
    for (class, number) in classes.iter().zip(&*column).filter(|(_, number)| **number != null) {
        let (amount, number) = (&mut amounts[*class as usize], i128::from(*number));
        amount.number = match subtotal.kind {
            AggregateKind::Min if amount.count > 0 => amount.number.min(number),
            AggregateKind::Max if amount.count > 0 => amount.number.max(number),
            _ => amount.number + number,
        };
        amount.count += 1;
    }
}
