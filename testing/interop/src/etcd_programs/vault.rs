//! Two Vault servers: one is active, the other one takes over when it is killed.

use super::stage::{Stage, check, write};
use crate::process::output;
use quorate_processes::{Process, free_address};
use std::path::Path;
use std::process::Command;

/// A server, and how to reach it.
struct Server {
    _process: Process,
    url: String,
}

pub fn run(stage: &mut Stage<'_>, programs: &Path) -> Result<(), String> {
    let program = programs.join("vault");
    let vault = |server: &Server, token: &str, line: &str| {
        let mut command = Command::new(&program);
        output(
            command.args(line.split(' ')).env("VAULT_ADDR", &server.url).env("VAULT_TOKEN", token),
        )
    };
    let active = start(stage, &program, "first")?;
    let initialized = check("Vault initializes its storage", || {
        vault(&active, "", "operator init -key-shares=1 -key-threshold=1 -format=json")
    })?;
    let secrets: serde_json::Value = serde_json::from_str(&initialized)
        .map_err(|source| format!("`vault operator init`: {source}"))?;
    let text = |value: &serde_json::Value| {
        value.as_str().map(str::to_owned).ok_or("Vault returned no key")
    };
    let key = text(&secrets["unseal_keys_b64"][0])?;
    let token = text(&secrets["root_token"])?;
    let unseal = format!("operator unseal {key}");
    check("it is unsealed", || vault(&active, "", &unseal))?;
    check("and enables a secrets engine", || vault(&active, &token, "secrets enable -path=kv kv"))?;
    let write = |server: &Server, name: &str| {
        vault(server, &token, &format!("kv put kv/{name} word={name}"))
    };
    let read = |server: &Server, name: &str| {
        let found = vault(server, &token, &format!("kv get -field=word kv/{name}"))?;
        if found == name { Ok(()) } else { Err(format!("the secret {name} is {found:?}")) }
    };
    write(&active, "one")?;
    check("it reads a secret that it wrote", || read(&active, "one"))?;
    let standby = start(stage, &program, "second")?;
    check("a second server is unsealed, too", || vault(&standby, "", &unseal))?;
    stage.kill_leader()?;
    check("it writes another secret", || write(&active, "two"))?;
    drop(active);
    check("the second server takes over when the first is killed", || write(&standby, "three"))?;
    stage.restart()?;
    check("all secrets are there", || {
        ["one", "two", "three"].iter().try_for_each(|name| read(&standby, name))
    })
}

fn start(stage: &Stage<'_>, program: &Path, name: &str) -> Result<Server, String> {
    let addresses = [free_address(), free_address()];
    let config = serde_json::json!({
        "storage": {"etcd": {"address": stage.urls().join(","), "etcd_api": "v3", "ha_enabled": "true"}},
        "listener": {"tcp": {"address": addresses[0], "tls_disable": true}},
        "api_addr": format!("http://{}", addresses[0]),
        "cluster_addr": format!("https://{}", addresses[1]),
        "disable_mlock": true,
    });
    let config = write(&stage.dir.join(format!("{name}.json")), &config.to_string())?;
    let process = stage.start(name, Command::new(program).args(["server", "-config", &config]));
    Ok(Server { _process: process, url: format!("http://{}", addresses[0]) })
}
