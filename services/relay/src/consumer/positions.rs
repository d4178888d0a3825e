//! Saves how far a partition is applied, together with what its messages change.

use super::Failure;
use super::connection::Connection;
use quorate_resp::Reply;
use quorate_types::Bytes;

/// Executes commands in order, and saves the position after the last one that succeeded. Does nothing if the saved
/// position is not the expected one: then another consumer is active, or the response to an earlier request was lost.
///
/// `ARGV` has the field, the expected position, and for each message: its position, the number of arguments, and the
/// arguments.
const APPLY: &str = "
local saved = redis.call('HGET', KEYS[1], ARGV[1]) or ''
if saved ~= ARGV[2] then return {-1, saved} end
local done, next, failure = 0, 3, ''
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
if done > 0 then redis.call('HSET', KEYS[1], ARGV[1], saved) end
return {done, failure}
";
/// Saves all positions in `ARGV`, unless the first partition has one.
const BEGIN: &str = "
if redis.call('HEXISTS', KEYS[1], ARGV[1]) == 1 then return 0 end
for next = 1, #ARGV, 2 do redis.call('HSET', KEYS[1], ARGV[next], ARGV[next + 1]) end
return 1
";
/// No message has this position.
const PROBE: &str = "?";
/// Between a position and the random number of a claim.
const CLAIM: char = ' ';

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
    /// The first steps are done. If there are others, this is the error of the next one.
    Steps(usize, Option<String>),
    /// Nothing was done, because another position is saved.
    Elsewhere(String),
}

pub(super) struct Positions {
    connection: Connection,
    /// A hash with the positions of all partitions.
    key: String,
    partition: String,
}

impl Positions {
    pub fn new(connection: Connection, consumer: &str, partition: String) -> Positions {
        Positions { connection, key: format!("consumer:{consumer}"), partition }
    }

    /// Saves the first positions of all partitions at once, unless the consumer has begun before. They begin with
    /// the first partition.
    pub async fn begin(&mut self, starts: &[[String; 2]]) -> Result<(), Failure> {
        let mut request: Vec<&[u8]> = [b"EVAL", BEGIN.as_bytes(), b"1", self.key.as_bytes()].into();
        request.extend(starts.iter().flatten().map(String::as_bytes));
        self.connection.send_request(&request).await.map(drop)
    }

    /// The saved position; empty if there is none.
    pub async fn saved(&mut self) -> Result<String, Failure> {
        match self.apply(PROBE, &[]).await? {
            Applied::Elsewhere(saved) => Ok(saved),
            Applied::Steps(..) => unreachable!("no message has this position"),
        }
    }

    /// Claims the messages after `at`, or renews the claim: no other consumer moves the position then, unless this one
    /// stops renewing it. Returns false if another consumer is active.
    pub async fn claim(&mut self, at: &mut String) -> Result<bool, Failure> {
        let number = getrandom::u64().map_err(|error| Failure::Transient(error.to_string()))?;
        let position = format!("{}{CLAIM}{number:016x}", split_claim(at).0);
        let claim = Step { position: position.clone(), command: Vec::new() };
        let applied = self.apply(at, &[claim]).await?;
        let is_claimed = matches!(applied, Applied::Steps(..));
        *at = if let Applied::Elsewhere(saved) = applied { saved } else { position };
        Ok(is_claimed)
    }

    /// Takes these steps if the saved position is `at`. After an error, they may have been taken.
    pub async fn apply(&mut self, at: &str, steps: &[Step]) -> Result<Applied, Failure> {
        let counts: Vec<String> = steps.iter().map(|step| step.command.len().to_string()).collect();
        let mut request: Vec<&[u8]> =
            [b"EVAL", APPLY.as_bytes(), b"1", self.key.as_bytes(), self.partition.as_bytes(), at.as_bytes()]
                .into();
        for (Step { position, command }, count) in steps.iter().zip(&counts) {
            request.extend([position.as_bytes(), count.as_bytes()]);
            request.extend(command.iter().map(|arg| &arg[..]));
        }
        match self.connection.send_request(&request).await? {
            Reply::Array(replies) => match &replies[..] {
                [Reply::Integer(-1), Reply::Bulk(saved)] => {
                    Ok(Applied::Elsewhere(String::from_utf8_lossy(saved).into_owned()))
                }
                [Reply::Integer(done), Reply::Bulk(failure)] => {
                    let failure = String::from_utf8_lossy(failure).into_owned();
                    let done = usize::try_from(*done).unwrap_or_default();
                    Ok(Applied::Steps(done, Some(failure).filter(|failure| !failure.is_empty())))
                }
                _ => Err(Failure::Transient(format!("the Redis server responds with {replies:?}"))),
            },
            other => Err(Failure::Transient(format!("the Redis server responds with {other:?}"))),
        }
    }
}
