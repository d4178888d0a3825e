//! Prepares transactions for a sharded keyspace.
//!
//! **Problem.** If one command of a transaction combines keys of several shards, the destination reads and writes the
//! whole values of *all* its keys. That is slow, and limits their size. **Idea.** Such a command gets a transaction of
//! its own. One that only moves an element becomes a command for each key: nobody else writes to the destination.

use super::translate::Args;
use bytes::Bytes;
use quorate_redis_data::{Command, slot};

/// Joins the transactions of the source, as far as that is cheap.
pub(super) fn join(transactions: Vec<Vec<Args>>) -> Vec<Vec<Args>> {
    let mut all = Vec::<Vec<Args>>::new();
    let mut is_open = false;
    for transaction in transactions {
        let commands: Vec<Args> = transaction.into_iter().flat_map(split_set_move).collect();
        let is_cheap = !commands.iter().any(combines_slots);
        match all.last_mut() {
            Some(last) if is_open && is_cheap => last.extend(commands),
            _ => all.push(commands),
        }
        is_open = is_cheap;
    }
    all
}

/// A server sends `SMOVE` only if the member has moved.
fn split_set_move(args: Args) -> Vec<Args> {
    match &args[..] {
        [name, from, to, member] if name.eq_ignore_ascii_case(b"smove") && from != to => vec![
            vec!["SREM".into(), from.clone(), member.clone()],
            vec!["SADD".into(), to.clone(), member.clone()],
        ],
        _ => vec![args],
    }
}

fn combines_slots(args: &Args) -> bool {
    let Ok(command) = Command::parse(args.clone(), 0) else { return false };
    let mut slots = command.keys().map(|key| slot(key));
    let first = slots.next();
    !["del", "unlink", "mset"].contains(&command.spec().name) && slots.any(|slot| Some(slot) != first)
}

/// `LMOVE` or `RPOPLPUSH` between two lists.
pub(super) struct ListMove<'a> {
    from: &'a Bytes,
    to: &'a Bytes,
    pops_left: bool,
    pushes_left: bool,
}

impl<'a> ListMove<'a> {
    /// The move, if it is all of a transaction.
    pub(super) fn of(commands: &'a [Args]) -> Option<ListMove<'a>> {
        let [args] = commands else { return None };
        let is_left = |end: &Bytes| end.eq_ignore_ascii_case(b"left");
        let (from, to, pops_left, pushes_left) = match &args[..] {
            [name, from, to] if name.eq_ignore_ascii_case(b"rpoplpush") => (from, to, false, true),
            [name, from, to, pop, push] if name.eq_ignore_ascii_case(b"lmove") => {
                (from, to, is_left(pop), is_left(push))
            }
            _ => return None,
        };
        (from != to).then_some(ListMove { from, to, pops_left, pushes_left })
    }

    /// The request that returns the element.
    pub(super) fn read(&self) -> [&[u8]; 3] {
        [b"LINDEX", self.from, if self.pops_left { b"0" } else { b"-1" }]
    }

    pub(super) fn write(&self, element: &Bytes) -> Vec<Args> {
        let pop = if self.pops_left { "LPOP" } else { "RPOP" };
        let push = if self.pushes_left { "LPUSH" } else { "RPUSH" };
        vec![vec![pop.into(), self.from.clone()], vec![push.into(), self.to.clone(), element.clone()]]
    }
}

#[cfg(test)]
mod tests {
    use super::{ListMove, join};
    use crate::import::translate::tests::{args, text};

    #[test]
    fn only_commands_that_combine_slots_are_alone() {
        let source = [
            "SET a 1",
            "DEL a b",
            "RENAME {a}1 {a}2",
            "SMOVE a b x",
            "INCR c;RENAME a b",
            "LMOVE a b LEFT LEFT",
            "INCR a",
            "INCR b",
        ];
        let joined = join(source.map(|lines| lines.split(';').map(args).collect()).into());
        assert_eq!(
            joined.iter().map(|commands| text(commands)).collect::<Vec<_>>(),
            [
                "SET a 1, DEL a b, RENAME {a}1 {a}2, SREM a x, SADD b x",
                "INCR c, RENAME a b",
                "LMOVE a b LEFT LEFT",
                "INCR a, INCR b"
            ]
        );
    }

    #[test]
    fn a_move_between_lists_needs_only_its_element() {
        let check = |line, index: &[u8], expect| {
            let commands = [args(line)];
            let list_move = ListMove::of(&commands).unwrap();
            assert_eq!((list_move.read()[2], &*text(&list_move.write(&"x".into()))), (index, expect));
        };
        check("RPOPLPUSH a b", b"-1", "RPOP a, LPUSH b x");
        check("LMOVE a b left right", b"0", "LPOP a, RPUSH b x");
        assert!(ListMove::of(&[args("RPOPLPUSH a a")]).is_none(), "the list would lose its deadline");
    }
}
