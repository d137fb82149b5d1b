//! Payments over HTTP, on connections that stay open: `POST /api/v1/risk/assess`. A payment that may have
//! been lost on its way is sent again with the same id, so that it is judged once. Before a run it
//! gives the node what the rules go by: a blacklist, tagged accounts, and a month of past payments.

use super::{DriverContext, LAST_REPLIES_MAX, Rate, Stopwatch};
use crate::simulate::{
    assessments::{Assessment, AssessmentTally},
    payments::{self, PastTransaction, Payment, Payments},
    tally::CallTally,
};
use anyhow::{Context, Result, anyhow, ensure};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tollgate_client::{
    ClientError, Credentials, Pipeline, ServerAddress,
    http::{HttpClient, HttpResponse},
    pacer::Pacer,
};
use tollgate_schema::codec::ParamWriter;
use tollgate_sys::clock;

const ASSESS: &str = "/api/v1/risk/assess";
const BLOCKED_USERS: &str = "/api/v1/lists/blocked_users";

/// Calls that prepare a run, sent before the first of them is answered.
const CALLS_UNDER_WAY: u32 = 1_000;
/// A bank tells of a fraud so long after it.
const CHARGEBACK_DELAY_US: i64 = 7 * 86_400_000_000;
/// Payments under way, each on its own connection.
const CONNECTIONS: usize = 32;
/// A payment that could not be sent is tried again after this long.
const REPEAT_AFTER: Duration = Duration::from_millis(50);
/// One that found no server for so long has failed.
const REPEAT_MAX: Duration = Duration::from_secs(10);

/// Puts users on the blacklist, and tags the accounts that are a risk.
pub fn prepare(server: &ServerAddress, http: &ServerAddress) -> Result<()> {
    let put: Vec<_> = payments::blocked_users().map(|user| json!({ "entry": user })).collect();
    post(http, BLOCKED_USERS, &json!({ "put": put })).context("the blacklist could not be filled")?;
    let tagged = call_each(server, "RISK_TAGS.upsert", payments::risk_tags(), |(account, level), params| {
        params.put_str(account).put_i8(*level);
    });
    tagged.context("accounts could not be tagged")
}

/// Has the payments of the last month decided, and labels the frauds that a bank would have told of by now.
/// Answers the ids of the other frauds.
pub fn make_past(server: &ServerAddress, http: &ServerAddress, pack: &str) -> Result<Vec<String>> {
    let now_us = clock::wall_us();
    call_each(server, "DecideTransaction", payments::past_month(), |payment, params| {
        params.put_str(&payment.transaction_id).put_str(&payment.account_id);
        params.put_str(&payment.amount.to_string()).put_timestamp(now_us - payment.age_us);
    })?;
    let (told, untold): (Vec<PastTransaction>, _) = payments::past_month()
        .filter(|payment| payment.is_fraud)
        .partition(|payment| payment.age_us > CHARGEBACK_DELAY_US);
    let labels: Vec<_> = told.iter().map(|payment| [&payment.transaction_id, "chargeback"]).collect();
    post(http, &format!("/api/v1/packs/{pack}/policies/transactions/labels"), &json!({ "labels": labels }))?;
    Ok(untold.into_iter().map(|payment| payment.transaction_id).collect())
}

fn post(http: &ServerAddress, path: &str, body: &Json) -> Result<()> {
    let client = HttpClient::new(http, &Credentials::of_environment()?)?;
    let answer = client.request("POST", path, body.to_string().as_bytes())?;
    ensure!(answer.status == 200, "{}", String::from_utf8_lossy(&answer.body));
    Ok(())
}

/// Calls a procedure for each item, and fails if one call does.
fn call_each<T>(
    server: &ServerAddress,
    procedure: &str,
    items: impl Iterator<Item = T>,
    write: impl Fn(&T, &mut ParamWriter<'_>),
) -> Result<()> {
    let tally = Arc::new(Mutex::new(CallTally::default()));
    let counted = tally.clone();
    let mut pipeline = Pipeline::open(server, CALLS_UNDER_WAY, move |(), reply| {
        counted.lock().add(&reply);
    })?;
    for item in items {
        pipeline.call(procedure, (), clock::now(), |params| write(&item, params))?;
    }
    pipeline.finish(LAST_REPLIES_MAX)?;
    let tally = tally.lock();
    tally.failures.reasons.keys().next().map_or(Ok(()), |reason| Err(anyhow!("{reason}")))
}

/// Sends payments at a rate, whatever the server does; each one's duration counts from when it was due.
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
    let client = HttpClient::new(http, &Credentials::of_environment()?)?;
    let sender = Sender { drive, client, schedule, tally };
    std::thread::scope(|scope| {
        for number in 0..CONNECTIONS {
            let thread = std::thread::Builder::new().name(format!("payments-{number}"));
            thread.spawn_scoped(scope, || sender.work()).context("a thread for payments")?;
        }
        Ok(())
    })
}

/// What is paid when.
struct Schedule {
    payments: Payments,
    /// `None`: the next payment is due at once.
    pacer: Option<Pacer>,
    watch: Stopwatch,
}

impl Schedule {
    /// Waits for the next payment; `None`: it is time to end. Others wait for this one meanwhile, for theirs
    /// come later.
    fn next(&mut self, drive: &DriverContext) -> Option<(Payment, Instant)> {
        let due = match &mut self.pacer {
            None => drive.goes_on().then(clock::now)?,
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

/// What all threads that send payments have in common.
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
            let body = serde_json::to_vec(&payment).expect("a payment is JSON");
            let answer = self.send(&body).map_err(|error| error.to_string());
            let outcome = answer.and_then(|answer| Assessment::of(&answer));
            self.tally.lock().add(outcome, due.elapsed());
        }
    }

    fn send(&self, body: &[u8]) -> Result<HttpResponse, ClientError> {
        let end = clock::now() + REPEAT_MAX;
        loop {
            let answer = self.client.request("POST", ASSESS, body);
            let is_final = match &answer {
                Ok(answer) => answer.status != UNAVAILABLE,
                Err(error) => matches!(error, ClientError::NotAServer { .. }),
            };
            let gives_up = || clock::now() >= end || self.drive.stop.wait_until(clock::now() + REPEAT_AFTER);
            if is_final || gives_up() {
                return answer;
            }
            self.tally.lock().repeated += 1;
        }
    }
}

/// The status of a server that asks to be tried again.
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

    /// The server loses each payment the first time, and is not ready for it the second time.
    #[test]
    fn a_payment_that_was_lost_is_sent_again_with_its_id() {
        let seen: Arc<Mutex<BTreeMap<String, u32>>> = Arc::default();
        let stop = Arc::new(StopSignal::default());
        let (requests, told) = (seen.clone(), stop.clone());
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
            let answer = match times {
                1 => return,
                2 => "HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n",
                _ => "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}",
            };
            let _ = stream.write_all(answer.as_bytes());
            if requests.lock().values().filter(|times| **times > 2).count() >= 20 {
                told.stop();
            }
        });
        let tally = Arc::new(Mutex::new(AssessmentTally::default()));
        let drive = DriverContext { server: http.clone(), stop, end: None, window: 1 };
        let random = SmallRng::seed_from_u64(1);
        payments(&drive, &http, Rate::PerSecond(1000.0), Payments::new("run", random), &tally).expect("done");
        let tally = tally.lock();
        assert_eq!(tally.sent, tally.answered + tally.failures.count);
        assert!(tally.answered >= 20, "{} answered, {:?}", tally.answered, tally.failures);
        assert!(tally.repeated >= 40, "{} repeated", tally.repeated);
    }
}
