//! Tells clients, the log and systemd how far a start is, until the node serves requests.

use crate::ready::notify_systemd;
use futures_util::future::join_all;
use quorate_api::StartingPort;
use quorate_driver::LoadCounts;
use quorate_health::StartPhase;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How often the phase is read, and how often it is logged.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LOG_INTERVAL: Duration = Duration::from_secs(3);
/// With each report, systemd waits this much longer, if the unit has a timeout for the start.
const EXTENSION: Duration = Duration::from_secs(30);

/// Most starts are short. So connections wait in the backlog at first, and are then served as
/// usual. That lasts this long for a node that has much data to load.
const BACKLOG_TIME: Duration = Duration::from_secs(1);
const MUCH_DATA_BYTES: u64 = 16 << 20;
/// It lasts this long for any other start, which is slow only on a busy machine.
const BACKLOG_TIME_MAX: Duration = Duration::from_secs(5);

/// The phase of a node that opens its data.
pub(crate) fn load_phase(counts: LoadCounts) -> StartPhase {
    let LoadCounts { loaded_shards, shards, loaded_bytes, total_bytes } = counts;
    if shards == 0 {
        return StartPhase::Opening;
    }
    StartPhase::Loading { loaded_shards, shards, loaded_bytes, total_bytes }
}

/// Reports what `phase` returns. Dropping the future closes its connections, but not the `ports`.
pub(crate) async fn report(
    ports: &mut [StartingPort<'_>],
    phase: impl Fn() -> StartPhase,
) -> Infallible {
    let began_at = Instant::now();
    let (sender, receiver) = watch::channel(phase());

    let refuse = async {
        while !refuses_clients(phase(), began_at.elapsed()) {
            sleep(POLL_INTERVAL).await;
        }
        join_all(ports.iter_mut().map(|port| port.refuse(receiver.clone()))).await;
    };

    let follow = async {
        let mut log_at = began_at + LOG_INTERVAL;
        loop {
            sleep(POLL_INTERVAL).await;
            let current = phase();
            sender.send_replace(current);
            if Instant::now() >= log_at {
                log_at = Instant::now() + LOG_INTERVAL;
                announce(current);
            }
        }
    };

    tokio::join!(refuse, follow).1
}

/// Whether clients should use another node, because the start that has taken this long goes on.
fn refuses_clients(phase: StartPhase, elapsed: Duration) -> bool {
    match phase {
        StartPhase::Loading { total_bytes, .. } if total_bytes >= MUCH_DATA_BYTES => {
            elapsed >= BACKLOG_TIME
        }
        StartPhase::Opening | StartPhase::Loading { .. } => elapsed >= BACKLOG_TIME_MAX,
        StartPhase::Repairing
        | StartPhase::WaitingForMemory
        | StartPhase::WaitingForSpace
        | StartPhase::WaitingToRejoin => true,
    }
}

fn announce(phase: StartPhase) {
    // A node that waits has logged the reason, with details.
    if !phase.is_waiting() {
        tracing::info!("this node {phase}");
    }
    let extension_us = EXTENSION.as_micros();
    notify_systemd(&format!("STATUS=this node {phase}\nEXTEND_TIMEOUT_USEC={extension_us}"));
}

#[cfg(test)]
mod tests {
    use super::{Duration, StartPhase, StartingPort, refuses_clients, report};
    use quorate_api::PortProtocol;
    use quorate_proto::etcdserverpb::{PutRequest, kv_client::KvClient};
    use quorate_tls::{Acceptor, ClientListener, Connector, TlsOptions, self_signed};
    use std::net::SocketAddr;
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::net::{TcpListener, TcpStream};

    const WAITING: StartPhase = StartPhase::WaitingForMemory;

    /// Runs `client` against a port of a node in this phase, and then ends the start.
    async fn while_starting<T>(
        protocol: PortProtocol,
        phase: StartPhase,
        tls: Option<Acceptor>,
        client: impl AsyncFnOnce(SocketAddr) -> T,
    ) -> (T, ClientListener) {
        let mut listener = ClientListener::from(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = listener.tcp_address().unwrap();
        let mut ports = [StartingPort { listener: &mut listener, protocol, tls }];
        let outcome = tokio::select! {
            never = report(&mut ports, || phase) => match never {},
            outcome = tokio::time::timeout(Duration::from_secs(60), client(address)) => outcome,
        };
        (outcome.expect("the port responds"), listener)
    }

    async fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    fn loading(total_bytes: u64) -> StartPhase {
        let loaded_bytes = total_bytes / 5 * 2;
        StartPhase::Loading { loaded_shards: 1, shards: 4, loaded_bytes, total_bytes }
    }

    #[test]
    fn a_short_start_refuses_nobody() {
        let after = |phase| [0, 2, 5].map(|s| refuses_clients(phase, Duration::from_secs(s)));
        assert_eq!(after(loading(1_000)), [false, false, true]);
        assert_eq!(after(loading(1 << 30)), [false, true, true]);
        assert_eq!(after(WAITING), [true; 3]);
    }

    #[tokio::test]
    async fn probes_and_calls_get_the_progress() {
        let client = async |address| {
            let text = "loaded 40 % of its data (400 MB of 1000 MB, 1 of 4 shards)";
            let ready = get(address, "/readyz").await;
            assert!(ready.starts_with("HTTP/1.1 503") && ready.contains(text), "{ready}");
            assert!(get(address, "/livez").await.starts_with("HTTP/1.1 200"));
            assert!(get(address, "/v1/status").await.contains(r#""phase":"loading""#));

            let channel = tonic::transport::Endpoint::new(format!("http://{address}")).unwrap();
            let mut client = KvClient::new(channel.connect_lazy());
            let status = client.put(PutRequest::default()).await.unwrap_err();
            assert_eq!(status.code(), tonic::Code::Unavailable);
            assert!(status.message().contains(text), "{status}");
        };
        while_starting(PortProtocol::Http, loading(1_000_000_000), None, client).await;
    }

    #[tokio::test]
    async fn redis_clients_get_loading_and_must_connect_again_afterwards() {
        let client = async |address| {
            let mut stream = BufReader::new(TcpStream::connect(address).await.unwrap());
            let long = format!("*2\r\n$3\r\nGET\r\n$99999\r\n{}\r\n", "k".repeat(99_999));
            let requests = format!("AUTH secret\r\nHELLO 3\r\n{long}INFO\r\n");
            stream.write_all(requests.as_bytes()).await.unwrap();
            for expect in ["-LOADING ", "-LOADING ", "-LOADING ", "$", "# Pers", "loading:1"] {
                let mut line = String::new();
                stream.read_line(&mut line).await.unwrap();
                assert!(line.starts_with(expect), "{line}");
            }
            stream
        };
        let (mut stream, mut listener) =
            while_starting(PortProtocol::Redis, WAITING, None, client).await;

        stream.read_to_end(&mut Vec::new()).await.expect("the connection is closed");
        let _client = TcpStream::connect(listener.tcp_address().unwrap()).await.unwrap();
        listener.next().await;
    }

    #[tokio::test]
    async fn a_port_with_tls_responds_with_tls() {
        let dir = tempfile::tempdir().unwrap();
        let identity = Some(self_signed(dir.path(), &["localhost".to_owned()]).unwrap());
        let acceptor = Acceptor::new(&TlsOptions { identity, ..TlsOptions::default() }, &[]);
        let trusting = TlsOptions { skip_verify: true, ..TlsOptions::default() };

        let client = async |address| {
            let stream = TcpStream::connect(address).await.unwrap();
            let connector = Connector::new(&trusting, &[]).unwrap();
            let mut stream = connector.connect("localhost", stream).await.unwrap();
            stream.write_all(b"PING\r\n").await.unwrap();
            let mut line = String::new();
            BufReader::new(stream).read_line(&mut line).await.unwrap();
            assert!(line.starts_with("-LOADING "), "{line}");
        };
        while_starting(PortProtocol::Redis, WAITING, Some(acceptor.unwrap()), client).await;
    }

    #[tokio::test]
    async fn silent_connections_keep_no_probe_out() {
        let client = async |address| {
            let mut silent = Vec::new();
            for _ in 0..100 {
                silent.push(TcpStream::connect(address).await.unwrap());
            }
            assert!(get(address, "/readyz").await.contains("does not fit into its memory"));
            assert!(silent[0].read_u8().await.is_err(), "the oldest one is closed");
        };
        while_starting(PortProtocol::Http, WAITING, None, client).await;
    }
}
