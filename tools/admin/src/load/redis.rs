//! Loads Redis data into the keyspaces that have its databases.

use super::pages::Files;
use super::redis_port::{Cluster, RedisPort};
use super::report::{Changes, Report};
use super::{commands, jobs};
use quorate_command::failure::Failure;

/// Without a cluster that runs jobs, the keys are written with commands, and `report` says that
/// they were not compared.
pub(crate) async fn load(
    port: &RedisPort<'_>,
    cluster: Option<&Cluster>,
    source: &str,
    mut files: Files<'_>,
    report: &mut Report,
) -> Result<(), Failure> {
    let Some(cluster) = cluster else {
        port.check_empty(files.values).await?;
        return commands::write(port, files.values, report).await;
    };
    let plans = cluster.plans(source, files.values)?.into_iter().map(|(_, plan)| plan).collect();
    port.check_empty(files.values).await?;
    let done = jobs::run(&cluster.api, plans, &mut files, crate::job::interrupted()).await?;
    report.changes = Some(Changes::of(&done));
    Ok(())
}
