//! Authentication options, as flags and in a file. Names and meanings are etcd's.

use quorate_api::AuthOptions;
use quorate_command::failure::Failure;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// They have an effect once `AuthEnable` was called.
#[derive(clap::Args, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case")]
#[command(next_help_heading = "Users")]
pub(crate) struct ServerAuthArgs {
    /// Type of tokens for logged-in users: `simple`, or `jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m`
    /// [default: simple]
    #[arg(long, value_name = "KIND")]
    auth_token: Option<String>,
    /// A simple token expires after this time without use [default: 300]
    #[arg(long, value_name = "SECONDS")]
    auth_token_ttl: Option<u64>,
    /// Cost of hashing a password, from 4 to 31; each step doubles it [default: 10]
    #[arg(long, value_name = "COST")]
    bcrypt_cost: Option<u32>,
}

impl ServerAuthArgs {
    /// The front end's options. Reads the key files.
    ///
    /// # Errors
    /// A [`Failure`] that names the flag.
    pub(crate) fn options(&self) -> Result<AuthOptions, Failure> {
        let usual = AuthOptions::default();
        let ttl = self.auth_token_ttl.map_or(usual.token_ttl, Duration::from_secs);
        let cost = self.bcrypt_cost.unwrap_or(usual.bcrypt_cost);
        AuthOptions::new(self.auth_token.as_deref().unwrap_or("simple"), ttl, cost)
            .map_err(|wrong| Failure::new(format!("--auth-token, --bcrypt-cost: {wrong}")))
    }
}

#[cfg(test)]
mod tests {
    use super::ServerAuthArgs;
    use std::time::Duration;

    #[test]
    fn what_was_given_counts() {
        let args = ServerAuthArgs { auth_token_ttl: Some(7), bcrypt_cost: Some(4), ..Default::default() };
        let options = args.options().expect("both are in bounds");
        assert_eq!((options.token_ttl, options.bcrypt_cost), (Duration::from_secs(7), 4));
        let wrong = ServerAuthArgs { auth_token: Some("other".to_owned()), ..Default::default() };
        assert!(wrong.options().is_err());
    }
}
