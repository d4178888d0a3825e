//! The port for Redis clients and its settings.

use crate::listening::reachable;
use quorate_command::args::Size;
use quorate_command::failure::Failure;
use quorate_driver::{help_before_sleep, help_if_overdue};
use quorate_redis_server::{Config, Memory};
use quorate_tls::{Acceptor, ClientListener, ClientSockets, UnixSocket, unix_path};
use serde::{Deserialize, Serialize};
use std::net::TcpListener;

/// The longest request or transaction of a Redis client. Its effects must fit into an entry of the
/// log, and it into a message between members.
const REQUEST_LEN_MAX_BYTES: usize = 48 << 20;

/// What a follower does with a command that only the leader can execute.
#[derive(clap::ValueEnum, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(rename_all = "kebab-case")]
pub enum Followers {
    /// Forward the command to the leader
    #[default]
    Forward,
    /// Redirect the client to the leader, as Redis Cluster does; needs a client that supports it
    Redirect,
}

impl Followers {
    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Followers::Forward => "forward",
            Followers::Redirect => "redirect",
        }
    }
}

/// On the command line or in the file.
#[derive(clap::Args, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case")]
pub struct RedisArgs {
    /// Where to listen for Redis clients: an address, unix://PATH, or both, comma-separated; the
    /// address has TLS if it is configured for clients [default: none]
    #[arg(long, value_name = "HOST:PORT,…")]
    listen_redis: Option<String>,
    /// Address of this node in redirects to Redis clients [default: the listening address, or the
    /// peer host if it listens on all interfaces]
    #[arg(long, value_name = "HOST:PORT")]
    advertise_redis: Option<String>,
    /// What a follower does with Redis commands that only the leader can execute [default: forward]
    #[arg(long, value_enum, hide_default_value = true)]
    redis_followers: Option<Followers>,
    /// Memory for the node and its data. Above it, caches shrink and other Redis writes fail.
    /// Clients can use a sixth more; 0 means no limit [default: 75 % of the available memory]
    #[arg(long, value_name = "SIZE")]
    memory_limit: Option<Size>,
}

impl RedisArgs {
    /// The TCP address to listen on, if any.
    pub(crate) fn tcp_address(&self) -> Option<&str> {
        let mut addresses = self.listen_redis.as_deref()?.split(',').map(str::trim);
        addresses.find(|address| unix_path(address).is_none())
    }

    /// The memory limit.
    ///
    /// # Errors
    /// If it is so small that its unit must be missing. It would empty all caches.
    pub fn memory(&self) -> Result<Memory, Failure> {
        match self.memory_limit {
            None => Ok(Memory::default()),
            Some(Size(limit @ 1..1_000_000)) => Err(Failure::Usage(format!(
                "--memory-limit: {limit} bytes are too few: add a unit, as in 8gb"
            ))),
            Some(Size(limit)) => Ok(Memory::new(limit)),
        }
    }

    /// Opens the port, if the node serves Redis clients. `peer_address` is the node's address for
    /// its peers.
    ///
    /// # Errors
    /// A [`Failure`] that names the address.
    pub fn bind(
        &self,
        memory: &Memory,
        peer_address: &str,
        socket_mode: u32,
    ) -> Result<Option<RedisPort>, Failure> {
        let Some(addresses) = &self.listen_redis else { return Ok(None) };
        let mut sockets = ClientSockets::default();
        let mut advertised = self.advertise_redis.clone();
        for address in addresses.split(',').map(str::trim) {
            let failed = |error| {
                Failure::new(format!("cannot listen for Redis clients on {address}: {error}"))
            };
            match unix_path(address) {
                Some(path) if sockets.unix.is_none() => {
                    sockets.unix = Some(UnixSocket::bind(path, socket_mode).map_err(failed)?);
                }
                None if address.contains("://") => {
                    return Err(Failure::Usage(format!(
                        "--listen-redis: {address:?} is not supported: use HOST:PORT, which has TLS with --cert-file \
                         or --auto-tls, or unix://PATH, which has none"
                    )));
                }
                None if sockets.tcp.is_none() => {
                    let listener = sockets.tcp.insert(TcpListener::bind(address).map_err(failed)?);
                    advertised.get_or_insert(reachable(
                        listener.local_addr().map_err(failed)?,
                        peer_address,
                    ));
                }
                _ => {
                    return Err(Failure::Usage(
                        "--listen-redis: use at most one address and one socket".into(),
                    ));
                }
            }
        }
        let followers = self.redis_followers.unwrap_or_default();
        Ok(Some(RedisPort::new(sockets, advertised.unwrap_or_default(), followers, memory.clone())))
    }
}

/// An open port for Redis clients.
pub struct RedisPort {
    pub sockets: ClientSockets,
    /// The `host:port` of this node in redirects; empty if it has only a Unix socket.
    pub address: String,
    pub config: Config,
}

impl RedisPort {
    pub fn new(
        sockets: impl Into<ClientSockets>,
        address: String,
        followers: Followers,
        memory: Memory,
    ) -> RedisPort {
        let redirects = followers == Followers::Redirect;
        let mut config = Config {
            redirects,
            memory,
            before_sleep: help_before_sleep,
            while_busy: help_if_overdue,
            ..Config::default()
        };
        config.limits.argument_len_max_bytes = REQUEST_LEN_MAX_BYTES;
        config.limits.request_len_max_bytes = REQUEST_LEN_MAX_BYTES;
        RedisPort { sockets: sockets.into(), address, config }
    }

    /// Registers the port with the current runtime. Returns it with the settings of its front end.
    pub(crate) fn listen(self, tls: Option<Acceptor>) -> Result<(ClientListener, Config), Failure> {
        let listener = ClientListener::new(self.sockets)
            .map_err(|error| Failure::new(format!("cannot listen for Redis clients: {error}")))?;
        Ok((listener, Config { tls, ..self.config }))
    }
}

#[cfg(test)]
mod tests {
    use super::RedisArgs;

    #[test]
    fn urls_that_ask_for_tls_are_refused() {
        for url in ["rediss://127.0.0.1:0", "unixs://redis.sock"] {
            let args = RedisArgs { listen_redis: Some(url.to_owned()), ..RedisArgs::default() };
            let failure = args.bind(&args.memory().expect("there is a default"), "", 0o600).err();
            assert!(
                failure.is_some_and(|failure| failure.to_string().contains("--cert-file")),
                "{url}"
            );
        }
    }

    #[test]
    fn clients_are_sent_to_where_the_node_can_be_reached() {
        let check = |listen: &str, advertise: Option<&str>, peer_address: &str, host: &str| {
            let args = RedisArgs {
                listen_redis: Some(listen.to_owned()),
                advertise_redis: advertise.map(str::to_owned),
                ..RedisArgs::default()
            };
            let memory = args.memory().expect("there is a default");
            let port = args
                .bind(&memory, peer_address, 0o600)
                .expect("a free port")
                .expect("it was asked for");
            assert_eq!(port.address.rsplit_once(':').map(|(host, _)| host), Some(host));
        };
        check("127.0.0.1:0", None, "n1.example:2380", "127.0.0.1");
        check("0.0.0.0:0", None, "n1.example:2380", "n1.example");
        check("0.0.0.0:0", None, "", "0.0.0.0");
        check("0.0.0.0:0", Some("redis.example:7000"), "n1.example:2380", "redis.example");
    }

    #[test]
    fn a_memory_limit_without_its_unit_is_refused() {
        for (text, is_valid) in [("0", true), ("600", false), ("600mb", true), ("600000000", true)]
        {
            assert_eq!(
                RedisArgs { memory_limit: text.parse().ok(), ..RedisArgs::default() }
                    .memory()
                    .is_ok(),
                is_valid,
                "{text}"
            );
        }
    }
}
