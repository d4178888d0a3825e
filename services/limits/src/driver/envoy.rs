//! The messages of Envoy's service for rate limits.

use crate::driver::Verdict;
use crate::{Demand, Entry, Unit};
use quorate_proto::ratelimit as pb;
use quorate_proto::ratelimit::rate_limit_response::rate_limit::Unit as UnitCode;
use quorate_proto::ratelimit::rate_limit_response::{Code, DescriptorStatus, RateLimit};

/// Where clients send requests, with HTTP/2.
pub const PATH: &str = "/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit";
/// How many descriptors a request can have.
const DESCRIPTORS_MAX: usize = 64;
/// How many pairs a descriptor can have. No rule has that many.
const ENTRIES_MAX: usize = 32;
const UNITS: [(Unit, UnitCode); 7] = [
    (Unit::Second, UnitCode::Second),
    (Unit::Minute, UnitCode::Minute),
    (Unit::Hour, UnitCode::Hour),
    (Unit::Day, UnitCode::Day),
    (Unit::Week, UnitCode::Week),
    (Unit::Month, UnitCode::Month),
    (Unit::Year, UnitCode::Year),
];

/// What to check for each descriptor.
///
/// # Errors
/// If the request is invalid. The text says why.
pub fn descriptors(request: pb::RateLimitRequest) -> Result<Vec<Demand>, String> {
    if request.domain.is_empty() || request.descriptors.len() > DESCRIPTORS_MAX {
        return Err(format!(
            "a request needs a domain, and has at most {DESCRIPTORS_MAX} descriptors"
        ));
    }
    if request.descriptors.iter().any(|descriptor| descriptor.entries.len() > ENTRIES_MAX) {
        return Err(format!("a descriptor has at most {ENTRIES_MAX} entries"));
    }
    let common = request.hits_addend.max(1);
    let descriptor = |descriptor: pb::RateLimitDescriptor| {
        let own =
            descriptor.hits_addend.map(|count| u32::try_from(count.value).unwrap_or(u32::MAX));
        let entry =
            |entry: pb::rate_limit_descriptor::Entry| Entry { key: entry.key, value: entry.value };
        Ok(Demand {
            entries: descriptor.entries.into_iter().map(entry).collect(),
            hits: own.unwrap_or(common),
            rate: descriptor.limit.map(rate).transpose()?,
        })
    };
    request.descriptors.into_iter().map(descriptor).collect()
}

fn rate(limit: RateLimit) -> Result<(u32, Unit), String> {
    match UNITS.iter().find(|(_, code)| *code == limit.unit()) {
        Some((unit, _)) => Ok((limit.requests_per_unit, *unit)),
        None => Err("the `limit` of a descriptor needs a unit from SECOND to YEAR".to_owned()),
    }
}

/// The response, from the verdict about each descriptor. There is none if no rule applies.
#[must_use]
pub fn response(verdicts: &[Option<Verdict>]) -> pb::RateLimitResponse {
    let unlimited = || DescriptorStatus { code: Code::Ok.into(), ..DescriptorStatus::default() };
    let statuses =
        verdicts.iter().map(|verdict| verdict.as_ref().map_or_else(unlimited, status)).collect();
    let is_over = verdicts.iter().flatten().any(|verdict| !verdict.is_admitted);
    let overall = if is_over { Code::OverLimit } else { Code::Ok };
    pb::RateLimitResponse { overall_code: overall.into(), statuses }
}

fn status(verdict: &Verdict) -> DescriptorStatus {
    let (_, unit) =
        *UNITS.iter().find(|(unit, _)| *unit == verdict.limit.unit).expect("all units are listed");
    let until = verdict.retry.or(verdict.reset);
    DescriptorStatus {
        code: if verdict.is_admitted { Code::Ok } else { Code::OverLimit }.into(),
        current_limit: Some(RateLimit {
            requests_per_unit: verdict.limit.requests_per_unit,
            unit: unit.into(),
        }),
        limit_remaining: verdict.left,
        duration_until_reset: until
            .map(|until| pb::Duration { seconds: until.as_secs().cast_signed(), nanos: 0 }),
    }
}
