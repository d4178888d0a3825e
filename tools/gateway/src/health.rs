//! Health checks for the hosts of upstreams, so that a broken one gets no requests.

use crate::body::Body;
use crate::proxy::Proxy;
use crate::upstream::Upstream;
use http::{Request, header};
use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

const INTERVAL: Duration = Duration::from_secs(1);
/// A host that takes longer to respond has failed.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Checks all hosts of all upstreams that have a path for it, until the gateway is gone.
pub(crate) async fn run(proxy: Weak<Proxy>) {
    // One lost response is no reason to avoid a host, two in a row are.
    let mut suspects = BTreeSet::new();
    while let Some(table) = proxy.upgrade().map(|proxy| proxy.table()) {
        let mut checks = JoinSet::new();
        for (name, upstream) in &table.upstreams {
            let path = table.health.get(name);
            let hosts = upstream.caller.upstream().hosts();
            for host in hosts {
                match path {
                    Some(path) => {
                        let name = name.clone();
                        let upstream = upstream.clone();
                        let path = path.clone();
                        checks.spawn(async move {
                            let is_healthy = is_healthy(&upstream, &host.host, &path).await;
                            (name, upstream, host.host, is_healthy)
                        });
                    }
                    // The path may have been removed from the configuration.
                    None if host.is_down => {
                        upstream.caller.upstream().set_down(&host.host, false);
                    }
                    None => {}
                }
            }
        }

        while let Some(Ok((name, upstream, host, is_healthy))) = checks.join_next().await {
            let suspect = (name, host);
            let is_down = !is_healthy && suspects.contains(&suspect);
            let name = &suspect.0;
            let host = &suspect.1;
            if (is_healthy || is_down) && upstream.caller.upstream().set_down(host, is_down) {
                let text = if is_down {
                    "a host fails its health check"
                } else {
                    "a host is healthy again"
                };
                tracing::info!(upstream = name, %host, "{text}");
            }

            if is_healthy {
                suspects.remove(&suspect);
            } else {
                suspects.insert(suspect);
            }
        }

        // The pause must not keep a table alive that a reload has replaced.
        drop(table);
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn is_healthy(upstream: &Upstream, host: &str, path: &str) -> bool {
    let request = Request::get(path).header(header::HOST, host).body(Body::Whole(None));
    let Ok(request) = request else { return false };
    let response = timeout(TIMEOUT, upstream.request(host, request)).await;
    response.is_ok_and(|response| {
        response.is_ok_and(|response| {
            response.status().is_success() || response.status().is_redirection()
        })
    })
}
