//! Replays the marketplace's history through the HTTP API, including deployments, verdicts and chargebacks.

use crate::simulate::shop::{self, Checkout, DAY_US, HOUR_US, Shop};
use anyhow::{Result, ensure};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, to_value};
use std::collections::BTreeMap;
use tollgate_api_http::{
    arguments::Author,
    lists::{ListChangeRequest, NewListEntry},
};
use tollgate_api_http_admin::{
    casework::{LabelEntry, LabelRequest, ReviewRequest},
    drafts::DraftUpdate,
    packs::{Files, PackDeployment},
    versions::VersionReference,
};
use tollgate_client::{Credentials, ServerAddress, http::HttpClient};
use tollgate_rules::{
    model::ReviewState,
    runtime::{labels::LabelValue, lists::EntryText},
};

pub(super) const CHECKOUTS: &str = "shop/checkouts";
const ANALYSTS: [&str; 3] = ["amara", "jonas", "mei"];
/// The reviews of this last part of the history remain open.
const BACKLOG_US: i64 = 60 * HOUR_US;

/// A replacement in the pack's files.
type Edit = (&'static str, &'static str);

const HIGHER_AMOUNT: Edit = ("cents >= 25000", "cents >= 50000");
const LOWER_AMOUNT: Edit = ("cents >= 25000", "cents >= 15000");
const HIGHER_REVIEW_SCORE: Edit = ("from = 40", "from = 55");

/// The note of each rule version, and its differences from the last version.
const VERSIONS: [(&str, &[Edit]); 3] = [
    ("Initial rules", &[HIGHER_AMOUNT, HIGHER_REVIEW_SCORE]),
    ("Lower the large amount to $250", &[HIGHER_REVIEW_SCORE]),
    ("Review from score 40 to catch account takeovers", &[]),
];

/// The response to a checkout, whose fields the pack defines.
#[derive(Deserialize)]
pub(super) struct Decision {
    pub(super) action: String,
}

impl Decision {
    /// Returns whether a chargeback follows. A stopped checkout gets none, so its outcome remains unknown.
    pub(super) fn leads_to_chargeback(&self, checkout: &Checkout) -> bool {
        checkout.is_fraud && self.action == "ALLOW"
    }
}

enum Step {
    Checkout(Checkout),
    /// The chargeback of the checkout with this ID.
    Chargeback(String),
    /// A request to a path under `/api/v1`.
    Post(&'static str, Json),
}

/// A replay of the history on a server whose clock the caller controls.
pub struct Replay<'a> {
    client: HttpClient,
    pack: &'a [(&'a str, &'a str)],
    end_us: i64,
    /// The remaining steps by time.
    steps: BTreeMap<i64, Step>,
    random: SmallRng,
}

impl<'a> Replay<'a> {
    /// Plans the `days` before `end_us`. `pack` holds the name and contents of each file of the `shop` pack.
    pub fn new(http: &ServerAddress, pack: &'a [(&'a str, &'a str)], days: i64, end_us: i64) -> Result<Self> {
        let client = HttpClient::new(http, &Credentials::default())?;
        let random = SmallRng::seed_from_u64(0);
        let mut replay = Replay { client, pack, end_us, steps: BTreeMap::new(), random };
        let start_us = end_us - days * DAY_US;

        for ((note, edits), elapsed_percent) in VERSIONS.into_iter().zip([0, 30, 80]) {
            let files = replay.files(edits);
            let body = to_value(PackDeployment {
                files,
                author: Some(analyst(0)),
                note: Some(note.to_string()),
                skip_tests: !edits.is_empty(),
                ..Default::default()
            })?;
            replay.schedule(start_us + days * DAY_US / 100 * elapsed_percent, Step::Post("packs/shop", body));
        }

        for (list, customers, reason) in [
            ("lists/blocked_accounts", &shop::BLOCKED[..], "Repeated chargebacks"),
            ("lists/trusted_accounts", &shop::TRUSTED[..], "Verified business customer"),
        ] {
            let entry = |&customer| NewListEntry {
                entry: EntryText(shop::account_id(customer)),
                until: None,
                reason: Some(reason.to_string()),
                author: Some(analyst(1).0),
            };

            let change = ListChangeRequest { put: customers.iter().map(entry).collect(), remove: Vec::new() };
            replay.schedule(start_us, Step::Post(list, to_value(change)?));
        }

        for (at_us, checkout) in Shop::new(0).history(days, end_us) {
            replay.schedule(at_us, Step::Checkout(checkout));
        }

        Ok(replay)
    }

    /// Runs the replay. Before each request, `advance` must set the server's clock to the given time, in
    /// microseconds since the Unix epoch. Returns the IDs of the checkouts whose chargebacks are pending.
    ///
    /// # Errors
    ///
    /// Stops at the first error of a request or of `advance`.
    pub fn run(mut self, advance: &mut dyn FnMut(i64) -> Result<()>) -> Result<Vec<String>> {
        while let Some(next) = self.steps.first_entry().filter(|next| *next.key() < self.end_us) {
            let (at_us, step) = next.remove_entry();
            advance(at_us)?;
            match step {
                Step::Checkout(checkout) => self.submit(at_us, &checkout)?,
                Step::Chargeback(id) => charge_back(&self.client, vec![id])?,
                Step::Post(path, body) => {
                    request(&self.client, "POST", path, &body)?;
                }
            }
        }

        let mut files = self.files(&[LOWER_AMOUNT]);

        // The server stores tests separately, so they would count as a change.
        files.retain(|name, _| !name.ends_with(".test.toml"));

        let base = VersionReference::Number(VERSIONS.len() as u32);
        let draft = DraftUpdate { files, base, revision: None, author: Some(analyst(2)) };
        request(&self.client, "PUT", "packs/shop/drafts/default", &draft)?;

        let pending = self.steps.into_values().filter_map(|step| match step {
            Step::Chargeback(id) => Some(id),
            Step::Checkout(_) | Step::Post(..) => None,
        });
        Ok(pending.collect())
    }

    /// Sends a checkout, and schedules the verdict or label that follows from its decision.
    fn submit(&mut self, at_us: i64, checkout: &Checkout) -> Result<()> {
        let decision: Decision =
            serde_json::from_slice(&request(&self.client, "POST", CHECKOUTS, checkout)?)?;
        let id = &checkout.checkout_id;

        let (delay_us, step) = match decision.action.as_str() {
            "REVIEW" if at_us < self.end_us - BACKLOG_US => {
                let (verdict, note) = if checkout.is_fraud {
                    ("fraud", "The customer does not recognize this order")
                } else {
                    ("genuine", "Customer confirmed it")
                };

                let body = to_value(ReviewRequest {
                    id: Some(id.clone()),
                    state: ReviewState::Closed,
                    reviewer: Some(analyst(self.random.random_range(0..ANALYSTS.len()))),
                    verdict: Some(verdict.to_string()),
                    note: Some(note.to_string()),
                })?;

                (HOUR_US..8 * HOUR_US, Step::Post("packs/shop/policies/checkout/reviews", body))
            }
            _ if decision.leads_to_chargeback(checkout) => (DAY_US..6 * DAY_US, Step::Chargeback(id.clone())),
            _ => return Ok(()),
        };

        let due_us = at_us + self.random.random_range(delay_us);
        self.schedule(due_us, step);
        Ok(())
    }

    /// Adds a step after any others that have the same time.
    fn schedule(&mut self, mut at_us: i64, step: Step) {
        while self.steps.contains_key(&at_us) {
            at_us += 1;
        }
        self.steps.insert(at_us, step);
    }

    fn files(&self, edits: &[Edit]) -> Files {
        let edit =
            |text: &str| edits.iter().fold(text.to_string(), |text, (old, new)| text.replace(old, new));
        self.pack.iter().map(|(name, text)| (name.to_string(), edit(text))).collect()
    }
}

/// Reports that the given checkouts were charged back.
pub(super) fn charge_back(client: &HttpClient, ids: Vec<String>) -> Result<()> {
    let entry = |id| LabelEntry(id, Some(LabelValue::Text("chargeback".to_string())), None, None);
    let body = LabelRequest {
        column: None,
        labels: ids.into_iter().map(entry).collect(),
        delay: None,
        keep_existing: false,
    };
    request(client, "POST", "packs/shop/policies/checkout/labels", &body).map(drop)
}

fn analyst(index: usize) -> Author {
    Author(ANALYSTS[index].to_string())
}

fn request(client: &HttpClient, method: &str, path: &str, body: &impl Serialize) -> Result<Vec<u8>> {
    let path = format!("/api/v1/{path}");
    let response = client.request(method, &path, &serde_json::to_vec(body)?)?;
    ensure!(response.status / 100 == 2, "{method} {path} failed: {}", response.error_message());
    Ok(response.body)
}
