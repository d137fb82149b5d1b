//! Sends payments to `POST /api/v1/risk/assess` over persistent HTTP connections.
//!
//! Retries reuse the payment ID, so each payment is evaluated once. This module also loads the data that the
//! rules need: a blocklist, account risk tags and a month of history.

use super::{DRAIN_TIMEOUT, DriverContext, Rate, Stopwatch};
use crate::simulate::{
    assessments::{Assessment, AssessmentTally},
    payments::{self, PastTransaction, Payment, Payments},
    tally::CallTally,
};
use anyhow::{Context, Result, anyhow, ensure};
use parking_lot::Mutex;
use serde::Serialize;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tollgate_api_http::lists::{ListChangeRequest, NewListEntry};
use tollgate_api_http_admin::casework::{LabelEntry, LabelRequest};
use tollgate_client::{
    ClientError, Credentials, Pipeline, ServerAddress,
    http::{HttpClient, HttpResponse},
    pacer::Pacer,
};
use tollgate_rules::runtime::{labels::LabelValue, lists::EntryText};
use tollgate_schema::codec::ParamWriter;
use tollgate_sys::clock;

const ASSESS: &str = "/api/v1/risk/assess";
const BLOCKED_USERS: &str = "/api/v1/lists/blocked_users";

/// The maximum number of setup calls in flight.
const SETUP_CALLS_IN_FLIGHT: u32 = 1_000;
/// The delay between a fraudulent payment and its chargeback.
const CHARGEBACK_DELAY_US: i64 = 7 * 86_400_000_000;
/// The number of connections, each with one payment in flight.
const CONNECTIONS: usize = 32;
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The time after which an undelivered payment counts as failed.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// Fills the user blocklist and tags the risky accounts.
pub fn prepare(server: &ServerAddress, http: &ServerAddress) -> Result<()> {
    let entry = |user| NewListEntry { entry: EntryText(user), until: None, reason: None, author: None };
    let request =
        ListChangeRequest { put: payments::blocked_users().map(entry).collect(), remove: Vec::new() };
    post(http, BLOCKED_USERS, &request).context("cannot fill the blocklist")?;

    let tagged = call_each(server, "RISK_TAGS.upsert", payments::risk_tags(), |(account, level), params| {
        params.put_str(account).put_i8(*level);
    });
    tagged.context("cannot tag accounts")
}

/// Submits a month of past payments and labels the fraudulent ones that are old enough for a chargeback.
/// Returns the IDs of the fraudulent payments that remain unlabeled.
pub fn load_history(server: &ServerAddress, http: &ServerAddress, pack: &str) -> Result<Vec<String>> {
    let now_us = clock::wall_us();
    call_each(server, "DecideTransaction", payments::past_month(), |payment, params| {
        params.put_str(&payment.transaction_id).put_str(&payment.account_id);
        params.put_str(&payment.amount.to_string()).put_timestamp(now_us - payment.age_us);
    })?;

    let (reported, unreported): (Vec<PastTransaction>, _) = payments::past_month()
        .filter(|payment| payment.is_fraud)
        .partition(|payment| payment.age_us > CHARGEBACK_DELAY_US);
    let request = label_request(reported.into_iter().map(|payment| payment.transaction_id), "chargeback");
    post(http, &format!("/api/v1/packs/{pack}/policies/transactions/labels"), &request)?;
    Ok(unreported.into_iter().map(|payment| payment.transaction_id).collect())
}

/// Returns a request that gives all the events the same label.
pub(super) fn label_request(ids: impl IntoIterator<Item = String>, label: &str) -> LabelRequest {
    let entry = |id| LabelEntry(id, Some(LabelValue::Text(label.to_string())), None, None);
    LabelRequest { column: None, labels: ids.into_iter().map(entry).collect(), delay: None }
}

fn post(http: &ServerAddress, path: &str, body: &impl Serialize) -> Result<()> {
    let client = HttpClient::new(http, &Credentials::from_env()?)?;
    let response = client.request("POST", path, &serde_json::to_vec(body)?)?;
    ensure!(response.status == 200, "{}", String::from_utf8_lossy(&response.body));
    Ok(())
}

/// Calls a procedure for each item. Fails if any call fails.
fn call_each<T>(
    server: &ServerAddress,
    procedure: &str,
    items: impl Iterator<Item = T>,
    write: impl Fn(&T, &mut ParamWriter<'_>),
) -> Result<()> {
    let tally = Arc::new(Mutex::new(CallTally::default()));
    let counted = tally.clone();
    let mut pipeline = Pipeline::open(server, SETUP_CALLS_IN_FLIGHT, move |(), reply| {
        counted.lock().add(&reply);
    })?;

    for item in items {
        pipeline.call(procedure, (), clock::now(), |params| write(&item, params))?;
    }

    pipeline.finish(DRAIN_TIMEOUT)?;
    let tally = tally.lock();
    match tally.failures.reasons.keys().next() {
        Some(reason) => Err(anyhow!("{reason}")),
        None => Ok(()),
    }
}

/// Sends payments on a fixed schedule. Latency is measured from each payment's due time.
pub fn payments(
    drive: &DriverContext,
    http: &ServerAddress,
    rate: Rate,
    payments: Payments,
    tally: &Arc<Mutex<AssessmentTally>>,
) -> Result<()> {
    let pacer = match rate {
        Rate::PerSecond(per_second) => Some(Pacer::new(per_second, 0)),
        Rate::Max => None,
    };
    let schedule = Mutex::new(Schedule { payments, pacer, watch: Stopwatch::start() });
    let client = HttpClient::new(http, &Credentials::from_env()?)?;
    let sender = Sender { drive, client, schedule, tally };

    std::thread::scope(|scope| {
        for number in 0..CONNECTIONS {
            let thread = std::thread::Builder::new().name(format!("payments-{number}"));
            thread.spawn_scoped(scope, || sender.work()).context("cannot spawn a payment thread")?;
        }
        Ok(())
    })
}

/// A paced source of payments.
struct Schedule {
    payments: Payments,
    /// The pacer, or `None` if the rate is unlimited.
    pacer: Option<Pacer>,
    watch: Stopwatch,
}

impl Schedule {
    /// Waits for the next payment, or returns `None` when the run ends. Holding the lock while waiting is
    /// harmless, because the payments of other threads are due later.
    fn next(&mut self, drive: &DriverContext) -> Option<(Payment, Instant)> {
        let due = match &mut self.pacer {
            None if drive.is_running() => clock::now(),
            None => return None,
            Some(pacer) => {
                let due_us = pacer.next_us();
                let due = self.watch.at(due_us);
                if !drive.wait_until(due) {
                    return None;
                }

                pacer.take(due_us);
                due
            }
        };

        Some((self.payments.payment(), due))
    }
}

/// The state shared by the sender threads.
struct Sender<'a> {
    drive: &'a DriverContext,
    client: HttpClient,
    schedule: Mutex<Schedule>,
    tally: &'a Mutex<AssessmentTally>,
}

impl Sender<'_> {
    fn work(&self) {
        loop {
            let next = self.schedule.lock().next(self.drive);
            let Some((payment, due)) = next else { return };
            self.tally.lock().sent += 1;

            let body = serde_json::to_vec(&payment).expect("a payment is serializable");
            let response = self.send(&body).map_err(anyhow::Error::from);
            let outcome = response.and_then(|response| Assessment::from_response(&response));
            self.tally.lock().add(outcome, due.elapsed());
        }
    }

    fn send(&self, body: &[u8]) -> Result<HttpResponse, ClientError> {
        let end = clock::now() + RETRY_TIMEOUT;
        loop {
            let response = self.client.request("POST", ASSESS, body);
            let is_final = match &response {
                Ok(response) => response.status != UNAVAILABLE,
                Err(error) => matches!(error, ClientError::WrongProtocol { .. }),
            };
            if is_final || clock::now() >= end || self.drive.stop.wait_until(clock::now() + RETRY_DELAY) {
                return response;
            }

            self.tally.lock().retries += 1;
        }
    }
}

/// The HTTP status that triggers a retry.
const UNAVAILABLE: u16 = 503;

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{SeedableRng, rngs::SmallRng};
    use std::{
        collections::BTreeMap,
        io::{Read, Write},
    };
    use tollgate_client::testing;
    use tollgate_sys::stop::StopSignal;

    /// The mock server drops the first attempt of each payment and returns 503 for the second.
    #[test]
    fn retries_reuse_payment_id() {
        let seen: Arc<Mutex<BTreeMap<String, u32>>> = Arc::default();
        let stop = Arc::new(StopSignal::default());
        let requests = seen.clone();
        let stopper = stop.clone();
        let http = testing::listen_many(200, move |mut stream| {
            let mut request = Vec::new();
            let mut bytes = [0; 4096];
            while !request.ends_with(b"}") {
                match stream.read(&mut bytes).expect("a request") {
                    0 => return,
                    count => request.extend_from_slice(&bytes[..count]),
                }
            }

            let request = String::from_utf8(request).expect("text");
            let body = request.split_once("\r\n\r\n").expect("a body").1;
            let payment: serde_json::Value = serde_json::from_str(body).expect("JSON");
            let id = payment["transaction_id"].as_str().expect("an id").to_string();
            let times = {
                let mut requests = requests.lock();
                let times = requests.entry(id).or_default();
                *times += 1;
                *times
            };

            let response = match times {
                1 => return,
                2 => "HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n",
                _ => "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}",
            };

            let _ = stream.write_all(response.as_bytes());
            if requests.lock().values().filter(|times| **times > 2).count() >= 20 {
                stopper.stop();
            }
        });

        let tally = Arc::new(Mutex::new(AssessmentTally::default()));
        let drive = DriverContext { server: http.clone(), stop, end: None, window: 1 };
        let random = SmallRng::seed_from_u64(1);
        payments(&drive, &http, Rate::PerSecond(1000.0), Payments::new("run", random), &tally).expect("done");

        let tally = tally.lock();
        assert_eq!(tally.sent, tally.answered + tally.failures.count);
        assert!(tally.answered >= 20, "{} answered, {:?}", tally.answered, tally.failures);
        assert!(tally.retries >= 40, "{} repeated", tally.retries);
    }
}
