//! Keeps a node without access control from serving other machines by mistake (ADR 86).
//!
//! **Invariant:** a node starts to serve a client port beyond loopback only if clients must log in
//! or present a certificate, or with `--trust-client-network`.

use quorate_command::failure::Failure;
use quorate_driver::{Freshness, Handle, NodeConfig, RequestOptions, is_exposed, without_client};
use std::time::Duration;

/// The pause after an attempt to read the users has failed, usually because there is no leader.
const PAUSE: Duration = Duration::from_millis(100);

const ADVICE: &str = "Turn on access control, with the same file on all members:
  openssl rand -hex 16 > root-password
  quorate serve --initial-root-password-file root-password …
or require client certificates with --trusted-ca-file, see docs/operating/tls.md.
If only trusted clients can reach that address, say so with --trust-client-network";

/// A client port that other machines can reach, and that no setting protects.
pub(crate) struct Exposure {
    address: String,
    is_trusted: bool,
}

impl Exposure {
    /// The first such port among addresses that need no client certificate.
    pub(crate) fn find<'a>(
        mut addresses: impl Iterator<Item = &'a str>,
        is_trusted: bool,
    ) -> Option<Exposure> {
        let address = addresses.find(|address| is_exposed(address))?.to_owned();
        Some(Exposure { address, is_trusted })
    }

    /// Refuses a new cluster before it has any data, because it cannot have users.
    pub(crate) fn check_before_start(&self, config: &NodeConfig) -> Result<(), Failure> {
        if !self.is_trusted && config.starts_new_cluster() { Err(self.refusal()) } else { Ok(()) }
    }

    /// Returns when the node may serve its ports. Fails if the cluster has no access control.
    pub(crate) async fn check_users(&self, node: &Handle) -> Result<(), Failure> {
        let address = self.address.as_str();
        let users = node.default_keyspace();
        let is_on = || users.local_view().auth().is_enabled();
        if is_on() {
            return Ok(());
        }
        if self.is_trusted {
            tracing::warn!(
                address,
                "the client port is not protected: until access control is on, anyone who can reach this address can read and write all data"
            );
            return Ok(());
        }

        // A node that joins or has crashed may only be behind.
        tracing::warn!(
            address,
            "clients have to wait until a leader confirms that access control is on; if it is off, set --initial-root-password-file or --trust-client-network"
        );
        let options = RequestOptions { require_leader: true, ..RequestOptions::default() };
        while !is_on() {
            match without_client(users.view(Freshness::Linearizable, options)).await {
                Ok(newest) if !newest.auth().is_enabled() => return Err(self.refusal()),
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
        Ok(())
    }

    fn refusal(&self) -> Failure {
        Failure::new(format!(
            "refusing to listen for clients on {}: access control is off, so anyone who can reach that address \
             could read and write all data.\n{ADVICE}",
            self.address
        ))
    }
}
