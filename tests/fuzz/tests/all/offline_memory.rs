//! Checks that the memory of an offline run does not grow with the length of the history.

use crate::memory;
use std::rc::Rc;
use tollgate_analysis::{
    Scratch,
    mapping::ColumnMapping,
    offline::{EventLog, Location, OfflineRun},
    select_policy,
};
use tollgate_cli_core::{offline::ProgressDisplay, scratch::FileScratch};
use tollgate_registry::{Registry, registry::check_pack};
use tollgate_rules::model::iso;
use tollgate_schema::catalog::PackDef;

const SCHEMA: &str = "
CREATE TABLE payments (customer_id INTEGER NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(20) NOT NULL,
  action VARCHAR(8), label VARCHAR(16));
PARTITION TABLE payments ON COLUMN customer_id;
CREATE INDEX by_customer ON payments (customer_id, at);";

const POLICY: &str = r#"
policy = "pay"
event = { table = "payments", time = "at", time_mode = "replay", id = "id", label = "label" }
import = { label_delay = "1h" }
entities = { customer = "customer_id" }
otherwise = { action = "PASS" }
penalties = { heat = { of = "customer", lasts = "1h" } }
[[rule]]
name = "again"
action = "REVIEW"
give = { heat = 1 }
"#;

/// Returns the peak memory of a backtest on unsorted events, of which a third occur twice.
fn peak_bytes(condition: &str, events: u64) -> usize {
    let rules = format!("{POLICY}when = 'customer.payments.within(\"2d\").exists(p, {condition})'");
    let files = vec![("pay.toml".to_owned(), rules), ("schema.sql".to_owned(), SCHEMA.to_owned())];
    let (registry, _) = check_pack(&Registry::new(), &PackDef { name: "shop".into(), files }).unwrap();
    let policies = registry.policies();
    let policy = select_policy(policies, "shop", None).unwrap();
    let headers = ["id", "at", "customer_id", "label"].map(String::from);
    let mapping = ColumnMapping::new(policy, policies, registry.catalog(), &headers, &Default::default());
    let mapping = mapping.unwrap();

    let backtest = || {
        let scratch: Rc<dyn Scratch> = Rc::new(FileScratch { buffer_bytes: 48 << 10 });
        let mut log = EventLog::new(&scratch);
        for line in 0..events + events / 3 {
            // Customers come and go, so that the number of keys grows too.
            let number = line * 7919 % events;
            let at = iso(1_700_000_000_000_000 + number as i64 * 600_000_000);
            let cells = [format!("p{number}"), at, (number / 3).to_string(), "fraud".to_owned()];
            let event = mapping.read(policy, None, line, |column| Some(&cells[column]), Vec::new());
            log.add(policy, &event.unwrap(), Location { file: 0, line });
        }

        let rejected = &mut |_, reason| panic!("{reason}");
        let run =
            OfflineRun::new(log, policies, registry.catalog(), &(i64::MIN..i64::MAX), rejected).unwrap();
        let result = run.backtest(Default::default(), &mut ProgressDisplay::default(), rejected).unwrap();
        assert_eq!((result.policies[0].comparison.after.decisions, run.retries()), (events, events / 3));
    };
    memory::measure(&[], backtest).peak_bytes
}

#[test]
fn ten_times_the_history_needs_little_more_memory() {
    // Only the second condition needs a store, which also receives the penalties.
    for condition in ["p.label == \"fraud\"", "p.action == \"PASS\""] {
        let [short, long] = [1500, 15_000].map(|events| peak_bytes(condition, events));
        assert!(long <= short * 12 / 10, "{condition}: {short} bytes, then {long}");
    }
}
