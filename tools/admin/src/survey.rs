//! Collects the statuses of all members for `quorate status` and `quorate status --check`.
//!
//! **Idea:** the endpoints name the other members, and all are asked at the same time. If a member
//! does not respond, another one relays its status. A node relays a status for some seconds after
//! its sender has stopped, so a relayed status counts only if a newer one follows.
//!
//! **Invariant:** it draws no conclusion; [`assess`] does.

use crate::api::{Api, ApiRequest, decoded};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::StatusCode;
use quorate_command::connection::{ConnectionArgs, DATA_DIR, local_endpoints};
use quorate_command::failure::Failure;
use quorate_health::status::KeyspaceStatus;
use quorate_health::text::address;
use quorate_health::{Health, NodeHealth, NodeState, NodeStatus, StartPhase, Unreached, assess};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpStream;

/// How long each node may take.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Within this time, a node that runs publishes a newer status.
const PAUSE: Duration = Duration::from_millis(1200);
/// How often the nodes are asked again while they cannot tell whether a member runs.
const REPEATS_MAX: usize = 2;

/// What `quorate status --json` prints.
#[derive(Serialize, Deserialize, Debug)]
pub struct Survey {
    #[serde(flatten)]
    pub health: Health,
    /// Those that were asked, sorted by the names of their nodes. Each node that has responded
    /// appears once.
    pub endpoints: Vec<Endpoint>,
    /// Of the members that have responded only to other members.
    pub relayed: Vec<NodeStatus>,
}

/// A client address, with either a status or an error.
#[derive(Serialize, Deserialize, Debug)]
pub struct Endpoint {
    pub endpoint: String,
    pub status: Option<NodeStatus>,
    pub error: Option<String>,
    /// How far its node is, if the error is that it is starting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starting: Option<StartPhase>,
    /// Whether the error is a missing or wrong login.
    #[serde(skip)]
    pub is_login_refused: bool,
}

/// Why a node has sent no page.
struct PageError {
    reason: String,
    starting: Option<StartPhase>,
    is_login_refused: bool,
}

impl Endpoint {
    async fn ask(connection: &ConnectionArgs, endpoint: String) -> Endpoint {
        match page(connection, &endpoint, "/v1/status").await {
            Ok(status) => Endpoint {
                endpoint,
                status: Some(status),
                error: None,
                starting: None,
                is_login_refused: false,
            },
            Err(PageError { reason, starting, is_login_refused }) => {
                Endpoint { endpoint, status: None, error: Some(reason), starting, is_login_refused }
            }
        }
    }

    /// The TCP port of its node for Redis clients, unless that serves only another machine than
    /// this one.
    fn redis_address(&self) -> Option<&str> {
        let is_local = |address: &str| {
            ["127.", "[::1]", "localhost:", "unix"].iter().any(|prefix| address.starts_with(prefix))
        };
        let redis =
            self.status.as_ref()?.redis_address.as_deref().filter(|redis| !redis.contains('/'))?;
        (!is_local(redis) || is_local(address(&self.endpoint))).then_some(redis)
    }

    fn is_of(&self, node: &NodeHealth) -> bool {
        match &self.status {
            Some(status) => status.node_id == node.id,
            None => node.client_urls.iter().any(|url| address(url) == address(&self.endpoint)),
        }
    }
}

impl Survey {
    /// Needs neither a leader nor a majority.
    pub(crate) async fn take(connection: &ConnectionArgs) -> Survey {
        let mut survey = Survey::new(discover(connection).await, Vec::new());
        if !survey.is_in_doubt() {
            return survey;
        }
        let earlier = survey.ask_for_relayed(connection).await;
        for _ in 0..REPEATS_MAX {
            tokio::time::sleep(PAUSE).await;
            let mut relayed = survey.ask_for_relayed(connection).await;
            relayed.retain(|status| is_newer(status, &earlier));
            let again = survey.endpoints.into_iter().map(|old| async move {
                match old.status {
                    Some(_) => Endpoint::ask(connection, old.endpoint).await,
                    None => old,
                }
            });
            survey = Survey::new(join_all(again).await, relayed);
            if !survey.is_in_doubt() {
                break;
            }
        }
        survey
    }

    pub(crate) fn new(mut endpoints: Vec<Endpoint>, mut relayed: Vec<NodeStatus>) -> Survey {
        let mut responding = BTreeSet::new();
        endpoints.retain(|endpoint| {
            endpoint.status.as_ref().is_none_or(|status| responding.insert(status.node_id.clone()))
        });
        endpoints.sort_by_cached_key(|endpoint| {
            (
                endpoint.status.is_none(),
                endpoint.status.as_ref().map(|status| status.name.clone()),
                endpoint.endpoint.clone(),
            )
        });
        relayed.retain(|status| !responding.contains(&status.node_id));
        Survey { health: health_of(&endpoints, &relayed, Vec::new()), endpoints, relayed }
    }

    /// Also connects to the Redis ports of the nodes that have responded. A node cannot see a
    /// firewall in front of it.
    pub(crate) async fn with_redis_ports(self, connection: &ConnectionArgs) -> Survey {
        let limit = connection.timeout.unwrap_or(TIMEOUT);
        let try_port = async |address: &str| {
            let error = match tokio::time::timeout(limit, TcpStream::connect(address)).await {
                Ok(connected) => connected.err()?.to_string(),
                Err(_) => "no response in time".to_owned(),
            };
            Some(Unreached { endpoint: address.to_owned(), error, starting: None })
        };
        let tried =
            join_all(self.endpoints.iter().filter_map(Endpoint::redis_address).map(&try_port))
                .await;
        let health =
            health_of(&self.endpoints, &self.relayed, tried.into_iter().flatten().collect());
        Survey { health, ..self }
    }

    /// One for each node that has responded, directly or through another one.
    pub fn statuses(&self) -> impl Iterator<Item = &NodeStatus> {
        self.endpoints.iter().filter_map(|endpoint| endpoint.status.as_ref()).chain(&self.relayed)
    }

    /// Whether any node has responded.
    pub(crate) fn is_known(&self) -> bool {
        self.statuses().next().is_some()
    }

    /// Fails if nothing is known because a node has refused the login, or its certificate is not
    /// trusted.
    pub(crate) fn check_login(&self) -> Result<(), Failure> {
        for Endpoint { endpoint, error, is_login_refused, .. } in
            self.endpoints.iter().filter(|_| !self.is_known())
        {
            match error.as_deref() {
                Some(error) if *is_login_refused => return Err(Failure::new(error)),
                Some(error) if error.contains("invalid peer certificate") => {
                    return Err(Failure::Unreachable(format!(
                        "{endpoint}: {error}; check --cacert, and the names in the certificate"
                    )));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Where a member has responded, or else where it has not.
    pub(crate) fn endpoint_of(&self, node: &NodeHealth) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.is_of(node))
    }

    /// Whether a member has not responded, although no other member misses it.
    fn is_in_doubt(&self) -> bool {
        self.health.nodes.iter().any(|node| node.state == NodeState::Up && !node.responds)
    }

    /// The statuses that the node with the most connections gets from the others.
    async fn ask_for_relayed(&self, connection: &ConnectionArgs) -> Vec<NodeStatus> {
        let heard = |status: &NodeStatus| {
            status.members.iter().filter(|member| !member.is_suspected).count()
        };
        let responding = self
            .endpoints
            .iter()
            .filter_map(|endpoint| Some((heard(endpoint.status.as_ref()?), &endpoint.endpoint)));
        let Some((_, endpoint)) = responding.max() else { return Vec::new() };
        page(connection, endpoint, "/v1/statuses").await.unwrap_or_default()
    }
}

/// `unreached` has the other addresses that were tried in vain.
fn health_of(
    endpoints: &[Endpoint],
    relayed: &[NodeStatus],
    mut unreached: Vec<Unreached>,
) -> Health {
    let direct = endpoints.iter().filter_map(|endpoint| endpoint.status.as_ref());
    let statuses: Vec<NodeStatus> = direct.chain(relayed).cloned().collect();
    let failed = |endpoint: &Endpoint| {
        Some(Unreached {
            endpoint: endpoint.endpoint.clone(),
            error: endpoint.error.clone()?,
            starting: endpoint.starting,
        })
    };
    unreached.extend(endpoints.iter().filter_map(failed));
    assess(&statuses, &unreached)
}

/// Whether the sender of a status has run after the `earlier` ones were collected.
fn is_newer(status: &NodeStatus, earlier: &[NodeStatus]) -> bool {
    !earlier.iter().any(|old| old.node_id == status.node_id && old.uptime_ms == status.uptime_ms)
}

/// Asks the given endpoints, and the members that they name.
async fn discover(connection: &ConnectionArgs) -> Vec<Endpoint> {
    let given = connection.endpoints();
    let mut asked: BTreeSet<String> =
        given.iter().map(|endpoint| address(endpoint).to_owned()).collect();
    let mut waiting: FuturesUnordered<_> =
        given.iter().map(|endpoint| Endpoint::ask(connection, endpoint.clone())).collect();
    // The client addresses of the nodes that have responded, possibly at another address.
    let mut responding = BTreeSet::new();
    let mut all = Vec::new();
    while let Some(endpoint) = waiting.next().await {
        if let Some(status) = &endpoint.status {
            for member in &status.members {
                let Some(url) = member.client_urls.first() else { continue };
                let is_new = asked.insert(address(url).to_owned());
                if member.id == status.node_id {
                    responding.insert(address(url).to_owned());
                } else if is_new {
                    waiting.push(Endpoint::ask(
                        connection,
                        url.trim_start_matches("http://").to_owned(),
                    ));
                }
            }
        }
        all.push(endpoint);
    }
    all.retain(|endpoint| {
        endpoint.status.is_some()
            || given.contains(&endpoint.endpoint)
            || !responding.contains(address(&endpoint.endpoint))
    });
    all
}

/// The keyspaces, according to the first endpoint that responds.
///
/// # Errors
/// If none responds, or if the servers are etcd.
pub(crate) async fn keyspaces(connection: &ConnectionArgs) -> Result<Vec<KeyspaceStatus>, Failure> {
    Ok(first_status(connection).await?.1.keyspaces)
}

/// The status of the first endpoint that responds, with its position.
///
/// # Errors
/// As [`keyspaces`].
pub(crate) async fn first_status(
    connection: &ConnectionArgs,
) -> Result<(usize, NodeStatus), Failure> {
    let mut failure = String::new();
    for (position, endpoint) in connection.endpoints().iter().enumerate() {
        match page::<NodeStatus>(connection, endpoint, "/v1/status").await {
            Ok(status) => return Ok((position, status)),
            Err(error) if error.is_login_refused => return Err(Failure::new(error.reason)),
            Err(error) => failure = format!("{endpoint}: {}", error.reason),
        }
    }
    Err(Failure::Unreachable(failure))
}

/// Whether the user has named a cluster, or `quorate up` runs one in this directory.
pub(crate) fn is_cluster_known(connection: &ConnectionArgs) -> bool {
    connection.has_endpoints() || !local_endpoints(Path::new(DATA_DIR)).is_empty()
}

/// The ports for Redis clients of the nodes that respond. Fails if there is none.
pub(crate) async fn redis_addresses(connection: &ConnectionArgs) -> Result<Vec<String>, Failure> {
    let survey = Survey::new(discover(connection).await, Vec::new());
    survey.check_login()?;
    let addresses: Vec<String> =
        survey.endpoints.iter().filter_map(Endpoint::redis_address).map(str::to_owned).collect();
    if addresses.is_empty() {
        return Err(Failure::Unreachable(
            "no node at --endpoints names a port for Redis clients: use --to".to_owned(),
        ));
    }
    Ok(addresses)
}

/// The port for Redis clients of the node at `endpoint`.
pub(crate) async fn redis_address_of(
    connection: &ConnectionArgs,
    endpoint: String,
) -> Result<String, Failure> {
    let node = Endpoint::ask(connection, endpoint).await;
    if let Some(address) = node.redis_address() {
        return Ok(address.to_owned());
    }

    let endpoint = node.endpoint;
    Err(match node.error {
        Some(error) if node.is_login_refused => Failure::new(error),
        Some(error) => Failure::Unreachable(format!(
            "{endpoint}: {error}; `quorate status` checks the connection"
        )),
        None => Failure::Unreachable(format!(
            "{endpoint} names no Redis port that this machine can reach: use --to, or start the node with \
             --listen-redis"
        )),
    })
}

/// A page of a node, or the reason why there is none.
async fn page<T: DeserializeOwned>(
    connection: &ConnectionArgs,
    endpoint: &str,
    path: &str,
) -> Result<T, PageError> {
    let failed = |reason: String| PageError { reason, starting: None, is_login_refused: false };
    let api = Api::at(connection, Vec::new()).map_err(|failure| failed(failure.to_string()))?;
    let call = ApiRequest::get(path, connection.timeout.unwrap_or(TIMEOUT));
    let response = api
        .send_to(endpoint, &call)
        .await
        .map_err(|failure| PageError { starting: failure.starting, ..failed(failure.reason) })?;
    match response.status() {
        StatusCode::OK | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            api.body_of(&response).and_then(|body| decoded(&body)).map_err(|failure| PageError {
                reason: failure.to_string(),
                starting: None,
                is_login_refused: response.status() == StatusCode::UNAUTHORIZED,
            })
        }
        status => {
            Err(failed(format!("HTTP status {}: is this a Quorate server?", status.as_u16())))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Endpoint, Survey, is_newer};
    use clap::Parser;
    use quorate_command::connection::ConnectionArgs;
    use quorate_health::NodeStatus;
    use quorate_health::status::MemberStatus;
    use std::net::TcpListener;

    #[derive(Parser)]
    struct Options {
        #[command(flatten)]
        connection: ConnectionArgs,
    }

    #[tokio::test]
    async fn a_closed_redis_port_is_found() {
        let check = async |endpoint: &str, redis: &str, expect: &str| {
            let members = vec![MemberStatus { name: "n1".to_owned(), ..Default::default() }];
            let status =
                NodeStatus { redis_address: Some(redis.to_owned()), members, ..Default::default() };
            let endpoint = Endpoint {
                endpoint: endpoint.to_owned(),
                status: Some(status),
                error: None,
                starting: None,
                is_login_refused: false,
            };
            let connection = Options::parse_from(["status"]).connection;
            let survey =
                Survey::new(vec![endpoint], Vec::new()).with_redis_ports(&connection).await;
            let problems =
                Vec::from_iter(survey.health.findings.iter().map(|finding| &finding.problem));
            assert_eq!(problems.is_empty(), expect.is_empty(), "{problems:?}");
            assert!(problems.iter().all(|problem| problem.starts_with(expect)), "{problems:?}");
        };
        let open = TcpListener::bind("127.0.0.1:0").unwrap();
        check("127.0.0.1:2379", &open.local_addr().unwrap().to_string(), "").await;
        check("127.0.0.1:2379", "127.0.0.1:1", "n1 runs, but its Redis port cannot be reached")
            .await;
        check("10.0.0.1:2379", "127.0.0.1:1", "").await;
    }

    #[test]
    fn a_relayed_status_counts_only_if_it_has_changed() {
        let status = |id: &str, uptime_ms| NodeStatus {
            node_id: id.to_owned(),
            uptime_ms,
            ..Default::default()
        };
        let earlier = [status("a", 5000), status("b", 6000)];
        let later = [status("a", 5000), status("a", 6000), status("b", 200), status("c", 5000)];
        assert_eq!(later.map(|status| is_newer(&status, &earlier)), [false, true, true, true]);
    }
}
