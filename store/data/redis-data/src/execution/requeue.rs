//! Puts back elements that a command took for a client that disconnected before it got the reply.
//!
//! **Problem.** `BLPOP` and similar commands may take elements for clients that no longer exist,
//! and these elements would be lost. **Idea.** The command and its reply contain what was taken,
//! and from which end. So a node that cannot deliver the reply requests that the leader undo the
//! command. **Invariant.** Later changes remain: a member that exists again keeps its score, and a
//! moved element returns only if it is still where it was moved.
//!
//! Entries of a stream go back to their group, so that another consumer gets them. If the group has
//! read on since then, they stay pending, and other consumers can claim them immediately.
//!
//! A key that disappeared with its last element gets its old expiry back. The reply does not
//! contain it, so the leader that took the element remembers it for a while. A new leader does not
//! know it.

use crate::command::Command;
use crate::commands::{pop, stream};
use crate::context::Edit;
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::spec::Group;
use crate::value::{End, List};
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::Reply;

/// Puts back what `command` took, if `reply` was its reply. Returns whether there was anything to
/// put back.
pub(crate) fn requeue(edit: &mut Edit<'_>, command: &Command, reply: &Reply) -> bool {
    command.keys().for_each(|key| edit.expire(command.database, key));
    // The key has another type now, so the elements cannot be put back.
    let is_done = match (command.spec.group, reply) {
        (Group::List, Reply::Bulk(element)) => move_back(edit, command.spec.name, element),
        (Group::List, Reply::Array(taken)) => push_back(edit, command.spec.name, taken),
        (Group::SortedSet, Reply::Array(taken)) => add_back(edit, taken),
        (Group::Stream, Reply::Table(taken)) => return_entries(edit, taken),
        _ => Ok(false),
    };
    is_done.unwrap_or(false)
}

/// Adds elements to `key`. If that creates the key, it gets its old expiry. Returns whether
/// anything changed.
fn add(edit: &mut Edit<'_>, key: &Bytes, change: Change) -> bool {
    let is_new = !edit.view().exists(key);
    let has_changed = edit.make(change).changed;
    if is_new && let Some(at_ms) = edit.dataset.taken_expiry(edit.database, key) {
        edit.make(Change::ExpireAt { key: key.clone(), at_ms });
    }
    has_changed
}

/// Puts back what `BLPOP`, `BRPOP` and `BLMPOP` took. `taken` starts with the outermost element.
fn push_back(edit: &mut Edit<'_>, name: &str, taken: &[Reply]) -> Result<bool, Failure> {
    let [Reply::Bulk(key), taken] = taken else { return Ok(false) };
    let end = match name {
        "blpop" => End::Left,
        "brpop" => End::Right,
        _ => pop::several_lists(&edit.arguments[2..])?.end,
    };
    let taken =
        if let Reply::Array(taken) = taken { &taken[..] } else { std::slice::from_ref(taken) };
    let text =
        |reply: &Reply| if let Reply::Bulk(text) = reply { Some(text.clone()) } else { None };
    let values: Vec<Bytes> = taken.iter().rev().filter_map(text).collect();
    edit.view().list(key)?;
    Ok(!values.is_empty() && add(edit, key, Change::Push { key: key.clone(), end, values }))
}

/// Moves back what `BLMOVE` and `BRPOPLPUSH` moved.
fn move_back(edit: &mut Edit<'_>, name: &str, element: &Bytes) -> Result<bool, Failure> {
    let (from, onto) = match name {
        "blmove" => pop::ends(edit)?,
        _ => (End::Right, End::Left),
    };
    let key = edit.argument(1).clone();
    let to = edit.argument(2).clone();
    edit.view().list(&key)?;
    let is_there = |list: List<'_>| list.iter_from(onto).next().as_deref() == Some(&element[..]);
    // If the list's only element was moved within the list, it is already in the right position.
    let is_moved = |list: &List<'_>| is_there(*list) && (key != to || list.len() > 1);
    if edit.view().list(&to)?.filter(is_moved).is_none() {
        return Ok(false);
    }
    edit.make(Change::Pop { key: to, end: onto, count: 1 });
    Ok(add(edit, &key, Change::Push { key: key.clone(), end: from, values: vec![element.clone()] }))
}

/// Puts back what `BZPOPMIN`, `BZPOPMAX` and `BZMPOP` took.
fn add_back(edit: &mut Edit<'_>, taken: &[Reply]) -> Result<bool, Failure> {
    let pair = |member: &Reply, score: &Reply| match (member, score) {
        (Reply::Bulk(member), Reply::Double(score)) => Some((member.clone(), Score::new(*score)?)),
        _ => None,
    };
    let (key, scores): (&Bytes, Vec<_>) = match taken {
        [Reply::Bulk(key), member, score] => (key, pair(member, score).into_iter().collect()),
        [Reply::Bulk(key), Reply::Array(pairs)] => {
            let pair = |reply: &Reply| match reply {
                Reply::Array(both) if let [member, score] = &both[..] => pair(member, score),
                _ => None,
            };
            (key, pairs.iter().filter_map(pair).collect())
        }
        _ => return Ok(false),
    };
    let set = edit.view().sorted_set(key)?;
    let is_gone = |(member, _): &(Bytes, Score)| set.is_none_or(|set| set.score(member).is_none());
    let scores: Vec<_> = scores.into_iter().filter(is_gone).collect();
    Ok(!scores.is_empty() && add(edit, key, Change::PutScores { key: key.clone(), scores }))
}

/// Returns the entries that `XREADGROUP` delivered to their group.
fn return_entries(edit: &mut Edit<'_>, taken: &[(Reply, Reply)]) -> Result<bool, Failure> {
    let mut is_done = false;
    for (key, entries) in taken {
        let (Reply::Bulk(key), Reply::Array(entries)) = (key, entries) else { continue };
        let id = |entry: &Reply| match entry {
            Reply::Array(parts) if let Some(Reply::Bulk(id)) = parts.first() => Some(id.clone()),
            _ => None,
        };
        let ids: Vec<Bytes> = entries.iter().filter_map(id).collect();
        is_done |= stream::return_new(edit, key, &ids)?;
    }
    Ok(is_done)
}

#[cfg(test)]
mod tests {
    use crate::{Command, Dataset, Outcome, UnixMs};
    use bytes::Bytes;

    const NOW: UnixMs = UnixMs(1_000);

    fn command(line: &str) -> Command {
        let args = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes()));
        Command::parse(args.collect(), 0).unwrap()
    }

    #[test]
    fn what_was_taken_is_where_it_was() {
        let mut dataset = Dataset::new(1);
        for line in [
            "RPUSH a 1 2 3",
            "RPUSH one x",
            "PEXPIRE one 500",
            "ZADD z 1 x 2 y 3 w",
            "XADD s 1 a b",
            "XADD s 2 a b",
            "XADD s 3 a b",
            "XGROUP CREATE s g 1 ENTRIESREAD 1",
            "XGROUP CREATECONSUMER s g c",
            // The consumer has been active before: nothing takes that back.
            "XCLAIM s g c 0 1 FORCE",
            "XACK s g 1",
        ] {
            dataset.evaluate(NOW, 0, &command(line));
        }
        let before = dataset.state_hash();
        for line in [
            "BLPOP none a 0",
            "BRPOP a 0",
            "BLPOP one 0",
            "BLMPOP 0 2 none a LEFT COUNT 2",
            "BLMPOP 0 1 a RIGHT COUNT 5",
            "BLMOVE a b LEFT RIGHT 0",
            "BLMOVE a a LEFT RIGHT 0",
            "BLMOVE one one LEFT RIGHT 0",
            "BRPOPLPUSH one a 0",
            "BZPOPMIN z 0",
            "BZPOPMAX none z 0",
            "BZMPOP 0 1 z MAX COUNT 2",
            "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
            "XREADGROUP GROUP g c COUNT 1 NOACK BLOCK 0 STREAMS s >",
        ] {
            let Outcome::Reply(reply) = dataset.evaluate(NOW, 0, &command(line)).outcome else {
                panic!("{line} finds something")
            };
            dataset.requeue(NOW, &command(line), &reply);
            assert_eq!(dataset.state_hash(), before, "{line}");
        }
    }

    #[test]
    fn a_key_gets_the_expiry_that_it_had_when_the_element_was_taken() {
        let mut dataset = Dataset::new(1);
        let pop = command("BLPOP a 0");
        for (first, expire, expect) in
            [("RPUSH a 1", "PEXPIRE a 500", Some(1_500)), ("RPUSH a 1", "PERSIST a", None)]
        {
            dataset.evaluate(NOW, 0, &command(first));
            dataset.evaluate(NOW, 0, &command(expire));
            let Outcome::Reply(reply) = dataset.evaluate(NOW, 0, &pop).outcome else {
                panic!("there is an element")
            };
            assert!(dataset.get(0, b"a").is_none());
            dataset.requeue(NOW, &pop, &reply);
            assert_eq!(dataset.get(0, b"a").map(|held| held.expires_at_ms), Some(expect));
            dataset.evaluate(NOW, 0, &command("DEL a"));
        }
    }

    #[test]
    fn what_others_have_changed_since_stays() {
        let mut dataset = Dataset::new(1);
        let taken = |dataset: &mut Dataset, first: &str, take: &str, then: &str| {
            dataset.evaluate(NOW, 0, &command("FLUSHALL"));
            dataset.evaluate(NOW, 0, &command(first));
            let Outcome::Reply(reply) = dataset.evaluate(NOW, 0, &command(take)).outcome else {
                panic!("{take} finds something")
            };
            dataset.evaluate(NOW, 0, &command(then));
            let before = dataset.state_hash();
            assert!(dataset.requeue(NOW, &command(take), &reply).effects.is_empty(), "{take}");
            assert_eq!(dataset.state_hash(), before);
        };
        taken(&mut dataset, "RPUSH a 1", "BLPOP a 0", "SET a 1");
        taken(&mut dataset, "RPUSH a 1", "BLMOVE a b LEFT LEFT 0", "LPOP b");
        taken(&mut dataset, "ZADD z 1 x", "BZPOPMIN z 0", "ZADD z 2 x");
        for line in ["XADD s 1 a b", "XADD s 2 a b", "XGROUP CREATE s g 0"] {
            dataset.evaluate(NOW, 0, &command(line));
        }
        let read = command("XREADGROUP GROUP g one COUNT 1 STREAMS s >");
        let Outcome::Reply(first) = dataset.evaluate(NOW, 0, &read).outcome else {
            panic!("there are entries")
        };
        dataset.evaluate(NOW, 0, &read);
        assert_eq!(
            dataset.requeue(NOW, &read, &first).outcome,
            Outcome::Reply(quorate_resp::Reply::Integer(1))
        );
        let claim = command("XAUTOCLAIM s g two 1000 - JUSTID");
        let Outcome::Reply(claimed) = dataset.evaluate(NOW, 0, &claim).outcome else {
            panic!("it is pending")
        };
        assert!(
            format!("{claimed:?}").contains("1-0") && !format!("{claimed:?}").contains("2-0"),
            "{claimed:?}"
        );
        let nothing = dataset.requeue(NOW, &command("BLPOP a 0"), &quorate_resp::Reply::NullArray);
        assert!(nothing.effects.is_empty());
    }
}
