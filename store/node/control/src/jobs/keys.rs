//! Fills a hidden keyspace with etcd keys, as they are at one revision of the source.
//!
//! The keys keep their revisions. Those with a lease are left out: a lock must not get a holder in
//! two keyspaces.

use super::loader::{differs, refused};
use super::runner::Context;
use super::stop::Stop;
use crate::interface::{Outcome, Work};
use quorate_kv::{
    Command, Copied, Cost, KeyRange, KeyValue, RangeRequest, ReadError, Refusal, View,
};
use quorate_types::{Bytes, GroupId};
use std::sync::Arc;

const PAGE_KEYS: i64 = 512;
/// A page with large values has fewer keys.
const PAGE_LEN_MAX_BYTES: u64 = 1 << 20;

pub(super) struct KeysLoader {
    from: GroupId,
    to: GroupId,
    source: Option<Arc<View>>,
    /// Where the next page begins; `None` after the last one of a pass.
    next: Option<Bytes>,
    is_comparing: bool,
    has_compared: bool,
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Stop {
        Stop::Again(format!("this node cannot read the keys: {error}"))
    }
}

/// The first pairs of `range`, and where the next page begins if there is one.
pub(super) fn read_page(
    view: &View,
    range: KeyRange,
) -> Result<(Vec<KeyValue>, Option<Bytes>), ReadError> {
    let mut request = RangeRequest { range, limit: PAGE_KEYS, ..RangeRequest::default() };
    let budget = Cost { response_len_bytes: PAGE_LEN_MAX_BYTES, ..Cost::ANY };
    let page = loop {
        match view.range_within(&request, if request.limit > 1 { budget } else { Cost::ANY }) {
            Err(ReadError::Refused(Refusal::NeedsLargerBudget)) if request.limit > 1 => {
                request.limit /= 8;
            }
            page => break page?,
        }
    };
    let next =
        page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], &[0]].concat().into());
    Ok((page.kvs, next))
}

/// Checks that a hidden keyspace has these pairs, with their revisions and leases.
pub(super) fn check_pairs(view: &View, pairs: &[KeyValue]) -> Result<(), Stop> {
    for pair in pairs {
        let request =
            RangeRequest { range: KeyRange::one(pair.key.clone()), ..RangeRequest::default() };
        if view.range(&request)?.kvs.first() != Some(pair) {
            return Err(differs(&pair.key));
        }
    }
    Ok(())
}

impl KeysLoader {
    pub fn new(context: &mut Context<'_>, from: GroupId, to: GroupId) -> KeysLoader {
        context.call(0, Work::View { keyspace: from });
        KeysLoader {
            from,
            to,
            source: None,
            next: Some(Bytes::new()),
            is_comparing: false,
            has_compared: false,
        }
    }

    /// Returns whether the destination has all keys, and was compared.
    ///
    /// # Errors
    /// [`Stop`] if the destination differs or refuses.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Result<bool, Stop> {
        match context.attempt.calls.take().map(|(_, outcome)| outcome) {
            None => {}
            Some(Outcome::View(view)) if self.is_comparing => self.compare(context, &view)?,
            Some(Outcome::View(view)) => {
                context.attempt.progress.keys = view.key_count();
                self.source = Some(view);
                self.write(context)?;
            }
            Some(Outcome::Written(Ok(()))) => self.write(context)?,
            Some(Outcome::Written(Err(reason))) => {
                return Err(refused(&reason));
            }
            Some(Outcome::Survey(_) | Outcome::Transfer(_)) => {
                unreachable!("keyspace {} has keys", self.from)
            }
        }
        Ok(self.has_compared)
    }

    /// The next page of the source, without the keys that have a lease. Also returns how many these
    /// are.
    fn next_page(&mut self, first: &Bytes) -> Result<(Vec<KeyValue>, u64), ReadError> {
        let source = self.source.as_ref().expect("it was read first");
        let range = KeyRange { key: first.clone().max(KeyRange::all().key), ..KeyRange::all() };
        let (page, next) = read_page(source, range)?;
        self.next = next;
        let (leased, pairs): (Vec<_>, Vec<_>) =
            page.into_iter().partition(|pair| pair.lease.is_some());
        Ok((pairs, leased.len() as u64))
    }

    fn write(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        let Some(first) = self.next.take() else {
            self.is_comparing = true;
            self.next = Some(Bytes::new());
            context.call(0, Work::View { keyspace: self.to });
            return Ok(());
        };
        let (pairs, leased) = self.next_page(&first)?;
        context.attempt.progress.loaded += pairs.len() as u64 + leased;
        context.attempt.progress.skipped += leased;
        let revision = self.source.as_ref().expect("it was read first").revision();
        let command = Box::new(Command::Copy(Copied { revision, pairs, ..Copied::default() }));
        context.call(0, Work::Write { keyspace: self.to, command });
        Ok(())
    }

    /// Compares one page, so that other work gets its turn.
    fn compare(&mut self, context: &mut Context<'_>, destination: &View) -> Result<(), Stop> {
        let first = self.next.take().expect("the comparison has not ended");
        let (pairs, leased) = self.next_page(&first)?;
        let progress = &mut context.attempt.progress;
        progress.compared += pairs.len() as u64 + leased;
        check_pairs(destination, &pairs)?;
        if self.next.is_some() {
            context.call(0, Work::View { keyspace: self.to });
        } else if destination.key_count() == progress.compared - progress.skipped {
            progress.keys = destination.key_count();
            self.has_compared = true;
        } else {
            return Err(Stop::Fail(
                "the copy has keys that the source lacks, so it was deleted".to_owned(),
            ));
        }
        Ok(())
    }
}
