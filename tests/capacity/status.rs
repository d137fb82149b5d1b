//! Both storage tiers in the status API, the metrics and `tollgate status`.

use crate::support::{Server, Settings, http, wait};
use serde_json::json;
use std::path::Path;

#[test]
fn status_and_metrics_show_both_tiers() {
    let packs = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("bench/src/checkout/checkouts")];
    let mut server =
        Server::with(&Settings { packs, sections: "[snapshot]\ninline_bytes = 0", ..Settings::default() });
    let address = server.http;
    let post = |path, body: &str| assert_eq!(http::post_json(address, path, body).unwrap().status, 200);
    let checkout = |id: u32| {
        post(
            "/checkout",
            &json!({ "id": id.to_string(), "card": "c", "device": "d", "merchant": "m", "cents": 1 })
                .to_string(),
        );
    };

    for id in 0..5 {
        checkout(id);
    }
    post("/api/v1/admin/snapshot", "{}");
    server.kill();
    server.restart();
    for id in 5..7 {
        checkout(id);
    }

    let metric = |series: &str| {
        let text = http::get(address, "/metrics").unwrap().body;
        text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<f64>().ok()).expect(series)
    };
    wait::until_true(|| metric("tollgate_table_rows{table=\"CHECKOUTS\"}") == 7.0).unwrap();
    assert_eq!(metric("tollgate_table_disk_rows{table=\"CHECKOUTS\"}"), 5.0);

    for name in ["bytes", "cache_bytes", "cache_hits_total", "cache_misses_total"] {
        wait::until_true(|| metric(&format!("tollgate_disk_tier_{name}")) > 0.0).expect(name);
    }
    assert!(metric("tollgate_time_until_full_seconds{resource=\"memory\"}") > 0.0);

    let output = server.command(&["status", "--url", &address.to_string()]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains(" misses, 0 read errors"), "{text}");
    assert!(text.lines().any(|line| line.starts_with("CHECKOUTS ") && line.ends_with(" 5")), "{text}");
}
