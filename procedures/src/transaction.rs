//! Transaction handles, which give a procedure its tables, timestamp and deterministic random numbers.

use crate::{
    abort::Abort,
    callee::CalledPolicy,
    interrupt::{Checkpoint, Interrupt, NEVER},
    partitions::{PartitionSet, restart_with},
    statistics::PendingStatistics,
};
use tollgate_schema::{catalog::TableId, ring::Ring, value::Value};
use tollgate_storage::{Store, WriteError, replicated, typed::Access};

/// A risk decision that a procedure reports in addition to its result, for metrics and explanations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub outcome: Outcome,
    /// The risk score, from 0 to [`SCORE_MAX`].
    pub score: u16,
    /// A bit mask in which bit `n` is set if rule `n` matched.
    pub hits: u32,
}

impl From<Outcome> for Decision {
    /// Creates a decision with no matching rules.
    fn from(outcome: Outcome) -> Decision {
        Decision { outcome, ..Decision::default() }
    }
}

/// The highest risk score.
pub const SCORE_MAX: u16 = 1000;

/// The number of rules that [`Decision::hits`] can represent.
pub const RULES_MAX: usize = u32::BITS as usize;

/// The category of a decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    /// The procedure made no decision.
    #[default]
    None,
    Accept,
    /// The event needs manual review.
    Review,
    /// The event failed a business check, such as balance or expiration.
    Reject,
    /// The event is suspected fraud.
    Block,
}

impl Outcome {
    /// All outcomes, in discriminant order.
    pub const ALL: [Outcome; 5] =
        [Outcome::None, Outcome::Accept, Outcome::Review, Outcome::Reject, Outcome::Block];

    /// Returns whether the event was rejected or blocked.
    pub fn is_declined(self) -> bool {
        matches!(self, Outcome::Reject | Outcome::Block)
    }
}

/// A transaction in one partition.
pub struct Tx<'a> {
    store: &'a mut Store,
    pub(crate) tables: &'a [TableId],
    now_us: i64,
    seed: u64,
    pub decision: Decision,
    /// The [decision ID](crate::partitions::RoutedEvent::decision_id) from the call's footprint.
    pub decision_id: Option<[u8; 16]>,
    /// See [`AnyTx::queued_us`].
    pub queued_us: Option<i64>,
    /// The number of events that policies have decided. See [`AnyTx::decision_time_us`].
    pub policy_decisions: u32,
    interrupt: &'a Interrupt,
    /// The number that identifies this transaction to `interrupt`.
    number: u64,
    pub(crate) policies: &'a [CalledPolicy],
    statistics: Option<&'a mut PendingStatistics>,
}

impl<'a> Tx<'a> {
    /// Creates a transaction.
    ///
    /// `tables` holds the store's ID for each table of the procedure's schema. `now_us` must be strictly
    /// increasing within a partition. `seed` initializes [`Tx::random`].
    #[inline]
    pub fn new(store: &'a mut Store, tables: &'a [TableId], now_us: i64, seed: u64) -> Tx<'a> {
        let decision = Decision::default();
        let interrupt = &NEVER;
        let number = u64::MAX;
        Tx {
            store,
            tables,
            now_us,
            seed,
            decision,
            decision_id: None,
            queued_us: None,
            policy_decisions: 0,
            interrupt,
            number,
            policies: &[],
            statistics: None,
        }
    }

    /// Mixes the partition number into the random seed.
    ///
    /// Seeds are timestamps, so simultaneous transactions in different partitions would otherwise share one.
    /// The number goes into the high bits, which timestamps do not use before the year 2500.
    pub fn in_partition(self, partition: usize) -> Tx<'a> {
        Tx { seed: self.seed ^ (partition as u64).reverse_bits(), ..self }
    }

    /// Makes the transaction cancelable through `interrupt` under the given number.
    pub fn interrupted_by(self, interrupt: &'a Interrupt, number: u64) -> Tx<'a> {
        Tx { interrupt, number, ..self }
    }

    /// Collects the transaction's decisions in `statistics`. Otherwise, they are not counted.
    pub fn counting_in(self, statistics: &'a mut PendingStatistics) -> Tx<'a> {
        Tx { statistics: Some(statistics), ..self }
    }

    /// Attaches the policies that the procedure can call.
    pub fn with_policies(mut self, policies: &'a [CalledPolicy]) -> Tx<'a> {
        self.policies = policies;
        self
    }

    /// Returns the partition's store as a slice, like [`MultiTx::held_stores`].
    pub fn held_stores(&mut self) -> &mut [&'a mut Store; 1] {
        std::array::from_mut(&mut self.store)
    }

    /// Returns the transaction's timestamp in microseconds since the Unix epoch. Procedures must not use any
    /// other clock.
    pub fn now_us(&self) -> i64 {
        self.interrupt.check(self.number);
        self.now_us
    }

    /// Returns the next deterministic pseudo-random number (SplitMix64).
    pub fn random(&mut self) -> u64 {
        self.seed = self.seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.seed;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Returns the generator for the SQL of this transaction. Each call returns the same sequence.
    pub(crate) fn sql_random(&self) -> tollgate_sql::Random {
        tollgate_sql::Random::new(self.seed.into())
    }

    /// Returns a handle for cancellation checks.
    pub fn checkpoint(&self) -> Checkpoint<'a> {
        Checkpoint(self.interrupt, self.number)
    }

    /// Records the transaction's decision.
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

/// A multi-partition transaction. If it accesses a partition that it does not hold, it is rolled back and
/// restarted with that partition.
pub struct MultiTx<'a> {
    /// The stores of the `held` partitions, in ascending order.
    stores: Vec<&'a mut Store>,
    held: PartitionSet,
    ring: &'a Ring,
    pub(crate) tables: &'a [TableId],
    now_us: i64,
    seed: u64,
    pub decision: Decision,
    /// The [decision ID](crate::partitions::RoutedEvent::decision_id) from the call's footprint.
    pub decision_id: Option<[u8; 16]>,
    /// See [`AnyTx::queued_us`].
    pub queued_us: Option<i64>,
    /// The number of events that policies have decided. See [`AnyTx::decision_time_us`].
    pub policy_decisions: u32,
    interrupt: &'a Interrupt,
    number: u64,
    pub(crate) policies: &'a [CalledPolicy],
    statistics: Option<&'a mut PendingStatistics>,
}

impl<'a> MultiTx<'a> {
    /// Creates a transaction over `stores`, which must not be empty. See [`Tx::new`].
    pub fn new(
        stores: Vec<&'a mut Store>,
        ring: &'a Ring,
        tables: &'a [TableId],
        now_us: i64,
        seed: u64,
    ) -> MultiTx<'a> {
        assert!(!stores.is_empty(), "a node has at least one partition");
        let held = PartitionSet::all(stores.len() as u16);
        let decision = Decision::default();
        let interrupt = &NEVER;
        MultiTx {
            stores,
            held,
            ring,
            tables,
            now_us,
            seed,
            decision,
            decision_id: None,
            queued_us: None,
            policy_decisions: 0,
            interrupt,
            number: u64::MAX,
            policies: &[],
            statistics: None,
        }
    }

    /// Collects the transaction's decisions in `statistics`. Otherwise, they are not counted.
    pub fn counting_in(self, statistics: &'a mut PendingStatistics) -> MultiTx<'a> {
        MultiTx { statistics: Some(statistics), ..self }
    }

    /// Attaches the policies that the procedure can call.
    pub fn with_policies(mut self, policies: &'a [CalledPolicy]) -> MultiTx<'a> {
        self.policies = policies;
        self
    }

    /// Declares that the stores are those of the `held` partitions, in ascending order.
    pub fn holding(self, held: PartitionSet) -> MultiTx<'a> {
        assert_eq!(held.len(), self.stores.len(), "expected one store per held partition");
        MultiTx { held, ..self }
    }

    /// Returns the partitions that the transaction holds.
    pub fn held(&self) -> PartitionSet {
        self.held
    }

    /// Returns the stores of the held partitions, in ascending order.
    pub fn held_stores(&mut self) -> &mut [&'a mut Store] {
        &mut self.stores
    }

    /// Restarts the transaction unless it holds `partitions`.
    pub fn require(&self, partitions: PartitionSet) {
        if !partitions.is_subset(self.held) {
            restart_with(partitions);
        }
    }

    /// Restarts the transaction unless it holds all partitions.
    pub fn require_all(&self) {
        self.require(PartitionSet::all(self.ring.partitions()));
    }

    /// Makes the transaction cancelable. See [`Tx::interrupted_by`].
    pub fn interrupted_by(self, interrupt: &'a Interrupt, number: u64) -> MultiTx<'a> {
        MultiTx { interrupt, number, ..self }
    }

    /// Like [`Tx::sql_random`]. Transactions with the same timestamp hold different partitions.
    pub(crate) fn sql_random(&self) -> tollgate_sql::Random {
        let first = self.held.iter().next().map_or(0, u128::from);
        tollgate_sql::Random::new((first + 1) << 64 | u128::from(self.seed))
    }

    /// Changes the seed, so that later handles to a partition do not repeat the random numbers of earlier
    /// ones.
    pub fn reseed(&mut self) {
        let first = self.held.iter().next().expect("a transaction holds a partition");
        self.seed = self.partition(first.into()).random();
    }

    /// Returns the recorded decision.
    pub fn decision(&self) -> Decision {
        self.decision
    }

    /// Returns the number of partitions in the database.
    pub fn partitions(&self) -> usize {
        self.ring.partitions().into()
    }

    pub fn now_us(&self) -> i64 {
        self.interrupt.check(self.number);
        self.now_us
    }

    /// Returns the hash ring that maps keys to partitions.
    pub fn ring(&self) -> &'a Ring {
        self.ring
    }

    pub fn checkpoint(&self) -> Checkpoint<'a> {
        Checkpoint(self.interrupt, self.number)
    }

    /// Returns the stores of all partitions.
    pub fn stores(&mut self) -> &mut [&'a mut Store] {
        self.require_all();
        &mut self.stores
    }

    /// Returns a handle to one partition.
    pub fn partition(&mut self, partition: usize) -> Tx<'_> {
        assert!(partition < self.partitions(), "partition {partition} does not exist");
        let id = partition as u16;
        let position = self.held.position(id).unwrap_or_else(|| restart_with(PartitionSet::one(id)));
        let mut tx =
            Tx::new(self.stores[position], self.tables, self.now_us, self.seed).in_partition(partition);
        tx.queued_us = self.queued_us;
        tx.interrupted_by(self.interrupt, self.number)
    }

    /// Returns a handle to the partition that owns `key`.
    ///
    /// # Panics
    ///
    /// Panics if `key` is not an integer, string or binary value.
    pub fn partition_of(&mut self, key: impl Into<Value>) -> Tx<'_> {
        let partition = self
            .ring
            .partition_of_value(&key.into())
            .expect("a partitioning key must be an integer, string or binary value");
        self.partition(usize::from(partition))
    }

    /// Applies `change`, which writes to replicated tables, and returns its result. It runs once, in the
    /// partition that stores those tables, and every partition sees its writes.
    ///
    /// # Errors
    ///
    /// Fails if `change` does, which aborts the transaction.
    pub fn everywhere<R>(
        &mut self,
        change: impl FnOnce(&mut Tx<'_>) -> Result<R, WriteError>,
    ) -> Result<R, Abort> {
        self.require_all();
        let outcome = replicated::reclaim(&mut self.stores, |stores| {
            let tx = Tx::new(stores[0], self.tables, self.now_us, self.seed).in_partition(0);
            change(&mut tx.interrupted_by(self.interrupt, self.number))
        });

        Ok(outcome?)
    }
}

/// A transaction of either kind, for code that runs in both.
pub enum AnyTx<'t, 'a> {
    Single(&'t mut Tx<'a>),
    Multi(&'t mut MultiTx<'a>),
}

impl<'a> AnyTx<'_, 'a> {
    #[inline]
    pub fn now_us(&self) -> i64 {
        match self {
            AnyTx::Single(tx) => tx.now_us(),
            AnyTx::Multi(tx) => tx.now_us(),
        }
    }

    /// Returns the timestamp of the next policy decision, which is one microsecond after the previous one.
    ///
    /// Replays order decisions by their timestamps, and derive IDs from them, so no two may be equal. The
    /// partitions' next transaction must be later than all of them.
    #[inline]
    pub fn decision_time_us(&self) -> i64 {
        let earlier = match self {
            AnyTx::Single(tx) => tx.policy_decisions,
            AnyTx::Multi(tx) => tx.policy_decisions,
        };
        self.now_us() + i64::from(earlier)
    }

    /// Returns the timestamp of the call's Kafka record if it was imported. The record may have waited in
    /// its topic for any length of time, so this counts as the arrival of its events.
    #[inline]
    pub fn queued_us(&self) -> Option<i64> {
        match self {
            AnyTx::Single(tx) => tx.queued_us,
            AnyTx::Multi(tx) => tx.queued_us,
        }
    }

    /// Returns [`Tx::decision_id`].
    #[inline]
    pub fn decision_id(&self) -> Option<[u8; 16]> {
        match self {
            AnyTx::Single(tx) => tx.decision_id,
            AnyTx::Multi(tx) => tx.decision_id,
        }
    }

    /// Returns the decisions to count if the transaction succeeds.
    #[inline]
    pub fn statistics(&mut self) -> Option<&mut PendingStatistics> {
        match self {
            AnyTx::Single(tx) => tx.statistics.as_deref_mut(),
            AnyTx::Multi(tx) => tx.statistics.as_deref_mut(),
        }
    }

    /// Returns the stores of the held partitions, in ascending order.
    #[inline]
    pub fn held_stores(&mut self) -> &mut [&'a mut Store] {
        match self {
            AnyTx::Single(tx) => tx.held_stores(),
            AnyTx::Multi(tx) => tx.held_stores(),
        }
    }

    /// Records a policy's decision as that of the transaction.
    #[inline]
    pub fn decided(&mut self, decision: Decision) {
        let (last, count) = match self {
            AnyTx::Single(tx) => (&mut tx.decision, &mut tx.policy_decisions),
            AnyTx::Multi(tx) => (&mut tx.decision, &mut tx.policy_decisions),
        };
        *last = decision;
        *count += 1;
    }
}
