//! Sends the same commands to Redis and to a dataset, and checks a replica that applies the
//! dataset's log. An optional endpoint gets the same commands, too.

use crate::compare::{Responses, compare};
use crate::draw::Step;
use crate::server::Connection;
use bytes::Bytes;
use quorate_redis_data::{
    Command, Dataset, Effect, Outcome, Transaction, UnixMs, decode_effects, encode_effects,
};
use quorate_resp::{Protocol, Reply};
use quorate_types::codec::Reader;
use std::time::{SystemTime, UNIX_EPOCH};

/// A Redis and a dataset with the same state.
#[derive(Debug)]
pub struct Pair<'a> {
    connection: &'a mut Connection,
    endpoint: Option<&'a mut Connection>,
    /// Commands whose replies differed in a permitted way.
    free: Vec<String>,
    /// The endpoint's wrong replies to reads. They do not end a sequence, because the data may
    /// still be equal.
    wrong_reads: Vec<String>,
    protocol: Protocol,
    dataset: Dataset,
    replica: Dataset,
    history: Vec<String>,
}

fn now() -> UnixMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    UnixMs(i64::try_from(since.as_millis()).unwrap())
}

fn shown(args: &[Bytes]) -> String {
    let args = args.iter().map(|arg| {
        let text = String::from_utf8_lossy(&arg[..arg.len().min(80)]).into_owned();
        if text.is_empty() { "\"\"".to_owned() } else { text.escape_debug().to_string() }
    });
    args.take(12).collect::<Vec<_>>().join(" ")
}

fn is_spop(step: &Step) -> bool {
    matches!(step, Step::One(args) if args[0].eq_ignore_ascii_case(b"SPOP"))
}

/// The members that a reply to `SPOP` removed.
fn members(reply: &Reply) -> Vec<Bytes> {
    match reply {
        Reply::Bulk(member) => vec![member.clone()],
        Reply::Array(items) | Reply::Set(items) => items.iter().flat_map(members).collect(),
        _ => Vec::new(),
    }
}

impl<'a> Pair<'a> {
    /// Empties the Redis at the other end of `connection`.
    #[must_use]
    pub fn new(connection: &'a mut Connection, protocol: Protocol) -> Pair<'a> {
        assert_eq!(connection.send_request(&[Bytes::from_static(b"FLUSHALL")]), Reply::OK);
        let dataset = Dataset::new(16);
        let replica = Dataset::new(16);
        Pair {
            connection,
            endpoint: None,
            free: Vec::new(),
            wrong_reads: Vec::new(),
            protocol,
            dataset,
            replica,
            history: Vec::new(),
        }
    }

    /// Also sends all commands to this endpoint, and empties it first.
    #[must_use]
    pub fn beside(mut self, endpoint: &'a mut Connection) -> Pair<'a> {
        assert_eq!(endpoint.send_request(&[Bytes::from_static(b"FLUSHALL")]), Reply::OK);
        self.endpoint = Some(endpoint);
        self
    }

    /// Sends all steps, and compares the replies one by one. Returns the names of commands whose
    /// replies differed in a permitted way.
    ///
    /// # Errors
    /// The first difference that is not permitted, with all earlier commands. The
    /// [wrong reads](Pair::into_wrong_reads) of an endpoint are no error.
    pub fn run(&mut self, steps: &[Step]) -> Result<Vec<String>, String> {
        self.run_some(steps)?;
        self.dataset.check_invariants();
        if self.dataset.state_hash() != self.replica.state_hash() {
            return Err(format!("the replica differs after\n{}", self.history.join("\n")));
        }
        Ok(std::mem::take(&mut self.free))
    }

    /// The reads for which the endpoint differed from Redis, each with all earlier commands.
    #[must_use]
    pub fn into_wrong_reads(self) -> Vec<String> {
        self.wrong_reads
    }

    /// Replaces the connection to the endpoint, which keeps its data.
    pub fn reconnect(&mut self, connection: Connection) {
        if let Some(endpoint) = &mut self.endpoint {
            **endpoint = connection;
        }
    }

    /// Sends the first steps of a sequence. [`Pair::run`] sends the rest.
    ///
    /// # Errors
    /// As [`Pair::run`].
    pub fn run_some(&mut self, steps: &[Step]) -> Result<(), String> {
        // After a command with a random effect, the states are made equal before the next command
        // is sent.
        for chunk in steps.split_inclusive(is_spop) {
            self.send(chunk);
            for step in chunk {
                match step {
                    Step::One(args) => self.one(args)?,
                    Step::Together(commands) => self.together(commands)?,
                }
            }
        }
        Ok(())
    }

    /// Sends steps in one pipeline.
    fn send(&mut self, steps: &[Step]) {
        let multi = [Bytes::from_static(b"MULTI")];
        let exec = [Bytes::from_static(b"EXEC")];
        let mut requests: Vec<&[Bytes]> = Vec::new();
        for step in steps {
            match step {
                Step::One(args) => requests.push(args),
                Step::Together(commands) => {
                    requests.push(&multi);
                    requests.extend(commands.iter().map(|args| &args[..]));
                    requests.push(&exec);
                }
            }
        }
        self.connection.send(&requests);
        if let Some(endpoint) = &mut self.endpoint {
            endpoint.send(&requests);
        }
    }

    fn one(&mut self, args: &[Bytes]) -> Result<(), String> {
        self.history.push(shown(args));
        let theirs = self.connection.receive();
        let endpoint = self.endpoint.as_mut().map(|endpoint| endpoint.receive());
        let command = match Command::parse(args.to_vec(), 0) {
            Ok(command) => command,
            Err(refusal) => return self.compare_all(args, &theirs, &refusal, endpoint.as_ref()),
        };
        let is_spop = command.spec().name == "spop" && !theirs.is_error();
        let ours = if is_spop {
            self.dataset.clone().evaluate(now(), 7, &command)
        } else {
            self.evaluate(&command)
        };
        let Outcome::Reply(ours) = ours.outcome else {
            return Err(format!("{} waits", shown(args)));
        };
        self.compare_all(args, &theirs, &ours, endpoint.as_ref())?;
        if is_spop {
            self.pop_the_same(args, &theirs);
            if let Some(endpoint) = endpoint {
                self.put_right(args, members(&endpoint), members(&theirs));
            }
        }
        Ok(())
    }

    fn evaluate(&mut self, command: &Command) -> quorate_redis_data::Evaluated {
        let evaluated = self.dataset.evaluate(now(), self.history.len() as u64, command);
        self.replicate(&evaluated.effects);
        evaluated
    }

    /// Removes the members that Redis popped at random from the dataset, too.
    fn pop_the_same(&mut self, args: &[Bytes], theirs: &Reply) {
        let members = members(theirs);
        if !members.is_empty() {
            let args = [Bytes::from_static(b"SREM"), args[1].clone()].into_iter().chain(members);
            let command = Command::parse(args.collect(), 0).unwrap();
            self.evaluate(&command);
        }
    }

    /// Restores the members that the endpoint popped at random, and removes those that Redis
    /// popped.
    fn put_right(&mut self, args: &[Bytes], taken: Vec<Bytes>, instead: Vec<Bytes>) {
        let Some(endpoint) = self.endpoint.as_mut().filter(|_| taken != instead) else { return };
        for (name, members) in [("SADD", taken), ("SREM", instead)] {
            let request =
                [Bytes::from_static(name.as_bytes()), args[1].clone()].into_iter().chain(members);
            let response = endpoint.send_request(&request.collect::<Vec<_>>());
            assert!(matches!(response, Reply::Integer(_)), "{response:?}");
        }
    }

    fn together(&mut self, commands: &[Vec<Bytes>]) -> Result<(), String> {
        for _ in 0..=commands.len() {
            let queued = self.connection.receive();
            assert!(!queued.is_error(), "{queued:?}");
            if let Some(endpoint) = &mut self.endpoint {
                assert_eq!(endpoint.receive(), queued);
            }
        }
        let array = |reply| match reply {
            Reply::Array(replies) => Ok(replies),
            other => {
                let queued: Vec<String> = commands.iter().map(|args| shown(args)).collect();
                Err(format!(
                    "EXEC gave no array\nMULTI ; {}\nredis: an array\nours:  {other:?}",
                    queued.join(" ; ")
                ))
            }
        };
        let theirs = array(self.connection.receive())?;
        let endpoint =
            self.endpoint.as_mut().map(|endpoint| array(endpoint.receive())).transpose()?;
        if endpoint.as_ref().is_some_and(|endpoint| endpoint.len() != theirs.len()) {
            return Err("EXEC returned a different number of replies".to_owned());
        }
        let parsed = commands.iter().map(|args| Command::parse(args.clone(), 0).unwrap()).collect();
        let transaction = Transaction { watched: Vec::new(), commands: parsed };
        let before = self.dataset.clone();
        let evaluated = self.dataset.evaluate_transaction(now(), 7, &transaction);
        self.replicate(&evaluated.effects);
        let Outcome::Reply(Reply::Array(ours)) = evaluated.outcome else {
            return Err("no array".to_owned());
        };
        assert_eq!(theirs.len(), ours.len());
        let after = std::mem::replace(&mut self.dataset, before);
        for (at, ((args, theirs), ours)) in commands.iter().zip(&theirs).zip(ours).enumerate() {
            self.history.push(format!("  {}", shown(args)));
            self.compare_all(args, theirs, &ours, endpoint.as_ref().map(|endpoint| &endpoint[at]))?;
            self.dataset.evaluate(now(), 7, &Command::parse(args.clone(), 0).unwrap());
        }
        self.dataset = after;
        Ok(())
    }

    fn replicate(&mut self, effects: &[Effect]) {
        let mut log = Vec::new();
        encode_effects(effects, &mut log);
        let mut reader = Reader::new(log.into());
        for effect in decode_effects(&mut reader).unwrap() {
            assert!(
                self.replica.apply(&effect).changed,
                "{effect:?} is in the log and changes nothing"
            );
        }
        reader.finish().unwrap();
    }

    /// Compares the dataset with Redis, and the endpoint with both. A reply that is not
    /// deterministic must still be possible.
    fn compare_all(
        &mut self,
        args: &[Bytes],
        theirs: &Reply,
        ours: &Reply,
        endpoint: Option<&Reply>,
    ) -> Result<(), String> {
        self.compare(args, theirs, ours)?;
        let Some(endpoint) = endpoint else { return Ok(()) };
        if endpoint == theirs {
            return Ok(());
        }
        let equal = self
            .compare(args, theirs, endpoint)
            .map_err(|why| format!("the endpoint differs: {why}"));
        let possible = || {
            self.compare(args, endpoint, ours)
                .map_err(|why| format!("the endpoint's reply is not possible: {why}"))
        };
        let is_read =
            Command::parse(args.to_vec(), 0).is_ok_and(|command| command.spec().only_reads());
        match equal.and_then(|()| possible()) {
            Ok(()) => self.free.push(String::from_utf8_lossy(&args[0]).to_lowercase()),
            Err(difference) if is_read => self.wrong_reads.push(difference),
            Err(difference) => return Err(difference),
        }
        Ok(())
    }

    fn compare(&self, args: &[Bytes], theirs: &Reply, ours: &Reply) -> Result<(), String> {
        let mut their_bytes = Vec::new();
        let mut our_bytes = Vec::new();
        theirs.write(self.protocol, &mut their_bytes);
        ours.write(self.protocol, &mut our_bytes);
        let responses = Responses {
            args,
            theirs: &their_bytes,
            ours: &our_bytes,
            dataset: &self.dataset,
            now: now(),
        };
        compare(&responses).map_err(|why| {
            let text = |bytes: &[u8]| {
                String::from_utf8_lossy(&bytes[..bytes.len().min(600)]).escape_debug().to_string()
            };
            format!(
                "{why}\n{}\nredis: {}\nours:  {}",
                self.history.join("\n"),
                text(&their_bytes),
                text(&our_bytes)
            )
        })
    }
}
