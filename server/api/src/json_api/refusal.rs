//! Errors over HTTP.

use super::json::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode, header};
use quorate_front_end::error::ADVICE;
use quorate_front_end::grpc::{Body, Code, Status};
use quorate_types::Bytes;
use serde_json::json;

/// The response for a call that failed before it had one.
pub(super) fn refuse(status: &Status) -> Response<Body> {
    let mut response = Response::new(Body::Whole(Some(Bytes::from(text(status)))));
    *response.status_mut() = http_status(status.code());
    response.headers_mut().insert(header::CONTENT_TYPE, CONTENT_TYPE);
    if status.code() == Code::Unauthenticated
        && let Ok(challenge) = HeaderValue::try_from(status.message())
    {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    if let Some(advice) = status.metadata().get(ADVICE)
        && let Ok(advice) = HeaderValue::from_bytes(advice.as_encoded_bytes())
    {
        response.headers_mut().insert(ADVICE, advice);
    }
    response
}

/// A status as JSON.
pub(super) fn text(status: &Status) -> String {
    let message = json!(status.message());
    format!(r#"{{"code":{},"message":{message},"details":[]}}"#, status.code() as i32)
}

/// The HTTP status of a code, as in grpc-gateway 2.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::from_u16(499).expect("it has three digits"),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::{refuse, text};
    use quorate_front_end::grpc::{Code, Status};

    #[test]
    fn statuses() {
        let check = |code, expect: u16| {
            assert_eq!(refuse(&Status::new(code, "x")).status(), expect, "{code:?}");
        };
        check(Code::Cancelled, 499);
        check(Code::Unknown, 500);
        check(Code::InvalidArgument, 400);
        check(Code::DeadlineExceeded, 504);
        check(Code::NotFound, 404);
        check(Code::PermissionDenied, 403);
        check(Code::ResourceExhausted, 429);
        check(Code::FailedPrecondition, 400);
        check(Code::OutOfRange, 400);
        check(Code::Unimplemented, 501);
        check(Code::Unavailable, 503);
        check(Code::DataLoss, 500);
        check(Code::Unauthenticated, 401);
    }

    #[test]
    fn error_texts_are_complete() {
        let status = Status::not_found("etcdserver: \"x\" is not there");
        assert_eq!(
            text(&status),
            r#"{"code":5,"message":"etcdserver: \"x\" is not there","details":[]}"#
        );
    }

    #[test]
    fn advice_becomes_a_header() {
        let mut status = Status::resource_exhausted("etcdserver: mvcc: database space exceeded");
        status.metadata_mut().insert(super::ADVICE, "free n3".parse().expect("it is ASCII"));
        assert_eq!(refuse(&status).headers()[super::ADVICE], "free n3");
    }

    #[test]
    fn an_unauthenticated_client_is_challenged() {
        let response = refuse(&Status::unauthenticated("etcdserver: invalid auth token"));
        assert_eq!(response.headers()["www-authenticate"], "etcdserver: invalid auth token");
    }
}
