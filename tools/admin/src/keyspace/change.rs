//! `quorate keyspace create`, `alter`, `delete` and `undelete`: one change each.

use super::flags::SettingFlags;
use super::impact::Impact;
use super::list::time_left;
use super::wait::Wait;
use super::{line, lines, name, refused, report};
use crate::api::{Api, repeated};
use crate::job;
use crate::time_text::rounded;
use quorate_command::args::duration;
use quorate_command::confirmation::Confirmation;
use quorate_command::failure::Failure;
use quorate_command::output::{counted, print_json};
use quorate_control::jobs::DELETED_KEPT_S;
use quorate_management::{
    Conversion, ConvertRequest, IncompatibleKeyInfo, KeyspaceInfo, KeyspacePhase,
};
use quorate_node::declaration::{
    ChangeRefusal, DATABASES_MAX, DEFAULT_KEYSPACE, Keyspace, Settings,
};
use serde_json::{Value, json};
use std::time::Duration;

/// Create a keyspace, and wait until every node that responds serves it
#[derive(clap::Args, Debug)]
#[command(mut_arg("level", |level| level.default_value("linearizable")))]
#[command(after_help = "Examples:
  quorate keyspace create orders
  quorate keyspace create carts --level causal --data redis --select 2

The database of --select must be empty. You can repeat the command.")]
pub struct Create {
    /// Name of the new keyspace
    #[arg(value_parser = name)]
    name: String,
    #[command(flatten)]
    settings: SettingFlags,
    /// Create it although homes or permissions still name it, such as those of a deleted keyspace
    #[arg(long)]
    keep_rights: bool,
}

impl Create {
    pub(super) async fn run(&self, api: &Api, json: bool) -> Result<(), Failure> {
        let existed = api.list().await?.keyspaces.iter().any(|keyspace| keyspace.name == self.name);
        let Settings(mut declaration) = self.settings.0.clone();
        declaration.insert("name".to_owned(), json!(self.name));
        let created = job::start(
            api.post(if self.keep_rights { "?keep_rights" } else { "" }, &declaration.into()),
        )
        .await?;
        let start = if existed { "already exists:" } else { "created" };
        report(&format!("{start} keyspace {}", created.declaration.line()), &created, json)
    }
}

/// Change settings of a keyspace while it serves clients
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate keyspace alter catalog --level linearizable --unset max-staleness
  quorate keyspace alter sessions --quota-bytes 2gb --eviction allkeys-lru
  quorate keyspace alter players --replicas 3
  quorate keyspace alter players --shards 2
  quorate keyspace alter carts --level causal --dry-run

The command asks before a change that weakens a guarantee, evicts keys, or adds shards.

For a stronger guarantee, the command waits until all members have confirmed it, and names the missing ones. Once it has succeeded, no node serves the weaker guarantee. You can interrupt and repeat it.

With --replicas, a linearizable keyspace with Redis data begins to split and to spread over the nodes. The limits of sharding then apply at once: see docs/reference/limits.md.

Some changes move all keys to new shards: another number of --shards, removing --replicas, adding it to a keyspace that is not linearizable, and a change between a level with a leader (linearizable, sequential) and one without (causal, eventual). The command first lists the keys and commands that the new declaration cannot serve, and asks. The cluster then runs a job: see `quorate job`. Clients keep working, and their requests wait for a moment at the end. The nodes need room for both copies, and keep the old one for a day.

--data and --select cannot change.")]
pub struct Alter {
    /// Name of the keyspace
    #[arg(value_parser = name)]
    name: String,
    #[command(flatten)]
    changes: Changes,
    /// Only print what would change, and what the new declaration cannot serve
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    wait: Wait,
}

/// How a declaration differs from an existing one.
#[derive(clap::Args, Debug)]
pub(super) struct Changes {
    #[command(flatten)]
    settings: SettingFlags,
    /// Reset settings to their defaults, such as read-only or max-staleness
    #[arg(long, value_name = "SETTING,...", value_delimiter = ',')]
    unset: Vec<String>,
    /// Continue without the keys that the new declaration cannot hold, such as lists in a causal
    /// keyspace
    #[arg(long)]
    pub leave_keys: bool,
}

impl Changes {
    /// With their names in a declaration. Null resets one.
    pub(super) fn settings(&self) -> Result<Settings, Failure> {
        let Settings(mut settings) = self.settings.0.clone();
        for setting in &self.unset {
            if settings
                .insert(setting.replace('-', "_"), Value::Null)
                .is_some_and(|value| !value.is_null())
            {
                return Err(Failure::Usage(format!(
                    "--{setting} and --unset {setting} contradict each other"
                )));
            }
        }
        Ok(Settings(settings))
    }
}

impl Alter {
    /// The command that only changes the number of shards.
    pub(super) fn of_shards(name: &str, count: u16, wait: Duration) -> Alter {
        let settings =
            SettingFlags(Settings([("shards".to_owned(), json!(count))].into_iter().collect()));
        Alter {
            name: name.to_owned(),
            changes: Changes { settings, unset: Vec::new(), leave_keys: false },
            dry_run: false,
            // No guarantee changes.
            confirmation: Confirmation { yes: true },
            wait: Wait::at_most(wait),
        }
    }

    pub(super) async fn run(&self, api: &Api, json: bool) -> Result<(), Failure> {
        let settings = self.changes.settings()?;
        if settings.0.is_empty() {
            return Err(Failure::Usage(
                "give at least one setting, such as --level, or --unset".to_owned(),
            ));
        }

        let list = api.list().await?;
        let was = list.named(&self.name).map_err(refused)?;
        let path = format!("/v1/keyspaces/{}/convert?id={}", was.name, was.id);
        let mut request =
            ConvertRequest { settings, leave_keys: self.changes.leave_keys, dry_run: true };
        let plan: Conversion = api.send(&path, Some(&json!(request))).await?;
        let risks = Impact::fetch(api).await.risks(&was.declaration, &plan.declaration);
        let effect = [&[describe(was, &plan)], &risks[..]].concat().join("\n");

        if self.dry_run && json {
            let mut plan = json!(plan);
            plan["risks"] = json!(risks);
            return Ok(print_json(&plan)?);
        }
        if self.dry_run {
            println!("{effect}");
            return Ok(());
        }

        self.confirm(&plan, &effect, !risks.is_empty())?;
        if !plan.moves_keys {
            let now =
                self.wait.for_all(api, api.alter(was, &json!(request.settings)).await?).await?;
            return match lines(&was.declaration, &now.declaration) {
                same if same.is_empty() => report(
                    &format!("keyspace {} already has these settings", self.name),
                    &now,
                    json,
                ),
                lines => report(&format!("altered keyspace {}{lines}", self.name), &now, json),
            };
        }

        request.dry_run = false;
        let started: Conversion = job::start(api.send(&path, Some(&json!(request)))).await?;
        let started = started.job.ok_or_else(|| refused(ChangeRefusal::Overtaken))?;
        let done = job::follow(api, started, self.wait.limit()).await?;

        let list = repeated(async || api.list().await).await?;
        let mut now = list.named(&self.name).map_err(refused)?.clone();
        // Members that are behind cannot serve the old data.
        now.awaited.clear();
        let text = format!(
            "converted keyspace {}: {}\nThe old data stays for a day. To free its memory now: quorate keyspace delete {} \
             --id {} --keep 0s",
            self.name,
            job::result(&done),
            self.name,
            was.id
        );
        report(&text, &now, json)
    }

    fn confirm(&self, plan: &Conversion, effect: &str, is_risky: bool) -> Result<(), Failure> {
        let leaves_keys = plan.incompatible_keys > Some(0);
        if leaves_keys && !self.changes.leave_keys {
            eprintln!("{effect}");
            return Err(Failure::new(
                "nothing was changed: remove these keys, or continue without them with --leave-keys",
            ));
        } else if !self.confirmation.yes && (is_risky || leaves_keys || !plan.limits.is_empty()) {
            return self.confirmation.ask(effect);
        } else if plan.moves_keys {
            eprintln!("{effect}");
        }
        Ok(())
    }
}

/// What changes, and what the new declaration cannot serve.
fn describe(was: &KeyspaceInfo, plan: &Conversion) -> String {
    let name = &was.name;
    if !plan.moves_keys {
        return match lines(&was.declaration, &plan.declaration) {
            same if same.is_empty() => format!("keyspace {name} already has these settings"),
            lines => format!("This changes keyspace {name} without moving keys:{lines}"),
        };
    }
    let shards = counted(plan.declaration.shard_count().into(), "new shard", "new shards");
    let mut text = format!("This moves all keys of keyspace {name} to {shards}:");
    // Splits have added shards that the declaration does not show.
    let now = Keyspace {
        shards: was.declaration.shards.and(u16::try_from(was.shards.len()).ok()),
        ..was.declaration.clone()
    };
    text.extend(now.differences(&plan.declaration).iter().map(line));
    if !plan.limits.is_empty() {
        text += "\nAfterward, the keyspace refuses or limits:";
        text.extend(plan.limits.iter().map(|limit| format!("\n  - {limit}")));
    }
    if let Some(incompatible_keys @ 1..) = plan.incompatible_keys {
        text +=
            &format!("\nIt cannot hold {}:", counted(incompatible_keys as usize, "key", "keys"));
        let named = |incompatible: &IncompatibleKeyInfo| {
            // Functions are in no database that a client can select.
            let place = (incompatible.database < DATABASES_MAX)
                .then(|| format!(" in database {}", incompatible.database));
            format!(
                "\n  - {}{}: {}",
                incompatible.key,
                place.unwrap_or_default(),
                incompatible.reason
            )
        };
        text.extend(plan.examples.iter().map(named));
        let more = incompatible_keys - plan.examples.len() as u64;
        text.extend((more > 0).then(|| format!("\n  - and {more} more")));
    }
    text
}

/// Stop serving a keyspace, and delete its data after a day
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate keyspace delete carts
  quorate keyspace delete carts --keep 0s --yes

Until its data is purged, the keyspace uses memory and disk space, and `quorate keyspace undelete` restores it. With `--keep 0s`, the command also purges a keyspace that was deleted earlier. Together with --yes, that needs --id.")]
pub struct Delete {
    /// Name of the keyspace
    #[arg(value_parser = name)]
    name: String,
    /// Only the keyspace with this id, such as the old data of a conversion.
    /// `quorate keyspace list` shows it
    #[arg(long)]
    id: Option<u32>,
    /// How long the data is kept; 0s deletes it now [default: 24h]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    keep: Option<Duration>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Delete {
    /// Refuses what the command must not do, or cannot do, to a keyspace that is already deleted.
    fn check_repetition(&self, was: &KeyspaceInfo) -> Result<(), Failure> {
        let KeyspaceInfo { name, id, .. } = was;
        let advice = match self.keep {
            // A script that repeats its command would reach an older keyspace with the same name.
            Some(Duration::ZERO) if self.id.is_none() && self.confirmation.yes => {
                format!("To purge it now, add --id {id}")
            }
            None | Some(Duration::ZERO) => return Ok(()),
            Some(_) => "To keep it for another time, undelete it first".to_owned(),
        };
        let left = time_left(was);
        Err(Failure::new(format!(
            "keyspace {name} is already deleted, and is purged in {left}. {advice}"
        )))
    }

    pub(super) async fn run(&self, api: &Api, json: bool) -> Result<(), Failure> {
        let list = api.list().await?;
        let name = &self.name;
        let mut named = list.iter().filter(|keyspace| keyspace.name == *name);
        let was = named.find(|keyspace| self.id.is_none_or(|id| id == keyspace.id));
        let was = was.ok_or_else(|| match self.id {
            Some(id) => Failure::new(format!(
                "no keyspace {name} has the id {id}: `quorate keyspace list` shows the ids"
            )),
            None => refused(ChangeRefusal::NotFound { name: name.clone() }),
        })?;

        // The time is rounded up, because 0 purges the data at once.
        let keep_s = self
            .keep
            .map_or(DELETED_KEPT_S, |keep| keep.as_secs() + u64::from(keep.subsec_nanos() > 0));
        if was.state == KeyspacePhase::Deleted {
            self.check_repetition(was)?;
        }
        let is_repeated =
            was.state == KeyspacePhase::Purged || was.state == KeyspacePhase::Deleted && keep_s > 0;

        if name == DEFAULT_KEYSPACE {
            return Err(refused(ChangeRefusal::Default));
        }
        if !self.confirmation.yes && !is_repeated {
            let when =
                if keep_s == 0 { "now".to_owned() } else { format!("in {}", rounded(keep_s)) };
            let impact = Impact::fetch(api).await;
            let effect = match was.state {
                KeyspacePhase::Deleted => {
                    format!(
                        "The deleted keyspace {name} with {} is purged {when}.",
                        impact.deleted_content(was)
                    )
                }
                _ => format!(
                    "Clients lose access to keyspace {name} with {}, and its data is deleted {when}.",
                    impact.content(name)
                ),
            };
            self.confirmation.ask_for(name, &effect)?;
        }

        let now = api
            .post(&format!("/{name}/delete?id={}", was.id), &json!({ "keep_s": keep_s }))
            .await?;

        let done = if is_repeated {
            format!("keyspace {name} was already deleted, so nothing has changed")
        } else if was.state == KeyspacePhase::Deleted {
            format!("purged the deleted keyspace {name} with the id {}", was.id)
        } else {
            format!("deleted keyspace {name}")
        };
        let data = if keep_s == 0 || now.state == KeyspacePhase::Purged {
            "the nodes delete its data".to_owned()
        } else {
            let id = self.id.map(|id| format!(" --id {id}")).unwrap_or_default();
            format!(
                "its data is deleted in {}. To get it back: quorate keyspace undelete {name}{id}",
                time_left(&now)
            )
        };

        let is_other = |other: &&KeyspaceInfo| {
            other.name == *name && other.id != was.id && other.state == KeyspacePhase::Deleted
        };
        let others = list.iter().filter(is_other).filter(|_| keep_s == 0).map(|other| {
            format!(
                "\nAnother deleted keyspace with this name keeps its data. To purge it, too: quorate keyspace delete {name} --id {} --keep 0s",
                other.id
            )
        });
        report(&format!("{done}; {data}{}", others.collect::<String>()), &now, json)
    }
}

/// Serve a deleted keyspace again, with its data
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate keyspace undelete carts

If several deleted keyspaces have this name, the command restores the one that was deleted last.")]
pub struct Undelete {
    /// Name of the deleted keyspace
    #[arg(value_parser = name)]
    name: String,
    /// The keyspace with this id, such as the old data of a conversion. `quorate keyspace list`
    /// shows it
    #[arg(long)]
    id: Option<u32>,
}

impl Undelete {
    pub(super) async fn run(&self, api: &Api, json: bool) -> Result<(), Failure> {
        let query = self.id.map(|id| format!("?id={id}")).unwrap_or_default();
        let now = api.post(&format!("/{}/undelete{query}", self.name), &json!({})).await?;
        report(&format!("keyspace {} serves clients again", self.name), &now, json)
    }
}
