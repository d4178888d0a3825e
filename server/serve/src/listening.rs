//! The addresses on which a node listens for clients, and what each port serves.

use quorate_api::{Port, PortProtocol, ServerOptions, StartingPort};
use quorate_command::failure::Failure;
use quorate_driver::SNAPSHOT_SOCKET;
use quorate_tls::{Acceptor, ClientListener, ClientSockets, UnixSocket, unix_path};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

const DEFAULT_ADDRESS: &str = "127.0.0.1:2379";
/// Only the user of the node can connect.
const DEFAULT_SOCKET_MODE: u32 = 0o600;

/// On the command line or in the file. Several addresses are comma-separated.
#[derive(clap::Args, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ListenArgs {
    /// Addresses to listen on for clients, comma-separated; unix://PATH is a Unix socket [default:
    /// 127.0.0.1:2379]
    #[arg(long, value_name = "HOST:PORT,…")]
    listen_client: Option<String>,
    /// Addresses for HTTP clients, comma-separated; the client port then serves only gRPC [default:
    /// the client port serves both]
    #[arg(long, value_name = "HOST:PORT,…")]
    listen_client_http: Option<String>,
    /// Additional addresses for /metrics and health checks, comma-separated; plain text, unless an
    /// address starts with https:// [default: none]
    #[arg(long, value_name = "HOST:PORT,…")]
    listen_metrics: Option<String>,
    /// Permissions of Unix sockets, in octal; clients need the permission to write [default: 600]
    #[arg(long, value_name = "MODE")]
    unix_socket_mode: Option<String>,
}

/// An address on which a node listens.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Endpoint {
    /// `HOST:PORT` or `unix://PATH`.
    address: String,
    port: Port,
    /// Whether it uses TLS, if TLS is configured for clients.
    is_secure: bool,
    /// Whether its scheme asks for TLS.
    needs_tls: bool,
}

/// All ports of a node's front ends.
#[derive(Debug)]
pub(crate) struct Endpoints(Vec<Endpoint>);

impl ListenArgs {
    /// The permissions of Unix sockets.
    ///
    /// # Errors
    /// A [`Failure`] that names the flag.
    pub(crate) fn socket_mode(&self) -> Result<u32, Failure> {
        let Some(text) = &self.unix_socket_mode else { return Ok(DEFAULT_SOCKET_MODE) };
        let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
        mode.ok_or_else(|| {
            Failure::Usage(format!("--unix-socket-mode: {text:?} is not a mode such as 660"))
        })
    }

    /// The addresses to listen on.
    pub(crate) fn endpoints(&self) -> Endpoints {
        let clients = if self.listen_client_http.is_some() { Port::Grpc } else { Port::Clients };
        let of = |addresses: Option<&str>, port: Port| -> Vec<Endpoint> {
            let addresses = addresses.unwrap_or_default().split(',').map(str::trim);
            addresses
                .filter(|address| !address.is_empty())
                .map(|address| Endpoint::new(address, port))
                .collect()
        };
        let mut endpoints = of(self.listen_client.as_deref().or(Some(DEFAULT_ADDRESS)), clients);
        endpoints.extend(of(self.listen_client_http.as_deref(), Port::Http));
        endpoints.extend(of(self.listen_metrics.as_deref(), Port::Metrics));
        Endpoints(endpoints)
    }
}

impl Endpoint {
    fn new(address: &str, port: Port) -> Self {
        if let Some((scheme @ ("unix" | "unixs"), path)) = address.split_once("://") {
            let needs_tls = scheme == "unixs";
            return Endpoint {
                address: format!("unix://{path}"),
                port,
                is_secure: needs_tls,
                needs_tls,
            };
        }
        let needs_tls = address.starts_with("https://");
        let (address, is_secure) =
            match (address.strip_prefix("https://"), address.strip_prefix("http://")) {
                (Some(rest), _) => (rest, true),
                (None, Some(rest)) => (rest, false),
                (None, None) => (address, port != Port::Metrics),
            };
        Endpoint { address: address.trim_end_matches('/').to_owned(), port, is_secure, needs_tls }
    }

    /// The address with the scheme that it serves.
    fn url(&self, has_tls: bool) -> String {
        match (unix_path(&self.address).is_some(), has_tls && self.is_secure) {
            (true, true) => self.address.replacen("unix", "unixs", 1),
            (true, false) => self.address.clone(),
            (false, true) => format!("https://{}", self.address),
            (false, false) => format!("http://{}", self.address),
        }
    }
}

impl Endpoints {
    /// The TCP addresses for client requests.
    pub(crate) fn of_clients(&self) -> impl Iterator<Item = &str> {
        self.for_calls()
            .map(|endpoint| endpoint.address.as_str())
            .filter(|address| unix_path(address).is_none())
    }

    /// The TCP addresses that serve data, over gRPC or HTTP.
    pub(crate) fn with_data(&self) -> impl Iterator<Item = &str> {
        self.data_ports().map(|endpoint| endpoint.address.as_str())
    }

    /// Those of [`Endpoints::with_data`] that serve plain text, even with a certificate.
    pub(crate) fn without_tls(&self) -> impl Iterator<Item = &str> {
        let plain = self.data_ports().filter(|endpoint| !endpoint.is_secure);
        plain.map(|endpoint| endpoint.address.as_str())
    }

    fn data_ports(&self) -> impl Iterator<Item = &Endpoint> {
        let tcp = self.0.iter().filter(|endpoint| unix_path(&endpoint.address).is_none());
        tcp.filter(|endpoint| endpoint.port != Port::Metrics)
    }

    /// The URLs of all addresses for client requests, comma-separated.
    pub(crate) fn urls(&self, has_tls: bool) -> String {
        self.for_calls().map(|endpoint| endpoint.url(has_tls)).collect::<Vec<_>>().join(",")
    }

    fn for_calls(&self) -> impl Iterator<Item = &Endpoint> {
        self.0.iter().filter(|endpoint| endpoint.port.takes_calls())
    }

    /// Refuses an address that asks for TLS, but would serve plain text.
    ///
    /// # Errors
    /// A [`Failure`] that names the address.
    pub(crate) fn check_tls(&self, has_tls: bool) -> Result<(), Failure> {
        match self.0.iter().find(|endpoint| endpoint.needs_tls && !has_tls) {
            None => Ok(()),
            Some(endpoint) => Err(Failure::Usage(format!(
                "{} asks for TLS, but there is no certificate: set --cert-file and --key-file, or --auto-tls",
                endpoint.url(true)
            ))),
        }
    }

    /// Opens all ports, in the current runtime.
    ///
    /// # Errors
    /// A [`Failure`] that names the address.
    pub(crate) fn bind(&self, socket_mode: u32) -> Result<Ports, Failure> {
        let listen = |address: &str| match unix_path(address) {
            Some(path) => {
                Ok(ClientSockets { tcp: None, unix: Some(UnixSocket::bind(path, socket_mode)?) })
            }
            None => TcpListener::bind(address).map(ClientSockets::from),
        };
        let bind =
            |endpoint: &Endpoint| match listen(&endpoint.address).and_then(ClientListener::new) {
                Ok(listener) => Ok((listener, endpoint.clone())),
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    Err(Failure::Usage(format!(
                        "\"{}\" is no address to listen on: use HOST:PORT, such as 127.0.0.1:2379",
                        endpoint.address
                    )))
                }
                Err(error) => Err(Failure::new(format!(
                    "cannot listen for clients on {}: {error}",
                    endpoint.address
                ))),
            };
        Ok(Ports(self.0.iter().map(bind).collect::<Result<_, _>>()?))
    }
}

/// Open ports.
#[derive(Debug)]
pub(crate) struct Ports(Vec<(ClientListener, Endpoint)>);

impl Ports {
    /// The ports, until the node has started.
    pub(crate) fn starting(&mut self, tls: Option<&Acceptor>) -> Vec<StartingPort<'_>> {
        let ports = self.0.iter_mut().map(|(listener, endpoint)| {
            let tls = tls.filter(|_| endpoint.is_secure).cloned();
            StartingPort { listener, protocol: PortProtocol::Http, tls }
        });
        ports.collect()
    }

    /// The URLs for client requests. See [`reachable`]. Other machines cannot reach Unix sockets,
    /// so these are only listed if there is nothing else.
    pub(crate) fn client_urls(&self, has_tls: bool, peer_address: &str) -> Vec<String> {
        let calls = self.0.iter().filter(|(_, endpoint)| endpoint.port.takes_calls());
        let tcp = calls.clone().filter(|(_, endpoint)| unix_path(&endpoint.address).is_none());
        if tcp.clone().next().is_none() {
            return calls.map(|(_, endpoint)| endpoint.url(has_tls)).collect();
        }
        let addresses =
            tcp.filter_map(|(listener, endpoint)| Some((listener.tcp_address().ok()?, endpoint)));
        let scheme =
            |endpoint: &Endpoint| if has_tls && endpoint.is_secure { "https" } else { "http" };
        let url = |(address, endpoint)| {
            format!("{}://{}", scheme(endpoint), reachable(address, peer_address))
        };
        addresses.map(url).collect()
    }

    /// The ports with the settings of their front ends, and the socket in the data directory.
    pub(crate) fn fronts(
        self,
        tls: Option<&Acceptor>,
        options: &ServerOptions,
        data: Option<&Path>,
    ) -> impl Iterator<Item = (ClientListener, ServerOptions)> {
        let ports = self.0.into_iter().map(move |(listener, endpoint)| {
            let tls = tls.filter(|_| endpoint.is_secure).cloned();
            (listener, ServerOptions { tls, port: endpoint.port, ..options.clone() })
        });
        ports.chain(data.and_then(|data| snapshot_front(data, options)))
    }
}

/// Opens the socket for `quorate snapshot save --data-dir`. The node must have locked `data`.
///
/// `None` if that fails, which is logged: some file systems have no sockets, and a node works
/// without this one.
fn snapshot_front(data: &Path, options: &ServerOptions) -> Option<(ClientListener, ServerOptions)> {
    let path = data.join(SNAPSHOT_SOCKET);
    // `--unix-socket-mode` does not apply, because this socket needs no login.
    let listener = UnixSocket::bind(&path, DEFAULT_SOCKET_MODE)
        .and_then(|socket| ClientListener::new(ClientSockets { tcp: None, unix: Some(socket) }))
        .inspect_err(|error| {
            tracing::info!(?path, %error, "`quorate snapshot save --data-dir` is not available");
        })
        .ok()?;

    let options =
        ServerOptions { port: Port::Snapshots, tls: None, host_whitelist: None, ..options.clone() };
    Some((listener, options))
}

/// Where other machines reach a port. If the node listens on all interfaces, it is on the host of
/// the peer address.
pub(crate) fn reachable(port: SocketAddr, peer_address: &str) -> String {
    match peer_address.rsplit_once(':') {
        Some((host, _)) if port.ip().is_unspecified() && !host.is_empty() => {
            format!("{host}:{}", port.port())
        }
        _ => port.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::ListenArgs;

    #[test]
    fn each_url_has_the_scheme_that_it_serves() {
        let listen_client = Some("a:1,http://b:2,https://c:3,unix://d,unixs://e".to_owned());
        let endpoints = ListenArgs { listen_client, ..ListenArgs::default() }.endpoints();
        assert_eq!(endpoints.urls(true), "https://a:1,http://b:2,https://c:3,unix://d,unixs://e");
        assert_eq!(ListenArgs::default().endpoints().urls(false), "http://127.0.0.1:2379");
    }

    #[test]
    fn each_address_gets_its_use() {
        let check =
            |client: Option<&str>, http: Option<&str>, metrics: Option<&str>, expect: &str| {
                let owned = |text: Option<&str>| text.map(str::to_owned);
                let args = ListenArgs {
                    listen_client: owned(client),
                    listen_client_http: owned(http),
                    listen_metrics: owned(metrics),
                    unix_socket_mode: None,
                };
                let endpoints = args.endpoints();
                let reported: Vec<String> = endpoints
                    .0
                    .iter()
                    .map(|endpoint| {
                        format!("{:?} {} {}", endpoint.port, endpoint.address, endpoint.is_secure)
                    })
                    .collect();
                assert_eq!(reported.join(", "), expect);
            };
        check(None, None, None, "Clients 127.0.0.1:2379 true");
        check(
            Some("unix:///a,unixs://b:0"),
            None,
            None,
            "Clients unix:///a false, Clients unix://b:0 true",
        );
        check(
            Some("a:1,b:2"),
            None,
            Some("c:3"),
            "Clients a:1 true, Clients b:2 true, Metrics c:3 false",
        );
        check(
            Some("a:1"),
            Some("http://b:2/"),
            Some("https://c:3,http://d:4"),
            "Grpc a:1 true, Http b:2 false, Metrics c:3 true, Metrics d:4 false",
        );
    }
}
