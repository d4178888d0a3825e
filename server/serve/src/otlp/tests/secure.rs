//! Spans for a collector that uses TLS and requires a client certificate.

#[expect(dead_code, reason = "what is revoked or runs out is tested elsewhere")]
#[path = "../../../../../base/tls/tests/pki/mod.rs"]
mod pki;

use super::collector::{Collector, listen};
use crate::otlp::{ExportOptions, export};
use pki::{Authority, CertificateOptions};
use quorate_tls::{Acceptor, HTTP_2, TlsOptions};
use quorate_trace::{SpanSender, Tracer};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};

const TRACEPARENT: &[u8] = b"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
const TIMEOUT: Duration = Duration::from_secs(30);

/// Decrypts TLS connections and forwards them as plain text.
async fn unwrap_all(listener: TcpListener, acceptor: Acceptor, plain: String) {
    while let Ok((socket, _)) = listener.accept().await {
        let Ok(mut inner) = acceptor.accept(socket, TIMEOUT).await else { continue };
        let mut onward = TcpStream::connect(&plain).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut inner.stream, &mut onward).await;
    }
}

#[tokio::test]
async fn spans_leave_by_tls_with_a_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let own = authority.issue("collector", &CertificateOptions::default());
    let accept = TlsOptions {
        identity: Some(own),
        trusted_ca: Some(authority.file.clone()),
        ..TlsOptions::default()
    };
    let collector = Collector::default();
    let (plain, plain_address) = listen().await;
    let (secure, address) = listen().await;
    let collecting = collector.collect(plain);
    let unwrapping =
        tokio::spawn(unwrap_all(secure, Acceptor::new(&accept, HTTP_2).unwrap(), plain_address));

    let (sender, spans) = SpanSender::channel();
    let tls = TlsOptions {
        identity: Some(authority.issue("node", &CertificateOptions::default())),
        trusted_ca: Some(authority.file.clone()),
        ..TlsOptions::default()
    };
    let options = ExportOptions {
        endpoint: format!("https://{address}"),
        tls,
        service_name: "store".to_owned(),
    };
    let exporting = export(&options, &sender, spans).unwrap();
    let tracer = Tracer::new("n1", 0, 1, sender.clone());
    let (context, _) = tracer.begin(Some(TRACEPARENT)).unwrap();
    tracer.step(context, "apply", Instant::now());
    drop((tracer, sender));
    tokio::time::timeout(TIMEOUT, exporting).await.unwrap().unwrap();
    let all = collector.take();
    assert_eq!(all.len(), 1, "{all:?}");
    assert_eq!((all[0].0.as_str(), all[0].1.name.as_str()), ("n1", "apply"));
    collecting.abort();
    unwrapping.abort();
}
