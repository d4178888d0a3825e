//! The stored responses to numbered writes: the revision, then the outcome.

use crate::requests::request::Outcome;
use crate::tables::row::corrupt;
use quorate_table::TableError;
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, Revision};

pub(super) fn encode(outcome: &Outcome, revision: Revision) -> Bytes {
    let mut row = revision.encoded();
    outcome.encode(&mut row);
    row.into()
}

pub(super) fn decode(row: &Bytes) -> Result<(Outcome, Revision), TableError> {
    let (revision, outcome) = decode_whole(row.clone()).map_err(|_| corrupt("response", row))?;
    Ok((outcome, revision))
}

#[cfg(test)]
mod tests {
    use super::{decode, encode};
    use crate::requests::request::{
        KeyValue, OperationResponse, Outcome, RangeResponse, TxnResponse,
    };
    use quorate_types::{LeaseId, Revision};

    fn pair(lease: Option<LeaseId>) -> KeyValue {
        KeyValue {
            key: "k".into(),
            create_revision: Revision(2),
            mod_revision: Revision(300),
            version: 4,
            value: "v".into(),
            lease,
        }
    }

    #[test]
    fn responses_round_trip_and_truncated_ones_are_rejected() {
        let nested = TxnResponse {
            succeeded: false,
            responses: vec![OperationResponse::Put { prev_kv: None }],
        };
        let range =
            RangeResponse { kvs: vec![pair(None), pair(Some(LeaseId(-7)))], more: true, count: 9 };
        let responses = vec![
            OperationResponse::Range(range),
            OperationResponse::Delete { deleted: 1, prev_kvs: vec![pair(None)] },
            OperationResponse::Txn(nested),
        ];
        let outcomes = [
            Outcome::Put { prev_kv: Some(pair(Some(LeaseId(5)))) },
            Outcome::Put { prev_kv: None },
            Outcome::Delete { deleted: 2, prev_kvs: Vec::new() },
            Outcome::Txn(TxnResponse { succeeded: true, responses }),
            Outcome::Compacted,
            Outcome::LeaseGranted { id: LeaseId(-1), ttl_s: 60 },
            Outcome::LeaseRevoked,
            Outcome::LeaseRenewed { ttls_s: vec![None, Some(0), Some(60)] },
            Outcome::Done,
            Outcome::DoneBefore,
        ];
        for outcome in outcomes {
            let row = encode(&outcome, Revision(8));
            for len in 0..row.len() {
                assert!(decode(&row.slice(..len)).is_err(), "{outcome:?} cut at {len}");
            }
            assert_eq!(decode(&row).expect("whole"), (outcome, Revision(8)));
        }
    }
}
