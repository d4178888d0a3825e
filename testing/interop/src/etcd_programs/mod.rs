//! `cargo xtask compat etcd-programs`: runs programs that store their data in etcd, unmodified, on
//! three nodes.
//!
//! **Problem.** Kubernetes and Vault use more of etcd than the tests of its clients, and old
//! programs contain old clients. **Idea.** The real servers do their main jobs, even while nodes
//! crash. With `--system etcd`, they do the same on etcd, to see whose fault a failure is.
//! `docs/reference/etcd.md` lists the results.

mod coredns;
mod grpc;
pub mod kubernetes;
pub mod stage;
mod vault;

use crate::conda;
use crate::etcd::{self, Binaries, System};
use stage::Stage;
use std::path::{Path, PathBuf};
use xtask::binary;

pub const VAULT: &str = "vault=2.0.1";

struct Program {
    name: &'static str,
    /// Returns where it is installed.
    install: fn(&Path) -> Result<PathBuf, String>,
    run: fn(&mut Stage<'_>, &Path) -> Result<(), String>,
}

/// The first two run with `--smoke`. CoreDNS 1.8 and Kubernetes 1.23 contain etcd's client 3.5.0,
/// which sends no valid host name.
const PROGRAMS: [Program; 5] = [
    Program {
        name: "coredns",
        install: |root| conda::install(root, "coredns=1.8.4"),
        run: coredns::run,
    },
    Program { name: "grpc", install: grpc::install, run: grpc::run },
    Program {
        name: "kubernetes",
        install: |root| conda::install(root, kubernetes::PACKAGE),
        run: kubernetes::run,
    },
    Program {
        name: "kubernetes-1.23",
        install: |root| conda::install(root, "kubernetes=1.23.5"),
        run: kubernetes::run,
    },
    Program { name: "vault", install: |root| conda::install(root, VAULT), run: vault::run },
];
const SMOKE_LEN: usize = 2;

const USAGE: &str = "options:
  --binary FILE   test this binary instead of building one
  --system etcd   run the programs on etcd instead
  --smoke         run only coredns and grpc, and skip what cannot be installed
  NAME…           run only these: coredns, grpc, kubernetes, kubernetes-1.23, vault";

#[derive(Default)]
struct Options {
    binary: Option<PathBuf>,
    is_etcd: bool,
    is_smoke: bool,
    names: Vec<String>,
}

/// Runs the programs.
///
/// # Errors
/// If something could not be installed, or a program did not do its job.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let options = parse(arguments)?;
    let quorate = options.binary.map_or_else(|| binary::build(root), Ok)?;
    let (system, etcd) = if options.is_etcd {
        (System::Etcd, etcd::fetch(root)?)
    } else {
        (System::Quorate, PathBuf::new())
    };
    let binaries = Binaries { etcd, quorate };
    let programs = &PROGRAMS[..if options.is_smoke { SMOKE_LEN } else { PROGRAMS.len() }];
    for Program { name, install, run } in programs {
        if !options.names.is_empty() && !options.names.iter().any(|wanted| wanted == name) {
            continue;
        }
        println!("{name}");
        let place = match install(root) {
            Err(reason) if options.is_smoke => {
                quorate_processes::skip(format!("{name} cannot be installed: {reason}"));
                continue;
            }
            installed => installed?,
        };
        let mut stage =
            Stage::set(system, &binaries, root.join("target/etcd-programs").join(name))?;
        run(&mut stage, &place)
            .map_err(|error| format!("{name}: {error}\n{}", stage.complaints()))?;
    }
    Ok(())
}

fn parse(arguments: &[String]) -> Result<Options, String> {
    let mut options = Options::default();
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--binary" => options.binary = Some(arguments.next().ok_or(USAGE)?.into()),
            "--system" => options.is_etcd = arguments.next().ok_or(USAGE)? == "etcd",
            "--smoke" => options.is_smoke = true,
            name if PROGRAMS.iter().any(|program| program.name == name) => {
                options.names.push(name.to_owned());
            }
            _ => return Err(USAGE.to_owned()),
        }
    }
    Ok(options)
}
