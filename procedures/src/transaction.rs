//! What a procedure's code sees: one partition's tables and the transaction's own time and chance.

use crate::{
    abort::Abort,
    interrupt::{Checkpoint, Interrupt, NEVER},
};
use tollgate_schema::{catalog::TableId, ring::Ring, value::Value};
use tollgate_storage::{Store, WriteError, typed::Access};

/// What a procedure decided that judges a risk, next to its reply: for counters, and for whoever explains it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub outcome: Outcome,
    /// How risky it looked, from 0 to [`SCORE_MAX`].
    pub score: u16,
    /// Bit n: rule n of the procedure hit.
    pub hits: u32,
}

impl From<Outcome> for Decision {
    /// No rule hit.
    fn from(outcome: Outcome) -> Decision {
        Decision { outcome, ..Decision::default() }
    }
}

/// The score of what is certainly bad.
pub const SCORE_MAX: u16 = 1000;

/// Rules that a decision tells apart.
pub const RULES_MAX: usize = u32::BITS as usize;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    /// The procedure decides nothing.
    #[default]
    None,
    Accept,
    /// Somebody has to look at it.
    Review,
    /// It can't be done: a balance is too low, something has expired.
    Reject,
    /// It could be done, but looks like fraud.
    Block,
}

impl Outcome {
    /// In the order of their numbers.
    pub const ALL: [Outcome; 5] =
        [Outcome::None, Outcome::Accept, Outcome::Review, Outcome::Reject, Outcome::Block];
}

/// Deployed rules that a compiled procedure evaluates through [`Tx::policy`].
pub trait RuleEvaluator: Sync {
    /// Returns the first rule that matches an event, without writing anything. `event` holds the event's
    /// values in column order.
    ///
    /// # Errors
    /// Fails if evaluation exceeds its budget.
    fn first_hit(&self, tx: &Tx<'_>, event: &[Value], at_us: i64) -> Result<Option<RuleHit>, Abort>;
}

/// A rule that matched an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleHit {
    /// The rule's index in its policy.
    pub rule: usize,
    /// The outcome of the rule's action, or [`Outcome::None`] if it has no action.
    pub outcome: Outcome,
}

/// A transaction in one partition.
pub struct Tx<'a> {
    store: &'a mut Store,
    tables: &'a [TableId],
    now_us: i64,
    seed: u64,
    pub decision: Decision,
    interrupt: &'a Interrupt,
    /// For that.
    number: u64,
    /// The rules that its procedure asks.
    policy: Option<&'a dyn RuleEvaluator>,
}

impl<'a> Tx<'a> {
    /// `tables`: the store's number of each table of the procedure's schema; `now_us`: the transaction's
    /// time, strictly increasing in a partition; `seed`: its source of chance.
    pub fn new(store: &'a mut Store, tables: &'a [TableId], now_us: i64, seed: u64) -> Tx<'a> {
        let (decision, interrupt, number) = (Decision::default(), &NEVER, u64::MAX);
        Tx { store, tables, now_us, seed, decision, interrupt, number, policy: None }
    }

    /// Gives it the chance of that partition. Others have transactions at the same time, and so of the same
    /// seed; the number goes into the highest bits, which no time before the year 2500 has.
    pub fn in_partition(self, partition: usize) -> Tx<'a> {
        Tx { seed: self.seed ^ (partition as u64).reverse_bits(), ..self }
    }

    /// Ends when that says so of this number.
    pub fn interrupted_by(self, interrupt: &'a Interrupt, number: u64) -> Tx<'a> {
        Tx { interrupt, number, ..self }
    }

    /// Lets its procedure ask these rules.
    pub fn asking(self, policy: Option<&'a dyn RuleEvaluator>) -> Tx<'a> {
        Tx { policy, ..self }
    }

    /// The rules that users brought for the procedure, if they did.
    pub fn policy(&self) -> Option<&'a dyn RuleEvaluator> {
        self.policy
    }

    /// The transaction's time, microseconds since 1970-01-01 UTC: the only clock a procedure has.
    pub fn now_us(&self) -> i64 {
        self.interrupt.check(self.number);
        self.now_us
    }

    /// The next pseudo-random number of this transaction (splitmix64): the same for the same seed.
    pub fn random(&mut self) -> u64 {
        self.seed = self.seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.seed;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    pub fn checkpoint(&self) -> Checkpoint<'a> {
        Checkpoint(self.interrupt, self.number)
    }

    /// Says what was decided.
    pub fn decided(&mut self, decision: impl Into<Decision>) {
        self.decision = decision.into();
    }

    pub fn decision(&self) -> Decision {
        self.decision
    }
}

impl Access for Tx<'_> {
    #[inline]
    fn store(&self) -> &Store {
        self.interrupt.check(self.number);
        self.store
    }

    #[inline]
    fn store_mut(&mut self) -> &mut Store {
        self.interrupt.check(self.number);
        self.store
    }

    #[inline]
    fn tables(&self) -> &[TableId] {
        self.tables
    }

    #[inline]
    fn now_us(&self) -> i64 {
        self.now_us
    }
}

/// A transaction over all partitions of the node.
pub struct MultiTx<'a> {
    /// In the order of partition numbers.
    stores: Vec<&'a mut Store>,
    ring: &'a Ring,
    tables: &'a [TableId],
    now_us: i64,
    seed: u64,
    pub decision: Decision,
    interrupt: &'a Interrupt,
    number: u64,
}

impl<'a> MultiTx<'a> {
    pub fn new(
        stores: Vec<&'a mut Store>,
        ring: &'a Ring,
        tables: &'a [TableId],
        now_us: i64,
        seed: u64,
    ) -> MultiTx<'a> {
        assert!(!stores.is_empty(), "a node has at least one partition");
        let decision = Decision::default();
        MultiTx { stores, ring, tables, now_us, seed, decision, interrupt: &NEVER, number: u64::MAX }
    }

    /// As [`Tx::interrupted_by`].
    pub fn interrupted_by(self, interrupt: &'a Interrupt, number: u64) -> MultiTx<'a> {
        MultiTx { interrupt, number, ..self }
    }

    /// What a policy has decided in it.
    pub fn decision(&self) -> Decision {
        self.decision
    }

    pub fn partitions(&self) -> usize {
        self.stores.len()
    }

    pub fn now_us(&self) -> i64 {
        self.interrupt.check(self.number);
        self.now_us
    }

    /// The ring that says which partition a key belongs to.
    pub fn ring(&self) -> &'a Ring {
        self.ring
    }

    pub fn checkpoint(&self) -> Checkpoint<'a> {
        Checkpoint(self.interrupt, self.number)
    }

    /// The tables of all partitions.
    pub fn stores(&mut self) -> &mut [&'a mut Store] {
        &mut self.stores
    }

    /// One partition's tables.
    pub fn partition(&mut self, partition: usize) -> Tx<'_> {
        let tx = Tx::new(self.stores[partition], self.tables, self.now_us, self.seed).in_partition(partition);
        tx.interrupted_by(self.interrupt, self.number)
    }

    /// The tables of the partition that the rows with this partitioning key belong to.
    ///
    /// # Panics
    /// If no row can have such a key: it is NULL, or neither an integer nor a text nor binary.
    pub fn partition_of(&mut self, key: impl Into<Value>) -> Tx<'_> {
        let partition =
            self.ring.partition_of_value(&key.into()).expect("a key is an integer, text or binary");
        self.partition(usize::from(partition))
    }

    /// The same change in every partition: how a replicated table is written. The first error ends it, and
    /// with it the whole transaction.
    pub fn everywhere<R>(
        &mut self,
        mut change: impl FnMut(&mut Tx<'_>) -> Result<R, WriteError>,
    ) -> Result<R, Abort> {
        let mut last = None;
        for partition in 0..self.partitions() {
            last = Some(change(&mut self.partition(partition))?);
        }
        Ok(last.expect("a node has at least one partition"))
    }
}
