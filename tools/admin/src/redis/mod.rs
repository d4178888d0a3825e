//! `quorate redis`: sends any command to a Redis port, so that a new user needs no other client.
//!
//! **Invariant:** a command is sent at most once. Other nodes are tried only until there is a
//! connection.

mod big_keys;
pub(crate) mod connect;
mod format;

use bytes::Bytes;
use connect::{connect_to_any, connect_to_cluster, failure_of};
use format::Format;
use quorate_command::args::redis_address;
use quorate_command::connection::{InKeyspace, block_on};
use quorate_command::failure::Failure;
use quorate_redis_client::RedisLink;
use quorate_redis_data::Command;
use quorate_resp::{Reply, split_inline};
use std::ffi::OsString;
use std::io::{self, BufRead, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

/// Longer than a node waits for a leader, because its error says whether a write was applied.
const TIMEOUT: Duration = Duration::from_secs(15);
/// After these, the server sends messages until the connection is closed.
const STREAMING: [&str; 4] = ["subscribe", "psubscribe", "ssubscribe", "monitor"];
/// These change only their connection. Sent alone, they would seem to apply to the next call of
/// this program.
const FOR_CONNECTION: [&str; 4] = ["multi", "watch", "select", "keyspace"];

/// Send any Redis command
///
/// Without a command, reads one from each line of standard input, and sends all on one connection.
/// A file or a pipe stops at the first error. A terminal shows the types of replies; other outputs
/// get plain values.
#[derive(clap::Args, Debug)]
#[command(mut_arg("timeout", |flag| flag.help("Time limit for a reply [default: 15s, and none for blocking commands]")))]
#[command(after_help = "Examples:
  quorate redis incr visits
  quorate redis hgetall cart:17 --keyspace carts --json
  quorate redis subscribe news
  quorate redis --bigkeys --keyspace carts
  quorate redis info --to 10.0.0.1:6379 --cacert ca.pem --user ann:secret
  quorate redis -- set option --verbose
  printf 'multi\\nincr a\\nincr b\\nexec\\n' | quorate redis")]
pub struct Args {
    /// The command and its arguments. Put -- before them if one looks like a flag
    #[arg(value_name = "COMMAND")]
    words: Vec<OsString>,
    /// Redis ports, comma-separated; the first one that responds is used [default: those of the
    /// nodes of --endpoints]
    #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',', value_parser = redis_address)]
    to: Vec<String>,
    /// The database [default: 0]
    #[arg(long, value_name = "N")]
    select: Option<u16>,
    /// Instead of a command, scan the database, and print its 20 largest keys, each with its bytes
    #[arg(long, conflicts_with = "words")]
    bigkeys: bool,
    /// Print each reply as a line of JSON; bytes that are not text become an object with the field
    /// base64
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: InKeyspace,
}

impl Args {
    pub fn run(mut self) -> Result<(), Failure> {
        if !self.to.is_empty() {
            self.connection.ignore_client_file();
        }

        block_on(async {
            let mut session = self.open().await?;
            if self.bigkeys {
                return session.print_big_keys().await;
            }
            if self.words.is_empty() {
                return session.run_lines().await;
            }

            let words: Vec<Bytes> =
                self.words.iter().map(|word| word.as_bytes().to_vec().into()).collect();
            if is_one_of(&words, &FOR_CONNECTION) {
                let advice = "this command lasts for one connection: use --select or --keyspace, or send \
                              several lines to standard input";
                return Err(Failure::Usage(advice.to_owned()));
            }
            session.run(&words).await
        })
    }

    async fn open(&self) -> Result<Session, Failure> {
        let link = match &self.to[..] {
            [] => connect_to_cluster(&self.connection).await?,
            addresses => connect_to_any(addresses, &self.connection).await?,
        };
        let format = match (self.json, io::stdout().is_terminal()) {
            (true, _) => Format::Json,
            (false, true) => Format::Terminal,
            (false, false) => Format::Raw,
        };

        let mut session = Session {
            link,
            format,
            timeout: self.connection.timeout,
            is_broken: false,
            is_in_transaction: false,
        };
        if let Some(database) = self.select {
            session.call(&["SELECT".into(), database.to_string().into()]).await?;
        }
        Ok(session)
    }
}

/// Moves the flags before the Redis command. `arguments` follow the word `redis`, and `definition`
/// describes them.
///
/// Clap would either refuse `-inf`, or send a later `--password` to the server as data.
///
/// # Errors
/// The advice for a flag of `redis-cli`. As data, `-n 3` would let a command change the wrong
/// database.
pub fn flags_first(
    definition: &clap::Command,
    arguments: Vec<OsString>,
) -> Result<Vec<OsString>, String> {
    if arguments == ["-h"] {
        return Ok(arguments);
    }

    let mut flags = Vec::new();
    let mut words = Vec::new();

    let mut rest = arguments.into_iter();
    while let Some(argument) = rest.next() {
        if let Some(advice) = advice_for_foreign_flag(argument.as_bytes()) {
            let flag = argument.display();
            return Err(format!(
                "there is no flag {flag}: use {advice}. If it is data, put -- before the command\n"
            ));
        }

        match argument.to_str().and_then(|text| text.strip_prefix("--")) {
            Some("") => words.extend(rest.by_ref()),
            Some(name) => {
                let flag = definition.get_arguments().find(|flag| flag.get_long() == Some(name));
                flags.push(argument);
                if flag.is_some_and(|flag| flag.get_action().takes_values()) {
                    flags.extend(rest.next());
                }
            }
            None if words.is_empty() && argument.as_bytes().starts_with(b"-") => {
                flags.push(argument);
            }
            None => words.push(argument),
        }
    }
    Ok([flags, vec!["--".into()], words].concat())
}

fn advice_for_foreign_flag(argument: &[u8]) -> Option<&'static str> {
    match argument {
        b"-h" | b"-p" | b"-s" | b"-u" => Some("--to HOST:PORT"),
        b"-a" | b"--pass" => Some("--user NAME:PASSWORD"),
        b"-n" => Some("--select N"),
        b"--tls" => Some("--cacert FILE, or --endpoints https://HOST:PORT"),
        [b'-', letter] if letter.is_ascii_alphabetic() => Some("--help to list the flags"),
        _ => None,
    }
}

/// One connection, and how its replies are printed.
struct Session {
    link: RedisLink,
    format: Format,
    timeout: Option<Duration>,
    /// A reply is missing, so a later one could be taken for that of another command.
    is_broken: bool,
    /// The node only queues commands.
    is_in_transaction: bool,
}

impl Session {
    /// Runs the commands on standard input.
    async fn run_lines(&mut self) -> Result<(), Failure> {
        let is_interactive = io::stdin().is_terminal();
        let mut lines = io::stdin().lock().split(b'\n').zip(1_u64..);
        loop {
            if is_interactive {
                eprint!("redis> ");
            }
            let Some((line, number)) = lines.next() else { return self.finish() };

            let result = match split_inline(&line?) {
                None => Err(Failure::Usage("a quote is not closed".to_owned())),
                Some(words) if words.is_empty() => continue,
                Some(words) if is_one_of(&words, &["quit", "exit"]) => return self.finish(),
                Some(words) => self.run(&words).await,
            };
            match result {
                Ok(()) => {}
                // For other commands, a reader that stops early is no failure. Here, later writes
                // would be missing.
                Err(Failure::Stdio(error)) => {
                    let text = format!(
                        "cannot print the reply to line {number} ({error}); no later line was sent"
                    );
                    return Err(Failure::new(text));
                }
                // Later lines may depend on this one, such as `FLUSHDB` on `SELECT`.
                Err(failure) if !is_interactive => {
                    eprintln!("quorate: stopped at line {number}; the lines before it were sent");
                    return Err(failure);
                }
                Err(failure) if self.is_broken => return Err(failure),
                Err(failure) => eprintln!("(error) {failure}"),
            }
        }
    }

    async fn print_big_keys(&mut self) -> Result<(), Failure> {
        let keys = big_keys::find(&mut self.link, self.timeout.unwrap_or(TIMEOUT)).await?;
        let row = |(len_bytes, key): (u64, Bytes)| {
            Reply::Array(vec![Reply::Bulk(key), Reply::Integer(len_bytes.cast_signed())])
        };
        Ok(self.print(&Reply::Array(keys.into_iter().map(row).collect()))?)
    }

    fn finish(&self) -> Result<(), Failure> {
        if self.is_in_transaction {
            return Err(Failure::new(
                "the input ended before EXEC, so the transaction was discarded",
            ));
        }
        Ok(())
    }

    /// Sends a command, and prints its reply or its messages.
    async fn run(&mut self, words: &[Bytes]) -> Result<(), Failure> {
        // It has a reply for each channel, and later commands would get those.
        if words[0].to_ascii_lowercase().ends_with(b"unsubscribe") {
            return Err(Failure::Usage(
                "this connection has no subscription; Ctrl-C ends one".to_owned(),
            ));
        }

        if is_one_of(words, &["exec", "discard", "reset"]) {
            self.is_in_transaction = false;
        }
        let reply = self.call(words).await?;
        self.is_in_transaction |= is_one_of(words, &["multi"]);
        self.print(&reply)?;

        if is_one_of(words, &["exec"]) {
            return check_transaction(&reply);
        }
        if self.is_in_transaction || !is_one_of(words, &STREAMING) {
            return Ok(());
        }

        while let Ok(message) = self.link.receive().await {
            self.print(&message)?;
        }
        self.is_broken = true;
        Err(Failure::Unreachable(
            "the node has closed the connection; later messages are missing".to_owned(),
        ))
    }

    /// The reply to a command, unless it is an error.
    async fn call(&mut self, words: &[Bytes]) -> Result<Reply, Failure> {
        let command = Command::parse(words.to_vec(), 0).ok();
        let is_blocking = command.as_ref().is_some_and(Command::is_blocking);
        let timeout = self.timeout.unwrap_or(if is_blocking { Duration::MAX } else { TIMEOUT });

        let reason = match tokio::time::timeout(timeout, self.exchange(words)).await {
            Ok(Ok(Reply::Error(error))) => return Err(failure_of(&error)),
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(error)) => format!("the connection has failed: {error}"),
            Err(_) => format!("no reply within {} s", timeout.as_secs_f64()),
        };

        self.is_broken = true;
        if command.is_some_and(|command| command.only_reads()) {
            return Err(Failure::Unreachable(reason));
        }
        Err(Failure::OutcomeUnknown(format!(
            "{reason}; the command may or may not have been executed"
        )))
    }

    async fn exchange(&mut self, words: &[Bytes]) -> io::Result<Reply> {
        self.link.put(&words.iter().map(|word| &word[..]).collect::<Vec<_>>());
        self.link.flush().await?;

        // In RESP3, only the commands for subscriptions reply with a push message. Others can
        // follow an invalidation.
        let expects_push = words[0].to_ascii_lowercase().ends_with(b"subscribe");
        loop {
            match self.link.receive().await? {
                message @ Reply::Push(_) if !expects_push => self.print(&message)?,
                reply => return Ok(reply),
            }
        }
    }

    fn print(&self, reply: &Reply) -> io::Result<()> {
        let mut out = io::BufWriter::new(io::stdout().lock());
        self.format.write(reply, &mut out)?;
        out.flush()
    }
}

/// Fails unless each command of a transaction has succeeded.
fn check_transaction(reply: &Reply) -> Result<(), Failure> {
    let Reply::Array(replies) = reply else {
        return Err(Failure::new("a watched key has changed, so the transaction was not executed"));
    };
    match replies.iter().position(Reply::is_error) {
        Some(index) => Err(Failure::new(format!(
            "command {} of the transaction failed; the others were executed",
            index + 1
        ))),
        None => Ok(()),
    }
}

fn is_one_of(words: &[Bytes], names: &[&str]) -> bool {
    names.iter().any(|name| words[0].eq_ignore_ascii_case(name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::{Args, flags_first};
    use std::ffi::OsStr;

    #[test]
    fn flags_can_follow_arguments_with_a_hyphen() {
        let definition = <Args as clap::Args>::augment_args(clap::Command::new("redis"));
        for (line, expect) in [
            ("zcount z -inf 0 --password p --json", "--password p --json -- zcount z -inf 0"),
            ("--json get --select=1 k", "--json --select=1 -- get k"),
            ("set k -- --json", "-- set k --json"),
            ("del k --misspelled", "--misspelled -- del k"),
            ("-h", "-h"),
            ("-- set k -n", "-- set k -n"),
        ] {
            let sorted = flags_first(&definition, line.split(' ').map(Into::into).collect());
            assert_eq!(sorted.unwrap().join(OsStr::new(" ")), expect);
        }
    }
}
