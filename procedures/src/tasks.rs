//! One-off transactions that are planned at run time, such as ad hoc SQL.
//!
//! The caller registers a [`Task`] and passes its number to a system procedure. Tasks therefore get the same
//! admission control and durability as any other call.

use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{SystemCall, system_call},
    transaction::{MultiTx, Tx},
};
use rustc_hash::FxHashMap;
use std::sync::{Arc, Mutex, PoisonError};
use tollgate_storage::{Store, meter, typed::Access};

system_call! {
    /// Runs a task in the specified partition. Returns the number of rows changed by each statement.
    RunTaskInPartition("@RunTaskInPartition") -> Vec<i64> {
        number: i64,
    }
}

system_call! {
    /// Runs a multi-partition task.
    RunTaskEverywhere("@RunTaskEverywhere") -> Vec<i64> {
        number: i64,
    }
}

system_call! {
    /// Runs a short multi-partition task, such as a schema change, that should not be rolled back just
    /// because the machine is busy.
    RunShortTaskEverywhere("@RunShortTaskEverywhere") -> Vec<i64> {
        number: i64,
    }
}

system_call! {
    /// Runs a read-only task in the specified partition.
    ReadTaskInPartition("@ReadTaskInPartition") -> Vec<i64> {
        number: i64,
    }
}

system_call! {
    /// Runs a read-only multi-partition task.
    ReadTaskEverywhere("@ReadTaskEverywhere") -> Vec<i64> {
        number: i64,
    }
}

/// A one-off transaction.
pub trait Task: Send {
    /// Runs the task and returns the number of rows changed by each statement. `stores` holds the target
    /// partitions in order. A single-partition task is rolled back and runs again if its writes reach an
    /// entity copy in another partition.
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort>;

    /// Returns whether the task can be interrupted in any row write. If it takes long, it is then rolled back
    /// and runs again on a dedicated thread. Other tasks must bound their own work.
    fn is_preemptible(&self) -> bool {
        false
    }
}

type Shared = Arc<Mutex<dyn Task>>;

/// The pending tasks, by number.
#[derive(Default)]
pub struct Tasks(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    last_number: i64,
    tasks: FxHashMap<i64, Shared>,
}

/// A guard that keeps a task callable. It also keeps the task alive, so that executor threads do not have to
/// free its potentially large state.
pub struct Ticket<'a> {
    tasks: &'a Tasks,
    number: i64,
    task: Shared,
}

impl Tasks {
    /// Registers a task until the ticket is dropped.
    pub fn put(&self, task: impl Task + 'static) -> Ticket<'_> {
        let task: Shared = Arc::new(Mutex::new(task));
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.last_number += 1;

        let number = waiting.last_number;
        waiting.tasks.insert(number, task.clone());
        Ticket { tasks: self, number, task }
    }

    fn run(&self, number: i64, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        let waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner).tasks.get(&number).cloned();
        let task = waiting.ok_or_else(|| Abort::Internal(format!("unknown task {number}")))?;
        // The lock is uncontended. Poisoning is harmless because only a task that expects it is restarted.
        let mut task = task.lock().unwrap_or_else(PoisonError::into_inner);

        let _meter = (!task.is_preemptible()).then(|| meter::install(None));
        task.run(stores)
    }
}

impl Ticket<'_> {
    /// Returns the number to pass to the task procedures.
    pub fn number(&self) -> i64 {
        self.number
    }

    /// Returns a reference to the task, so that it can be dropped on another thread.
    pub fn task(&self) -> Arc<Mutex<dyn Task>> {
        self.task.clone()
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.tasks.0.lock().unwrap_or_else(PoisonError::into_inner).tasks.remove(&self.number);
    }
}

/// Returns the system procedures that run `tasks`.
pub fn procedures(tasks: &Arc<Tasks>) -> [Procedure; 5] {
    fn in_partition<C: SystemCall<Answer = Vec<i64>> + 'static>(
        tasks: Arc<Tasks>,
        number: fn(C) -> i64,
    ) -> Procedure {
        Procedure::system(move |tx: &mut Tx<'_>, call| tasks.run(number(call), &mut [tx.store_mut()]))
    }

    fn everywhere<C: SystemCall<Answer = Vec<i64>> + 'static>(
        tasks: Arc<Tasks>,
        number: fn(C) -> i64,
    ) -> Procedure {
        Procedure::system_multi(move |tx: &mut MultiTx<'_>, call| tasks.run(number(call), tx.stores()))
    }

    [
        in_partition(tasks.clone(), |ReadTaskInPartition { number }| number).read_only().bounded(),
        everywhere(tasks.clone(), |ReadTaskEverywhere { number }| number).read_only().bounded(),
        in_partition(tasks.clone(), |RunTaskInPartition { number }| number).loading(),
        everywhere(tasks.clone(), |RunTaskEverywhere { number }| number).loading(),
        // Allow this on a full node. Schema changes that need more space are rejected earlier, during
        // planning.
        everywhere(tasks.clone(), |RunShortTaskEverywhere { number }| number).bounded().freeing_space(),
    ]
}
