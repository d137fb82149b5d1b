//! Trace export: environment variables, retries, shutdown and an unresponsive collector.

use crate::support::{Server, http, traces::*, wait};
use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
};

const SELECT: &str = "/api/v1/procedures/CARDS.select";

fn start(shell: &'static str) -> (TcpListener, Server) {
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    collector.set_nonblocking(true).unwrap();
    let server = traced(collector.local_addr().unwrap(), 0.0, shell);
    (collector, server)
}

fn accept(collector: &TcpListener) -> TcpStream {
    wait::until(|| collector.accept().ok()).expect("the node connects to the collector").0
}

/// Responds to an export request, and returns its headers and body.
fn respond(mut stream: TcpStream, status: &str) -> String {
    let mut reader = BufReader::new(&stream);
    let head: Vec<_> =
        reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];

    reader.read_exact(&mut body).unwrap();
    write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").unwrap();
    head.join("\n") + &String::from_utf8_lossy(&body)
}

#[test]
fn unresponsive_collector_blocks_neither_calls_nor_shutdown() {
    let (collector, mut server) = start(
        "export OTEL_BSP_MAX_QUEUE_SIZE=4 OTEL_EXPORTER_OTLP_TIMEOUT=600000 OTEL_EXPORTER_OTLP_PROTOCOL=grpc",
    );
    server.wait_for_log("grpc is not supported");

    let call = || assert_eq!(post(&server, SELECT, &traceparent(1, "01")), 200);
    call();
    let unanswered = accept(&collector);
    for _ in 0..20 {
        call();
    }

    assert_eq!(spans(&server, "dropped"), 16);
    respond(unanswered, "401 Unauthorized");
    respond(accept(&collector), "401 Unauthorized");
    wait::until_true(|| spans(&server, "dropped") == 21).expect("rejected spans are counted");
    call();
    assert!(server.stop().success());
    assert_eq!(server.log().matches("HTTP status 401").count(), 1);
}

#[test]
fn spans_follow_the_variables_and_are_retried() {
    let (collector, server) = start(
        "export OTEL_SERVICE_NAME=risk-eu OTEL_RESOURCE_ATTRIBUTES=service.name=other,team=a%2Cb \
         OTEL_EXPORTER_OTLP_HEADERS=x-tenant=a%20b OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=http/protobuf",
    );
    let headers = format!(
        "Content-Type: application/json\r\ntraceparent: {}\r\ntracestate: a=1, b=2\r\ntracestate: c=3",
        traceparent(1, "01")
    );
    assert_eq!(http::post_with(server.http, SELECT, &headers, r#"{"parameters":[1]}"#).unwrap().status, 200);

    respond(accept(&collector), "503 Service Unavailable");
    let request = respond(accept(&collector), "200 OK");
    for part in ["x-protobuf", "x-tenant: a b", "x-key: not%20decoded", "risk-eu", "a,b", "a=1,b=2,c=3"] {
        assert!(request.contains(part), "{part}: {request}");
    }

    wait::until_true(|| spans(&server, "sent") == 1).expect("the span is counted");
    assert_eq!(spans(&server, "dropped"), 0);
}

#[test]
fn shutdown_exports_queued_spans() {
    let (collector, mut server) = start("export OTEL_BSP_SCHEDULE_DELAY=600000");
    assert_eq!(post(&server, SELECT, &traceparent(1, "01")), 200);
    let request = std::thread::spawn(move || respond(accept(&collector), "200 OK"));
    assert!(server.stop().success());
    assert!(request.join().unwrap().contains(SELECT));
}
