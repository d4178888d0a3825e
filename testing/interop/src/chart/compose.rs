//! Runs the services of the compose file, as `docker-compose` reads them.

use super::container::{Container, Image, volume};
use super::{items, strings, text};
use crate::etcd_programs::stage::{Stage, check};
use crate::process::output;
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// # Errors
/// If the file is invalid, or the health check does not tell whether a majority runs.
pub fn run(stage: &Stage<'_>, image: &Image, compose: &Path, file: &Path) -> Result<(), String> {
    let config =
        output(Command::new(compose).arg("--file").arg(file).args(["config", "--format=json"]))?;
    let config: Value = serde_json::from_str(&config).map_err(|error| error.to_string())?;
    let services = config["services"].as_object().ok_or("the compose file has no services")?;
    image.set_hosts(&services.keys().cloned().enumerate().collect::<Vec<_>>())?;
    let mut nodes = Vec::new();
    let mut health_checks = Vec::new();
    for (network, (name, service)) in services.iter().enumerate() {
        let variables = service["environment"].as_object().into_iter().flatten();
        let environment =
            variables.map(|(name, value)| (name.clone(), text(value).to_owned())).collect();
        let mut container = Container { network, environment, mounts: Vec::new() };
        for mount in items(&service["volumes"]) {
            let dir = volume(stage.dir.join("compose").join(text(&mount["source"])))?;
            container.mounts.push((dir, text(&mount["target"]).to_owned()));
        }
        let mut command = image.command(&container, &strings(&service["command"]));
        nodes.push(stage.start(&format!("compose-{name}"), &mut command));
        let test = strings(&service["healthcheck"]["test"]);
        let arguments =
            test.strip_prefix(&["CMD", "quorate"]).ok_or("the image has only `quorate`")?;
        health_checks.push(image.command(&container, arguments));
    }
    check("all services of the compose file are healthy", || {
        health_checks.iter_mut().try_for_each(|command| output(command).map(drop))
    })?;
    nodes.truncate(1);
    check("a service without a majority is unhealthy", || match output(&mut health_checks[0]) {
        Ok(_) => Err("it is healthy".to_owned()),
        Err(_) => Ok(()),
    })
}
