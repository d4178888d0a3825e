//! What clients experienced, and when: who could read and write, and how stale reads were.

use super::REGIONS;
use super::keyspaces::ReadResult;
use quorate_types::Lock;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// A request of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(crate) keyspace: usize,
    pub(crate) region: usize,
    pub(crate) is_write: bool,
    /// What a write adds, if the keyspace holds a set.
    pub(crate) element: i64,
    /// Time since the start of the lab.
    pub(crate) sent: Duration,
    pub(crate) ended: Duration,
    pub(crate) succeeded: bool,
    /// How long ago the oldest write was acknowledged that a read did not show; zero if it was up
    /// to date.
    pub(crate) staleness: Duration,
}

/// All requests, in the order in which they ended.
pub(crate) struct Observations {
    started: Instant,
    requests: Mutex<Vec<Request>>,
}

impl Observations {
    pub(crate) fn start() -> Observations {
        Observations { started: Instant::now(), requests: Mutex::default() }
    }

    /// Time since the start.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// A request ends now. `shown` is the result of a successful read.
    pub(crate) fn add(&self, mut request: Request, shown: Option<&ReadResult>) {
        request.ended = self.now();
        let mut requests = self.requests.hold();
        if let Some(shown) = shown {
            request.staleness = staleness(&requests, &request, shown);
        }
        requests.push(request);
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.requests.hold().clone()
    }
}

/// How long ago the oldest write was acknowledged that a read does not show.
fn staleness(requests: &[Request], read: &Request, shown: &ReadResult) -> Duration {
    let acknowledged = |write: &&Request| {
        write.keyspace == read.keyspace
            && write.is_write
            && write.succeeded
            && write.ended <= read.sent
    };
    let mut total = 0;
    let mut by_region = [0; REGIONS.len()];
    let mut writes = requests.iter().filter(acknowledged);
    let missing = writes.find(|write| {
        total += 1;
        by_region[write.region] += 1;
        match shown {
            ReadResult::Total(shown) => total > *shown,
            ReadResult::ByRegion(shown) => by_region[write.region] > shown[write.region],
            ReadResult::Elements(elements) => elements.binary_search(&write.element).is_err(),
        }
    });
    missing.map_or(Duration::ZERO, |write| read.sent - write.ended)
}

/// What was possible in a region for a while.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Service {
    /// Writes, and so reads.
    Full,
    ReadOnly,
    Nothing,
}

impl Service {
    /// Of requests of one keyspace and region.
    pub(crate) fn of<'a>(requests: impl Iterator<Item = &'a Request>) -> Service {
        let mut service = Service::Nothing;
        for request in requests.filter(|request| request.succeeded) {
            if request.is_write {
                return Service::Full;
            }
            service = Service::ReadOnly;
        }
        service
    }
}

#[cfg(test)]
mod tests {
    use super::super::keyspaces::ReadResult;
    use super::{Request, staleness};
    use std::time::Duration;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn request(region: usize, is_write: bool, sent: u64, ended: u64) -> Request {
        let element = ended as i64;
        let sent = s(sent);
        let ended = s(ended);
        let staleness = Duration::ZERO;
        Request { keyspace: 0, region, is_write, element, sent, ended, succeeded: true, staleness }
    }

    #[test]
    fn a_read_is_as_stale_as_the_oldest_write_that_it_lacks() {
        let writes = [(0, 1, 2), (1, 3, 4), (0, 5, 6), (0, 9, 30)];
        let writes = writes.map(|(region, sent, ended)| request(region, true, sent, ended));
        let check = |shown: ReadResult, expect: u64| {
            assert_eq!(
                staleness(&writes, &request(1, false, 10, 11), &shown),
                s(expect),
                "{shown:?}"
            );
        };
        check(ReadResult::Total(3), 0);
        check(ReadResult::Total(1), 6);
        check(ReadResult::ByRegion([2, 1, 0]), 0);
        check(ReadResult::ByRegion([1, 1, 0]), 4);
        check(ReadResult::Elements(vec![2, 4, 6]), 0);
        check(ReadResult::Elements(vec![4, 6]), 8);
    }
}
