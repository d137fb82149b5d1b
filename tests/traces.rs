//! Tracing with an unresponsive collector.

use crate::support::{traces::*, wait};
use std::net::TcpListener;

#[test]
fn unresponsive_collector_does_not_block_calls() {
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = traced(collector.local_addr().unwrap(), 0.0);
    let call = || assert_eq!(post(&server, "/api/v1/procedures/CARDS.select", &traceparent(1, "01")), 200);
    call();
    let unanswered = collector.accept().unwrap();
    (0..20).for_each(|_| call());
    drop((unanswered, collector));
    wait::until(|| (spans(&server, "dropped") == 21).then_some(())).expect("dropped spans are counted");
    wait::until(|| server.log().contains("dropping spans").then_some(()))
        .expect("the export failure is logged");
    assert_eq!((spans(&server, "sent"), server.log().matches("dropping spans").count()), (0, 1));
}
