//! Rate limits whose rules and counters are in a record store.

use crate::driver::api::{self, Target};
use crate::driver::counts::{Counts, uncounted};
use crate::driver::envoy;
use crate::driver::limits::{KEYS, Limits, Uncounted, Verdict};
use crate::{Demand, Rules};
use quorate_http::{ErrorCode, Request, Response, Route, json_error};
use quorate_idempotency::api::failed;
use quorate_proto::ratelimit as pb;
use quorate_record_store::{RecordStore, RecordStoreError};
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Changed rules apply after this time.
const RULES_LIFETIME: Duration = Duration::from_secs(1);

/// When the rules of a domain were read, and what they were.
type Read = (Instant, Arc<Rules>);

/// Rate limits for teams that have no Quorate cluster.
pub struct RecordStoreLimits {
    counts: Counts,
    limits: Limits,
    rules: Mutex<BTreeMap<String, Read>>,
}

impl RecordStoreLimits {
    #[must_use]
    pub fn new(record_store: Arc<dyn RecordStore>) -> RecordStoreLimits {
        RecordStoreLimits {
            counts: Counts::new(record_store),
            limits: Limits::default(),
            rules: Mutex::default(),
        }
    }

    /// Handles a request for one of [`api::ROUTES`].
    pub async fn respond(&self, route: &Route<api::Action>, request: &Request) -> Response {
        let (domain, entries, hits) = match api::parse(route) {
            Ok(Target::Count { domain, entries, hits }) => (domain, entries, hits),
            Ok(Target::Rules { domain }) => {
                return api::rules(self.counts.record_store(), &domain, request).await;
            }
            Err(response) => return response,
        };
        let checked = match self.rules(&domain).await {
            Ok(Some(rules)) => {
                self.check(&domain, &rules, &Demand { entries, hits, rate: None }).await
            }
            Ok(None) => return api::no_rules(),
            Err(error) => return failed(&error),
        };
        api::counted(checked).unwrap_or_else(|Uncounted { reason, is_unavailable }| {
            let code =
                if is_unavailable { ErrorCode::Unavailable } else { ErrorCode::InvalidRequest };
            json_error(code, &reason)
        })
    }

    /// Handles a request of Envoy.
    ///
    /// # Errors
    /// [`Uncounted`], even if the request is invalid.
    pub async fn respond_to_envoy(
        &self,
        request: pb::RateLimitRequest,
    ) -> Result<pb::RateLimitResponse, Uncounted> {
        let domain = request.domain.clone();
        let refused = |reason| Uncounted { reason, is_unavailable: false };
        let descriptors = envoy::descriptors(request).map_err(refused)?;
        let rules = self.rules(&domain).await.map_err(|error| uncounted(&error))?;
        let verdicts = match &rules {
            Some(rules) => {
                self.limits.check_all(&mut &self.counts, &domain, rules, &descriptors, 1).await?
            }
            None => vec![None; descriptors.len()],
        };
        Ok(envoy::response(&verdicts))
    }

    async fn check(
        &self,
        domain: &str,
        rules: &Rules,
        demand: &Demand,
    ) -> Result<Option<Verdict>, Uncounted> {
        // Nobody knows how many other processes there are.
        self.limits.check(&mut &self.counts, domain, rules, demand, 1).await
    }

    /// The rules of a domain. While the record store does not respond, the last ones apply.
    async fn rules(&self, domain: &str) -> Result<Option<Arc<Rules>>, RecordStoreError> {
        let known = self.rules.hold().get(domain).cloned();
        if let Some((read, rules)) = &known
            && read.elapsed() < RULES_LIFETIME
        {
            return Ok(Some(rules.clone()));
        }
        let rules = match (self.read(domain).await, known) {
            (Ok(rules), _) => rules.map(Arc::new),
            (Err(error), Some((_, rules))) => {
                tracing::warn!(domain, %error, "cannot read limits; the last ones apply");
                Some(rules)
            }
            (Err(error), None) => return Err(error),
        };
        match &rules {
            Some(rules) => {
                self.rules.hold().insert(domain.to_owned(), (Instant::now(), rules.clone()))
            }
            None => self.rules.hold().remove(domain),
        };
        Ok(rules)
    }

    async fn read(&self, domain: &str) -> Result<Option<Rules>, RecordStoreError> {
        let Some(found) = self.counts.record_store().get(&format!("{KEYS}{domain}")).await? else {
            return Ok(None);
        };
        let rules = Rules::parse(&String::from_utf8_lossy(&found.value));
        rules.map(Some).map_err(|error| RecordStoreError::Refused(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::RecordStoreLimits;
    use http::Request;
    use quorate_proto::ratelimit::rate_limit_descriptor::Entry;
    use quorate_proto::ratelimit::rate_limit_response::rate_limit::Unit;
    use quorate_proto::ratelimit::rate_limit_response::{Code, RateLimit};
    use quorate_proto::ratelimit::{Count, RateLimitDescriptor, RateLimitRequest};
    use quorate_record_store::MemoryRecordStore;
    use quorate_types::Bytes;
    use std::sync::Arc;

    async fn respond(
        limits: &RecordStoreLimits,
        request: &Request<Bytes>,
    ) -> http::Response<Bytes> {
        let route = crate::driver::api::ROUTES.resolve(request.method(), request.uri()).await;
        limits.respond(&route.expect("the API has it"), request).await
    }

    #[tokio::test]
    async fn envoy_can_set_the_limit_and_the_hits_of_a_descriptor() {
        let store = Arc::new(MemoryRecordStore::default());
        let processes = [store.clone(), store].map(|store| RecordStoreLimits::new(store));
        let rules =
            "[[descriptors]]\nkey = 'user'\nrate_limit = { unit = 'day', requests_per_unit = 3 }";
        let define = Request::put("/v1/limits/api").body(Bytes::from(rules)).expect("valid");
        assert_eq!(respond(&processes[0], &define).await.status(), 200);
        // One character for each request: admitted, over the limit, or invalid.
        let check = async |(key, value): (&str, &str),
                           limit: Option<(u32, Unit)>,
                           hits: Option<u64>,
                           expect: &str| {
            let limit = limit.map(|(requests_per_unit, unit)| RateLimit {
                requests_per_unit,
                unit: unit.into(),
            });
            let entries = vec![Entry { key: key.to_owned(), value: value.to_owned() }];
            let descriptor = RateLimitDescriptor {
                entries,
                limit,
                hits_addend: hits.map(|value| Count { value }),
            };
            let request = RateLimitRequest {
                domain: "api".to_owned(),
                descriptors: vec![descriptor],
                hits_addend: 0,
            };
            let mut found = String::new();
            for process in processes.iter().cycle().take(expect.len()) {
                let response = process.respond_to_envoy(request.clone()).await;
                assert!(
                    response
                        .iter()
                        .all(|it| limit.is_none() || it.statuses[0].current_limit == limit)
                );
                found.push(
                    response
                        .map_or('!', |it| if it.overall_code() == Code::Ok { '+' } else { '-' }),
                );
            }
            assert_eq!(found, expect, "{key}={value}, {limit:?}, {hits:?}");
        };
        let ann = ("user", "ann");
        let bob = ("user", "bob");
        check(ann, Some((2, Unit::Hour)), None, "++--").await;
        check(ann, Some((5, Unit::Month)), None, "+++++-").await;
        check(ann, Some((u32::MAX, Unit::Second)), None, "++").await;
        check(ann, Some((2, Unit::Hour)), None, "-").await;
        check(ann, None, None, "+++-").await;
        check(("no rule", "x"), Some((1, Unit::Year)), None, "+-").await;
        check(bob, Some((0, Unit::Day)), None, "--").await;
        check(bob, Some((1, Unit::Unknown)), None, "!").await;
        check(bob, None, Some(0), "+++++").await;
        check(bob, None, Some(3), "+").await;
        check(bob, None, Some(0), "--").await;
    }

    #[tokio::test]
    async fn a_refused_request_counts_under_no_limit() {
        for (fast, keys) in
            [(false, ["all", "user"]), (false, ["user", "all"]), (true, ["all", "user"])]
        {
            let limits = RecordStoreLimits::new(Arc::new(MemoryRecordStore::default()));
            let rule = |key, count| {
                format!(
                    "[[descriptors]]\nkey = '{key}'\nrate_limit = {{ unit = 'day', requests_per_unit = {count}, fast = {fast} }}\n"
                )
            };
            let define =
                Request::put("/v1/limits/api").body(Bytes::from(rule("all", 7) + &rule("user", 3)));
            assert_eq!(respond(&limits, &define.expect("valid")).await.status(), 200);
            for (user, expect) in [("ann", 3), ("bob", 3), ("cem", 1)] {
                let descriptor = |key: &str| {
                    let value = if key == "user" { user } else { "x" }.to_owned();
                    RateLimitDescriptor {
                        entries: vec![Entry { key: key.to_owned(), value }],
                        ..Default::default()
                    }
                };
                let descriptors = keys.map(descriptor).into();
                let request =
                    RateLimitRequest { domain: "api".to_owned(), descriptors, hits_addend: 0 };
                let mut admitted = 0;
                for _ in 0..10 {
                    let response =
                        limits.respond_to_envoy(request.clone()).await.expect("it works");
                    admitted += usize::from(response.overall_code() == Code::Ok);
                }
                assert_eq!(admitted, expect, "{user}, {keys:?}, {fast}");
            }
        }
    }
}
