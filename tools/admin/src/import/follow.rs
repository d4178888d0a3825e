//! Follows the changes of Redis servers, as their replica.
//!
//! **Problem:** commands must take effect once and in order. The destination can have shards, and
//! its nodes can fail.
//!
//! **Idea:** this command executes them in a [`Mirror`] in its own memory, and sends the changed
//! values to hidden keyspaces, as a conversion does. In the end, the source sends a second dump.
//! The import stops at the offset of that dump, and the destination is compared with it.

use super::Args;
use super::changes::Changes;
use super::primary::{Fetched, Primary, check_complete, read_dumps};
use super::standby::{Promotion, Standby};
use super::translate::{Translator, other_database};
use crate::job::interrupted;
use crate::load::dumps::Dump;
use crate::load::feeder::{Feeder, Plan, fatal};
use crate::load::jobs::{self, Source};
use crate::load::memory::Memory;
use crate::load::pages::{Files, send_page, send_pages};
use crate::load::redis_port::{Cluster, RedisPort};
use crate::load::report::{self, Report};
use crate::load::{failed, now, on_thread};
use futures_util::future::{join_all, try_join_all};
use quorate_backup::{DumpReader, Mirror, ValueFile};
use quorate_command::failure::Failure;
use quorate_command::output::{counted, progress_line, text};
use quorate_control::jobs::Stop;
use quorate_node::declaration::{DATABASES_MAX, Keyspace};
use quorate_redis_client::JoinError;
use quorate_redis_data::transfer::{Counts, Pass};
use quorate_redis_data::{LocalExport, UnixMs};
use std::cell::Cell;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The pause when no change is waiting.
const IDLE_PAUSE: Duration = Duration::from_millis(10);
/// How long the last changes may take to arrive.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The source decides when a key expires, so none is left out.
const NO_CUTOFF: UnixMs = UnixMs(i64::MIN);

/// Copies the data of the primaries, and follows them until a signal. A standby follows them until
/// its promotion.
pub(super) async fn import(
    args: &Args,
    primaries: &[Primary<'_>],
    port: &RedisPort<'_>,
    cluster: &Cluster,
    source: &str,
    standby: Option<&Standby<'_>>,
) -> Result<Report, Failure> {
    let progress = progress_line("received {human_pos} bytes");

    // A server that has sent its file must not wait for the others, or until the file is loaded.
    let (senders, files): (Vec<_>, Vec<_>) = primaries.iter().map(|_| oneshot::channel()).unzip();
    let receive = async |(primary, sender): (&Primary<'_>, oneshot::Sender<_>)| {
        let fetched = primary.fetch(|len_bytes| progress.inc(len_bytes)).await;
        match fetched {
            Ok((replica, file)) => {
                let from = file.at.clone();
                drop(sender.send(Ok(file)));
                // Receiving ends only with a failure.
                Err(primary.receive(replica, from).await)
            }
            Err(error) => {
                let advice = match error {
                    JoinError::Refused(_) => ". Without --follow, the source is scanned instead",
                    _ => "",
                };
                drop(sender.send(Err(primary.failure(&format!("{error}{advice}")))));
                Ok(())
            }
        }
    };

    // The jobs must end before the command does, so they get the failure.
    let lost = Cell::new(None);
    let receiving = async {
        lost.set(try_join_all(primaries.iter().zip(senders).map(receive)).await.err());
        std::future::pending().await
    };

    let obeying = async {
        match standby {
            Some(standby) => match standby.ask_for_orders().await {},
            None => std::future::pending().await,
        }
    };

    let importing = async {
        let files = try_join_all(files)
            .await
            .map_err(|error| lost.take().unwrap_or_else(|| failed(error)))?;
        progress.finish_and_clear();
        let import = Import {
            args,
            primaries,
            port,
            cluster,
            source,
            standby,
            lost: &lost,
            has_signal: Cell::new(false),
            memory: Memory::measure(),
        };
        let report = import.run(files.into_iter().collect::<Result<_, _>>()?).await?;
        if let Some(standby) = standby {
            standby.report_promoted().await;
        }
        Ok(report)
    };

    tokio::select! {
        never = receiving => never,
        never = obeying => never,
        report = importing => report,
    }
}

struct Import<'a> {
    args: &'a Args,
    primaries: &'a [Primary<'a>],
    port: &'a RedisPort<'a>,
    cluster: &'a Cluster,
    source: &'a str,
    standby: Option<&'a Standby<'a>>,
    /// Why no more changes arrive.
    lost: &'a Cell<Option<Failure>>,
    /// Whether a signal has ordered the end. A standby gets a promotion instead.
    has_signal: Cell<bool>,
    memory: Memory,
}

impl Import<'_> {
    /// Returns when the import must stop at once.
    async fn stopped(&self) -> Result<(), Failure> {
        match self.standby {
            Some(_) => interrupted().await,
            None => self.args.stopped(&self.has_signal).await,
        }
    }

    fn promotion(&self) -> Option<Promotion> {
        self.standby.and_then(Standby::promotion)
    }

    fn is_ending(&self) -> bool {
        self.has_signal.get() || self.promotion().is_some()
    }

    fn skips_comparison(&self) -> bool {
        self.args.no_compare || self.promotion().is_some_and(|it| it.skips_comparison)
    }

    /// A standby checks itself that it overwrites nothing. If its job did, that would end it.
    fn plans(&self, file: &ValueFile) -> Result<Vec<(&Keyspace, Plan)>, Failure> {
        let mut plans = self.cluster.plans(self.source, file)?;
        for (_, plan) in plans.iter_mut().filter(|_| self.standby.is_some()) {
            plan.request.load.is_standby = true;
            plan.request.load.overwrites_nothing = false;
        }
        Ok(plans)
    }

    async fn read(&self, files: Vec<Fetched>) -> Result<Dump, Failure> {
        check_complete(self.primaries).await?;
        let reader =
            DumpReader::new(now(), NO_CUTOFF, self.args.source.database).map_err(failed)?;
        read_dumps(reader, files, self.args.options.skip_unsupported).await
    }

    /// Checks that a mirror with data of this size fits. Without a second dump, the import ends
    /// with a copy of the mirror.
    fn check_memory(&self, data_bytes: u64, skips_comparison: bool) -> Result<(), Failure> {
        let copies = if skips_comparison { 2 } else { 1 };
        self.memory.check(copies * data_bytes, "--follow", "stop the writers and leave it out")
    }

    async fn run(&self, files: Vec<Fetched>) -> Result<Report, Failure> {
        let Import { args, cluster, .. } = self;
        let mut streams = Vec::new();
        for (number, file) in files.iter().enumerate() {
            let skips_unsupported = args.options.skip_unsupported;
            let translator = Translator {
                slots: file.slots.clone(),
                ignores_functions: number > 0,
                skips_unsupported,
                skipped: 0,
            };
            streams.push(Stream { changes: file.later_changes()?, translator, end: u64::MAX });
        }

        let first = self.read(files).await?;
        self.check_memory(first.file.memory_bytes.iter().sum(), args.no_compare)?;
        let unsupported = first.report("").left_behind;
        // Keys would expire in a hidden keyspace without a leader, so that gets them at the end.
        let planned = self
            .plans(&first.file)?
            .into_iter()
            .filter(|(keyspace, _)| keyspace.level.has_leader());
        let (followed, plans): (Vec<_>, Vec<_>) = planned.unzip();
        self.port.check_empty(&first.file).await?;

        let mirror = on_thread(move || Mirror::of(&first.file).map_err(failed)).await?;
        let mut follower = Follower { import: self, mirror, streams, applied: 0, last: None };
        let mut done = jobs::run(&cluster.api, plans, &mut follower, self.stopped()).await?;
        // If no job has run the follower to its end, it runs here without one.
        if follower.last.is_none() {
            tokio::select! {
                biased;
                stopped = self.stopped() => stopped.and(Err(Failure::new("interrupted: nothing was imported")))?,
                sent = follower.send(&[]) => sent.map_err(|(Stop::Again(why) | Stop::Fail(why))| Failure::new(why))?,
            };
        }

        let (file, mut report) = follower.last.expect("the follower has reached its end");
        let others =
            self.plans(&file)?.into_iter().filter(|(keyspace, _)| !followed.contains(keyspace));
        let plans = others.map(|(_, plan)| plan).collect();
        let mut files = Files { values: &file, checks: &file };
        done.extend(jobs::run(&cluster.api, plans, &mut files, self.stopped()).await?);

        report.changes = Some(report::Changes::of(&done));
        if self.skips_comparison() {
            report.left_behind.extend(unsupported);
        }
        for (primary, stream) in self.primaries.iter().zip(&mut follower.streams) {
            stream.report_unapplied(primary, args.source.database, &mut report)?;
        }
        Ok(report)
    }
}

/// The changes of one primary.
struct Stream {
    changes: Changes,
    translator: Translator,
    /// The offset at which the import ends.
    end: u64,
}

impl Stream {
    /// Adds the changes that were skipped, or have arrived after the end, in all databases or
    /// `only` one.
    fn report_unapplied(
        &mut self,
        primary: &Primary<'_>,
        only: Option<u16>,
        report: &mut Report,
    ) -> Result<(), Failure> {
        let mut deletions = 0;
        let mut writes = 0;
        while let Some(bytes) = primary.spool.take(u64::MAX)? {
            self.changes.feed(&bytes);
            let late = std::iter::from_fn(|| self.changes.next().ok()?);
            for (_, command) in
                late.filter(|(database, _)| only.is_none_or(|only| u64::from(only) == *database))
            {
                // The server itself sends these when keys or fields expire.
                match &command[0].to_ascii_lowercase()[..] {
                    b"del" | b"unlink" | b"hdel" => deletions += 1,
                    _ => writes += 1,
                }
            }
        }
        let all = [
            (self.translator.skipped as usize, "of types that Quorate does not have"),
            (deletions, "after the end: keys have expired, or were deleted"),
            (writes, "after the end: its writers were not stopped"),
        ];
        let describe = |(count, what)| {
            format!("{} in {} {what}", counted(count, "change", "changes"), primary.address())
        };
        report.left_behind.extend(all.into_iter().filter(|(count, _)| *count > 0).map(describe));
        report.incomplete |= writes > 0;
        Ok(())
    }
}

struct Follower<'a> {
    import: &'a Import<'a>,
    mirror: Mirror,
    streams: Vec<Stream>,
    applied: u64,
    /// The data at the end, and its report.
    last: Option<(ValueFile, Report)>,
}

/// Why an import has not reached its end.
enum Unfinished {
    /// The mirror is whole, and can follow further changes.
    Refused(Failure),
    Failed(Failure),
}

impl Source for Follower<'_> {
    async fn send(&mut self, feeders: &[&Feeder<'_>]) -> Result<Counts, Stop> {
        feeders.iter().for_each(|feeder| feeder.expect(self.mirror.dataset.counts().total()));
        let mut export = LocalExport::begin(&mut self.mirror.dataset);
        self.send_pass(&mut export, Pass::Copy, feeders).await?;

        while self.last.is_none() {
            self.follow(&mut export, feeders).await?;
            match (self.finish().await, self.import.standby) {
                (Ok(last), _) => self.last = Some(last),
                (Err(Unfinished::Refused(reason)), Some(standby)) => {
                    self.streams.iter_mut().for_each(|stream| stream.end = u64::MAX);
                    standby.refuse(&reason.to_string()).await;
                }
                (Err(Unfinished::Refused(failure) | Unfinished::Failed(failure)), _) => {
                    return Err(fatal(failure));
                }
            }
        }

        self.send_pass(&mut export, Pass::Follow, feeders).await?;
        let (file, _) = self.last.as_ref().expect("the loop has set it");
        send_pages(feeders, file.checks().take_while(|_| !self.import.skips_comparison())).await?;
        Ok(file.counts.clone())
    }
}

impl Follower<'_> {
    /// Passes the changes on, until the end is ordered.
    async fn follow(
        &mut self,
        export: &mut LocalExport,
        feeders: &[&Feeder<'_>],
    ) -> Result<(), Stop> {
        let Import { args, primaries, standby, .. } = self.import;
        let mut has_caught_up = false;
        while !self.import.is_ending() {
            let is_idle = self.apply().map_err(fatal)?;
            self.send_pass(export, Pass::Follow, feeders).await?;
            if is_idle && !std::mem::replace(&mut has_caught_up, true) {
                feeders.iter().for_each(|feeder| feeder.line.finish_and_clear());
                let addresses: Vec<_> = primaries.iter().map(Primary::address).collect();
                let end = standby.map_or("Ctrl-C", |_| "`quorate backup promote`");
                args.say(&format!(
                    "caught up with {}; following changes until {end}",
                    addresses.join(", ")
                ));
            }
            tokio::time::sleep(if is_idle { IDLE_PAUSE } else { Duration::ZERO }).await;
            feeders.iter().try_for_each(|feeder| feeder.check_alive())?;
        }
        Ok(())
    }

    async fn send_pass(
        &mut self,
        export: &mut LocalExport,
        pass: Pass,
        feeders: &[&Feeder<'_>],
    ) -> Result<(), Stop> {
        let lost = |_| Stop::Again("too many keys have changed at once".to_owned());
        while let Some(mut page) = export.read(&mut self.mirror.dataset, pass).map_err(lost)? {
            page.retain(|database, _| {
                self.is_imported(database.into()) || database == DATABASES_MAX
            });
            send_page(feeders, page).await?;
        }
        Ok(())
    }

    fn is_imported(&self, database: u64) -> bool {
        self.import.args.source.database.is_none_or(|only| u64::from(only) == database)
    }

    /// Executes some changes of each primary. Returns whether no others are waiting.
    fn apply(&mut self) -> Result<bool, Failure> {
        self.import.lost.take().map_or(Ok(()), Err)?;
        let mut is_idle = true;
        for (number, primary) in self.import.primaries.iter().enumerate() {
            let Stream { changes, end, .. } = &mut self.streams[number];
            changes
                .feed(&primary.spool.take(end.saturating_sub(changes.offset))?.unwrap_or_default());
            is_idle &= changes.offset >= primary.received().min(*end);
            self.execute(number).map_err(|why| primary.failure(&why))?;
        }
        self.import
            .check_memory(self.mirror.dataset.memory_bytes(), self.import.args.no_compare)?;
        Ok(is_idle)
    }

    fn execute(&mut self, number: usize) -> Result<(), String> {
        let now = now();
        while let Some((database, mut command)) = self.streams[number].changes.next()? {
            match other_database(&command)
                .map(|to| [database, to].map(|number| self.is_imported(number)))
            {
                Some([false, true]) => {
                    return Err(format!(
                        "a key has come from database {database}, which is not imported: leave out /N, or try again"
                    ));
                }
                Some([true, false]) if command[0].eq_ignore_ascii_case(b"copy") => continue,
                Some([true, false]) => command = vec!["DEL".into(), command[1].clone()],
                _ => {}
            }
            let is_global = ["flushall", "function", "swapdb"]
                .iter()
                .any(|name| command[0].eq_ignore_ascii_case(name.as_bytes()));
            if !self.is_imported(database) && !is_global {
                continue;
            } else if database >= DATABASES_MAX.into() && !is_global {
                return Err(format!(
                    "it writes to database {database}, and Quorate has the databases 0 to 15"
                ));
            }
            for arguments in self.streams[number].translator.translate(command)? {
                let name = arguments[0].clone();
                let executed = self.mirror.execute(
                    if is_global { 0 } else { database as u16 },
                    arguments,
                    now,
                );
                executed
                    .map_err(|why| format!("Quorate rejects its command {}: {why}", text(&name)))?;
            }
            self.applied += 1;
        }
        Ok(())
    }

    /// Executes the changes of each primary up to these offsets.
    async fn apply_until(&mut self, ends: impl Iterator<Item = u64>) -> Result<(), Failure> {
        self.streams.iter_mut().zip(ends).for_each(|(stream, end)| stream.end = end);
        let mut waited_since = Instant::now();
        while self.streams.iter().any(|stream| stream.changes.offset < stream.end) {
            if !self.apply()? {
                waited_since = Instant::now();
            } else if waited_since.elapsed() > ARRIVAL_TIMEOUT {
                return Err(Failure::new("the last changes of the source do not arrive"));
            }
            tokio::time::sleep(Duration::ZERO).await;
        }
        if self.streams.iter().any(|stream| stream.changes.is_in_transaction()) {
            return Err(Failure::new(
                "the changes of the source end in the middle of a transaction",
            ));
        }
        self.import
            .args
            .say(&format!("applied {}", counted(self.applied as usize, "command", "commands")));
        Ok(())
    }

    /// Brings the mirror to the end of the import, and checks that the destination can take its
    /// data.
    async fn finish(&mut self) -> Result<(ValueFile, Report), Unfinished> {
        let (file, report) = if self.import.skips_comparison() {
            self.finish_now().await?
        } else {
            self.finish_at_dump().await?
        };

        self.import.plans(&file).map_err(Unfinished::Refused)?;
        let replaces = self.import.promotion().is_some_and(|promotion| promotion.replaces);
        let port = if replaces { &self.import.port.replacing() } else { self.import.port };
        port.check_empty(&file).await.map_err(Unfinished::Refused)?;
        Ok((file, report))
    }

    async fn finish_now(&mut self) -> Result<(ValueFile, Report), Unfinished> {
        let data_bytes = self.mirror.dataset.memory_bytes();
        self.import.check_memory(data_bytes, true).map_err(Unfinished::Refused)?;

        let primaries = self.import.primaries;
        let mut ends = Vec::new();
        for (primary, offset) in
            primaries.iter().zip(join_all(primaries.iter().map(Primary::offset)).await)
        {
            if offset.is_none() {
                eprintln!(
                    "{} does not respond to INFO: ending with the changes that have arrived",
                    primary.address()
                );
            }
            ends.push(offset.unwrap_or(primary.received()));
        }
        self.apply_until(ends.into_iter()).await.map_err(Unfinished::Failed)?;
        check_complete(primaries).await.map_err(Unfinished::Refused)?;

        let refused = |error| Unfinished::Refused(failed(error));
        let mut file = ValueFile::new().map_err(refused)?;
        let is_wanted = |database: u16, _: &[u8]| {
            self.is_imported(database.into()) || database == DATABASES_MAX
        };
        file.add(self.mirror.dataset.clone(), NO_CUTOFF, &is_wanted).map_err(refused)?;
        let report = Report { compared_with: None, ..Report::of(&file, "") };
        Ok((file, report))
    }

    async fn finish_at_dump(&mut self) -> Result<(ValueFile, Report), Unfinished> {
        let fetch = async |primary: &Primary<'_>| match primary.fetch(drop).await {
            Ok((_, file)) => Ok(file),
            Err(error) => {
                Err(primary.failure(&format!("it sends no dump for the comparison: {error}")))
            }
        };
        let files = try_join_all(self.import.primaries.iter().map(fetch)).await;
        let files = files.map_err(Unfinished::Refused)?;
        let ends = files.iter().map(|file| file.at.offset);
        self.apply_until(ends).await.map_err(Unfinished::Failed)?;
        let dump = self.import.read(files).await.map_err(Unfinished::Refused)?;

        // A replica does not get all of a value: the counters of a consumer group, or the bytes of
        // a HyperLogLog.
        let copied_again =
            self.mirror.update(&dump.file).map_err(|error| Unfinished::Failed(failed(error)))?;
        let report = Report { copied_again, ..dump.report("a second dump of the source") };
        Ok((dump.file, report))
    }
}
