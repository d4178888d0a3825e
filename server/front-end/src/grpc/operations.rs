//! Counts the operations of a transaction before it is decoded.
//!
//! An operation of two bytes needs hundreds when it is decoded, and compression makes it shorter
//! still.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// The memory of a decoded operation with its response.
pub(crate) const OPERATION_LEN_BYTES: u64 = 1 << 10;
/// The decoder refuses deeper messages.
const DEPTH_MAX: usize = 100;
/// The numbers of the fields `success` and `failure` of a transaction, and of `request_txn` of an
/// operation.
const BRANCHES: [u32; 2] = [2, 3];
const NESTED: u32 = 4;

/// The number of conditions and operations in an encoded `TxnRequest`, as far as it is valid.
pub(crate) fn operation_count(txn: &[u8]) -> usize {
    count(txn, DEPTH_MAX)
}

fn count(txn: &[u8], depth: usize) -> usize {
    let nested = |operation| {
        let nested = messages(operation).filter(|(number, _)| *number == NESTED && depth > 0);
        nested.map(|(_, txn)| count(txn, depth - 1)).sum()
    };
    messages(txn)
        .map(|(number, field)| 1 + if BRANCHES.contains(&number) { nested(field) } else { 0 })
        .sum()
}

/// The fields that have a length, with their numbers.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (number, kind) = decode_key(&mut rest).ok()?;
            if kind == WireType::LengthDelimited {
                let len_bytes = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                return Some((number, rest.split_off(..len_bytes)?));
            }
            skip_field(kind, number, &mut rest, DecodeContext::default()).ok()?;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use super::operation_count;
    use prost::Message;
    use quorate_proto::etcdserverpb::request_op::Request;
    use quorate_proto::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};

    #[test]
    fn nested_operations_count_and_values_do_not() {
        let operation = |request| RequestOp { request: Some(request) };
        let inner = TxnRequest {
            compare: vec![Compare::default(); 3],
            failure: vec![RequestOp::default(); 2],
            success: Vec::new(),
        };
        let put = PutRequest { value: inner.encode_to_vec().into(), ..PutRequest::default() };
        let success =
            vec![operation(Request::RequestPut(put)), operation(Request::RequestTxn(inner))];
        let txn = TxnRequest { success, ..TxnRequest::default() }.encode_to_vec();
        assert_eq!(operation_count(&txn), 7);
        // An unknown number and an unknown group before it hide nothing.
        assert_eq!(operation_count(&[&[0x78, 1, 0x7b, 0x7c][..], &txn].concat()), 7);
    }
}
