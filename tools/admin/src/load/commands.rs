//! Writes Redis data with the commands of clients, to a destination that runs no job for this user.
//!
//! Clients see the keys appear one after the other, and nothing is compared.

use super::failed;
use super::redis_port::{RedisPort, exchange, info_field};
use super::report::Report;
use quorate_backup::{DumpWriter, ValueFile};
use quorate_command::failure::Failure;
use quorate_command::output::progress_line;
use quorate_redis_client::RedisLink;
use quorate_redis_data::rdb::{Commands, Item, Reader};
use quorate_redis_data::{Dataset, UnixMs};

/// The requests are sent when they reach this size.
const TOGETHER_LEN_BYTES: usize = 256 << 10;

pub(crate) async fn write(
    port: &RedisPort<'_>,
    file: &ValueFile,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut link = port.connect().await?;
    let info = link.send_request(&[b"INFO", b"server"]).await.map_err(failed)?;
    let mut dialect = Dialect {
        is_quorate: info_field(&info, "quorate_version").is_some(),
        has_simplified: false,
    };
    report.compared_with = None;
    let written = async {
        // All are deleted first, because a leaderboard takes the keys of its scores with it.
        for part in file.datasets().take_while(|_| port.replaces) {
            delete_keys(&mut link, &part.map_err(failed)?).await?;
        }
        let progress = progress_line("wrote {human_pos} keys");
        for part in file.datasets() {
            let part = part.map_err(failed)?;
            write_keys(&mut link, &mut dialect, &part).await?;
            progress.inc(part.counts().total());
        }
        report.left_behind.extend(
            dialect
                .has_simplified
                .then(|| "pending entries of streams, if their messages were deleted".to_owned()),
        );
        Ok(())
    };
    written.await.map_err(|failure: Failure| {
        Failure::OutcomeUnknown(format!(
            "{failure}. Some keys may be written. Fix the cause, then run this command again with --replace"
        ))
    })
}

/// Leaves out the option that only Quorate has, for other servers.
struct Dialect {
    is_quorate: bool,
    has_simplified: bool,
}

impl Dialect {
    fn adapt<'a, 'b>(&mut self, command: &'a [&'b [u8]]) -> &'a [&'b [u8]] {
        let is_unknown = !self.is_quorate && matches!(command, [b"XCLAIM", .., b"KEEPREF"]);
        self.has_simplified |= is_unknown;
        &command[..command.len() - usize::from(is_unknown)]
    }
}

/// Waits for the reply, so that no key gets into another database.
async fn select(link: &mut RedisLink, database: u64) -> Result<(), Failure> {
    link.put(&[b"SELECT", database.to_string().as_bytes()]);
    exchange(link).await.map(drop)
}

async fn exchange_if_full(link: &mut RedisLink) -> Result<(), Failure> {
    if link.len_bytes() >= TOGETHER_LEN_BYTES { exchange(link).await.map(drop) } else { Ok(()) }
}

async fn delete_keys(link: &mut RedisLink, part: &Dataset) -> Result<(), Failure> {
    for (database, _) in (0..).zip(part.sizes()).filter(|(_, size)| size.keys > 0) {
        select(link, u64::from(database)).await?;
        for key in part.keys(database, UnixMs(0)) {
            link.put(&[b"DEL", key]);
            exchange_if_full(link).await?;
        }
    }
    exchange(link).await.map(drop)
}

async fn write_keys(
    link: &mut RedisLink,
    dialect: &mut Dialect,
    part: &Dataset,
) -> Result<(), Failure> {
    let mut dump = DumpWriter::new(Vec::new(), UnixMs(0)).map_err(failed)?;
    dump.add(part, 0).map_err(failed)?;
    let dump = dump.finish().map_err(failed)?;
    let mut reader = Reader::new(&dump[..]).map_err(failed)?;
    let mut commands = Commands::default();
    let mut selected = None;
    while let Some(item) = reader.next().map_err(failed)? {
        // Valkey and most versions of Redis lack this command.
        if !dialect.is_quorate
            && matches!(&item, Item::Command(arguments) if arguments[0] == "XIDMPRECORD")
        {
            continue;
        }
        if let Item::Key(key) = &item
            && selected.replace(key.database) != Some(key.database)
        {
            commands.end_key(|command| link.put(dialect.adapt(command)));
            select(link, key.database).await?;
        }
        commands.add(item, |command| link.put(dialect.adapt(command)));
        exchange_if_full(link).await?;
    }
    commands.end_key(|command| link.put(dialect.adapt(command)));
    exchange(link).await.map(drop)
}
