//! Creates the requests.

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_types::Rng;

use super::wire::{self, Failure};
use super::{Distribution, Options, Workload};
use crate::{Compare, Keys, Op, Txn};

const POOL_BYTES: usize = 1 << 16;

/// Makes keys and values.
#[derive(Clone)]
pub(super) struct RequestGenerator {
    prefix: String,
    keys: u64,
    distribution: Distribution,
    workload: Workload,
    value_bytes: usize,
    /// Random bytes. Every value is a part of them, so values differ and do not compress.
    pool: Bytes,
}

/// The method of a call, and how to check its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Range,
    Put,
    Txn,
}

impl RequestGenerator {
    pub(super) fn new(options: &Options) -> Self {
        let mut rng = Rng::new(options.seed);
        let u64_count = (POOL_BYTES + options.value_bytes).div_ceil(size_of::<u64>());
        let pool: Vec<u8> = (0..u64_count).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        RequestGenerator {
            prefix: options.prefix.clone(),
            keys: options.keys,
            distribution: options.distribution,
            workload: options.workload,
            value_bytes: options.value_bytes,
            pool: pool.into(),
        }
    }

    pub(super) fn call(&self, number: u64, rng: &mut Rng) -> (Kind, Bytes) {
        let key = self.key(number, rng);
        match self.workload {
            Workload::Get => (Kind::Range, range(key, false)),
            Workload::GetSerializable => (Kind::Range, range(key, true)),
            Workload::Mixed { read_percent } if rng.chance(read_percent.into(), 100) => {
                (Kind::Range, range(key, false))
            }
            Workload::Txn => {
                let exists_or_not = Compare::version(key.clone()).gt(-1);
                let txn = Txn::new().when(exists_or_not).then(Op::put(key, self.value(rng)));
                (Kind::Txn, wire::frame(&pb::TxnRequest::from(txn)))
            }
            Workload::Fill { puts_per_txn } => (Kind::Txn, self.fill(number, puts_per_txn, rng)),
            Workload::Count => (Kind::Range, self.count()),
            Workload::Page { limit } => (Kind::Range, self.page(key, limit)),
            Workload::Put
            | Workload::Mixed { .. }
            | Workload::Watch { .. }
            | Workload::Lease { .. } => (Kind::Put, put(key, self.value(rng))),
        }
    }

    /// The transaction with this number. It writes the keys after those of the previous one.
    fn fill(&self, number: u64, puts: u64, rng: &mut Rng) -> Bytes {
        let first = number * puts;
        let ops = (first..first + puts)
            .map(|index| Op::put(self.numbered(index % self.keys), self.value(rng)));
        wire::frame(&pb::TxnRequest::from(ops.fold(Txn::new(), Txn::then)))
    }

    fn count(&self) -> Bytes {
        let Keys { key, range_end } = Keys::prefix(self.prefix.clone());
        wire::frame(&pb::RangeRequest { key, range_end, count_only: true, ..Default::default() })
    }

    fn page(&self, key: Bytes, limit: i64) -> Bytes {
        let Keys { range_end, .. } = Keys::prefix(self.prefix.clone());
        wire::frame(&pb::RangeRequest { key, range_end, limit, ..Default::default() })
    }

    /// The put with this number. Its value starts with `stamp`.
    pub(super) fn stamped_put(&self, number: u64, rng: &mut Rng, stamp: u64) -> Bytes {
        let mut value = stamp.to_le_bytes().to_vec();
        value.extend_from_slice(&self.value(rng));
        value.truncate(self.value_bytes.max(size_of::<u64>()));
        put(self.key(number, rng), value.into())
    }

    fn key(&self, number: u64, rng: &mut Rng) -> Bytes {
        let index = match self.distribution {
            Distribution::Sequential => number % self.keys,
            Distribution::Uniform => rng.below(self.keys),
        };
        self.numbered(index)
    }

    fn numbered(&self, index: u64) -> Bytes {
        format!("{}{index:016}", self.prefix).into()
    }

    fn value(&self, rng: &mut Rng) -> Bytes {
        let offset = rng.below(POOL_BYTES as u64) as usize;
        self.pool.slice(offset..offset + self.value_bytes)
    }
}

fn put(key: Bytes, value: Bytes) -> Bytes {
    wire::frame(&pb::PutRequest { key, value, ..Default::default() })
}

fn range(key: Bytes, serializable: bool) -> Bytes {
    wire::frame(&pb::RangeRequest { key, serializable, ..Default::default() })
}

/// Checks whether the response is as expected.
pub(super) fn judge(kind: Kind, response: Bytes) -> Result<(), Failure> {
    if kind == Kind::Range && wire::decode::<pb::RangeResponse>(response)?.count == 0 {
        return Err(Failure::Missing);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb as pb;
    use quorate_types::Rng;

    use super::{Kind, RequestGenerator};
    use crate::bench::wire::decode;
    use crate::bench::{Distribution, Options, Workload};

    #[test]
    fn sequential_keys_are_distinct_until_they_begin_again() {
        let generator =
            RequestGenerator::new(&Options { keys: 3, value_bytes: 5, ..Default::default() });
        let mut rng = Rng::new(7);
        let keys: Vec<_> = (0..4)
            .map(|number| {
                let (kind, body) = generator.call(number, &mut rng);
                assert_eq!(kind, Kind::Put);
                let put: pb::PutRequest = decode(body).expect("a framed put");
                assert_eq!(put.value.len(), 5);
                put.key
            })
            .collect();
        assert_eq!(keys[0], "bench/0000000000000000");
        assert_eq!(keys[2], "bench/0000000000000002");
        assert_eq!(keys[3], keys[0]);
    }

    #[test]
    fn a_mixed_load_reads_as_often_as_asked() {
        let options = Options {
            workload: Workload::Mixed { read_percent: 90 },
            distribution: Distribution::Uniform,
            ..Default::default()
        };
        let generator = RequestGenerator::new(&options);
        let mut rng = Rng::new(3);
        let reads =
            (0..1000).filter(|&number| generator.call(number, &mut rng).0 == Kind::Range).count();
        assert!((850..950).contains(&reads), "{reads} of 1000");
    }

    #[test]
    fn filling_writes_every_key_once() {
        let options =
            Options { workload: Workload::Fill { puts_per_txn: 3 }, keys: 6, ..Default::default() };
        let generator = RequestGenerator::new(&options);
        let mut rng = Rng::new(1);
        let mut keys = Vec::new();
        for number in 0..2 {
            let (kind, body) = generator.call(number, &mut rng);
            assert_eq!(kind, Kind::Txn);
            let txn: pb::TxnRequest = decode(body).expect("a framed transaction");
            keys.extend(txn.success.into_iter().filter_map(|op| match op.request {
                Some(pb::request_op::Request::RequestPut(put)) => Some(put.key),
                _ => None,
            }));
        }
        let all: Vec<_> = (0..6).map(|index| generator.numbered(index)).collect();
        assert_eq!(keys, all);
    }

    #[test]
    fn a_page_begins_anywhere_and_ends_with_the_prefix() {
        let options = Options { workload: Workload::Page { limit: 100 }, ..Default::default() };
        let (_, body) = RequestGenerator::new(&options).call(5, &mut Rng::new(1));
        let range: pb::RangeRequest = decode(body).expect("a framed range");
        assert_eq!(
            (&range.key[..], &range.range_end[..]),
            (&b"bench/0000000000000005"[..], &b"bench0"[..])
        );
        assert_eq!(range.limit, 100);
    }

    #[test]
    fn a_stamp_fits_into_the_smallest_value() {
        let generator = RequestGenerator::new(&Options { value_bytes: 1, ..Default::default() });
        let put: pb::PutRequest =
            decode(generator.stamped_put(0, &mut Rng::new(1), 77)).expect("a framed put");
        assert_eq!(put.value[..], 77_u64.to_le_bytes());
    }
}
