//! Toxics: the faults that a proxy injects, as the API describes them.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The direction that a toxic acts on.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Stream {
    /// From the client to the server.
    Upstream,
    /// From the server to the client.
    #[default]
    Downstream,
}

/// What a toxic does. Times are in milliseconds, unless the name says otherwise.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "type", content = "attributes", rename_all = "snake_case")]
pub(crate) enum Kind {
    /// Changes nothing, and counts the data.
    Noop {},
    /// Each chunk arrives later.
    Latency {
        #[serde(default)]
        latency: u64,
        #[serde(default)]
        jitter: u64,
    },
    /// At most `rate` KB per second pass. 0 lets nothing through.
    Bandwidth {
        #[serde(default)]
        rate: u64,
    },
    /// Nothing passes until the connection is this old.
    SlowOpen {
        #[serde(default)]
        delay: u64,
    },
    /// The end of the stream arrives later.
    SlowClose {
        #[serde(default)]
        delay: u64,
    },
    /// No data passes, and the connection is closed after this time without new data. 0 never
    /// closes it.
    Timeout {
        #[serde(default)]
        timeout: u64,
    },
    /// The connection is reset this long after the first data.
    ResetPeer {
        #[serde(default)]
        timeout: u64,
    },
    /// The data arrive in small chunks, with a pause of `delay` µs between them.
    Slicer {
        #[serde(default)]
        average_size: u64,
        #[serde(default)]
        size_variation: u64,
        #[serde(default)]
        delay: u64,
    },
    /// The connection is closed after this many bytes.
    LimitData {
        #[serde(default)]
        bytes: u64,
    },
    /// About one of `bytes` bytes has a wrong bit. Toxiproxy does not have this one.
    Corrupt {
        #[serde(default = "corrupted")]
        bytes: u64,
    },
}

fn corrupted() -> u64 {
    1_000
}

/// When a toxic acts, in milliseconds from its creation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Window {
    pub(crate) start_after: u64,
    /// Without it, the toxic acts until it is removed.
    pub(crate) duration: Option<u64>,
}

/// What a toxic has done. The proof that a fault was injected.
#[derive(Default, Debug)]
pub(crate) struct Effects {
    pub(crate) connections: AtomicU64,
    pub(crate) bytes: AtomicU64,
}

impl Effects {
    pub(crate) fn add(&self, is_new_connection: bool, bytes: usize) {
        self.connections.fetch_add(u64::from(is_new_connection), Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// A toxic of a proxy.
#[derive(Clone, Debug)]
pub(crate) struct Toxic {
    pub(crate) name: Arc<str>,
    pub(crate) stream: Stream,
    pub(crate) kind: Kind,
    /// In millionths: the share of the connections that it acts on.
    pub(crate) toxicity: u32,
    /// It acts only on data that contain this text.
    pub(crate) contains: Option<Arc<str>>,
    pub(crate) window: Option<Window>,
    /// Whether it acts now.
    pub(crate) is_active: bool,
    /// Changes whenever the toxic does.
    pub(crate) version: u64,
    pub(crate) effects: Arc<Effects>,
}

/// A toxic that acts on all connections.
pub(crate) const ALL: u32 = 1_000_000;

/// Why a toxic cannot be created or changed. The texts are those of Toxiproxy.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum ToxicError {
    #[error("bad request body: {0}")]
    Body(String),
    #[error("stream was invalid, can be either upstream or downstream")]
    Stream,
    #[error("invalid toxic type")]
    Type,
}

/// The largest value of an attribute: more than 30 years, or a terabyte.
const VALUE_MAX: u64 = 1_000_000_000_000;
/// The longest text that a toxic looks for.
const TEXT_LEN_MAX_BYTES: usize = 1 << 10;
const TYPES: [&str; 10] = [
    "noop",
    "latency",
    "bandwidth",
    "slow_open",
    "slow_close",
    "timeout",
    "reset_peer",
    "slicer",
    "limit_data",
    "corrupt",
];

impl Toxic {
    /// Reads a new toxic, as clients send it.
    ///
    /// # Errors
    /// [`ToxicError`].
    pub(crate) fn parse(body: &Value) -> Result<Toxic, ToxicError> {
        #[derive(Deserialize)]
        struct Sent {
            #[serde(default)]
            name: String,
            #[serde(default, rename = "type")]
            kind: String,
            #[serde(default)]
            stream: String,
            toxicity: Option<f64>,
            attributes: Option<Map<String, Value>>,
            #[serde(default)]
            contains: String,
            start_after: Option<u64>,
            duration: Option<u64>,
        }

        let sent = Sent::deserialize(body).map_err(|error| ToxicError::Body(error.to_string()))?;
        let (stream, stream_name) = match sent.stream.to_ascii_lowercase().as_str() {
            "upstream" => (Stream::Upstream, "upstream"),
            "downstream" | "" => (Stream::Downstream, "downstream"),
            _ => return Err(ToxicError::Stream),
        };
        if !TYPES.contains(&sent.kind.as_str()) {
            return Err(ToxicError::Type);
        }

        let name =
            if sent.name.is_empty() { format!("{}_{stream_name}", sent.kind) } else { sent.name };
        let kind = kind(&sent.kind, &sent.attributes.unwrap_or_default())?;
        if sent.contains.len() > TEXT_LEN_MAX_BYTES {
            return Err(ToxicError::Body(format!(
                "contains is longer than {TEXT_LEN_MAX_BYTES} bytes"
            )));
        }

        let start_after = sent.start_after.unwrap_or(0);
        if start_after.max(sent.duration.unwrap_or(0)) > VALUE_MAX {
            return Err(ToxicError::Body(format!("start_after or duration is above {VALUE_MAX}")));
        }
        let is_timed = start_after > 0 || sent.duration.is_some();

        Ok(Toxic {
            name: name.into(),
            stream,
            kind,
            toxicity: parts(sent.toxicity.unwrap_or(1.0)),
            contains: (!sent.contains.is_empty()).then(|| sent.contains.into()),
            window: is_timed.then_some(Window { start_after, duration: sent.duration }),
            is_active: start_after == 0,
            version: 0,
            effects: Arc::default(),
        })
    }

    /// The same toxic with other attributes or another toxicity. Attributes that are not named
    /// stay.
    ///
    /// # Errors
    /// [`ToxicError`].
    pub(crate) fn changed(&self, body: &Value) -> Result<Toxic, ToxicError> {
        let text = |error: serde_json::Error| ToxicError::Body(error.to_string());
        let Value::Object(old) = serde_json::to_value(&self.kind).map_err(text)? else {
            return Err(ToxicError::Type);
        };
        let mut attributes = old["attributes"].as_object().cloned().unwrap_or_default();
        if let Some(new) = body.get("attributes").and_then(Value::as_object) {
            attributes.extend(new.clone());
        }
        let kind = kind(old["type"].as_str().unwrap_or_default(), &attributes)?;
        let toxicity = body.get("toxicity").and_then(Value::as_f64).map_or(self.toxicity, parts);
        Ok(Toxic { kind, toxicity, version: self.version + 1, ..self.clone() })
    }

    /// As clients expect it.
    pub(crate) fn json(&self) -> Value {
        let mut value = serde_json::to_value(&self.kind).unwrap_or_default();
        value["name"] = (&*self.name).into();
        value["stream"] = serde_json::to_value(self.stream).unwrap_or_default();
        value["toxicity"] = (f64::from(self.toxicity) / f64::from(ALL)).into();
        // Clients of Toxiproxy do not know these.
        if let Some(text) = &self.contains {
            value["contains"] = (&**text).into();
        }
        if let Some(Window { start_after, duration }) = self.window {
            value["start_after"] = start_after.into();
            value["duration"] = duration.into();
            value["active"] = self.is_active.into();
        }
        value
    }
}

fn kind(name: &str, attributes: &Map<String, Value>) -> Result<Kind, ToxicError> {
    if let Some((name, _)) =
        attributes.iter().find(|(_, value)| value.as_u64().is_some_and(|value| value > VALUE_MAX))
    {
        return Err(ToxicError::Body(format!("{name} is above {VALUE_MAX}")));
    }
    let text = |error: serde_json::Error| ToxicError::Body(error.to_string());
    let kind =
        serde_json::from_value(json!({ "type": name, "attributes": attributes })).map_err(text)?;
    // A misspelled attribute would leave the default, which often does nothing.
    let known = serde_json::to_value::<&Kind>(&kind).map_err(text)?;
    let known = known["attributes"].as_object().into_iter().flat_map(Map::keys).map(String::as_str);
    let known: Vec<&str> = known.collect();
    if let Some(unknown) = attributes.keys().find(|name| !known.contains(&name.as_str())) {
        let others =
            if known.is_empty() { String::new() } else { format!(", only {}", known.join(", ")) };
        return Err(ToxicError::Body(format!("{name} has no attribute {unknown}{others}")));
    }
    Ok(kind)
}

fn parts(toxicity: f64) -> u32 {
    (toxicity.clamp(0.0, 1.0) * f64::from(ALL)).round() as u32
}

#[cfg(test)]
mod tests {
    use super::{Kind, TYPES, Toxic};
    use serde_json::json;

    #[test]
    fn a_toxic_has_the_defaults_of_toxiproxy() {
        let toxic = Toxic::parse(&json!({ "type": "latency", "attributes": { "latency": 5 } }))
            .expect("valid");
        let expect = json!({
            "name": "latency_downstream", "type": "latency", "stream": "downstream", "toxicity": 1.0,
            "attributes": { "latency": 5, "jitter": 0 },
        });
        assert_eq!(toxic.json(), expect);
        let changed = toxic
            .changed(&json!({ "attributes": { "jitter": 2 }, "toxicity": 0.5 }))
            .expect("valid");
        assert_eq!(changed.kind, Kind::Latency { latency: 5, jitter: 2 });
        assert_eq!(changed.toxicity, 500_000);
    }

    #[test]
    fn invalid_toxics_are_rejected_with_its_texts() {
        let check = |body, expect: &str| {
            let error = Toxic::parse(&body).expect_err("invalid").to_string();
            assert!(error.contains(expect), "{error}");
        };
        check(json!({ "type": "nonsense" }), "invalid toxic type");
        check(json!({ "type": "latency", "stream": "sideways" }), "stream was invalid");
        check(json!({ "type": "latency", "attributes": { "latency": "x" } }), "bad request body");
        let misspelled = json!({ "type": "latency", "attributes": { "latencyy": 5 } });
        check(misspelled, "latency has no attribute latencyy, only jitter, latency");
        check(json!([]), "bad request body");
    }

    #[test]
    fn every_type_can_be_created_without_attributes_and_changed() {
        assert!(TYPES.contains(&"noop"));
        for name in TYPES {
            let toxic = Toxic::parse(&json!({ "type": name })).expect(name);
            let json = toxic.changed(&json!({ "toxicity": 0.5 })).expect(name).json();
            assert!(json["type"] == name && json["attributes"].is_object(), "{json}");
        }
    }
}
