//! Caches how many keys follow each page of a paginated list.
//!
//! **Problem.** Each page of a list reports how many keys are left, at the revision of the first
//! page. Only the newest revision has counts. Counting an older one for each page would make the
//! list quadratic. **Idea.** A revision never changes. So after a page, the node remembers how many
//! keys follow, and the next page subtracts from that. This also works if other nodes have served
//! the pages in between. **Invariant.** The cache changes only the cost of a read.

use crate::requests::request::KeyRange;
use quorate_types::{Bytes, Lock, Revision};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

/// A new count then replaces the oldest one.
const COUNTS_MAX: usize = 512;

#[derive(Clone)]
pub(crate) struct CachedCount {
    revision: Revision,
    /// The rest of the list.
    pub(crate) rest: KeyRange,
    /// The number of keys in `rest` at the revision.
    pub(crate) keys: u64,
}

/// All views of a store share it.
#[derive(Clone, Default)]
pub(crate) struct CountCache(Arc<Mutex<VecDeque<CachedCount>>>);

impl CountCache {
    /// At the committed `revision`, `range` has this many keys after `last`.
    pub(crate) fn add(&self, revision: Revision, range: &KeyRange, last: &[u8], keys: u64) {
        // A copy, because the end may be a slice of a much larger buffer.
        let rest =
            KeyRange { key: [last, &[0]].concat().into(), end: Bytes::copy_from_slice(&range.end) };
        let mut all = self.0.hold();
        all.truncate(COUNTS_MAX - 1);
        all.push_front(CachedCount { revision, rest, keys });
    }

    /// The nearest count at or before the start of `range`.
    pub(crate) fn before(&self, revision: Revision, range: &KeyRange) -> Option<CachedCount> {
        let all = self.0.hold();
        let of_list =
            all.iter().filter(|cached| cached.revision == revision && cached.rest.end == range.end);
        of_list
            .filter(|cached| cached.rest.key <= range.key)
            .max_by_key(|cached| &cached.rest.key)
            .cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::{COUNTS_MAX, CountCache, KeyRange, Revision};
    use crate::operations::range;
    use crate::tables::state::StoreState;
    use crate::{Command, DeleteRequest, Kv, PutRequest, RangeRequest};
    use quorate_table::{Bounds, Direction, MemoryTables, Read, Rows, TableError, TableId};
    use quorate_types::{Bytes, Term};
    use std::cell::Cell;

    const KEYS: usize = 10_000;
    const PAGE_KEYS: usize = 100;

    /// Counts the rows that are read.
    struct Counting<'a>(&'a dyn Read, Cell<usize>);

    impl Read for Counting<'_> {
        fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
            self.1.set(self.1.get() + 1);
            self.0.get(table, key)
        }

        fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
            Box::new(self.0.range(table, keys, direction).inspect(|_| self.1.set(self.1.get() + 1)))
        }
    }

    fn key(number: usize) -> Bytes {
        format!("k/{number:05}").into()
    }

    fn put(key: Bytes) -> Command {
        Command::Put(PutRequest { key, ..PutRequest::default() })
    }

    /// Lists the keys as they were before `later`. The `nodes` serve the pages in turn.
    fn check(nodes: usize, later: impl Iterator<Item = Command>) {
        let mut kv = Kv::open(Box::new(MemoryTables::new())).unwrap();
        // Each key has an old version, so the index is as long as the range.
        for command in (0..2 * KEYS).map(|number| put(key(number % KEYS))).chain(later) {
            kv.apply(kv.applied().0.next(), Term(1), Some(&command.into())).unwrap();
        }
        let view = kv.commit().unwrap().view;
        let revision = 2 * KEYS as i64 + 1;
        let count_cache: Vec<CountCache> = (0..nodes).map(|_| CountCache::default()).collect();
        let range = KeyRange::prefix(b"k/");
        let limit = PAGE_KEYS as i64;
        let mut request = RangeRequest { range, limit, revision, ..RangeRequest::default() };
        for (page, first) in (0..KEYS).step_by(PAGE_KEYS).enumerate() {
            let rows = Counting(&**view.rows(), Cell::new(0));
            let state = StoreState {
                rows: &rows,
                count_cache: Some(&count_cache[page % nodes]),
                ..view.state()
            };
            let meter = crate::operations::meter::Meter::new(crate::Cost::ANY);
            let found =
                range::range(&state, &request, state.at(revision, false).unwrap(), &meter).unwrap();
            let pairs = found.kvs.iter().map(|pair| (pair.key.clone(), pair.version));
            assert!(
                pairs.eq((first..first + PAGE_KEYS).map(|number| (key(number), 2))),
                "page {page}"
            );
            assert_eq!(found.count, (KEYS - first) as i64);
            assert!(
                page < nodes || rows.1.get() < KEYS / 3,
                "page {page} read {} rows",
                rows.1.get()
            );
            request.range.key = [&key(first + PAGE_KEYS - 1)[..], &[0]].concat().into();
        }
    }

    #[test]
    fn a_page_does_not_read_the_rest_of_the_list() {
        for writes in [4_000, 5_000] {
            check(1, (0..writes).map(|_| put("other".into())));
        }
    }

    #[test]
    fn a_page_stays_cheap_with_several_nodes_and_changes_in_the_range() {
        let change = |number| match number % 3 {
            0 => put(key(number)),
            1 => put([&key(number)[..], b"/new"].concat().into()),
            _ => {
                Command::Delete(DeleteRequest { range: KeyRange::one(key(number)), prev_kv: false })
            }
        };
        check(3, (0..KEYS).map(change));
    }

    #[test]
    fn the_oldest_count_is_replaced() {
        let count_cache = CountCache::default();
        let range = KeyRange { key: "b".into(), end: "c".into() };
        (0..=COUNTS_MAX as i64)
            .for_each(|revision| count_cache.add(Revision(revision), &range, b"a", 7));
        let keys =
            |revision| count_cache.before(Revision(revision), &range).map(|cached| cached.keys);
        assert_eq!((keys(0), keys(1)), (None, Some(7)));
    }
}
