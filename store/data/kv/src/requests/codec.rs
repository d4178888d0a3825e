//! The encoding of a command in the log, which follows the other parts of its
//! [`Envelope`](crate::Envelope), and of the responses that sessions keep. A released layout never
//! changes; a new layout gets a new number.

use crate::auth::{Access, AuthCommand, Permission, Role, User};
use crate::requests::alarm::{Alarm, AlarmCommand, AlarmKind, RaisedBy};

use crate::requests::request::{
    Command, Compare, CompareResult, CompareTarget, Copied, DeleteRequest, KeyRange, KeyValue,
    MergeStep, Operation, OperationResponse, Outcome, PutRequest, RangeRequest, RangeResponse,
    SortOrder, SortTarget, TxnRequest, TxnResponse,
};
use crate::requests::validate::LEVELS_MAX;
use quorate_types::codec::{Codec, DecodeError, Reader};
use quorate_types::layout;
use quorate_types::layout::or_zero;
use std::array;

layout! {
    enum Command: "command" {
        1 = Put(request),
        2 = Delete(request),
        3 = Txn(request),
        4 = Compact { revision },
        5 = LeaseGrant { id, ttl_s },
        6 = LeaseRevoke { id },
        7 = LeaseRenew { ids },
        8 = LeaseExpire { leases, term },
        9 = Tick,
        11 = Copy(copied),
        12 = BackupSettings(settings),
        13 = Fence { version },
        14 = Merge { job, step },
        40 = SessionOpen,
        41 = SessionClose { id },
        45 = Auth(change),
        in 30..=32 = Alarm,
        in 58..=77 = Members,
    }
    enum Operation: "operation" {
        1 = Put(request),
        2 = Delete(request),
        3 = Txn(request),
        10 = Range(request),
    }
    enum MergeStep: "step of a merge" {
        1 = Begin(merge),
        2 = Write { changes, is_last },
        3 = Copy(copied),
        4 = End,
        5 = Refuse,
    }
    struct Copied { revision, leases, pairs, deleted, revoked }
    struct DeleteRequest { range, prev_kv }
    struct KeyRange { key, end }

    struct Compare { range, result, target }
    enum CompareResult: "compare result" {
        0 = Equal,
        1 = Greater,
        2 = Less,
        3 = NotEqual,
    }
    enum CompareTarget: "compare target" {
        0 = Version(number),
        1 = Create(number),
        2 = Mod(number),
        3 = Lease(number),
        4 = Value(value),
    }
    enum SortOrder: "sort order" {
        0 = None,
        1 = Ascend,
        2 = Descend,
    }
    enum SortTarget: "sort target" {
        0 = Key,
        1 = Version,
        2 = Create,
        3 = Mod,
        4 = Value,
    }

    enum AlarmCommand: "alarm command" {
        30 = Raise { alarm, by },
        31 = Disarm { alarm },
        32 = Clear,
    }
    struct Alarm { member, kind }
    enum AlarmKind: "alarm" {
        1 = NoSpace,
        2 = Corrupt,
    }
    enum RaisedBy: "raised by" {
        0 = Operator,
        1 = System,
    }

    enum AuthCommand: "change of users or roles" {
        1 = Enable { secret },
        2 = Disable,
        3 = UserAdd { name, password_hash },
        4 = UserDelete { name },
        5 = UserChangePassword { name, password_hash },
        6 = UserGrantRole { user, role },
        7 = UserRevokeRole { user, role },
        8 = RoleAdd { name },
        9 = RoleDelete { name },
        10 = RoleGrantPermission { role, permission },
        11 = RoleRevokePermission { role, range, keyspace },
        12 = UserSetHomes { name, homes },
        13 = UserSetAcl { name, password_hashes, acl, revision },
        14 = UserAddPassword { name, password_hash },
        15 = UserRemoveOldPassword { name },
    }
    struct User { since, password_hashes, roles, homes, acl }
    struct Role { permissions }
    struct Permission { access, range, keyspace }
    enum Access: "access" {
        0 = Read,
        1 = Write,
        2 = ReadWrite,
        3 = Owner,
    }

    enum Outcome: "outcome" {
        1 = Put { prev_kv },
        2 = Delete { deleted, prev_kvs },
        3 = Txn(response),
        4 = Compacted,
        5 = LeaseGranted { id, ttl_s },
        6 = LeaseRevoked,
        7 = LeaseRenewed { ttls_s as ttls_s },
        8 = Done,
        9 = DoneBefore,
        else "sessions do not support this command"
    }
    enum OperationResponse: "response" {
        1 = Put { prev_kv },
        2 = Delete { deleted, prev_kvs },
        3 = Txn(response),
        10 = Range(response),
    }
    struct RangeResponse { kvs, more, count }
    struct KeyValue { key, create_revision, mod_revision, version, value, lease as or_zero }
}

/// Times to live. -1: the lease does not exist.
mod ttls_s {
    use super::{Codec, DecodeError, Reader};

    pub fn encode(ttls_s: &[Option<i64>], out: &mut Vec<u8>) {
        ttls_s.iter().map(|ttl_s| ttl_s.unwrap_or(-1)).collect::<Vec<_>>().encode(out);
    }

    pub fn decode(input: &mut Reader) -> Result<Vec<Option<i64>>, DecodeError> {
        input.list(|input| Ok(Some(input.signed()?).filter(|ttl_s| *ttl_s >= 0)))
    }
}

impl Codec for PutRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        self.key.encode(out);
        self.value.encode(out);
        or_zero::encode(&self.lease, out);
        out.push(bits([self.prev_kv, self.ignore_value, self.ignore_lease]));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let key = input.read()?;
        let value = input.read()?;
        let lease = or_zero::decode(input)?;
        let [prev_kv, ignore_value, ignore_lease] = flags(input)?;
        Ok(PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease })
    }
}

impl Codec for RangeRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        self.range.encode(out);
        (self.limit, self.revision).encode(out);
        (self.sort_order, self.sort_target).encode(out);
        out.push(bits([self.keys_only, self.count_only]));
        (self.min_mod_revision, self.max_mod_revision).encode(out);
        (self.min_create_revision, self.max_create_revision).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (range, limit, revision) = input.read()?;
        let (sort_order, sort_target) = input.read()?;
        let [keys_only, count_only] = flags(input)?;
        Ok(RangeRequest {
            range,
            limit,
            revision,
            sort_order,
            sort_target,
            keys_only,
            count_only,
            min_mod_revision: input.read()?,
            max_mod_revision: input.read()?,
            min_create_revision: input.read()?,
            max_create_revision: input.read()?,
        })
    }
}

/// The first flag is the lowest bit.
fn bits<const N: usize>(flags: [bool; N]) -> u8 {
    flags.iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(*flag))
}

fn flags<const N: usize>(input: &mut Reader) -> Result<[bool; N], DecodeError> {
    let bits = input.u8()?;
    if bits >> N == 0 {
        Ok(array::from_fn(|at| bits >> at & 1 == 1))
    } else {
        Err(DecodeError::Invalid { field: "flags" })
    }
}

impl Codec for TxnRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        self.compare.encode(out);
        self.success.encode(out);
        self.failure.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        input.nested(LEVELS_MAX, |input| {
            Ok(TxnRequest {
                compare: input.read()?,
                success: input.read()?,
                failure: input.read()?,
            })
        })
    }
}

impl Codec for TxnResponse {
    fn encode(&self, out: &mut Vec<u8>) {
        self.succeeded.encode(out);
        self.responses.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        input.nested(LEVELS_MAX, |input| {
            Ok(TxnResponse { succeeded: input.read()?, responses: input.read()? })
        })
    }
}
