//! Keys of a keyspace with Redis data. Causal and eventual keyspaces can only be used in this way
//! or by Redis clients.

use crate::Error;
use crate::call::{Core, Rpc};
use crate::json::{self, Message, Session};
use crate::reason::Reason;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderValue, Method};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::sync::{Arc, Mutex};
use tonic::Status;

/// The names of keyspaces contain hyphens.
const NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');

/// A keyspace with `data = "redis"`.
///
/// It is a session: whichever node responds, a read is never older than what this value and its
/// clones have already seen or written.
#[derive(Clone)]
pub struct Keyspace {
    core: Arc<Core>,
    name: String,
    session: Session,
}

/// A value: text, or base64 if it is no text.
#[derive(Deserialize)]
struct Found {
    value: Option<String>,
    value_base64: Option<String>,
}

#[derive(Deserialize)]
struct Deleted {
    deleted: u64,
}

impl Keyspace {
    pub(crate) fn new(core: Arc<Core>, name: String) -> Keyspace {
        Keyspace { core, name, session: Arc::new(Mutex::new(HeaderValue::from_static(""))) }
    }

    /// The string under a key; `None` if there is none.
    ///
    /// # Errors
    /// If the call fails, or the key holds another type of value.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        let call = Rpc::read("get a key");
        let name = call.name;
        let found: Found =
            match self.send_request(call, Method::GET, key.as_ref(), Bytes::new()).await {
                Err(Error::Refused { source, .. }) if Reason::KeyNotFound.explains(&source) => {
                    return Ok(None);
                }
                found => found?,
            };
        let decoded = found.value_base64.map(|text| STANDARD.decode(text)).transpose();
        let invalid = |_| Error::Unavailable {
            call: name,
            source: Status::data_loss("the response is invalid"),
        };
        Ok(decoded.map_err(invalid)?.map(Bytes::from).or_else(|| found.value.map(Bytes::from)))
    }

    /// Sets a key to a string, whatever it held before.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<(), Error> {
        let call = Rpc::write_once("put a key");
        self.send_request::<serde_json::Value>(call, Method::PUT, key.as_ref(), value.into())
            .await
            .map(drop)
    }

    /// Deletes a key. Returns whether it existed.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        let call = Rpc::write_once("delete a key");
        let Deleted { deleted } =
            self.send_request(call, Method::DELETE, key.as_ref(), Bytes::new()).await?;
        Ok(deleted > 0)
    }

    async fn send_request<R: DeserializeOwned>(
        &self,
        call: Rpc,
        method: Method,
        key: &[u8],
        body: Bytes,
    ) -> Result<R, Error> {
        let name = percent_encode(self.name.as_bytes(), NAME);
        let path = format!("/v1/keyspaces/{name}/keys/{}", percent_encode(key, NON_ALPHANUMERIC));
        json::call(
            &self.core,
            call,
            Message { method, path, body, session: Some(self.session.clone()) },
        )
        .await
    }
}
