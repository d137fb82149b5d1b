//! A minimal HTTP server that runs during recovery. The health endpoint reports progress, and all other
//! requests get 503 with `Retry-After`.

use crate::{error::ApiError, health};
use axum::{Router, routing::get};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use std::{sync::Arc, time::Duration};
use tokio::{net::TcpListener, task::JoinSet};
use tollgate_config::limits;
use tollgate_node::{ports::client::ServerTls, runtime::recovery_progress::RecoveryProgress};
use tollgate_sys::tls::Stream;

/// Serves requests until the future is dropped, which closes all connections.
pub async fn serve(listener: &TcpListener, tls: Option<Arc<ServerTls>>, progress: Arc<RecoveryProgress>) {
    let unavailable =
        || async { ApiError::unavailable("recovering", "the node is recovering its data; retry later") };
    let router = Router::new().route("/api/v1/health", get(health::show_recovering)).fallback(unavailable);
    let service = TowerToHyperService::new(router.with_state(progress));
    let mut connections = JoinSet::new();

    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };

        match accepted {
            Ok((stream, _)) if connections.len() < limits::RECOVERING_CONNECTIONS_MAX => {
                let tls = tls.clone();
                let service = service.clone();
                connections.spawn(async move {
                    let stream = match tls {
                        Some(tls) => tls.accept(stream).await.ok()?,
                        None => Stream::Plain(stream),
                    };
                    let served = http1::Builder::new()
                        .keep_alive(false)
                        .half_close(true)
                        .timer(TokioTimer::new())
                        .header_read_timeout(Duration::from_millis(limits::HTTP_BODY_MAX_MS))
                        .max_buf_size(limits::HTTP_HEAD_BYTES_MAX)
                        .serve_connection(TokioIo::new(stream), service);

                    served.await.ok()
                });
            }
            Ok(_) => {}
            // The likely cause is file descriptor exhaustion, which clears as connections close.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpStream,
    };

    #[tokio::test]
    async fn health_reports_progress_and_other_paths_return_503() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("the listener is bound");
        let progress = Arc::new(RecoveryProgress::default());
        progress.add_total(1000);
        progress.add_applied(250);

        let fetch = async |path: &str| {
            let mut stream = TcpStream::connect(address).await.expect("failed to connect");
            let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
            stream.write_all(request.as_bytes()).await.expect("failed to send the request");

            let mut response = String::new();
            stream.read_to_string(&mut response).await.expect("failed to read the response");
            response
        };

        let requests = async { (fetch("/api/v1/health").await, fetch("/metrics").await) };
        let (health, other) = tokio::select! {
            () = serve(&listener, None, progress) => unreachable!("serve never returns"),
            responses = requests => responses,
        };
        assert!(health.starts_with("HTTP/1.1 503"), "{health}");
        assert!(health.contains(r#""status":"recovering""#), "{health}");
        assert!(health.contains(r#""recovery":{"applied_bytes":250,"total_bytes":1000}"#), "{health}");
        assert!(other.starts_with("HTTP/1.1 503") && other.contains("retry later"), "{other}");
    }
}
