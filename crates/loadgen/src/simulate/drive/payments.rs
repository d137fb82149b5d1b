//! Sends the marketplace's live checkouts over persistent HTTP connections, and charges back the fraudulent
//! ones that were allowed.
//!
//! Retries reuse the checkout ID, so each payment is evaluated once.

use super::{
    DriverContext, Rate, Stopwatch,
    shop::{CHECKOUTS, Decision, charge_back},
};
use crate::simulate::{
    shop::{Checkout, Shop},
    tally::Failures,
};
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tollgate_client::{
    ClientError, Credentials, ServerAddress,
    http::{HttpClient, HttpResponse},
    latency::Latency,
    pacer::Pacer,
};
use tollgate_sys::clock;

/// The delay between a fraudulent payment and its chargeback, which would take weeks in reality.
const CHARGEBACK_DELAY: Duration = Duration::from_secs(30);
/// The interval between batches of chargebacks.
const CHARGEBACK_INTERVAL: Duration = Duration::from_secs(2);
/// The number of connections, each with one payment in flight.
const CONNECTIONS: usize = 32;
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The time after which an undelivered payment counts as failed.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// Counters for sent payments. Each payment ends in either a decision or a failure.
#[derive(Clone, Debug, Default)]
pub struct PaymentTally {
    pub sent: u64,
    /// The number of retries due to an unreachable or unavailable server.
    pub retries: u64,
    /// The number of decisions by action.
    pub actions: BTreeMap<String, u64>,
    pub chargebacks: u64,
    pub failures: Failures,
    pub latency: Latency,
}

impl PaymentTally {
    /// Returns the number of payments that received a decision.
    pub fn answered(&self) -> u64 {
        self.actions.values().sum()
    }
}

/// Sends payments on a fixed schedule. Latency is measured from each payment's due time. `earlier_frauds`
/// holds the IDs of past checkouts whose chargebacks arrive at the start of the run.
pub fn payments(
    drive: &DriverContext,
    http: &ServerAddress,
    rate: Rate,
    earlier_frauds: Vec<String>,
    tally: &Mutex<PaymentTally>,
) -> Result<()> {
    let shop = Shop::new(clock::entropy());
    let (shop, pacer) = match rate {
        Rate::PerSecond(per_second) => (shop.for_rate(per_second), Some(Pacer::new(per_second, 0))),
        Rate::Max => (shop.for_rate(f64::INFINITY), None),
    };
    let schedule = Mutex::new(Schedule { shop, pacer, watch: Stopwatch::start() });

    let due_times = (0..).map(|index| clock::now() + index * CHARGEBACK_INTERVAL);
    let chargebacks = Mutex::new(due_times.zip(earlier_frauds).collect());
    let client = HttpClient::new(http, &Credentials::from_env()?)?;
    let sender = Sender { drive, client, schedule, chargebacks, tally };

    std::thread::scope(|scope| {
        for number in 0..CONNECTIONS {
            let thread = std::thread::Builder::new().name(format!("payments-{number}"));
            thread.spawn_scoped(scope, || sender.work()).context("cannot spawn a payment thread")?;
        }

        while drive.wait_until(clock::now() + CHARGEBACK_INTERVAL) {
            sender.report_chargebacks();
        }
        Ok(())
    })
}

/// A paced source of payments.
struct Schedule {
    shop: Shop,
    /// The pacer, or `None` if the rate is unlimited.
    pacer: Option<Pacer>,
    watch: Stopwatch,
}

impl Schedule {
    /// Waits for the next payment, or returns `None` when the run ends. Holding the lock while waiting is
    /// harmless, because the payments of other threads are due later.
    fn next(&mut self, drive: &DriverContext) -> Option<(Checkout, Instant)> {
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

        Some((self.shop.live(), due))
    }
}

/// The state shared by the sender threads.
struct Sender<'a> {
    drive: &'a DriverContext,
    client: HttpClient,
    schedule: Mutex<Schedule>,
    /// The due time and checkout ID of each chargeback that is still to come.
    chargebacks: Mutex<Vec<(Instant, String)>>,
    tally: &'a Mutex<PaymentTally>,
}

impl Sender<'_> {
    fn work(&self) {
        loop {
            let next = self.schedule.lock().next(self.drive);
            let Some((payment, due)) = next else { return };
            self.tally.lock().sent += 1;

            let outcome = self.decide(&payment);
            let mut tally = self.tally.lock();
            tally.latency.record(due.elapsed());
            match outcome {
                Ok(decision) => *tally.actions.entry(decision.action).or_default() += 1,
                Err(error) => tally.failures.add(&format!("{error:#}")),
            }
        }
    }

    /// Returns the decision for a payment, and schedules its chargeback if one follows.
    fn decide(&self, payment: &Checkout) -> Result<Decision> {
        let response = self.send(&serde_json::to_vec(payment)?)?;
        ensure!(response.status == 200, "{}: {}", response.status, response.error_message());

        let decision: Decision =
            serde_json::from_slice(&response.body).context("the response has no action")?;
        if decision.leads_to_chargeback(payment) {
            self.chargebacks.lock().push((clock::now() + CHARGEBACK_DELAY, payment.checkout_id.clone()));
        }

        Ok(decision)
    }

    fn report_chargebacks(&self) {
        let now = clock::now();
        let ids =
            Vec::from_iter(self.chargebacks.lock().extract_if(.., |(due, _)| *due <= now).map(|(_, id)| id));
        let count = ids.len() as u64;
        if count == 0 {
            return;
        }

        // The user may have removed the policy's label, which must not stop the demo.
        match charge_back(&self.client, ids) {
            Ok(()) => self.tally.lock().chargebacks += count,
            Err(error) => tracing::warn!("cannot report chargebacks: {error:#}"),
        }
    }

    fn send(&self, body: &[u8]) -> Result<HttpResponse, ClientError> {
        let path = format!("/api/v1/{CHECKOUTS}");
        let end = clock::now() + RETRY_TIMEOUT;
        loop {
            let response = self.client.request("POST", &path, body);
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
    use std::{
        io::{Read, Write},
        sync::Arc,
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
            let id = payment["checkout_id"].as_str().expect("an id").to_string();
            let times = {
                let mut requests = requests.lock();
                let times = requests.entry(id).or_default();
                *times += 1;
                *times
            };

            let response = match times {
                1 => return,
                2 => "HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n",
                _ => "HTTP/1.1 200 OK\r\nContent-Length: 20\r\n\r\n{\"action\":\"DECLINE\"}",
            };

            let _ = stream.write_all(response.as_bytes());
            if requests.lock().values().filter(|times| **times > 2).count() >= 20 {
                stopper.stop();
            }
        });

        let tally = Mutex::new(PaymentTally::default());
        let drive = DriverContext { server: http.clone(), stop, end: None, window: 1 };
        payments(&drive, &http, Rate::PerSecond(1000.0), Vec::new(), &tally).expect("done");

        let tally = tally.lock();
        assert_eq!(tally.sent, tally.answered() + tally.failures.count);
        assert!(tally.answered() >= 20, "{} answered, {:?}", tally.answered(), tally.failures);
        assert!(tally.retries >= 40, "{} repeated", tally.retries);
    }
}
