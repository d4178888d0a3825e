//! An experiment as its file declares it.

use super::syntax::{self, SyntaxError};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::time::Duration;

/// Without a time limit of its own, an activity gets this one.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why an experiment cannot run. Nothing was done.
#[derive(Debug, thiserror::Error)]
pub enum InvalidExperiment {
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    #[error(transparent)]
    Fields(#[from] serde_json::Error),
    #[error("`{0}` needs the environment variable {1}")]
    Variable(String, String),
    #[error("`{0}` refers to `{1}`, which is no activity")]
    Reference(String, String),
    #[error("`{0}` has no provider")]
    NoProvider(String),
    #[error("`{0}` calls Python: use a process or HTTP instead")]
    Python(String),
    #[error("a pause of `{0}` is no number of seconds")]
    Pause(String),
    #[error("`{0}` in the hypothesis has no tolerance")]
    NoTolerance(String),
    #[error("`{0}` is in a vault: set an environment variable from it, and use `type: env`")]
    Vault(String),
}

/// What to check, what to do, and what to undo.
#[derive(Clone, Debug, Deserialize)]
pub struct Experiment {
    pub title: String,
    pub description: String,
    #[serde(default)]
    configuration: Map<String, Value>,
    #[serde(default)]
    secrets: Map<String, Value>,
    #[serde(rename = "steady-state-hypothesis")]
    pub(crate) hypothesis: Option<Hypothesis>,
    pub(crate) method: Vec<Activity>,
    #[serde(default)]
    pub(crate) rollbacks: Vec<Activity>,
    #[serde(default)]
    pub(crate) runtime: Runtime,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Hypothesis {
    #[serde(default)]
    pub(crate) probes: Vec<Activity>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Activity {
    /// `action` or `probe`.
    #[serde(rename = "type", default)]
    pub(crate) kind: String,
    #[serde(default)]
    pub(crate) name: String,
    /// Repeats the activity of this name.
    #[serde(rename = "ref")]
    reference: Option<String>,
    #[serde(default)]
    pub(crate) background: bool,
    #[serde(default)]
    pub(crate) pauses: Pauses,
    pub(crate) tolerance: Option<Value>,
    pub(crate) provider: Option<Provider>,
}

/// In seconds. Text is allowed, too, because a setting of the configuration is text.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default)]
pub(crate) struct Pauses {
    before: Value,
    after: Value,
}

impl Pauses {
    /// The pauses before and after an activity. `None` if one is no number.
    pub(crate) fn durations(&self) -> Option<[Duration; 2]> {
        let read =
            |pause: &Value| if pause.is_null() { Some(Duration::ZERO) } else { seconds(pause) };
        Some([read(&self.before)?, read(&self.after)?])
    }
}

fn seconds(value: &Value) -> Option<Duration> {
    let seconds = value.as_f64().or_else(|| value.as_str()?.parse().ok());
    seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
}

#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(crate) enum Provider {
    Http(HttpRequest),
    Process { path: String, arguments: Option<Value>, timeout: Option<Value> },
    Python {},
}

#[derive(Clone, Default, Debug, Deserialize)]
pub(crate) struct HttpRequest {
    pub(crate) url: String,
    /// Without it, `GET`.
    pub(crate) method: Option<String>,
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, Value>,
    pub(crate) arguments: Option<Value>,
    pub(crate) timeout: Option<Value>,
    /// If it is false, the server may have any certificate.
    pub(crate) verify_tls: Option<bool>,
}

#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default)]
pub(crate) struct Runtime {
    pub(crate) hypothesis: Strategy,
}

#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default)]
pub(crate) struct Strategy {
    strategy: String,
    /// In seconds, for checks while the method runs.
    pub(crate) frequency: Option<f64>,
}

impl Strategy {
    pub(crate) fn checks_before(&self) -> bool {
        !matches!(self.strategy.as_str(), "after-method-only" | "during-method-only" | "skip")
    }

    pub(crate) fn checks_during(&self) -> bool {
        matches!(self.strategy.as_str(), "during-method-only" | "continuously")
    }

    pub(crate) fn checks_after(&self) -> bool {
        !matches!(self.strategy.as_str(), "before-method-only" | "during-method-only" | "skip")
    }
}

impl Experiment {
    /// Reads an experiment as JSON or YAML, replaces `${name}` with the values in `configuration`,
    /// and checks that every activity can run. `variable` returns an environment variable.
    ///
    /// # Errors
    /// The first mistake.
    pub fn parse(
        text: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Experiment, InvalidExperiment> {
        let mut value = syntax::read(text)?;
        let declared = Experiment::deserialize(&value)?;
        let mut values = BTreeMap::new();
        // Secrets are in groups. Settings of the same name win.
        let secrets = declared.secrets.values().filter_map(Value::as_object).flatten();
        for (name, setting) in secrets.chain(&declared.configuration) {
            values.insert(name.clone(), setting_value(name, setting, &variable)?);
        }
        for part in ["steady-state-hypothesis", "method", "rollbacks"] {
            value.get_mut(part).into_iter().for_each(|part| substitute(part, &values));
        }
        let mut experiment = Experiment::deserialize(&value)?;
        experiment.resolve()?;
        Ok(experiment)
    }

    /// Replaces references with their activities.
    fn resolve(&mut self) -> Result<(), InvalidExperiment> {
        let probes = self.hypothesis.iter().flat_map(|hypothesis| &hypothesis.probes);
        let all: Vec<Activity> =
            probes.chain(&self.method).chain(&self.rollbacks).cloned().collect();
        let probes = self.hypothesis.iter_mut().flat_map(|hypothesis| &mut hypothesis.probes);
        for activity in probes.chain(&mut self.method).chain(&mut self.rollbacks) {
            if let Some(name) = activity.reference.take() {
                let target =
                    all.iter().find(|other| other.name == name && other.provider.is_some());
                let unknown = || InvalidExperiment::Reference(activity.name.clone(), name.clone());
                *activity = target.ok_or_else(unknown)?.clone();
            }
            if activity.pauses.durations().is_none() {
                return Err(InvalidExperiment::Pause(activity.name.clone()));
            }
            match activity.provider {
                None => return Err(InvalidExperiment::NoProvider(activity.name.clone())),
                Some(Provider::Python {}) => {
                    return Err(InvalidExperiment::Python(activity.name.clone()));
                }
                Some(_) => {}
            }
        }
        let mut probes = self.hypothesis.iter().flat_map(|hypothesis| &hypothesis.probes);
        match probes.find(|probe| probe.tolerance.is_none()) {
            Some(probe) => Err(InvalidExperiment::NoTolerance(probe.name.clone())),
            None => Ok(()),
        }
    }
}

fn setting_value(
    name: &str,
    setting: &Value,
    variable: &impl Fn(&str) -> Option<String>,
) -> Result<String, InvalidExperiment> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match setting.get("type").and_then(Value::as_str) {
        Some("env") => {}
        Some("vault") => return Err(InvalidExperiment::Vault(name.to_owned())),
        _ => return Ok(text(setting)),
    }
    let key = setting.get("key").and_then(Value::as_str).unwrap_or_default();
    let value =
        variable(key).or_else(|| setting.get("default").filter(|value| !value.is_null()).map(text));
    value.ok_or_else(|| InvalidExperiment::Variable(name.to_owned(), key.to_owned()))
}

/// Replaces `${name}` in all strings. Unknown names stay.
fn substitute(value: &mut Value, values: &BTreeMap<String, String>) {
    match value {
        Value::String(text) if text.contains("${") => {
            for (name, value) in values {
                *text = text.replace(&format!("${{{name}}}"), value);
            }
        }
        Value::Array(all) => all.iter_mut().for_each(|value| substitute(value, values)),
        Value::Object(all) => all.values_mut().for_each(|value| substitute(value, values)),
        _ => {}
    }
}

/// The time limit of a provider: seconds, or one for connecting and one for reading.
pub(crate) fn timeout(declared: Option<&Value>) -> Duration {
    let declared = match declared {
        Some(Value::Array(all)) => all.iter().map(seconds).sum(),
        Some(other) => seconds(other),
        None => None,
    };
    declared.unwrap_or(TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::{Experiment, Provider, timeout};
    use serde_json::{Value, json};
    use std::time::Duration;

    fn parse(change: impl FnOnce(&mut Value)) -> Result<Experiment, String> {
        let probe = json!({
            "name": "up", "tolerance": 200, "provider": { "type": "http", "url": "http://${host}/x" },
        });
        let mut value = json!({
            "title": "t", "description": "d",
            "configuration": { "host": { "type": "env", "key": "HOST", "default": "a:1" } },
            "steady-state-hypothesis": { "title": "up", "probes": [probe] },
            "method": [{ "ref": "up" }],
        });
        change(&mut value);
        let variable = |key: &str| (key == "SET").then(|| "b:2".to_owned());
        Experiment::parse(&value.to_string(), variable).map_err(|error| error.to_string())
    }

    #[test]
    fn configuration_and_references_are_resolved() {
        let url = |experiment: &Experiment| match &experiment.method[0].provider {
            Some(Provider::Http(request)) => request.url.clone(),
            other => panic!("{other:?}"),
        };
        assert_eq!(url(&parse(|_| {}).expect("valid")), "http://a:1/x");
        let set =
            parse(|value| value["configuration"]["host"]["key"] = "SET".into()).expect("valid");
        assert_eq!(url(&set), "http://b:2/x");
    }

    #[test]
    fn secrets_are_settings_in_groups() {
        let experiment = parse(|value| {
            value["secrets"] = json!({ "db": { "password": "p", "host": "not this" }, "api": {
                "token": { "type": "env", "key": "SET" },
            } });
            value["method"][0] = json!({ "name": "x", "provider": {
                "type": "http", "url": "https://${host}/", "headers": { "a": "${password} ${token}" },
            } });
        });
        let Some(Provider::Http(request)) = &experiment.expect("valid").method[0].provider else {
            panic!()
        };
        assert_eq!((&*request.url, &request.headers["a"]), ("https://a:1/", &json!("p b:2")));
    }

    #[test]
    fn what_cannot_run_is_rejected_before_anything_is_done() {
        let check = |change: fn(&mut Value), expect: &str| {
            let error = parse(change).expect_err("invalid");
            assert!(error.contains(expect), "{error}");
        };
        check(
            |value| drop(value["configuration"]["host"]["default"].take()),
            "environment variable HOST",
        );
        check(|value| value["method"][0]["ref"] = "down".into(), "refers to `down`");
        check(|value| value["method"][0] = json!({ "name": "x" }), "`x` has no provider");
        check(
            |value| value["method"][0] = json!({ "name": "x", "provider": { "type": "python" } }),
            "calls Python",
        );
        check(
            |value| drop(value["steady-state-hypothesis"]["probes"][0]["tolerance"].take()),
            "no tolerance",
        );
        check(|value| value["method"] = json!({}), "expected a sequence");
        check(
            |value| value["secrets"] = json!({ "a": { "b": { "type": "vault", "path": "x" } } }),
            "`b` is in a vault",
        );
        check(
            |value| value["method"][0] = json!({ "name": "x", "pauses": { "after": "a" } }),
            "no number",
        );
    }

    #[test]
    fn time_limits_have_three_forms() {
        assert_eq!(timeout(Some(&json!(2))), Duration::from_secs(2));
        assert_eq!(timeout(Some(&json!([1, 2.5]))), Duration::from_millis(3500));
        assert_eq!(timeout(None), Duration::from_secs(30));
        assert_eq!(timeout(Some(&json!(-1))), Duration::from_secs(30));
    }
}
