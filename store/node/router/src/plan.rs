//! Selects how a command or a transaction is executed. This depends only on its keys and on the
//! shards.

use crate::context::unexpected;
use crate::fan_out::{self, Scope};
use crate::leaderboard_commands::may_continue;
use crate::shard_map::ShardMap;
use quorate_redis_data::{Command, ShardResponse, Spread, Watched};
use quorate_resp::Reply;
use quorate_types::{ShardSet, bug};

/// How commands take effect at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Plan {
    /// This shard has all declared keys.
    Single(usize),
    /// Each shard can read its keys by itself.
    Read,
    /// Each shard can execute its commands by itself, with two-phase commit.
    Commit,
    /// A command needs the values of several shards at once.
    Optimistic,
}

/// The shard that executes these commands without any help, if there is one.
pub(crate) fn only_shard(shards: ShardMap, commands: &[Command]) -> Option<usize> {
    // The players of a leaderboard can be in several sorted sets, even in an unsharded keyspace.
    if commands.iter().any(|command| may_continue(command, shards.is_sharded)) {
        return None;
    }

    let is_plain = |command: &Command| !command.runs_script();
    if !shards.is_sharded
        || shards.have_leaders && shards.numbers == ShardSet::ONE && commands.iter().all(is_plain)
    {
        return Some(0);
    }

    // With shards, several commands need a pipeline.
    let [command] = commands else { return None };
    let key = command
        .keys()
        .next()
        .filter(|_| !command.runs_script() && !needs_dry_run(shards, command))?;
    fan_out::refusal(shards, command).is_none().then(|| shards.of(key))
}

/// Whether only a dry run can find the shards of a command that is no script.
fn needs_dry_run(shards: ShardMap, command: &Command) -> bool {
    shards.have_leaders && shards.numbers != ShardSet::ONE && command.may_reach_other_slots()
}

/// The plan for a command of a pipeline, if it must run alone: after all earlier commands, and
/// before all later ones.
pub(crate) fn alone(shards: ShardMap, command: &Command) -> Option<Plan> {
    if !shards.is_sharded || !shards.have_leaders {
        return None;
    }
    match Scope::of(command) {
        Scope::AllShardsAtOnce => {
            bug!(FLUSH_FANNED_OUT, return None);
            Some(Plan::Commit)
        }
        // Whatever keys it uses, it has not declared them.
        Scope::AnyShard if command.runs_script() => Some(Plan::Single(0)),
        Scope::Keys if !shards.are_together(command.keys()) || needs_dry_run(shards, command) => {
            Some(across(shards, &[], std::slice::from_ref(command)))
        }
        _ => None,
    }
}

/// The plan for `MULTI`.
///
/// # Errors
/// The error reply for the client, if no plan can execute the transaction.
pub(crate) fn transaction(
    shards: ShardMap,
    watched: &[Watched],
    commands: &[Command],
) -> Result<Plan, Reply> {
    if commands.iter().any(|command| declared_leaderboard(shards, command).is_some()) {
        return Err(Reply::error("ERR a leaderboard with SHARDS must be created outside of MULTI"));
    }
    if !shards.is_sharded {
        return Ok(Plan::Single(0));
    }
    if let Some(refusal) =
        commands.iter().find_map(|command| fan_out::computed_keys_refusal(shards, command))
    {
        return Err(refusal);
    }

    let keys =
        watched.iter().map(|watched| &watched.key).chain(commands.iter().flat_map(Command::keys));
    let needs_all = |command: &&Command| {
        !matches!(Scope::in_transaction(command), Scope::Keys | Scope::AnyShard)
    };
    let of_all = commands.iter().find(needs_all);
    if of_all.is_none()
        && shards.are_together(keys)
        && !commands.iter().any(|command| needs_dry_run(shards, command))
    {
        return Ok(Plan::Single(first_shard(shards, watched, commands)));
    }

    // Only shards with leaders can commit a transaction together.
    let plan = across(shards, watched, commands);
    let name = of_all.map(|command| command.spec().name.to_uppercase());
    match name {
        None if shards.have_leaders => Ok(plan),
        None => Err(fan_out::cross_slot()),
        Some(name) if !shards.have_leaders => Err(Reply::error(format!(
            "ERR '{name}' concerns all shards of this keyspace: use it outside of MULTI (docs/reference/limits.md)"
        ))),
        Some(name) if plan == Plan::Optimistic => Err(Reply::error(format!(
            "ERR '{name}' concerns all shards of this keyspace: it cannot be in one MULTI with a script, or with a \
             command that combines keys of several shards (docs/reference/limits.md)"
        ))),
        Some(_) => Ok(plan),
    }
}

/// The plan for commands that use several shards.
fn across(shards: ShardMap, watched: &[Watched], commands: &[Command]) -> Plan {
    let can_split = |command: &Command| {
        !command.runs_script()
            && !needs_dry_run(shards, command)
            && (fan_out::treats_keys_alone(command) || shards.are_together(command.keys()))
    };
    // Only keys have versions, which prove that all shards were read at one moment.
    let reads_keys =
        |command: &Command| command.spec().is_read() && command.keys().next().is_some();

    if !commands.iter().all(can_split) {
        Plan::Optimistic
    } else if watched.is_empty() && commands.iter().all(reads_keys) {
        Plan::Read
    } else {
        Plan::Commit
    }
}

/// The shard of the first key, or shard 0 if there is none.
pub(crate) fn first_shard(shards: ShardMap, watched: &[Watched], commands: &[Command]) -> usize {
    let mut keys =
        commands.iter().flat_map(Command::keys).chain(watched.iter().map(|watched| &watched.key));
    keys.next().map_or(0, |key| shards.of(key))
}

/// The shards of the leaderboard that a command declares, if it has some.
pub(crate) fn declared_leaderboard(shards: ShardMap, command: &Command) -> Option<Spread> {
    let arguments = (command.spec().name == "lb.create").then(|| command.arguments())?;
    Spread::declared(&arguments[1], &arguments[2..], shards.is_sharded && shards.have_leaders)
}

/// The keys and versions in the response to `WATCH`.
pub(crate) fn watched(response: ShardResponse) -> Vec<Watched> {
    let ShardResponse::Watching(watched) = response else { unexpected(&response) };
    watched
}
