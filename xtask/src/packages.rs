//! Other programs that tests need: installs missing Debian packages.

use crate::steps;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The oldest major version of Node.js that the JavaScript client and the trials support.
const NODE_VERSION_MIN: u32 = 26;

/// A package, and how to check that it is installed.
struct Package {
    name: &'static str,
    sign: Sign,
}

enum Sign {
    /// This command line succeeds.
    Runs(&'static [&'static str]),
    /// This file exists.
    Exists(&'static str),
}

const PACKAGES: [Package; 21] = [
    Package { name: "valgrind", sign: Sign::Runs(&["valgrind", "--version"]) },
    Package { name: "strace", sign: Sign::Runs(&["strace", "-V"]) },
    Package { name: "faketime", sign: Sign::Runs(&["faketime", "--version"]) },
    Package { name: "etcd-client", sign: Sign::Runs(&["etcdctl", "version"]) },
    Package { name: "protobuf-compiler", sign: Sign::Runs(&["protoc", "--version"]) },
    Package {
        name: "libprotobuf-dev",
        sign: Sign::Exists("/usr/include/google/protobuf/struct.proto"),
    },
    Package { name: "python3-pip", sign: Sign::Runs(&["python3", "-m", "pip", "--version"]) },
    Package {
        name: "python3-venv",
        sign: Sign::Runs(&["python3", "-c", "import ensurepip, venv"]),
    },
    Package { name: "redis-server", sign: Sign::Runs(&["redis-server", "--version"]) },
    Package { name: "redis-tools", sign: Sign::Runs(&["redis-benchmark", "--version"]) },
    Package { name: "tcl", sign: Sign::Exists("/usr/bin/tclsh") },
    Package {
        name: "postgresql",
        sign: Sign::Runs(&["sh", "-c", "ls /usr/lib/postgresql/*/bin/pg_ctl"]),
    },
    Package { name: "curl", sign: Sign::Runs(&["curl", "--version"]) },
    Package { name: "openssl", sign: Sign::Runs(&["openssl", "version"]) },
    Package { name: "iproute2", sign: Sign::Runs(&["ip", "-V"]) },
    Package { name: "chromium", sign: Sign::Exists("/usr/bin/chromium") },
    Package { name: "ca-certificates", sign: Sign::Exists("/etc/ssl/certs/ca-certificates.crt") },
    Package { name: "dpkg-dev", sign: Sign::Exists("/usr/bin/dpkg-shlibdeps") },
    Package { name: "umoci", sign: Sign::Runs(&["umoci", "--version"]) },
    Package { name: "prometheus", sign: Sign::Runs(&["promtool", "--version"]) },
    Package { name: "nftables", sign: Sign::Runs(&["nft", "--version"]) },
];

impl Package {
    /// # Panics
    /// If it is not in the table.
    fn named(name: &str) -> &'static Package {
        PACKAGES
            .iter()
            .find(|package| package.name == name)
            .expect("the table has all packages that checks need")
    }

    fn is_there(&self) -> bool {
        match self.sign {
            Sign::Runs(line) => {
                let ran = Command::new(line[0]).args(&line[1..]).output();
                ran.is_ok_and(|output| output.status.success())
            }
            Sign::Exists(file) => Path::new(file).exists(),
        }
    }
}

/// Installs these packages if their programs are missing.
///
/// # Errors
/// The packages that could not be installed.
pub fn need(names: &[&str]) -> Result<(), String> {
    let missing = || {
        names.iter().copied().filter(|name| !Package::named(name).is_there()).collect::<Vec<_>>()
    };
    let wanted = missing();
    if wanted.is_empty() {
        return Ok(());
    }
    let installed = install(&wanted);
    let left = missing();
    if left.is_empty() {
        return Ok(());
    }
    let why = installed.err().unwrap_or_else(|| "it is installed but does not run".to_owned());
    let left = left.join(" ");
    Err(format!(
        "cannot install {left}: {why}. To install it yourself: sudo apt-get install {left}"
    ))
}

/// Installs optional packages. If that fails, prints the error, and the caller skips what needs
/// them.
pub fn offer(names: &[&str]) {
    if let Err(reason) = need(names) {
        println!("some checks are skipped: {reason}");
    }
}

/// Checks the version of Node.js. It installs nothing, because Debian's package is too old.
///
/// # Errors
/// If `node` is missing or too old.
pub fn need_node() -> Result<(), String> {
    let output = Command::new("node").arg("--version").output();
    let version = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let major =
        version.ok().and_then(|text| text.strip_prefix('v')?.split('.').next()?.parse().ok());

    if major.is_some_and(|major: u32| major >= NODE_VERSION_MIN) {
        return Ok(());
    }
    Err(format!("install Node.js {NODE_VERSION_MIN} or newer: see https://nodejs.org/en/download"))
}

fn install(names: &[&str]) -> Result<(), String> {
    let is_root = fs::read_dir("/root").is_ok();
    // A user without these rights continues without a password prompt.
    let (program, first): (&str, &[&str]) =
        if is_root { ("env", &[]) } else { ("sudo", &["-n", "env"]) };
    // Do not start services, because tests start their own servers.
    let quiet = ["RUNLEVEL=1", "DEBIAN_FRONTEND=noninteractive", "apt-get"];
    let install = [&["install", "-q", "-y", "--no-install-recommends"], names].concat();
    for arguments in [&["update", "-q"][..], &install] {
        steps::run(Command::new(program).args(first).args(quiet).args(arguments))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{PACKAGES, Sign};

    #[test]
    fn each_package_stands_once_and_has_a_sign() {
        for (at, package) in PACKAGES.iter().enumerate() {
            assert!(
                PACKAGES[..at].iter().all(|other| other.name != package.name),
                "{}",
                package.name
            );
            assert!(match package.sign {
                Sign::Runs(line) => !line.is_empty(),
                Sign::Exists(file) => file.starts_with('/'),
            });
        }
    }
}
