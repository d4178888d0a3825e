//! What all commands of `quorate backup` share.

use super::patience::Patience;
use crate::api::Api;
pub(super) use crate::load::failed;
use quorate_archive::driver::{Destination, Environment};
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_health::{Health, Kind};
use std::path::{Path, PathBuf};
use tokio::runtime::Runtime;

pub(super) struct Context {
    pub runtime: Runtime,
    pub api: Api,
    pub json: bool,
    pub patience: Patience,
}

impl Context {
    pub fn new(connection: &ConnectionArgs, json: bool) -> Result<Context, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Context { runtime, api: Api::new(connection)?, json, patience: Patience::for_outages() })
    }

    /// For a command that does not wait for the bucket.
    pub fn impatient(connection: &ConnectionArgs, json: bool) -> Result<Context, Failure> {
        Ok(Context { patience: Patience::none(), ..Context::new(connection, json)? })
    }

    pub fn print(&self, text: &str, json: &serde_json::Value) -> Result<(), Failure> {
        if self.json {
            return Ok(print_json(json)?);
        }
        println!("{text}");
        Ok(())
    }

    /// Why the backup is behind or fails, according to the nodes.
    pub fn problems(&self) -> Vec<String> {
        let findings = self
            .runtime
            .block_on(self.api.get::<Health>("/v1/health"))
            .into_iter()
            .flat_map(|health| health.findings);
        findings
            .filter(|finding| finding.kind == Kind::BackupBehind)
            .map(|finding| finding.problem)
            .collect()
    }
}

#[derive(clap::Args, Debug)]
pub(super) struct Access {
    /// File with the key that the backup is encrypted with, such as the output of
    /// `openssl rand -hex 32`
    #[arg(long = "encryption-key-file", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// URL of an S3 server other than Amazon's [default: $AWS_ENDPOINT_URL]
    #[arg(long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// Region of the bucket [default: $AWS_REGION, or us-east-1]
    #[arg(long, value_name = "NAME")]
    s3_region: Option<String>,
    /// File with private certificate authorities of the S3 server [default: $AWS_CA_BUNDLE]
    #[arg(long, value_name = "FILE")]
    s3_cacert: Option<PathBuf>,
}

pub(super) fn read_trimmed(path: &Path) -> Result<String, Failure> {
    let text = std::fs::read_to_string(path)
        .map_err(|source| Failure::File { path: path.to_owned(), source })?;
    Ok(text.trim().to_owned())
}

impl Access {
    /// It has no credentials: a bucket finds those of its process.
    pub fn destination(&self, url: &str) -> Result<Destination, Failure> {
        let key = self.key_file.as_deref().map(read_trimmed).transpose()?;
        let url = url.strip_prefix("file://").unwrap_or(url);
        if !url.contains("://") {
            let mut path = PathBuf::new();
            for part in std::path::absolute(url)?.components() {
                if part == std::path::Component::ParentDir {
                    _ = path.pop();
                } else {
                    path.push(part);
                }
            }
            return Ok(Destination {
                url: path.to_string_lossy().into_owned(),
                key,
                ..Destination::default()
            });
        }

        let environment = Environment::of_process();
        let ca_file = self.s3_cacert.clone().or(environment.ca_bundle);
        Ok(Destination {
            url: url.to_owned(),
            endpoint: self.s3_endpoint.clone().or(environment.endpoint),
            region: self.s3_region.clone().or(environment.region),
            authorities: ca_file.as_deref().map(read_trimmed).transpose()?,
            key,
            ..Destination::default()
        })
    }
}

#[derive(clap::Args, Debug)]
pub(super) struct Origin {
    /// Read the backup at s3://BUCKET/PATH or in a directory [default: that of the cluster, through
    /// a node]
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// The cluster to read, if copies of one have written to that path. The error lists them
    #[arg(long, value_name = "ID", requires = "from")]
    pub branch: Option<String>,
    #[command(flatten)]
    access: Access,
}

impl Origin {
    /// `None` for the backup of the cluster.
    pub fn destination(&self) -> Result<Option<Destination>, Failure> {
        let Access { key_file, s3_endpoint, s3_region, s3_cacert } = &self.access;
        if self.from.is_none()
            && (key_file.is_some()
                || s3_endpoint.is_some()
                || s3_region.is_some()
                || s3_cacert.is_some())
        {
            return Err(Failure::Usage(
                "--encryption-key-file and --s3-* need --from: the cluster has its own settings"
                    .to_owned(),
            ));
        }
        self.from.as_ref().map(|url| self.access.destination(url)).transpose()
    }
}
