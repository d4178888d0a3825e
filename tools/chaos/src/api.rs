//! The HTTP API of Toxiproxy 2.12, so that its clients work unchanged, and `/effects`.

use crate::proxy::{Description, Proxy};
use crate::toxic::{Effects, Toxic, ToxicError};
use http::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use quorate_http::{MetricsText, Request, Response, json_response};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

/// The version of the API. Clients compare it.
const VERSION: &str = "2.12.0";
const PROXIES_MAX: usize = 1_000;
const TOXICS_MAX: usize = 100;

/// All proxies of a server.
pub(crate) struct Proxies {
    seed: u64,
    by_name: Mutex<BTreeMap<String, Proxy>>,
}

/// Why a request failed. The texts and codes are those of Toxiproxy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("bad request body: {0}")]
    Body(#[from] serde_json::Error),
    #[error("missing required field: {0}")]
    Missing(&'static str),
    #[error(transparent)]
    Toxic(#[from] ToxicError),
    /// With its position in a list.
    #[error("{0} at proxy {1}")]
    Listed(Box<ApiError>, usize),
    #[error("proxy not found")]
    NoProxy,
    #[error("toxic not found")]
    NoToxic,
    #[error("not found")]
    NoPage,
    #[error("proxy already exists")]
    ProxyExists,
    #[error("toxic already exists")]
    ToxicExists,
    #[error("there are too many")]
    TooMany,
    #[error(transparent)]
    Listen(#[from] io::Error),
}

impl ApiError {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            ApiError::Body(_) | ApiError::Missing(_) | ApiError::Toxic(_) => {
                StatusCode::BAD_REQUEST
            }
            ApiError::Listed(error, _) => error.status(),
            ApiError::NoProxy | ApiError::NoToxic | ApiError::NoPage => StatusCode::NOT_FOUND,
            ApiError::ProxyExists | ApiError::ToxicExists => StatusCode::CONFLICT,
            ApiError::TooMany => StatusCode::TOO_MANY_REQUESTS,
            ApiError::Listen(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

type Result<T> = std::result::Result<T, ApiError>;

impl Proxies {
    pub(crate) fn new(seed: u64) -> Arc<Proxies> {
        Arc::new(Proxies { seed, by_name: Mutex::default() })
    }

    /// Handles a request with a JSON body.
    pub(crate) async fn respond(&self, request: &Request) -> Result<Response> {
        let method = request.method();
        let body = request.body();
        let parts = request.uri().path().split('/').filter(|part| !part.is_empty());
        let parts: Vec<_> =
            parts.map(|part| percent_decode_str(part).decode_utf8_lossy()).collect();
        let parts: Vec<&str> = parts.iter().map(|part| &**part).collect();
        // Old clients use POST for changes.
        let is_change = matches!(*method, Method::POST | Method::PATCH);
        let mut proxies = self.by_name.lock().await;
        match (method, parts.as_slice()) {
            (&Method::GET, ["version"]) => Ok(ok(&json!({ "version": VERSION }))),
            (&Method::GET, ["metrics"]) => Ok(metrics(&proxies).into_response()),
            (&Method::GET, ["effects"]) => Ok(ok(&effects(&proxies))),
            (&Method::POST, ["reset"]) => reset(&mut proxies).await,
            (&Method::GET, ["proxies"]) => Ok(ok(&all(&proxies))),
            (&Method::POST, ["proxies"]) => {
                let (description, toxics) = parse(&read(body)?)?;
                let proxy = self.create(&mut proxies, description, toxics).await?;
                Ok(json_response(StatusCode::CREATED, &proxy))
            }
            (&Method::POST, ["populate"]) => self.populate(&mut proxies, body).await,
            (_, ["proxies", name, rest @ ..]) => {
                let proxy = proxies.get_mut(*name).ok_or(ApiError::NoProxy)?;
                match (method, rest) {
                    (&Method::GET, []) => Ok(ok(&proxy.json())),
                    (&Method::DELETE, []) => {
                        proxy.disable().await;
                        proxies.remove(*name);
                        Ok(nothing())
                    }
                    (_, []) if is_change => change(proxy, &read(body)?).await,
                    (_, ["toxics", rest @ ..]) => toxics(proxy, method, rest, body),
                    _ => Err(ApiError::NoPage),
                }
            }
            _ => Err(ApiError::NoPage),
        }
    }

    async fn create(
        &self,
        proxies: &mut BTreeMap<String, Proxy>,
        description: Description,
        toxics: Vec<Toxic>,
    ) -> Result<Value> {
        if proxies.contains_key(&description.name) {
            return Err(ApiError::ProxyExists);
        }
        if proxies.len() >= PROXIES_MAX {
            return Err(ApiError::TooMany);
        }
        let name = description.name.clone();
        let is_enabled = description.enabled;
        let mut proxy = Proxy::new(description, toxics, self.seed);
        if is_enabled {
            proxy.enable().await?;
        }
        let json = proxy.json();
        proxies.insert(name, proxy);
        Ok(json)
    }

    /// Creates several proxies. Those that exist with the same addresses are left alone, others are
    /// replaced. If one is invalid, nothing changes.
    async fn populate(
        &self,
        proxies: &mut BTreeMap<String, Proxy>,
        body: &[u8],
    ) -> Result<Response> {
        let bodies: Vec<Value> = serde_json::from_value(read(body)?)?;
        let listed =
            |(at, body)| parse(body).map_err(|error| ApiError::Listed(error.into(), at + 1));
        let all = bodies.iter().enumerate().map(listed).collect::<Result<Vec<_>>>()?;
        let mut created = Vec::new();
        for (new, toxics) in all {
            if let Some(old) = proxies.get_mut(&new.name) {
                if old.has_addresses(&new.listen, &new.upstream).await {
                    created.push(old.json());
                    continue;
                }
                old.disable().await;
                proxies.remove(&new.name);
            }
            created.push(self.create(proxies, new, toxics).await?);
        }
        Ok(json_response(StatusCode::CREATED, &json!({ "proxies": created })))
    }

    /// Creates the proxies of a configuration file, which has the form of the body of `/populate`.
    pub(crate) async fn configure(&self, text: &str) -> Result<()> {
        self.populate(&mut *self.by_name.lock().await, text.as_bytes()).await.map(drop)
    }
}

/// Reads a proxy and its toxics.
fn parse(body: &Value) -> Result<(Description, Vec<Toxic>)> {
    let description = Description::deserialize(body)?;
    for (name, value) in [("name", &description.name), ("upstream", &description.upstream)] {
        if value.is_empty() {
            return Err(ApiError::Missing(name));
        }
    }
    let toxics = body.get("toxics").and_then(Value::as_array).into_iter().flatten();
    Ok((description, toxics.map(Toxic::parse).collect::<std::result::Result<_, _>>()?))
}

/// Reads the body of a request. For clients of Toxiproxy, `null` means that a field is not there.
fn read(body: &[u8]) -> Result<Value> {
    fn without_nulls(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|_, value| !value.is_null());
                fields.values_mut().for_each(without_nulls);
            }
            Value::Array(items) => items.iter_mut().for_each(without_nulls),
            _ => {}
        }
    }
    let mut value = serde_json::from_slice(body)?;
    without_nulls(&mut value);
    Ok(value)
}

fn nothing() -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

fn ok(value: &Value) -> Response {
    json_response(StatusCode::OK, value)
}

fn all(proxies: &BTreeMap<String, Proxy>) -> Value {
    proxies.iter().map(|(name, proxy)| (name.clone(), proxy.json())).collect::<Map<_, _>>().into()
}

async fn reset(proxies: &mut BTreeMap<String, Proxy>) -> Result<Response> {
    for proxy in proxies.values_mut() {
        proxy.set_toxics(Vec::new());
        proxy.enable().await?;
    }
    Ok(nothing())
}

/// Changes the addresses of a proxy, or enables or disables it. Its toxics stay.
async fn change(proxy: &mut Proxy, body: &Value) -> Result<Response> {
    let old = &proxy.description;
    let text = |name: &str, old: &str| match body.get(name).and_then(Value::as_str) {
        Some(new) if !new.is_empty() => new.to_owned(),
        _ => old.to_owned(),
    };
    let listen = text("listen", &old.listen);
    let upstream = text("upstream", &old.upstream);
    let is_enabled = body.get("enabled").and_then(Value::as_bool).unwrap_or(old.enabled);
    if !proxy.has_addresses(&listen, &upstream).await {
        proxy.disable().await;
        proxy.description.listen = listen;
        proxy.description.upstream = upstream;
    }
    if is_enabled {
        proxy.enable().await?;
    } else {
        proxy.disable().await;
    }
    Ok(ok(&proxy.json()))
}

fn toxics(proxy: &mut Proxy, method: &Method, rest: &[&str], body: &[u8]) -> Result<Response> {
    let mut toxics = Vec::clone(&proxy.toxics());
    let position =
        |name: &str| toxics.iter().position(|toxic| &*toxic.name == name).ok_or(ApiError::NoToxic);
    let toxic = match (method, rest) {
        (&Method::GET, []) => return Ok(ok(&toxics.iter().map(Toxic::json).collect())),
        (&Method::GET, [name]) => return Ok(ok(&toxics[position(name)?].json())),
        (&Method::POST, []) => {
            let toxic = Toxic::parse(&read(body)?)?;
            if position(&toxic.name).is_ok() {
                return Err(ApiError::ToxicExists);
            }
            if toxics.len() >= TOXICS_MAX {
                return Err(ApiError::TooMany);
            }
            toxics.push(toxic.clone());
            toxic
        }
        (&Method::POST | &Method::PATCH, [name]) => {
            let position = position(name)?;
            toxics[position] = toxics[position].changed(&read(body)?)?;
            toxics[position].clone()
        }
        (&Method::DELETE, [name]) => {
            let position = position(name)?;
            toxics.remove(position);
            proxy.set_toxics(toxics);
            return Ok(nothing());
        }
        _ => return Err(ApiError::NoPage),
    };
    proxy.set_toxics(toxics);
    Ok(ok(&toxic.json()))
}

/// What each toxic has done: the number of connections and bytes.
fn effects(proxies: &BTreeMap<String, Proxy>) -> Value {
    let of_proxy = |proxy: &Proxy| -> Value {
        let toxics = proxy.toxics();
        let of_toxic = |toxic: &Toxic| {
            let connections = toxic.effects.connections.load(Ordering::Relaxed);
            let bytes = toxic.effects.bytes.load(Ordering::Relaxed);
            (toxic.name.to_string(), json!({ "connections": connections, "bytes": bytes }))
        };
        toxics.iter().map(of_toxic).collect::<Map<_, _>>().into()
    };
    proxies
        .iter()
        .map(|(name, proxy)| (name.clone(), of_proxy(proxy)))
        .collect::<Map<_, _>>()
        .into()
}

/// The metrics of a server without proxies: only names, types and descriptions.
pub fn initial_metrics() -> String {
    metrics(&BTreeMap::new()).into_text()
}

fn metrics(proxies: &BTreeMap<String, Proxy>) -> MetricsText {
    let mut text = MetricsText::default();
    let mut family = |name: &str, help: &str, count: fn(&Effects) -> &AtomicU64| {
        text.family(name, "counter", help);
        for (proxy, state) in proxies {
            for toxic in state.toxics().iter() {
                let count = count(&toxic.effects).load(Ordering::Relaxed);
                text.sample(name, &[("proxy", proxy), ("toxic", &toxic.name)], count);
            }
        }
    };
    family(
        "quorate_chaos_toxic_connections_total",
        "Connections that a toxic has affected.",
        |effects| &effects.connections,
    );
    family("quorate_chaos_toxic_bytes_total", "Bytes that a toxic has affected.", |effects| {
        &effects.bytes
    });
    text
}

#[cfg(test)]
mod tests {
    use super::Proxies;
    use http::Request;
    use serde_json::{Value, json};

    #[tokio::test]
    async fn null_keeps_the_default_of_every_field() {
        let proxies = Proxies::new(1);
        let send_request = async |path: &str, body: Value| -> Value {
            let request = Request::post(path).body(body.to_string().into()).expect("valid");
            let response = proxies.respond(&request).await.expect("no error");
            serde_json::from_slice(response.body()).expect("JSON")
        };
        let proxy = json!({ "name": "a", "upstream": "127.0.0.1:1", "listen": null, "enabled": null, "toxics": null });
        let created = send_request("/proxies", proxy.clone()).await;
        assert_eq!(created["enabled"], true);
        let toxic = json!({
            "type": "latency", "name": null, "stream": null, "toxicity": null, "contains": null,
            "start_after": null, "duration": null, "attributes": { "latency": 5, "jitter": null },
        });
        let toxic = send_request("/proxies/a/toxics", toxic).await;
        assert_eq!(
            (&toxic["name"], &toxic["toxicity"]),
            (&json!("latency_downstream"), &json!(1.0))
        );
        let change = json!({ "toxicity": null, "attributes": { "latency": null, "jitter": 2 } });
        let changed = send_request("/proxies/a/toxics/latency_downstream", change).await;
        assert_eq!(changed["attributes"], json!({ "latency": 5, "jitter": 2 }));
        let change = json!({ "enabled": null, "listen": null, "upstream": null });
        assert_eq!(send_request("/proxies/a", change).await["enabled"], true);
        assert_eq!(send_request("/populate", json!([proxy])).await["proxies"][0]["name"], "a");
    }
}
