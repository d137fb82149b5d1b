//! Webhook delivery. The leader runs one sender per webhook, on a thread that exists only while there are
//! webhooks. All durable state is in [`tollgate_casework::webhooks`], so a new leader resumes the deliveries.

mod request;
mod sender;

pub use request::{WebhookUrlError, new_secret, parse_url};

use parking_lot::Mutex;
use sender::Sender;
use std::{collections::BTreeMap, io, sync::Arc, time::Duration};
use tokio::{
    runtime::{Builder, Handle},
    sync::{Notify, oneshot},
    task::JoinHandle,
};
use tollgate_casework::webhooks::{
    Webhook, WebhookDelete, WebhookList, WebhookSave, WebhookStatus,
    payload::{self, WebhookTested},
    queue::{AttemptError, WebhookRetry},
};
use tollgate_engine::high_watermarks::HighWatermarks;
use tollgate_node::{
    background::{Supervisor, Work, WorkKind},
    calls::{
        CallError, forwarded,
        router::{AdmissionError, CallRouter},
        system,
    },
    runtime::replication::Replication,
    security::Security,
};
use tollgate_procedures::system_call::SystemCall;
use tollgate_sys::{clock, threads};

/// The interval at which the leader refreshes the metrics.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);

/// Manages webhooks and their senders.
pub struct WebhookService {
    router: Arc<CallRouter>,
    high_watermarks: Arc<HighWatermarks>,
    security: Arc<Security>,
    supervisor: Arc<Supervisor>,
    changed: Notify,
    senders: Mutex<BTreeMap<String, RunningSender>>,
    statuses: Mutex<Vec<WebhookStatus>>,
}

/// The signals from requests to a sender.
#[derive(Default)]
struct Control {
    changed: Notify,
    /// Held during a manual retry, which would not end if the sender kept failing messages meanwhile.
    rescheduling: tokio::sync::Mutex<()>,
}

/// A sender's task, which is aborted on drop.
struct RunningSender {
    task: JoinHandle<()>,
    control: Arc<Control>,
    thread: Arc<SenderThread>,
}

impl Drop for RunningSender {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The thread that keeps TLS handshakes off the network threads. It stops on drop.
struct SenderThread {
    runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl SenderThread {
    fn start() -> io::Result<Arc<SenderThread>> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (_stop, stopped) = oneshot::channel();
        let thread = SenderThread { runtime: runtime.handle().clone(), _stop };
        std::thread::Builder::new().name("webhooks".into()).spawn(move || {
            threads::leave_inherited_cpu();
            let _ = runtime.block_on(stopped);
        })?;

        Ok(Arc::new(thread))
    }
}

impl WebhookService {
    pub fn new(
        router: Arc<CallRouter>,
        high_watermarks: Arc<HighWatermarks>,
        security: Arc<Security>,
        supervisor: Arc<Supervisor>,
    ) -> Arc<WebhookService> {
        Arc::new(WebhookService {
            router,
            high_watermarks,
            security,
            supervisor,
            changed: Notify::new(),
            senders: Mutex::default(),
            statuses: Mutex::default(),
        })
    }

    /// Runs the senders whenever this node is the leader. Never returns.
    pub async fn run(self: Arc<Self>, replication: Replication) {
        let register = || self.supervisor.register(WorkKind::Maintenance, "webhooks");
        replication.while_serving(|| register().run(|work| self.maintain_senders(work))).await;
    }

    async fn maintain_senders(self: &Arc<Self>, work: Work) {
        struct StopOnDrop<'a>(&'a WebhookService);
        impl Drop for StopOnDrop<'_> {
            fn drop(&mut self) {
                self.0.senders.lock().clear();
                self.0.statuses.lock().clear();
            }
        }

        let _stop = StopOnDrop(self);
        loop {
            let listed = self.list().await;
            let is_idle = listed.as_ref().is_ok_and(Vec::is_empty);
            match listed.map(|all| self.reconcile(all)) {
                Ok(Ok(())) => work.succeeded(),
                Ok(Err(error)) => _ = work.failed(format_args!("cannot start the thread: {error}")),
                Err(error) if error.is_temporary() => {}
                Err(error) => _ = work.failed(error),
            }

            tokio::select! {
                () = self.changed.notified() => {}
                () = tokio::time::sleep(STATUS_INTERVAL), if !is_idle => {}
            }
        }
    }

    /// Starts and stops senders, so that each webhook has one.
    fn reconcile(self: &Arc<Self>, all: Vec<WebhookStatus>) -> io::Result<()> {
        let names: Vec<_> = all.iter().map(|status| status.webhook.name.clone()).collect();
        *self.statuses.lock() = all;

        let mut senders = self.senders.lock();
        senders.retain(|name, sender| names.contains(name) && !sender.task.is_finished());

        for name in names.into_iter().filter(|name| !senders.contains_key(name)).collect::<Vec<_>>() {
            let thread = match senders.values().next() {
                Some(sender) => sender.thread.clone(),
                None => SenderThread::start()?,
            };
            let control = Arc::<Control>::default();
            let task = thread.runtime.spawn(self.clone().send(name.clone(), control.clone()));
            senders.insert(name, RunningSender { task, control, thread });
        }

        Ok(())
    }

    /// Runs the sender of one webhook until the task is aborted.
    async fn send(self: Arc<Self>, name: String, control: Arc<Control>) {
        let work = self.supervisor.register(WorkKind::Webhook, &name);
        work.run(|work| Sender::new(self.clone(), name.clone(), control.clone(), work).run()).await;
    }

    async fn call<C: SystemCall>(&self, call: C) -> Result<C::Answer, CallError> {
        system::call_on_executor(&self.router, None, call).await
    }

    fn control(&self, name: &str) -> Arc<Control> {
        self.senders.lock().get(name).map(|sender| sender.control.clone()).unwrap_or_default()
    }

    /// Returns the statuses as of the last refresh. A follower has none.
    pub fn cached_statuses(&self) -> Vec<WebhookStatus> {
        self.statuses.lock().clone()
    }

    /// Returns the current status of every webhook.
    pub async fn list(&self) -> Result<Vec<WebhookStatus>, CallError> {
        self.call(WebhookList {}).await
    }

    /// Creates or changes a webhook. Its sender starts even if the caller is canceled.
    pub async fn save(self: &Arc<Self>, call: WebhookSave) -> Result<Option<WebhookStatus>, CallError> {
        let service = self.clone();
        let name = call.name.clone();
        let task = tokio::spawn(forwarded::scope(forwarded::current(), async move {
            let saved = service.call(call).await;
            service.control(&name).changed.notify_one();
            service.changed.notify_one();
            saved
        }));

        task.await.map_err(|_| AdmissionError::Stopping)?
    }

    /// Deletes a webhook and its undelivered messages. Returns whether it existed.
    pub async fn delete(&self, name: &str) -> Result<bool, CallError> {
        loop {
            let is_gone = self.call(WebhookDelete { name: name.into() }).await?;
            if is_gone != Some(false) {
                self.changed.notify_one();
                return Ok(is_gone.is_some());
            }
        }
    }

    /// Makes all retrying and failed messages of a webhook due now.
    pub async fn retry(&self, name: &str) -> Result<(), CallError> {
        let control = self.control(name);
        let at_us = clock::wall_us();
        let _paused = control.rescheduling.lock().await;
        control.changed.notify_one();
        while self.call(WebhookRetry { name: name.into(), at_us }).await? > 0 {}
        Ok(())
    }
}

/// Sends one `webhook.test` message, and returns the status of a successful response.
pub async fn send_test(webhook: &Webhook) -> Result<u16, AttemptError> {
    let id = format!("msg_{:016x}{:016x}", clock::entropy(), clock::entropy());
    let body = payload::envelope("webhook.test", clock::wall_us(), WebhookTested { webhook: &webhook.name });
    request::send(request::connect(&webhook.url), webhook, &id, &body).await
}
