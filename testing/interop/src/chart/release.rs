//! The life of a release, with the commands of `docs/operating/kubernetes.md`.

use super::NAMESPACE;
use super::kubelet::Kubelet;
use crate::etcd_programs::kubernetes::Client;
use crate::etcd_programs::stage::{check, retry, write};
use crate::network;
use crate::process::output;
use std::fs;
use std::path::Path;
use std::process::Command;

const WAIT: &str = "--wait --wait-for-jobs --timeout=4m";
const CARTS: &str = r#"{"name":"carts","level":"causal","data":"redis","select":1}"#;
const ORDERS: &str = r#"{"name":"orders","level":"linearizable"}"#;
const DELETE_VOLUMES: &str =
    "delete pvc -l app.kubernetes.io/instance=quorate,app.kubernetes.io/component=node";

/// The release `quorate`.
pub struct Release<'a> {
    pub client: &'a Client<'a>,
    pub kubelet: &'a Kubelet,
    pub helm: &'a Path,
    pub chart: &'a Path,
}

impl Release<'_> {
    /// # Errors
    /// The first step that fails.
    pub fn run(&self) -> Result<(), String> {
        self.install()?;
        self.upgrade()?;
        self.scale()?;
        self.replace_member()?;
        self.back_up()?;
        self.restore()?;
        self.uninstall()?;
        self.kubectl(DELETE_VOLUMES)?;
        let plain = "--set tls.enabled=false,auth.enabled=false,backup.enabled=false";
        self.helm(&format!("install quorate CHART {plain} {WAIT}"))?;
        self.helm("test quorate")?;
        println!("  a new cluster without TLS and access control passes `helm test`");
        self.uninstall()
    }

    fn install(&self) -> Result<(), String> {
        let values = format!(
            "--set backup.keep=2,networkPolicy.enabled=true --set-json keyspaces=[{CARTS}]"
        );
        self.helm(&format!("install quorate CHART {values} {WAIT}"))?;
        self.helm("test quorate")?;
        contains(
            &self.kubectl("get configmap quorate-founded -o jsonpath={.data.state}")?,
            "existing",
        )?;
        self.exec("kv put greeting hello")?;
        refused(self.exec("kv get greeting --password wrong"), "authentication failed")?;
        contains(&self.redis("SET name ann")?, "OK")?;
        contains(&self.redis("-n 1 SET cart apples")?, "OK")?;
        contains(&self.redis("CONFIG GET maxmemory")?, &(3_u64 << 29).to_string())?;
        println!(
            "  a cluster with TLS and access control passes `helm test`, and has made its first backup"
        );
        Ok(())
    }

    fn upgrade(&self) -> Result<(), String> {
        let secrets =
            || self.kubectl("get secret quorate-root quorate-peer quorate-ca -o jsonpath={..data}");
        let certificate = || self.kubelet.secret("quorate-tls", "tls.crt");
        let before = (secrets()?, certificate()?);
        self.change(&format!(
            "--set settings.slow-request=1000000 --set-json keyspaces=[{CARTS},{ORDERS}]"
        ))?;
        self.exec("keyspace create orders --level linearizable")?;
        self.exec("kv put order 1 --keyspace orders")?;
        let is_stable = before == (secrets()?, certificate()?);
        self.change("--set tls.extraNames={db.example}")?;
        if !is_stable || before.0 != secrets()? || before.1 == certificate()? {
            return Err(
                "secrets must stay the same, and the certificate must change with its names"
                    .to_owned(),
            );
        }
        println!("  a keyspace can be created, and an upgrade keeps the generated secrets");
        Ok(())
    }

    fn scale(&self) -> Result<(), String> {
        self.change("--set replicaCount=5")?;
        check("replicaCount=5 adds two voters", || self.has_voters(5))?;
        refused(self.change("--set replicaCount=3"), "quorate member remove quorate-4")?;
        let shrink = || self.change("--set replicaCount=3,cluster.membersRemoved=true");
        refused(shrink(), "quorate member remove quorate-3")?;
        for name in ["quorate-3", "quorate-4"] {
            check(&format!("{name} is removed"), || {
                self.exec(&format!("member remove {name} --yes"))
            })?;
        }
        check("replicaCount=3 is accepted only then", || {
            shrink().and_then(|_| self.has_voters(3))
        })?;
        refused(self.change("--set replicaCount=4"), "delete pvc data-quorate-3")
    }

    fn replace_member(&self) -> Result<(), String> {
        self.kubectl("delete pvc data-quorate-2 --wait=false")?;
        self.kubectl("delete pod quorate-2")?;
        // The causal keyspace may have lost writes, so the old id stays until an operator removes
        // it.
        retry(|| {
            let members = self.exec("member list")?;
            let old = members
                .split_whitespace()
                .find(|word| word.starts_with("quorate-2-lost"))
                .ok_or(members.clone())?;
            self.exec(&format!("member remove {old} --yes --accept-lost-data"))
        })?;
        check("a member that has lost its volume is replaced", || {
            contains(&self.kubelet.exec("quorate-2", "kv get greeting")?, "hello")?;
            self.has_voters(3)
        })?;
        self.uninstall()?;
        self.helm(&format!(
            "install quorate CHART --set backup.keep=2 --set-json keyspaces=[{CARTS},{ORDERS}] {WAIT}"
        ))?;
        check("the data is there after `helm uninstall` and `helm install`", || self.has_data())
    }

    fn back_up(&self) -> Result<(), String> {
        for name in ["monday", "tuesday"] {
            self.kubectl(&format!("create job --from=cronjob/quorate-backup {name}"))?;
            self.kubectl(&format!("wait --for=condition=complete job/{name} --timeout=2m"))?;
        }
        let entries = fs::read_dir(self.kubelet.volume("quorate-backups")?)
            .map_err(|error| error.to_string())?;
        let mut names: Vec<_> = entries.flatten().map(|entry| entry.file_name()).collect();
        names.sort();
        if names != ["monday", "tuesday"] {
            return Err(format!("the backups are {names:?}"));
        }
        println!("  the backup job saves all keyspaces, and deletes the oldest backup");
        Ok(())
    }

    fn restore(&self) -> Result<(), String> {
        self.exec("kv put greeting later")?;
        refused(self.change("--set restore.backup=tuesday"), "A restore creates a new cluster")?;
        self.uninstall()?;
        self.kubectl(DELETE_VOLUMES)?;
        let secrets =
            "tls.existingSecret=quorate-tls,auth.existingSecret=quorate-root,tls.verifyPeers=true";
        let values = format!(
            "--set restore.backup=tuesday,{secrets} --set-json keyspaces=[{CARTS},{ORDERS}]"
        );
        self.helm(&format!("install quorate CHART {values} {WAIT}"))?;
        self.helm(&format!("upgrade quorate CHART --reuse-values {WAIT}"))?;
        check(
            "a restored cluster has all keyspaces, with existing secrets and certificates for peers",
            || self.has_data().and_then(|()| self.has_voters(3)),
        )?;
        self.change("--set settings.log-level=info")?;
        check("it continues after a rolling restart", || self.has_data())
    }

    fn uninstall(&self) -> Result<(), String> {
        self.helm("uninstall quorate --wait")?;
        self.kubectl("wait --for=delete pod -l app.kubernetes.io/component=node --timeout=2m")
            .map(drop)
    }

    fn has_data(&self) -> Result<(), String> {
        contains(&self.exec("kv get greeting")?, "hello")?;
        contains(&self.exec("kv get order --keyspace orders")?, "1")?;
        contains(&self.redis("GET name")?, "ann")?;
        contains(&self.redis("-n 1 GET cart")?, "apples")
    }

    fn has_voters(&self, count: usize) -> Result<(), String> {
        let list = self.exec("member list")?;
        let is_complete =
            list.lines().count() == count + 1 && list.matches(" started ").count() == count;
        if is_complete { Ok(()) } else { Err(list) }
    }

    fn change(&self, values: &str) -> Result<String, String> {
        self.helm(&format!("upgrade quorate CHART --reuse-values {values} {WAIT}"))
    }

    fn helm(&self, line: &str) -> Result<String, String> {
        let mut helm = Command::new(self.helm);
        helm.env("HOME", &self.kubelet.dir).args([
            "--kubeconfig",
            &self.client.config,
            "-n",
            NAMESPACE,
        ]);
        output(helm.args(
            line.split(' ').map(|word| if word == "CHART" { self.chart } else { Path::new(word) }),
        ))
    }

    fn kubectl(&self, line: &str) -> Result<String, String> {
        self.client.run(&format!("-n {NAMESPACE} {line}"))
    }

    fn exec(&self, line: &str) -> Result<String, String> {
        self.kubelet.exec("quorate-0", line)
    }

    /// Sends a command to the second node, with what a user reads from the Secrets.
    fn redis(&self, line: &str) -> Result<String, String> {
        let authority = write(
            &self.kubelet.dir.join("ca.crt"),
            &self.kubelet.secret("quorate-tls", "ca.crt")?,
        )?;
        let mut redis = Command::new("redis-cli");
        redis.args(["-h", &network::address(1), "--tls", "--cacert", &authority, "--user", "root"]);
        output(
            redis
                .env("REDISCLI_AUTH", self.kubelet.secret("quorate-root", "root-password")?)
                .args(line.split(' ')),
        )
    }
}

fn contains(text: &str, part: &str) -> Result<(), String> {
    if text.contains(part) { Ok(()) } else { Err(format!("{part:?} is missing in: {text}")) }
}

fn refused(outcome: Result<String, String>, reason: &str) -> Result<(), String> {
    outcome.map_or_else(
        |error| contains(&error, reason),
        |_| Err(format!("this was not refused: {reason}")),
    )
}
