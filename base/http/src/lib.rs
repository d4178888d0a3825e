//! HTTP: a small server, a client, and helpers for servers of any kind: routes, errors and their
//! description.
//!
//! **Invariants.** Clients that never finish a request do not delay others. No web page can use a
//! port that is for operators. An error of the client says whether the service may have executed
//! the request, because callers retry requests.

#![forbid(unsafe_code)]

mod accept;
mod client;
mod connect;
mod metrics;
mod openapi;
mod operation;
mod parsed_size;
mod pool;
mod problem;
mod query;
mod response;
mod routes;
mod server;
mod signature;
mod web_page;

pub use accept::{accept, stopped};
pub use client::{HttpClient, retry_after};
pub use metrics::MetricsText;
pub use openapi::{OPENAPI, OPENAPI_PATH, openapi};
pub use operation::{Body, Content, Empty, Location, Operation, Parameter, Values, json_of};
pub use parsed_size::{parsed_document_len_bytes, parsed_len_bytes};
pub use pool::{HttpError, Pool};
pub use problem::{ErrorCode, PROBLEM_JSON, Problem, json_error, json_error_with};
pub use query::Query;
pub use response::{JSON, Request, Response, TEXT, json_response, response, text_response};
pub use routes::{
    Arguments, Route, Routes, Section, Topic, Unrouted, method_not_allowed, path_not_found, router,
    unknown_path,
};
pub use server::{IDLE_TIMEOUT, serve};
pub use signature::{InvalidSigningKey, Signer};
pub use web_page::{
    host_name, is_for_monitoring, is_from_own_page, is_from_web_page, is_same_origin,
    may_be_rebound,
};
