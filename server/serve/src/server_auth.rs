//! Authentication options, as flags and in a file. Names and meanings are etcd's, where etcd has
//! them.

use quorate_api::{AuthOptions, InitialRoot};
use quorate_command::args::Period;
use quorate_command::failure::Failure;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// On the command line or in the file.
#[derive(clap::Args, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case")]
#[command(next_help_heading = "Users")]
pub(crate) struct ServerAuthArgs {
    /// Turn on access control before serving any client. If there is no user root, create it with
    /// the password in this file [default: access control is off until `quorate user enable`]
    #[arg(long, value_name = "FILE")]
    initial_root_password_file: Option<PathBuf>,
    /// Listen for clients beyond loopback without access control or client certificates: anyone who
    /// can reach these ports has full access
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    trust_client_network: Option<bool>,
    /// Type of tokens for logged-in users: `simple`, or
    /// `jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m` [default: simple]
    #[arg(long, value_name = "KIND")]
    auth_token: Option<String>,
    /// A simple token expires after this time without use [default: 5m]
    #[arg(long, value_name = "TIME")]
    auth_token_ttl: Option<Period<1000>>,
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
        let ttl = self.auth_token_ttl.map_or(usual.token_ttl, |Period(time)| time);
        let cost = self.bcrypt_cost.unwrap_or(usual.bcrypt_cost);
        AuthOptions::new(self.auth_token.as_deref().unwrap_or("simple"), ttl, cost)
            .map_err(|wrong| Failure::new(format!("--auth-token, --bcrypt-cost: {wrong}")))
    }

    /// The user that the node must create, if any. Reads the password.
    ///
    /// # Errors
    /// A [`Failure`] that names the flag.
    pub(crate) fn initial_root(
        &self,
        options: &AuthOptions,
    ) -> Result<Option<InitialRoot>, Failure> {
        let Some(path) = self.secret() else { return Ok(None) };
        let failed = |error: &dyn std::fmt::Display| {
            Failure::new(format!("--initial-root-password-file: {}: {error}", path.display()))
        };
        let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
        let root = InitialRoot::new(text.trim_end_matches(['\r', '\n']), options.bcrypt_cost);
        root.map(Some).map_err(|error| failed(&error))
    }

    pub(crate) fn trusts_client_network(&self) -> bool {
        self.trust_client_network.unwrap_or_default()
    }

    /// The file that only the node may read.
    pub(crate) fn secret(&self) -> Option<&Path> {
        self.initial_root_password_file.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::ServerAuthArgs;
    use std::time::Duration;

    #[test]
    fn what_was_given_counts() {
        let args = ServerAuthArgs {
            auth_token_ttl: "7".parse().ok(),
            bcrypt_cost: Some(4),
            ..Default::default()
        };
        let options = args.options().expect("both are in bounds");
        assert_eq!((options.token_ttl, options.bcrypt_cost), (Duration::from_secs(7), 4));
        let wrong = ServerAuthArgs { auth_token: Some("other".to_owned()), ..Default::default() };
        assert!(wrong.options().is_err());
    }

    #[test]
    fn a_password_file_has_one_line() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let initial_root_password_file = Some(file.path().to_owned());
        let args = ServerAuthArgs {
            initial_root_password_file,
            bcrypt_cost: Some(4),
            ..Default::default()
        };
        let is_valid = |text: &str| {
            std::fs::write(file.path(), text).expect("written");
            args.initial_root(&args.options().expect("valid")).is_ok_and(|root| root.is_some())
        };
        assert_eq!(
            ["a", "a b\r\n", "", "\n", "a\nb", &"a".repeat(73)].map(is_valid),
            [true, true, false, false, false, false]
        );
    }
}
