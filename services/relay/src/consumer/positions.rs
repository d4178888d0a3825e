//! Saves how far a partition is applied, together with what its messages change.
//!
//! Quorate does both with `EXEC.STRICT`, which works across shards. Other servers get a script.
//! Both do nothing if the saved position is not the expected one: then another consumer is active,
//! or the response to an earlier request was lost.

use super::Failure;
use super::connection::Connection;
use quorate_resp::{Reply, SERVICE_KEY_PREFIX};
use quorate_types::Bytes;

/// Executes commands in order, and saves the position after the last one that succeeded.
///
/// `ARGV` has the expected position, and for each message: its position, the number of arguments,
/// and the arguments.
const APPLY: &str = "
local saved = redis.call('GET', KEYS[1]) or ''
if saved ~= ARGV[1] then return {-1, saved} end
local done, next, failure = 0, 2, ''
while ARGV[next] do
    local count = tonumber(ARGV[next + 1])
    if count > 0 then
        local reply = redis.pcall(unpack(ARGV, next + 2, next + 1 + count))
        if type(reply) == 'table' and reply.err then
            failure = reply.err
            break
        end
    end
    saved, done, next = ARGV[next], done + 1, next + 2 + count
end
if done > 0 then redis.call('SET', KEYS[1], saved) end
return {done, failure}
";
/// No message has this position.
const PROBE: &str = "?";
/// Between a position and the random number of a claim.
const CLAIM: char = ' ';
/// How often a transaction begins again at once. A split, a flush and a new leader each end its
/// `WATCH`.
const CONFLICTS_MAX: usize = 8;

/// What to do for a message, and the position after it.
pub(super) struct Step {
    pub position: String,
    /// Can be empty.
    pub command: Vec<Bytes>,
}

/// A saved position, and whether a consumer has claimed the messages after it.
pub(super) fn split_claim(saved: &str) -> (&str, bool) {
    saved.split_once(CLAIM).map_or((saved, false), |(position, _)| (position, true))
}

pub(super) enum Applied {
    /// This many of the first steps are done. The text is the error of the next one.
    Steps(usize, Option<String>),
    /// Nothing was done, because another position is saved.
    Elsewhere(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ServerKind {
    /// It keeps positions through flushes and evictions. So a missing one was restored or deleted
    /// on purpose.
    Quorate,
    Other,
}

impl ServerKind {
    /// From the reply to `INFO`.
    ///
    /// # Errors
    /// If the server can evict positions.
    fn of(info: &str) -> Result<ServerKind, Failure> {
        let field =
            |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        if field("quorate_version").is_some() {
            return Ok(ServerKind::Quorate);
        }
        match field("maxmemory_policy").filter(|policy| policy.starts_with("allkeys-")) {
            Some(policy) if field("maxmemory") != Some("0") => Err(Failure::Final(format!(
                "the server in --to has the policy {policy}, so it can evict the consumer's position. Use Quorate, \
                 or a server with another maxmemory-policy"
            ))),
            _ => Ok(ServerKind::Other),
        }
    }
}

pub(super) struct Positions {
    connection: Connection,
    key: String,
    /// `None` before the first request.
    server: Option<ServerKind>,
    /// The last position that was saved or seen; empty before that.
    known: String,
    /// The maximum number of steps in a transaction. An error does not name its command, so this
    /// halves after one.
    window: usize,
}

/// The key with the position of a partition.
pub(super) fn key_of(consumer: &str, partition: &str) -> String {
    format!("{SERVICE_KEY_PREFIX}consumer:{consumer}:{partition}")
}

fn text_of(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn unexpected(reply: &impl std::fmt::Debug) -> Failure {
    Failure::Transient(format!("the Redis server responds with {reply:?}"))
}

impl Positions {
    pub fn new(connection: Connection, key: String) -> Positions {
        Positions { connection, key, server: None, known: String::new(), window: usize::MAX }
    }

    /// Saves the first positions of all partitions at once, unless the consumer has begun before.
    /// Each item is a [key](key_of) and a position.
    pub async fn begin(&mut self, starts: &[[String; 2]]) -> Result<(), Failure> {
        self.server_kind().await?;
        let mut request: Vec<&[u8]> = vec![b"MSETNX"];
        request.extend(starts.iter().flatten().map(String::as_bytes));
        self.connection.send_request(&request).await.map(drop)
    }

    /// The saved position; empty if there is none.
    pub async fn saved(&mut self) -> Result<String, Failure> {
        match self.apply(PROBE, &[]).await? {
            Applied::Elsewhere(saved) => Ok(saved),
            Applied::Steps(..) => {
                Err(Failure::Final(format!("the key {} contains no position", self.key)))
            }
        }
    }

    /// Claims the messages after `at`, or renews the claim: no other consumer moves the position
    /// then, unless this one stops renewing it. Returns false if another consumer is active.
    pub async fn claim(&mut self, at: &mut String) -> Result<bool, Failure> {
        let number = getrandom::u64().map_err(|error| Failure::Transient(error.to_string()))?;
        let position = format!("{}{CLAIM}{number:016x}", split_claim(at).0);
        let claim = Step { position: position.clone(), command: Vec::new() };
        let applied = self.apply(at, &[claim]).await?;
        let is_claimed = matches!(applied, Applied::Steps(..));
        *at = if let Applied::Elsewhere(saved) = applied { saved } else { position };
        Ok(is_claimed)
    }

    /// Takes the first of these steps, or all, if the saved position is `at`. After an error, they
    /// may have been taken.
    pub async fn apply(&mut self, at: &str, steps: &[Step]) -> Result<Applied, Failure> {
        let applied = match self.server_kind().await? {
            ServerKind::Quorate => self.commit(at, steps).await?,
            ServerKind::Other => match self.run_script(at, steps).await? {
                Applied::Elsewhere(saved) if saved.is_empty() && !self.known.is_empty() => {
                    tracing::warn!(
                        key = self.key,
                        "the server has lost the position; the consumer saves it again"
                    );
                    let request = [b"SET", self.key.as_bytes(), self.known.as_bytes(), b"NX"];
                    self.connection.send_request(&request).await?;
                    self.run_script(at, steps).await?
                }
                applied => applied,
            },
        };
        match &applied {
            Applied::Elsewhere(saved) => self.known.clone_from(saved),
            Applied::Steps(0, _) => {}
            Applied::Steps(done, _) => self.known.clone_from(&steps[done - 1].position),
        }
        Ok(applied)
    }

    async fn server_kind(&mut self) -> Result<ServerKind, Failure> {
        if let Some(known) = self.server {
            return Ok(known);
        }
        let info = match self.connection.send_all(&[&[b"INFO"]]).await?.pop() {
            Some(Reply::Bulk(info)) => text_of(&info),
            // Each user of Quorate may use the command.
            Some(Reply::Error(text)) if text.starts_with(b"NOPERM") => String::new(),
            Some(other) => return Err(unexpected(&self.connection.accept(other)?)),
            None => unreachable!("a request has a reply"),
        };
        Ok(*self.server.insert(ServerKind::of(&info)?))
    }

    async fn commit(&mut self, at: &str, steps: &[Step]) -> Result<Applied, Failure> {
        let mut conflicts = 0;
        while conflicts < CONFLICTS_MAX {
            let saved = self.watch().await?;
            if saved != at {
                return Ok(Applied::Elsewhere(saved));
            }
            let steps = &steps[..steps.len().min(self.window)];
            let Some(last) = steps.last() else { return Ok(Applied::Steps(0, None)) };
            match self.execute(steps, &last.position).await {
                Ok(true) => {
                    self.window = self.window.saturating_mul(2);
                    return Ok(Applied::Steps(steps.len(), None));
                }
                Ok(false) => conflicts += 1,
                Err(Failure::Final(_)) if steps.len() > 1 => self.window = steps.len() / 2,
                Err(Failure::Final(reason)) if !last.command.is_empty() => {
                    return Ok(Applied::Steps(0, Some(reason)));
                }
                Err(failure) => return Err(failure),
            }
        }
        Err(Failure::Transient("the transaction conflicts with other writes".to_owned()))
    }

    /// Watches the position, and returns it.
    async fn watch(&mut self) -> Result<String, Failure> {
        let key = self.key.as_bytes();
        let replies =
            self.connection.send_all(&[&[b"UNWATCH"], &[b"WATCH", key], &[b"GET", key]]).await?;
        match self.last_reply(replies)? {
            Reply::Bulk(saved) => Ok(text_of(&saved)),
            Reply::Null => Ok(String::new()),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns false, and does nothing, if the watched position may have changed.
    async fn execute(&mut self, steps: &[Step], position: &str) -> Result<bool, Failure> {
        let commands = steps.iter().map(|step| &step.command).filter(|command| !command.is_empty());
        let commands: Vec<Vec<&[u8]>> =
            commands.map(|command| command.iter().map(|arg| &arg[..]).collect()).collect();
        let save = [b"SET", self.key.as_bytes(), position.as_bytes()];
        let mut requests: Vec<&[&[u8]]> = vec![&[b"MULTI"]];
        requests.extend(commands.iter().map(Vec::as_slice));
        requests.extend([&save[..], &[b"EXEC.STRICT"]]);
        let replies = self.connection.send_all(&requests).await?;
        match self.last_reply(replies)? {
            Reply::Array(_) => Ok(true),
            Reply::Null | Reply::NullArray => Ok(false),
            other => Err(unexpected(&other)),
        }
    }

    /// Fails with the first error, which explains the later ones.
    fn last_reply(&mut self, replies: Vec<Reply>) -> Result<Reply, Failure> {
        replies.into_iter().try_fold(Reply::Null, |_, reply| self.connection.accept(reply))
    }

    async fn run_script(&mut self, at: &str, steps: &[Step]) -> Result<Applied, Failure> {
        let counts: Vec<String> = steps.iter().map(|step| step.command.len().to_string()).collect();
        let mut request: Vec<&[u8]> =
            [b"EVAL", APPLY.as_bytes(), b"1", self.key.as_bytes(), at.as_bytes()].into();
        for (Step { position, command }, count) in steps.iter().zip(&counts) {
            request.extend([position.as_bytes(), count.as_bytes()]);
            request.extend(command.iter().map(|arg| &arg[..]));
        }
        match self.connection.send_request(&request).await? {
            Reply::Array(replies) => match &replies[..] {
                [Reply::Integer(-1), Reply::Bulk(saved)] => Ok(Applied::Elsewhere(text_of(saved))),
                [Reply::Integer(done), Reply::Bulk(failure)] => {
                    let done = usize::try_from(*done).unwrap_or_default().min(steps.len());
                    Ok(Applied::Steps(
                        done,
                        Some(text_of(failure)).filter(|failure| !failure.is_empty()),
                    ))
                }
                _ => Err(unexpected(&replies)),
            },
            other => Err(unexpected(&other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ServerKind;

    #[test]
    fn a_server_that_can_evict_the_position_is_refused() {
        let check = |info: &str, expect| assert_eq!(ServerKind::of(info).ok(), expect, "{info}");
        let cache = "maxmemory:1000\r\nmaxmemory_policy:allkeys-lru\r\n";
        check(cache, None);
        check(&format!("quorate_version:1\r\n{cache}"), Some(ServerKind::Quorate));
        check("maxmemory:0\r\nmaxmemory_policy:allkeys-lru\r\n", Some(ServerKind::Other));
        check("maxmemory:1000\r\nmaxmemory_policy:volatile-lru\r\n", Some(ServerKind::Other));
    }
}
