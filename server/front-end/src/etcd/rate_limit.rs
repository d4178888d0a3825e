//! Envoy's service for rate limits. The rules are those of `/v1/limits`.

use crate::grpc::{CallError, Reply};
use crate::requests::call::Rpc;
use quorate_kv::Need;
use quorate_limits::driver::{counter_key, envoy};
use quorate_proto::ratelimit as pb;

pub(super) async fn should_rate_limit(
    call: Rpc,
    request: pb::RateLimitRequest,
) -> Result<Reply, CallError> {
    let domain = request.domain.clone();
    let demands = envoy::descriptors(request).map_err(CallError::invalid_argument)?;
    // This comes first, so that a refusal does not reveal which rules exist.
    let keys: Vec<String> =
        demands.iter().map(|demand| counter_key(&domain, &demand.entries)).collect();
    let needs: Vec<Need<'_>> = keys.iter().map(|key| Need::WriteKey(key.as_bytes())).collect();
    call.permit(&call.served.keyspace.local_view(), &needs)?;
    if crate::requests::home::own_keyspace(&call.server, &call.principal).as_deref()
        != Some(call.served.keyspace.name())
    {
        return Err(CallError::invalid_argument(crate::requests::home::FOREIGN_LIMIT));
    }
    let limits = &call.served.limits;
    let Some(rules) = limits.rules(&domain) else {
        return Reply::new(&envoy::response(&vec![None; demands.len()]));
    };
    let session = call.server.redis.service_session(&call.principal, &call.server.connection);
    let members = call.server.member_count();
    let checked = limits
        .check(&call.server.options.memory, members, session, &domain, &rules, &demands)
        .await;
    let verdicts = checked.map_err(|uncounted| match uncounted.is_unavailable {
        true => CallError::unavailable(uncounted.reason),
        false => CallError::invalid_argument(uncounted.reason),
    })?;
    Reply::new(&envoy::response(&verdicts))
}
