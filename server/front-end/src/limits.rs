//! Rate limits for requests of other services. The leader of the Redis keyspace counts them with `CL.THROTTLE`.

use crate::options::PARSED_LEN_MAX_BYTES;
use crate::redis::RedisSession;
use quorate_http::parsed_document_len_bytes;
use quorate_kv::{KeyRange, RangeRequest, View};
use quorate_limits::driver::{Counter, KEYS, Limits, Uncounted, Verdict, counter_key};
use quorate_limits::{Count, Demand, Entry, Limit, Rules};
use quorate_redis_data::Command;
use quorate_redis_server::{Memory, Session};
use quorate_resp::Reply;
use quorate_types::{Bytes, Lock, Revision};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Errors with these codes mean that the request was refused, and not that the leader is away.
const REFUSALS: [&str; 4] = ["ERR", "NOPERM", "NOAUTH", "WRONGTYPE"];
/// The node forgets the rules that it has read when their texts have this size.
const KEPT_LEN_MAX_BYTES: usize = 16 << 20;
const DOMAIN_LEN_BYTES: usize = 1 << 10;

/// The state of a node: rules that it has read, and borrowed tokens.
#[derive(Default)]
pub struct NodeLimits {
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
    Rules::parse(str::from_utf8(text).map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}

/// Checks whether the user may change the counter for `entries`. This comes first, so that a refusal does not reveal
/// which rules exist.
///
/// # Errors
/// The text of the refusal.
pub fn permit(session: &RedisSession, domain: &str, entries: &[Entry]) -> Result<(), Bytes> {
    let count = vec![Bytes::from_static(b"incr"), counter_key(domain, entries).into()];
    let count = Command::parse(count, 0).expect("the command exists");
    match session.permit(&count).map_err(|refusal| refusal.reply()) {
        Err(Reply::Error(text)) => Err(text),
        _ => Ok(()),
    }
}

impl NodeLimits {
    /// The rules of a domain, as this node knows them.
    pub fn rules(&self, view: &View, domain: &str) -> Option<Arc<Rules>> {
        let range = KeyRange::one(Bytes::from(format!("{KEYS}{domain}")));
        let found = view.range(&RangeRequest { range, ..RangeRequest::default() }).ok()?.kvs.pop();
        let mut rules = self.rules.hold();
        let Some(found) = found else {
            rules.remove(domain);
            return None;
        };
        if let Some(known) = rules.get(domain).filter(|known| known.revision == found.mod_revision) {
            return known.rules.clone();
        }
        if rules.values().map(|known| known.len_bytes).sum::<usize>() > KEPT_LEN_MAX_BYTES {
            rules.clear();
        }
        let parsed =
            parse(&found.value).inspect_err(|error| tracing::warn!(domain, error, "cannot read limits"));
        let revision = found.mod_revision;
        let len_bytes = found.value.len().max(DOMAIN_LEN_BYTES);
        let parsed = parsed.ok().map(Arc::new);
        rules.insert(domain.to_owned(), Parsed { revision, len_bytes, rules: parsed.clone() });
        parsed
    }

    /// Counts a request, if a limit applies to it.
    pub async fn check(
        &self,
        session: &mut RedisSession,
        memory: &Memory,
        view: &View,
        domain: &str,
        rules: &Rules,
        demand: &Demand,
    ) -> Result<Option<Verdict>, Uncounted> {
        let nodes = u32::try_from(view.members().present.len()).unwrap_or(u32::MAX);
        self.limits.check(&mut Leader { session, memory }, domain, rules, demand, nodes).await
    }
}

/// The leader of the Redis keyspace.
struct Leader<'a> {
    session: &'a mut RedisSession,
    memory: &'a Memory,
}

impl Counter for Leader<'_> {
    async fn count(&mut self, key: &str, limit: &Limit, tokens: u32) -> Result<Count, Uncounted> {
        let period_s = limit.unit.duration().as_secs();
        let numbers = [limit.burst() - 1, limit.requests_per_unit].map(u64::from);
        let mut args = vec![Bytes::from_static(b"cl.throttle"), Bytes::copy_from_slice(key.as_bytes())];
        // The command counts in nanoseconds.
        let numbers = [numbers[0], numbers[1].min(period_s * 1_000_000_000), period_s, tokens.into()];
        args.extend(numbers.map(|number| number.to_string().into()));
        let numbers = match self.session.run(self.memory, args, 0).await {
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
