//! Sends the requests of sagas to their services.

use crate::definition::{hosts_of, is_broker};
use crate::driver::brokers::Brokers;
use crate::driver::choreographies::now_ms;
use crate::driver::credentials::{Credentials, CredentialsFile, HostPattern, Owner, Team};
use crate::driver::services::Services;
use crate::{CallResult, HeaderPart, ServiceCall};
use http::{HeaderName, HeaderValue, Request, header};
use quorate_http::{HttpError, JSON, retry_after};
use quorate_trace::{SpanKind, TRACEPARENT, Tracer};
use quorate_types::{Bytes, Lock};
use std::sync::{Arc, Mutex};

pub(crate) const SAGA_ID: &str = "saga-id";
pub(crate) const SAGA_RUN: &str = "saga-run";
pub(crate) const SAGA_STEP: &str = "saga-step";

pub(crate) struct Caller {
    /// The hosts that it may call, besides those of the services.
    allowed: Vec<HostPattern>,
    pub(crate) services: Services,
    credentials: Mutex<CredentialsFile>,
    team: Option<Team>,
    brokers: Brokers,
    pub(crate) tracer: Option<Tracer>,
}

impl Caller {
    pub(crate) fn new(
        allowed: Vec<HostPattern>,
        services: Services,
        credentials: CredentialsFile,
        team: Option<Team>,
        tracer: Option<Tracer>,
    ) -> Caller {
        let credentials = Mutex::new(credentials);
        Caller { allowed, services, credentials, team, brokers: Brokers::default(), tracer }
    }

    /// The URL to connect to for one in a definition, and its credentials.
    ///
    /// # Errors
    /// Why this node or this definition may not connect to it.
    pub(crate) fn admit(
        &self,
        definition: &str,
        url: &str,
    ) -> Result<(String, Arc<Credentials>), String> {
        let url = self.services.resolve(url)?;
        let hosts = hosts_of(&url).ok_or("the URL has no valid host")?;
        if let Some((host, port)) = hosts.iter().find(|host| !self.is_allowed(**host)) {
            let advice = "with access control, run `quorate saga service apply NAME URL`; or add it to --saga-hosts";
            return Err(format!("this node may not call {host}:{port}: {advice}"));
        }

        let credentials =
            self.credentials.hold().of(&Owner::new(self.team.as_ref(), definition), &hosts)?;
        Ok((url, credentials))
    }

    fn is_allowed(&self, host: (&str, u16)) -> bool {
        // Without access control, any client can set a service.
        let has_users = || self.team.as_ref().is_some_and(|team| (team.has_users)());
        self.allowed.iter().any(|allowed| allowed.matches(host))
            || (self.services.has_host(host) && has_users())
    }

    /// Makes a call, as a span of its saga's trace.
    pub(crate) async fn call(&self, mut call: ServiceCall) -> CallResult {
        let kind = if is_broker(&call.url) { SpanKind::Producer } else { SpanKind::Client };
        let traced = self.tracer.as_ref().zip(call.traceparent.as_deref());
        let Some(mut span) = traced
            .and_then(|(tracer, parent)| tracer.open("saga step", kind, Some(parent.as_bytes())))
        else {
            return self.send(&mut call).await.unwrap_or_else(CallResult::Unreached);
        };
        span.set_text("saga.id", &call.saga);
        span.set_text("saga.step", &call.step);
        span.set_text("saga.operation", call.operation.name());
        span.set_number("saga.attempt", call.attempt.into());
        call.traceparent = Some(span.context().to_string());
        let result = self.send(&mut call).await.unwrap_or_else(CallResult::Unreached);
        match &result {
            CallResult::Response { status: 200..=299, .. } => {}
            CallResult::Response { status, .. } => span.fail(format!("HTTP status {status}")),
            CallResult::Unreached(why) | CallResult::Lost(why) => span.fail(why),
        }
        result
    }

    /// An error means that nothing was sent.
    async fn send(&self, call: &mut ServiceCall) -> Result<CallResult, String> {
        let (url, credentials) = self.admit(&call.definition, &call.url)?;
        call.url = url;

        let headers = headers(call, &credentials)?;
        if is_broker(&call.url) {
            return self.brokers.publish(call, headers, credentials).await;
        }
        let mut request =
            request(call, headers).map_err(|error| format!("the request is not valid: {error}"))?;
        if let Some(signer) = &credentials.signer {
            // A dot separates the parts of what is signed.
            let id = HeaderValue::from_str(&call.idempotency_key.replace('.', "%2E"))
                .map_err(|error| error.to_string())?;
            signer.sign(&mut request, id, now_ms() / 1000);
        }
        match credentials.client.send(request, call.timeout, call.result_len_max_bytes).await {
            Ok(response) => Ok(CallResult::Response {
                status: response.status().as_u16(),
                retry_after: retry_after(response.headers()),
                body: serde_json::from_str(&credentials.hidden(response.body()))
                    .unwrap_or_default(),
            }),
            Err(HttpError::Unreached(reason)) => Err(reason),
            Err(error) => Ok(CallResult::Lost(error.to_string())),
        }
    }
}

/// The headers that requests and events have alike.
fn headers(call: &ServiceCall, credentials: &Credentials) -> Result<Vec<(String, String)>, String> {
    let own = [
        (SAGA_ID, call.saga.clone()),
        (SAGA_RUN, call.run.clone()),
        (SAGA_STEP, call.step.clone()),
        ("saga-operation", call.operation.name().to_owned()),
        ("saga-attempt", call.attempt.to_string()),
        ("saga-epoch", call.epoch.to_string()),
    ];
    let part = |part: &HeaderPart| {
        match part {
        HeaderPart::Text(text) => Ok(text.clone()),
        HeaderPart::Secret(name) => (credentials.secrets.get(name).cloned()).ok_or_else(|| {
            format!(
                "this node has no secret {name} for this host: add it to the file of its --saga-credentials"
            )
        }),
    }
    };
    let declared = call.headers.iter().map(|(name, parts)| {
        Ok((name.clone(), parts.iter().map(part).collect::<Result<_, String>>()?))
    });
    let refusals = (!call.refusals.is_empty()).then(|| ("saga-refusals", call.refusals.join(" ")));
    let own = own.into_iter().chain(refusals).map(|(name, value)| Ok((name.to_owned(), value)));
    own.chain(declared).collect()
}

fn request(call: &ServiceCall, headers: Vec<(String, String)>) -> http::Result<Request<Bytes>> {
    let request = Request::builder().method(call.method.name()).uri(&call.url);
    let request = request.header("idempotency-key", format!("\"{}\"", call.idempotency_key));
    let mut request =
        request.body(call.body.as_ref().map(ToString::to_string).unwrap_or_default().into())?;
    if call.body.is_some() {
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    }
    let trace = call.traceparent.clone().map(|trace| (TRACEPARENT.to_owned(), trace));
    for (name, value) in headers.into_iter().chain(trace) {
        request.headers_mut().insert(HeaderName::try_from(name)?, value.try_into()?);
    }
    Ok(request)
}
