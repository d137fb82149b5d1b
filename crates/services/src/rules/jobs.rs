//! Long work on frozen views: back-tests, reports, scheduled runs, erasures. A *job* has a thread of its own,
//! gives way to decisions, tells how far it is, and ends when nobody listens any more or memory gets short.

mod erasure;

pub use erasure::Erasure;

use super::RulesService;
use anyhow::{Result, bail, ensure};
use serde_json::{Value as Json, json};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{mpsc, oneshot};
use tollgate_node::{calls::system, runtime::executors::FREEZE_MAX, security::Caller};
use tollgate_procedures::{Abort, system_call::SystemCall};
use tollgate_registry::{Registry, schema_change::SchemaChange};
use tollgate_rules::{
    PolicyName,
    analysis::{HistorySnapshot, Period, Progress, backtest::Backtest, report},
    runtime::schedules::{self, ScheduleStep},
};
use tollgate_schema::catalog::PackDef;
use tollgate_storage::ReadSnapshot;
use tollgate_sys::{
    clock,
    threads::{leave_inherited_processor, lower_priority},
    throttle::Throttle,
    usage,
};

const TELL_EVERY: Duration = Duration::from_millis(250);

/// Entities or rows of one transaction. All partitions wait for it.
const STEP: usize = 128;

/// A progress update or the final result of a job.
pub enum JobEvent {
    Progress { what: &'static str, done: u64, of: Option<u64> },
    End(Result<Json>),
}

pub struct Job {
    service: Arc<RulesService>,
    /// The user who started the job. Revoking their permissions stops it.
    caller: Option<Caller>,
    runtime: tokio::runtime::Handle,
    news: mpsc::Sender<JobEvent>,
    throttle: Throttle,
    what: &'static str,
    done: u64,
    of: Option<u64>,
    told: Instant,
    /// Whether it continues when memory is short.
    frees_space: bool,
}

impl Progress for Job {
    fn begin(&mut self, what: &'static str, steps: Option<u64>) {
        (self.what, self.done, self.of) = (what, 0, steps);
    }

    fn advance(&mut self, steps: u64) -> Result<(), Abort> {
        self.throttle.step();
        self.done += steps;
        if self.told.elapsed() < TELL_EVERY {
            return Ok(());
        }
        self.tell()?;
        let (usage, limit) = (self.service.process.usage(), self.service.config.limits.memory_bytes);
        if !self.frees_space && usage.used_bytes(limit) > usage::memory_max(usage, limit) / 10 * 7 {
            return Err(Abort::user(
                "memory is getting short, and decisions come first: raise limits.memory_bytes",
            ));
        }
        Ok(())
    }

    fn pace(&mut self) {
        self.throttle.step();
    }
}

impl Job {
    pub fn start(
        service: &Arc<RulesService>,
        caller: Option<Caller>,
        work: impl FnOnce(&mut Job) -> Result<Json> + Send + 'static,
    ) -> std::io::Result<mpsc::Receiver<JobEvent>> {
        let (service, runtime, (news, receiver)) =
            (service.clone(), tokio::runtime::Handle::current(), mpsc::channel(4));
        std::thread::Builder::new().name("rules".to_string()).spawn(move || {
            leave_inherited_processor();
            lower_priority();
            let throttle = service.board.throttle();
            let mut job = Job {
                service,
                caller,
                runtime,
                news,
                throttle,
                what: "",
                done: 0,
                of: None,
                told: clock::now(),
                frees_space: false,
            };
            let result = work(&mut job);
            // Whoever asked may have gone.
            let _ = job.news.blocking_send(JobEvent::End(result));
        })?;
        Ok(receiver)
    }

    /// Starts it and waits for its end.
    pub(super) async fn finish(
        service: &Arc<RulesService>,
        work: impl FnOnce(&mut Job) -> Result<Json> + Send + 'static,
    ) -> Result<Json> {
        let mut news = Job::start(service, None, work)?;
        loop {
            match news.recv().await {
                Some(JobEvent::Progress { .. }) => {}
                Some(JobEvent::End(result)) => return result,
                None => bail!("the job has failed; the log says where"),
            }
        }
    }

    fn check_revoked(&self) -> Result<(), Abort> {
        self.caller
            .iter()
            .try_for_each(Caller::check_revoked)
            .map_err(|denial| Abort::user(denial.to_string()))
    }

    /// Says how far it is. An error: nobody listens.
    fn tell(&mut self) -> Result<(), Abort> {
        self.told = clock::now();
        self.check_revoked()?;
        if self.news.is_closed() {
            return Err(Abort::user("nobody waits for it any more"));
        }
        // Who reads slowly only misses some progress.
        let _ = self.news.try_send(JobEvent::Progress { what: self.what, done: self.done, of: self.of });
        Ok(())
    }

    /// All partitions at one moment, and the rules of that moment.
    fn freeze(&self) -> Result<(Vec<ReadSnapshot>, Arc<Registry>)> {
        let views: Vec<ReadSnapshot> =
            self.service.executors.freeze_all(FREEZE_MAX)?.into_iter().map(|view| view.rows).collect();
        let registry = self.service.router.registry();
        ensure!(
            views.iter().all(|view| view.catalog() == registry.catalog()),
            "the schema was changed meanwhile; please try again"
        );
        Ok((views, registry))
    }

    /// The call is made from the net thread: this one must not hold an executor at its low priority.
    fn call<C: SystemCall<Answer: Send> + Send>(&self, call: C) -> Result<C::Answer> {
        self.check_revoked()?;
        let (router, (reply, answer)) = (self.service.router.clone(), oneshot::channel());
        self.runtime.spawn(async move { drop(reply.send(system::call(&router, None, call).await)) });
        Ok(answer.blocking_recv()??)
    }

    /// A candidate without files stands for the rules of each event's time.
    pub fn backtest(&mut self, candidate: &PackDef, reinstates: bool, period: Period) -> Result<Json> {
        let (views, registry) = self.freeze()?;
        let change = (!candidate.files.is_empty())
            .then(|| SchemaChange::by_pack(&registry, candidate, 0))
            .transpose()?;
        let (pack, candidate) = (&candidate.name, change.as_ref().map(|(change, _)| change.after()));
        Ok(Backtest { pack, in_force: registry.policies(), candidate, reinstates, period }
            .run(&HistorySnapshot::new(&views), self)?)
    }

    pub fn report(&mut self, pack: &str, period: &Period) -> Result<Json> {
        let (views, registry) = self.freeze()?;
        Ok(report::run(&HistorySnapshot::new(&views), registry.policies(), pack, period, self)?)
    }

    /// `is_due`: the clock has begun the run, and not a person.
    pub fn run_schedule(&mut self, name: &PolicyName, period_us: i64, is_due: bool) -> Result<Json> {
        let (views, registry) = self.freeze()?;
        let policy = registry.policies().find(name)?;
        let keys = schedules::entity_keys(policy, &views, &mut || self.throttle.step())?;
        drop(views);
        let (entities, mut changed) = (keys.len(), 0);
        self.begin("judging", Some(entities as u64));
        for keys in schedules::steps(policy, keys, STEP)? {
            let count = keys.len();
            changed += self.call(ScheduleStep { policy: name.clone(), period_us, keys, is_due })?;
            (0..count).try_for_each(|_| self.step())?;
        }
        Ok(json!({ "policy": name.policy, "entities": entities, "changed": changed }))
    }
}
