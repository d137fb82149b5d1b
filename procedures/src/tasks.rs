//! Transactions that are planned while the server runs, and so are nobody's procedures: ad hoc SQL.
//! Whoever has planned one leaves it here and calls one of the procedures of the server's own with its
//! number: so it comes in by the same door as other calls, and is as durable before its reply. Never knows:
//! what a task does.

use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{SystemCall, system_call},
    transaction::{MultiTx, Tx},
};
use rustc_hash::FxHashMap;
use std::sync::{Arc, Mutex, PoisonError};
use tollgate_storage::{Store, typed::Access};

system_call! {
    /// Runs a task in the partition that the caller names. Answers how many rows each of its statements
    /// changed.
    RunTaskInPartition("@RunTaskInPartition") -> Vec<i64> {
        number: i64,
    }
}

system_call! {
    /// The same in all partitions.
    RunTaskEverywhere("@RunTaskEverywhere") -> Vec<i64> {
        number: i64,
    }
}

system_call! {
    /// The same for a task that is short by itself, and is not to be undone when the machine is busy: a
    /// change of the schema.
    RunShortTaskEverywhere("@RunShortTaskEverywhere") -> Vec<i64> {
        number: i64,
    }
}

system_call! {
    /// Runs a task that only reads, in the partition that the caller names.
    ReadTaskInPartition("@ReadTaskInPartition") -> Vec<i64> {
        number: i64,
    }
}

system_call! {
    /// The same in all partitions.
    ReadTaskEverywhere("@ReadTaskEverywhere") -> Vec<i64> {
        number: i64,
    }
}

/// A transaction.
pub trait Task: Send {
    /// Carries it out, once. `stores`: those of the partitions that the call goes to, in the order of their
    /// numbers. Answers how many rows each of its statements changed.
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort>;
}

type Shared = Arc<Mutex<dyn Task>>;

/// The tasks that wait to be called, by their numbers.
#[derive(Default)]
pub struct Tasks(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    last_number: i64,
    tasks: FxHashMap<i64, Shared>,
}

/// A task that can be called by its number for as long as this is there. It is not dropped before this, by
/// those who carry it out: what it holds may be large.
pub struct Ticket<'a> {
    tasks: &'a Tasks,
    number: i64,
    task: Shared,
}

impl Tasks {
    /// Keeps a task to be called.
    pub fn put(&self, task: impl Task + 'static) -> Ticket<'_> {
        let task: Shared = Arc::new(Mutex::new(task));
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.last_number += 1;
        let number = waiting.last_number;
        waiting.tasks.insert(number, task.clone());
        Ticket { tasks: self, number, task }
    }

    fn run(&self, number: i64, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        let waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner).tasks.remove(&number);
        let task = waiting.ok_or_else(|| Abort::Internal(format!("there is no task {number}")))?;
        // Nobody else has it now; a task that panicked is not run again.
        task.lock().unwrap_or_else(PoisonError::into_inner).run(stores)
    }
}

impl Ticket<'_> {
    /// What to call the procedures with.
    pub fn number(&self) -> i64 {
        self.number
    }

    /// For whoever wants to drop it elsewhere.
    pub fn task(&self) -> Arc<Mutex<dyn Task>> {
        self.task.clone()
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        // A call that was refused at the door has left it there.
        self.tasks.0.lock().unwrap_or_else(PoisonError::into_inner).tasks.remove(&self.number);
    }
}

/// The procedures for the tasks left there.
pub fn procedures(tasks: &Arc<Tasks>) -> [Procedure; 5] {
    fn in_partition<C: SystemCall<Answer = Vec<i64>> + 'static>(
        tasks: Arc<Tasks>,
        number: fn(C) -> i64,
    ) -> Procedure {
        Procedure::own(move |tx: &mut Tx<'_>, call| tasks.run(number(call), &mut [tx.store_mut()]))
    }
    fn everywhere<C: SystemCall<Answer = Vec<i64>> + 'static>(
        tasks: Arc<Tasks>,
        number: fn(C) -> i64,
    ) -> Procedure {
        Procedure::own_everywhere(move |tx: &mut MultiTx<'_>, call| tasks.run(number(call), tx.stores()))
    }
    [
        in_partition(tasks.clone(), |ReadTaskInPartition { number }| number).read_only().bounded(),
        everywhere(tasks.clone(), |ReadTaskEverywhere { number }| number).read_only().bounded(),
        in_partition(tasks.clone(), |RunTaskInPartition { number }| number),
        everywhere(tasks.clone(), |RunTaskEverywhere { number }| number),
        // Schema changes that need space are rejected when they are planned.
        everywhere(tasks.clone(), |RunShortTaskEverywhere { number }| number).bounded().that_frees(),
    ]
}
