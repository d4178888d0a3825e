//! Rate limits for requests of other services. The rules are etcd keys. The leader of the client's
//! Redis keyspace counts with `CL.THROTTLE`, in keys that it neither flushes nor evicts.

use crate::options::PARSED_LEN_MAX_BYTES;
use crate::redis::RedisSession;
use quorate_driver::Keyspace;
use quorate_http::parsed_document_len_bytes;
use quorate_kv::{KeyRange, RangeRequest};
use quorate_limits::driver::{Counter, KEYS, Limits, Uncounted, Verdict};
use quorate_limits::{Count, Demand, Limit, Rules};
use quorate_redis_server::{Memory, Session};
use quorate_resp::{Reply, SERVICE_KEY_PREFIX};
use quorate_types::{Bytes, Lock, Revision};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Errors with these codes mean that the request was refused, and not that the leader is away.
const REFUSALS: [&str; 5] = ["ERR", "NOPERM", "NOAUTH", "TOOLARGE", "WRONGTYPE"];
/// The node forgets the rules that it has read when their texts have this size.
const KEPT_LEN_MAX_BYTES: usize = 16 << 20;
const DOMAIN_LEN_BYTES: usize = 1 << 10;

/// The state of a node for the limits of one keyspace: rules that it has read, and borrowed tokens.
pub struct NodeLimits {
    keyspace: Keyspace,
    /// By domain.
    rules: Mutex<BTreeMap<String, Parsed>>,
    limits: Limits,
}

/// The rules of a domain.
struct Parsed {
    /// When they were last changed.
    revision: Revision,
    /// The length of their text, and at least [`DOMAIN_LEN_BYTES`].
    len_bytes: usize,
    /// `None` if they are invalid.
    rules: Option<Arc<Rules>>,
}

/// Anybody who may write their key can store any text there.
fn parse(text: &[u8]) -> Result<Rules, String> {
    if parsed_document_len_bytes(text) > PARSED_LEN_MAX_BYTES {
        return Err("they are too large".to_owned());
    }
    Rules::parse(str::from_utf8(text).map_err(|error| error.to_string())?)
        .map_err(|error| error.to_string())
}

impl NodeLimits {
    pub(crate) fn new(keyspace: Keyspace) -> NodeLimits {
        NodeLimits { keyspace, rules: Mutex::default(), limits: Limits::default() }
    }

    /// The rules of a domain, as this node knows them.
    pub fn rules(&self, domain: &str) -> Option<Arc<Rules>> {
        let view = self.keyspace.local_view();
        let range = KeyRange::one(Bytes::from(format!("{KEYS}{domain}")));
        let found = view.range(&RangeRequest { range, ..RangeRequest::default() }).ok()?.kvs.pop();
        let mut rules = self.rules.hold();
        let Some(found) = found else {
            rules.remove(domain);
            return None;
        };
        if let Some(known) = rules.get(domain).filter(|known| known.revision == found.mod_revision)
        {
            return known.rules.clone();
        }
        if rules.values().map(|known| known.len_bytes).sum::<usize>() > KEPT_LEN_MAX_BYTES {
            rules.clear();
        }
        let parsed = parse(&found.value)
            .inspect_err(|error| tracing::warn!(domain, error, "cannot read limits"));
        let revision = found.mod_revision;
        let len_bytes = found.value.len().max(DOMAIN_LEN_BYTES);
        let parsed = parsed.ok().map(Arc::new);
        rules.insert(domain.to_owned(), Parsed { revision, len_bytes, rules: parsed.clone() });
        parsed
    }

    /// Counts a request under the limits that apply to its demands, or under none. The caller has
    /// checked that the client may write their [keys](quorate_limits::driver::counter_key).
    /// `members` is the number of nodes that borrow tokens.
    pub async fn check(
        &self,
        memory: &Memory,
        members: usize,
        mut session: RedisSession,
        domain: &str,
        rules: &Rules,
        demands: &[Demand],
    ) -> Result<Vec<Option<Verdict>>, Uncounted> {
        let nodes = u32::try_from(members).unwrap_or(u32::MAX);
        let mut leader = Leader { session: &mut session, memory, keyspace: self.keyspace.name() };
        self.limits.check_all(&mut leader, domain, rules, demands, nodes).await
    }
}

/// The leader of the Redis keyspace.
struct Leader<'a> {
    session: &'a mut RedisSession,
    memory: &'a Memory,
    /// The keyspace with the rules. Teams can share a Redis keyspace, and still have their own
    /// counters.
    keyspace: &'a str,
}

impl Counter for Leader<'_> {
    async fn count(&mut self, key: &str, limit: &Limit, tokens: u32) -> Result<Count, Uncounted> {
        let period_s = limit.unit.duration().as_secs();
        let numbers = [limit.burst() - 1, limit.requests_per_unit].map(u64::from);
        let key = format!("{SERVICE_KEY_PREFIX}{}:{key}", self.keyspace);
        let mut args = vec![Bytes::from_static(b"cl.throttle"), key.into()];
        // The command counts in nanoseconds.
        let numbers =
            [numbers[0], numbers[1].min(period_s * 1_000_000_000), period_s, tokens.into()];
        args.extend(numbers.map(|number| number.to_string().into()));
        let database = self.session.first_database();
        if self.session.is_tenant() && !self.session.has_database(database) {
            let reason = "ERR rate limits are counted in a home keyspace with Redis data, and this user has none";
            return Err(Uncounted { reason: reason.to_owned(), is_unavailable: false });
        }
        let numbers = match self.session.run(self.memory, args, database).await {
            Reply::Array(numbers) => numbers,
            Reply::Error(text) => {
                let reason = String::from_utf8_lossy(&text).into_owned();
                let code = reason.split(' ').next().unwrap_or_default();
                return Err(Uncounted { is_unavailable: !REFUSALS.contains(&code), reason });
            }
            _ => {
                let reason = "ERR the limit has no result".to_owned();
                return Err(Uncounted { reason, is_unavailable: false });
            }
        };
        let number = |at: usize| match numbers.get(at) {
            Some(Reply::Integer(number)) => *number,
            _ => 0,
        };
        let seconds = |seconds: i64| Duration::from_secs(seconds.max(0).unsigned_abs());
        let is_admitted = number(0) == 0;
        let retry_s = number(3);
        Ok(Count {
            is_admitted,
            left: u32::try_from(number(2)).unwrap_or(u32::MAX),
            reset: seconds(number(4)),
            retry: (!is_admitted && retry_s >= 0).then(|| seconds(retry_s)),
        })
    }
}
