//! `quorate backup restore`: a keyspace as it was, beside the original.
//!
//! **Invariant:** the cluster changes only after all objects were read and verified.

use super::archive::{Archive, Content};
use super::moment::{self, show};
use super::options::{Context, Origin, failed};
use crate::api::{Api, repeated};
use crate::keyspace::name;
use futures_util::{StreamExt, stream};
use quorate_archive::ReadError;
use quorate_backup::{Batch, ReadBatches, key_batches};
use quorate_command::failure::Failure;
use quorate_command::output::counted;
use quorate_node::declaration::{DEFAULT_KEYSPACE, Data, Keyspace};
use quorate_serve::serving::StopSignals;
use quorate_types::Revision;
use serde_json::json;
use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

const CONCURRENT_BATCHES: usize = 4;
/// A request whose outcome is unknown can still be executed for this time.
const SETTLE_TIME: Duration = Duration::from_secs(8);

/// Restore a keyspace as it was at a moment, into a new keyspace or a file
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate backup restore redis --at '2026-12-26 14:03:10' --as redis-before
  quorate backup restore orders --revision 4711 --as orders-before
  quorate backup restore redis --at '10m ago' --to-file dump.rdb
  quorate backup restore redis --from s3://backups/production --as production

The original does not change. This command needs memory for two copies of one shard with Redis data, and space for the keyspace in TMPDIR. A causal or eventual keyspace is restored from its last snapshot before the moment.")]
pub(crate) struct Args {
    /// The name that the keyspace had then
    keyspace: String,
    /// The moment, in local time unless it has an offset [default: the newest one]
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    at: Option<i64>,
    /// Restore etcd keys up to and including this revision
    #[arg(long, conflicts_with = "at")]
    revision: Option<i64>,
    /// Name of the new keyspace
    #[arg(long = "as", value_name = "NAME", value_parser = name, required_unless_present = "to_file")]
    new_name: Option<String>,
    /// Write a file in the format of etcd or Redis instead
    #[arg(long, value_name = "FILE", conflicts_with = "new_name")]
    to_file: Option<PathBuf>,
    #[command(flatten)]
    origin: Origin,
}

impl Args {
    pub(super) fn run(&self, context: &Context) -> Result<(), Failure> {
        self.check_free(context)?;
        let mut archive = Archive::open(context, self.origin.destination()?)?;
        archive.catch_up(&self.keyspace, self.at.unwrap_or(archive.info.unix_ms))?;
        let read = self.read(&archive);
        let (original, at_ms, content) =
            read.map_err(|failure| Failure::new(format!("{failure}. Nothing was changed")))?;
        let revision = if let Content::Keys(kv) = &content { Some(kv.revision().0) } else { None };
        let parts: Vec<_> =
            at_ms.map(show).into_iter().chain(revision.map(|number| format!("revision {number}"))).collect();
        let old = &self.keyspace;
        let mut json = json!({ "at": at_ms.map(show), "revision": revision });
        let what = format!("keyspace {old} as of {}", parts.join(", "));
        let Some(new) = &self.new_name else {
            let file = self.to_file.as_ref().expect("one of the two is required");
            archive.save(content, old, file)?;
            archive.progress.finish_and_clear();
            json["file"] = json!(file);
            return context.print(&format!("saved {what} in {}", file.display()), &json);
        };
        self.check_free(context)?;
        let (keys, omitted) =
            context.runtime.block_on(create(&context.api, &archive, beside(&original, new), content))?;
        archive.progress.finish_and_clear();
        (json["keyspace"], json["keys"], json["omitted_keys"]) = (json!(new), json!(keys), json!(omitted));
        let select = original.select.map(|number| format!(", then SELECT {number}")).unwrap_or_default();
        let (reason, look) = match original.data {
            Data::Keys => ("of locks and elections", format!("quorate kv get '' --prefix --keyspace {new}")),
            Data::Redis => (
                "whose time to live has ended since",
                format!("redis-cli, and there: KEYSPACE {new}{select}"),
            ),
        };
        let mut text = format!("restored {} of {what} into {new}", counted(keys as usize, "key", "keys"));
        if omitted > 0 {
            text += &format!("\nleft out {} {reason}", counted(omitted as usize, "key", "keys"));
        }
        text += &format!("\n  to look at it:  {look}");
        if old != DEFAULT_KEYSPACE && old != new {
            text += &format!("\n  to swap it in:  quorate keyspace swap {old} {new} --different-data");
        }
        context.print(&text, &json)
    }

    fn check_free(&self, context: &Context) -> Result<(), Failure> {
        let Some(new) = &self.new_name else { return Ok(()) };
        if context
            .runtime
            .block_on(context.api.list())?
            .keyspaces
            .iter()
            .any(|keyspace| keyspace.name == *new)
        {
            return Err(Failure::new(format!(
                "keyspace {new} exists, so nothing was changed: choose a new name for --as"
            )));
        }
        Ok(())
    }

    fn read(&self, archive: &Archive<'_>) -> Result<(Keyspace, Option<i64>, Content), Failure> {
        let name = &self.keyspace;
        let Some(revision) = self.revision else {
            let keyspace = archive.find(name, self.at.unwrap_or(i64::MAX))?;
            let at_ms = self.at.or(keyspace.last_moment(i64::MAX)).unwrap_or(archive.info.unix_ms);
            let (at_ms, content) = archive.restore(&keyspace, at_ms)?;
            return Ok((keyspace.declaration, Some(at_ms), content));
        };
        let mut keyspaces = archive.all_named(name)?;
        keyspaces.retain(|keyspace| keyspace.declaration.data == Data::Keys);
        if keyspaces.is_empty() {
            return Err(Failure::new(format!(
                "keyspace {name} has Redis data, which has no revisions: use --at"
            )));
        }
        // A keyspace that was swapped in has had lower revisions under its other name. One created after a drop
        // has started anew.
        if keyspaces.iter().all(|keyspace| keyspace.names.len() == 1) {
            keyspaces.reverse();
        }
        for keyspace in keyspaces {
            archive.begin(format!("reading {name}"), keyspace.len_bytes);
            match archive.reader(&keyspace.declaration).and_then(|reader| reader.keys_at(Revision(revision)))
            {
                Ok(kv) => return Ok((keyspace.declaration, None, Content::Keys(kv))),
                Err(ReadError::NotCovered) => {}
                Err(error) => return Err(Failure::new(archive.explain(&keyspace, &error))),
            }
        }
        Err(Failure::new(format!(
            "the backup of keyspace {name} does not have revision {revision}: see `quorate backup log`"
        )))
    }
}

/// The declaration of the new keyspace. It gets the numbers and quotas of the original in a swap.
fn beside(original: &Keyspace, name: &str) -> Keyspace {
    Keyspace {
        name: name.to_owned(),
        select: None,
        other_databases: false,
        read_only: false,
        quota_bytes: original.quota_bytes.filter(|_| original.data == Data::Keys),
        quota_requests_per_s: None,
        ..original.clone()
    }
}

/// Creates and fills a keyspace, or drops it again. Returns the numbers of written and of omitted keys.
async fn create(
    api: &Api,
    archive: &Archive<'_>,
    keyspace: Keyspace,
    content: Content,
) -> Result<(u64, u64), Failure> {
    let name = &keyspace.name;
    let mut stop = StopSignals::listen()?;
    let id = repeated(async || api.post("", &json!(keyspace)).await).await?.id;
    let failure = tokio::select! {
        filled = fill(api, archive, id, content) => match filled {
            Ok(counts) => return Ok(counts),
            Err(failure) => failure.to_string(),
        },
        _ = stop.wait(&[]) => "interrupted".to_owned(),
    };
    Err(Failure::new(match api.post(&format!("/{name}/drop?id={id}"), &json!({ "keep_s": 0 })).await {
        Ok(_) => format!("{failure}. The incomplete keyspace {name} was dropped"),
        Err(_) => {
            format!("{failure}. Keyspace {name} is incomplete: remove it with `quorate keyspace drop {name}`")
        }
    }))
}

async fn fill(api: &Api, archive: &Archive<'_>, id: u32, content: Content) -> Result<(u64, u64), Failure> {
    let view;
    let (len_bytes, batches): (u64, Box<dyn Iterator<Item = Result<Batch, Failure>>>) = match content {
        Content::Keys(ref kv) => {
            view = kv.view();
            let unread = |error| Failure::new(format!("cannot read the temporary data: {error:?}"));
            (
                view.live_len_bytes(),
                Box::new(key_batches(&view).map_err(unread)?.map(move |batch| batch.map_err(unread))),
            )
        }
        Content::Redis(dump) => {
            let mut batches = ReadBatches::new(dump.file, moment::now()).map_err(failed)?;
            (dump.len_bytes, Box::new(std::iter::from_fn(move || batches.read().map_err(failed).transpose())))
        }
    };
    archive.begin("writing".to_owned(), len_bytes);
    let path = &format!("/v1/backup/load?id={id}");
    let mut counts = (0, 0);
    let mut sent = stream::iter(batches)
        .map(async |batch| send(api, path, batch?).await)
        .buffer_unordered(CONCURRENT_BATCHES);
    while let Some(batch) = sent.next().await.transpose()? {
        archive.progress.inc(batch.requests.iter().map(|request| request.len() as u64).sum());
        counts = (counts.0 + batch.keys, counts.1 + batch.omitted);
    }
    Ok(counts)
}

async fn send(api: &Api, path: &str, batch: Batch) -> Result<Batch, Failure> {
    let is_retry = Cell::new(false);
    let attempt = async || {
        let undo = if is_retry.replace(true) { &batch.undo[..] } else { &[] };
        if !undo.is_empty() {
            tokio::time::sleep(SETTLE_TIME).await;
        }
        for request in undo.iter().chain(&batch.requests) {
            api.send_bytes(path, Some(request.clone().into())).await?;
        }
        Ok(())
    };
    repeated(attempt).await?;
    Ok(batch)
}
