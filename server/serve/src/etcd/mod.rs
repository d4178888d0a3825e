//! `quorate etcd`: starts a node with etcd's command line.
//!
//! Scripts, unit files and container images use etcd's flags and variables. Each flag is translated
//! to one of `quorate serve`, accepted without effect, or rejected with an alternative (see the
//! module `flags`). An unknown flag is an error, as in etcd.

mod file;
mod flags;
mod translate;

use crate::node;
use clap::{Args as _, FromArgMatches};
use flags::{Effect, FLAGS};
use quorate_command::failure::Failure;
use std::collections::BTreeMap;
use std::fmt::Write;

/// The width of a terminal.
const LINE_LEN: usize = 80;

/// Run one node with etcd's flags and environment variables.
#[derive(clap::Args, Debug)]
#[command(disable_version_flag = true, after_help = help())]
pub struct Args {
    /// etcd's flags, with one or two dashes
    #[arg(value_name = "ETCD-FLAGS", trailing_var_arg = true, allow_hyphen_values = true)]
    flags: Vec<String>,
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        let environment: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        let translated =
            translate::translate(&self.flags, &environment, read).map_err(Failure::Usage)?;
        if translated.wants_version {
            println!("{}", version());
            return Ok(());
        }
        for note in &translated.notes {
            eprintln!("quorate etcd: {note}");
        }
        // etcd starts without protection of its ports, and so do the scripts that start it. The
        // node logs warnings. Web pages may use etcd, too.
        let mut arguments = translated.serve;
        arguments.extend(["--trust-peer-network", "--trust-client-network"].map(str::to_owned));
        for list in ["--cors", "--host-whitelist"] {
            if !arguments.iter().any(|argument| argument == list) {
                arguments.extend([list.to_owned(), "*".to_owned()]);
            }
        }
        let command = node::Args::augment_args(clap::Command::new("serve").no_binary_name(true));
        let matches = command
            .try_get_matches_from(arguments)
            .map_err(|error| Failure::Usage(error.to_string().trim_end().to_owned()))?;
        let args = node::Args::from_arg_matches(&matches)
            .map_err(|error| Failure::Usage(error.to_string()))?;
        args.serve(Vec::new())
    }
}

fn read(path: &str) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| error.to_string())
}

/// Scripts look for the first line.
fn version() -> String {
    format!(
        "etcd Version: {}\nQuorate Version: {}\nOS/Arch: {}/{}",
        quorate_api::COMPATIBILITY_VERSION,
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
        std::env::consts::ARCH
    )
}

fn help() -> String {
    let mut text = "Examples:
  quorate etcd --name n1 --data-dir /var/lib/etcd \\
      --listen-client-urls http://10.0.0.1:2379 \\
      --advertise-client-urls http://10.0.0.1:2379
  ETCD_NAME=n1 ETCD_DATA_DIR=/var/lib/etcd quorate etcd
  ln -s $(command -v quorate) etcd   # then: etcd --version

You can set each flag --a-b with the variable ETCD_A_B instead. Without certificates, protect the peer port with a secret in QUORATE_PEER_SECRET_FILE. The other variables of `quorate serve` have no effect here.

Supported:
"
    .to_owned();
    list(&mut text, |effect| match effect {
        Effect::Own | Effect::Serve(_) => Some("as in etcd".to_owned()),
        Effect::Only(only, why) => Some(format!("only {only:?} ({why})")),
        Effect::Nothing(_) | Effect::Refused(_) => None,
    });
    text.push_str("\nAccepted, but without effect:\n");
    list(
        &mut text,
        |effect| if let Effect::Nothing(why) = effect { Some(why.to_owned()) } else { None },
    );
    text.push_str("\nNot supported:\n");
    list(
        &mut text,
        |effect| if let Effect::Refused(why) = effect { Some(why.to_owned()) } else { None },
    );
    text
}

/// Adds the flags for which `describe` returns a description, grouped by it.
fn list(text: &mut String, describe: impl Fn(Effect) -> Option<String>) {
    let mut groups: Vec<(String, Vec<&str>)> = Vec::new();
    for flag in FLAGS.iter() {
        let Some(description) = describe(flag.effect) else { continue };
        match groups.iter_mut().find(|(known, _)| *known == description) {
            Some((_, names)) => names.push(flag.name),
            None => groups.push((description, vec![flag.name])),
        }
    }
    for (description, names) in groups {
        let _ = write!(text, "  {description}:");
        let mut len = LINE_LEN;
        for name in names {
            len += name.len() + 3;
            if len > LINE_LEN {
                text.push_str("\n     ");
                len = name.len() + 8;
            }
            let _ = write!(text, " --{name}");
        }
        text.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::flags::{Effect, FLAGS};
    use crate::node;
    use clap::Args as _;

    #[test]
    fn what_is_translated_exists() {
        let serve = node::Args::augment_args(clap::Command::new("serve"));
        let known =
            |name: &str| serve.get_arguments().any(|argument| argument.get_long() == Some(name));
        for flag in FLAGS.iter() {
            if let Effect::Serve(own) = flag.effect {
                let own = own.unwrap_or(flag.name);
                assert!(known(own), "serve has no --{own}");
            }
        }
        for own in [
            "name",
            "data-dir",
            "listen-client",
            "listen-peer",
            "cluster",
            "cluster-token",
            "advertise-client",
            "cluster-state",
            "listen-client-http",
            "listen-metrics",
            "log-output",
            "slow-request",
            "max-txn-ops",
        ] {
            assert!(known(own), "serve has no --{own}");
        }
    }

    #[test]
    fn no_flag_stands_twice() {
        for (position, flag) in FLAGS.iter().enumerate() {
            assert!(FLAGS[..position].iter().all(|other| other.name != flag.name), "{}", flag.name);
        }
    }
}
