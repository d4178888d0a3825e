//! A second cluster, which a node joins. The other lessons need a cluster of exactly three nodes.

use crate::children::{Children, ChildrenConfig};
use crate::pace::Slowdown;
use bytes::Bytes;
use http::{Method, Request};
use quorate_command::failure::Failure;
use quorate_http::HttpClient;
use quorate_serve::redis_port::Followers;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const DECLARATIONS: &str = r#"
keyspace = [{ name = "photos", level = "linearizable", data = "redis", replicas = 3, split_bytes = "2mb" }]
"#;
/// About 6 MB, in writes of one key: enough for four shards.
const KEYS: usize = 100;
const VALUE_LEN_BYTES: usize = 60_000;
const TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const RESPONSE_LEN_MAX_BYTES: usize = 1 << 20;

/// Dropping it kills the nodes.
pub(super) struct GrowingCluster {
    children: Vec<Children>,
    /// Of the first node.
    url: String,
    peer_address: String,
    http: HttpClient,
    dir: TempDir,
}

impl GrowingCluster {
    /// Starts three nodes with one shard that is too large.
    pub(super) async fn start(slowdown: Slowdown) -> Result<GrowingCluster, Failure> {
        let dir = tempfile::Builder::new().prefix("quorate-lab-").tempdir()?;
        let mut config = ChildrenConfig::temporary(dir.path(), &["n1", "n2", "n3"], slowdown)?;
        config.redis_followers = Followers::default();
        std::fs::write(
            config.declarations.insert(dir.path().join("keyspaces.toml")),
            DECLARATIONS,
        )?;
        let url = config.members[0].client_urls.concat();
        let peer_address = config.members[0].peer_address().to_owned();
        let children = vec![Children::start(&config).await?];
        let cluster =
            GrowingCluster { children, url, peer_address, http: HttpClient::default(), dir };
        for key in 0..KEYS {
            let command = json!(["SET", format!("photo:{key}"), "x".repeat(VALUE_LEN_BYTES)]);
            cluster
                .call(Method::POST, "/v1/keyspaces/photos/commands", command.to_string())
                .await?;
        }
        Ok(cluster)
    }

    /// Adds the fourth node, unless it runs.
    pub(super) async fn join(&mut self, slowdown: Slowdown) -> Result<(), Failure> {
        if self.children.len() == 1 {
            let mut config = ChildrenConfig::temporary(self.dir.path(), &["n4"], slowdown)?;
            config.join = Some(self.peer_address.clone());
            let member = json!({ "peerURLs": config.members[0].peer_urls });
            self.call(Method::POST, "/v3/cluster/member/add", member.to_string()).await?;
            self.children.push(Children::start(&config).await?);
        }
        Ok(())
    }

    pub(super) async fn health(&self) -> Result<Value, Failure> {
        let body = self.call(Method::GET, "/v1/health", String::new()).await?;
        serde_json::from_slice(&body).map_err(|error| Failure::new(error.to_string()))
    }

    pub(super) async fn stop(self) {
        futures_util::future::join_all(self.children.into_iter().map(Children::stop)).await;
    }

    /// Repeats a request while the new cluster refuses it.
    async fn call(&self, method: Method, path: &str, body: String) -> Result<Bytes, Failure> {
        let begun = Instant::now();
        loop {
            let request = Request::builder().method(&method).uri(format!("{}{path}", self.url));
            let request = request.body(body.clone().into()).expect("the URL is valid");
            let error = match self.http.send(request, TIMEOUT, RESPONSE_LEN_MAX_BYTES).await {
                Ok(response) if response.status().is_success() => return Ok(response.into_body()),
                Ok(response) => String::from_utf8_lossy(response.body()).into_owned(),
                Err(error) => error.to_string(),
            };
            if begun.elapsed() > TIMEOUT {
                return Err(Failure::new(format!("{path}: {error}")));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
