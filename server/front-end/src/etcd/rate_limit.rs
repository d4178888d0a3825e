//! Envoy's service for rate limits. The rules are those of `/v1/limits`.

use crate::call::Rpc;
use crate::grpc::{Reply, Status};
use quorate_limits::driver::envoy;
use quorate_proto::ratelimit as pb;

pub(super) async fn should_rate_limit(call: Rpc, request: pb::RateLimitRequest) -> Result<Reply, Status> {
    let domain = request.domain.clone();
    let descriptors = envoy::descriptors(request).map_err(Status::invalid_argument)?;
    let server = &call.server;
    let mut session =
        server.redis.session_of(call.caller.as_ref().map(|caller| caller.name.as_str()), server.address);
    let permitted =
        descriptors.iter().try_for_each(|demand| crate::limits::permit(&session, &domain, &demand.entries));
    permitted.map_err(|refusal| Status::permission_denied(String::from_utf8_lossy(&refusal)))?;
    let view = server.default_keyspace().keyspace.local_view();
    let Some(rules) = server.limits.rules(&view, &domain) else {
        return Reply::new(&envoy::response(&vec![None; descriptors.len()]));
    };
    let mut verdicts = Vec::with_capacity(descriptors.len());
    for demand in descriptors {
        let memory = &server.options.memory;
        let checked = server.limits.check(&mut session, memory, &view, &domain, &rules, &demand).await;
        verdicts.push(checked.map_err(|uncounted| match uncounted.is_unavailable {
            true => Status::unavailable(uncounted.reason),
            false => Status::invalid_argument(uncounted.reason),
        })?);
    }
    Reply::new(&envoy::response(&verdicts))
}
