//! Reads the upstreams of a gateway's configuration file, so that programs and the gateway use the
//! same policies.

use crate::driver::caller::Caller;
use crate::{InvalidPolicy, Policy};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The part of the file that matters here.
#[derive(Deserialize)]
struct File {
    #[serde(default)]
    upstream: BTreeMap<String, Upstream>,
}

#[derive(Deserialize)]
struct Upstream {
    hosts: Vec<String>,
    #[serde(default)]
    policy: Policy,
}

/// Why a file has no usable settings for an upstream.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{0}")]
    Syntax(String),
    #[error("there is no upstream `{0}`")]
    Missing(String),
    #[error("upstream `{upstream}`: {source}")]
    Harmful { upstream: String, source: InvalidPolicy },
}

impl Caller {
    /// A caller for an upstream that is declared in the configuration file of a gateway. `text` is
    /// the content of the file. See [`Caller::new`] for `seed`.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn from_config(text: &str, upstream: &str, seed: u64) -> Result<Caller, ConfigError> {
        let mut file: File =
            toml::from_str(text).map_err(|error| ConfigError::Syntax(error.to_string()))?;
        let found = file
            .upstream
            .remove(upstream)
            .ok_or_else(|| ConfigError::Missing(upstream.to_owned()))?;
        let hosts: Vec<Arc<str>> = found.hosts.into_iter().map(Arc::from).collect();
        let harmful = |source| ConfigError::Harmful { upstream: upstream.to_owned(), source };
        Caller::new(found.policy, &hosts, seed).map_err(harmful)
    }
}

#[cfg(test)]
mod tests {
    use crate::driver::caller::Caller;

    #[test]
    fn a_program_uses_the_file_of_the_gateway() {
        let text = r#"
            listen = "0.0.0.0:80"
            [upstream.orders]
            hosts = ["10.0.0.1:9000", "10.0.0.2:9000"]
            http2 = true
            policy = { timeout_ms = 2000, attempt_timeout_ms = 500, retry = false }
            [upstream.harmful]
            hosts = ["10.0.0.1:9000"]
            policy.attempt_timeout_ms = 0
            [[route]]
            upstream = "orders"
        "#;
        let check = |upstream, expect: Result<usize, &str>| {
            let caller = Caller::from_config(text, upstream, 1);
            let found = caller
                .map(|caller| caller.upstream().hosts().len())
                .map_err(|error| error.to_string());
            assert_eq!(found, expect.map_err(str::to_owned));
        };
        check("orders", Ok(2));
        check("other", Err("there is no upstream `other`"));
        check("harmful", Err("upstream `harmful`: `attempt_timeout_ms` must be at least 1"));
    }
}
