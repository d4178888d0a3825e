//! The error of a gRPC call, while the node handles it.
//!
//! It has what etcd's clients get, a code and a text, and what only the node needs: the cause, the
//! key, and whether anything was done. It becomes a [`Status`] after it was recorded.

use crate::failure::{Cause, Effect, Failure};
use quorate_kv::Refusal;
use quorate_node::RefusalCause;
use quorate_types::Bytes;
use std::fmt;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// Why a gRPC call has failed.
#[derive(Clone, Debug)]
pub struct CallError(Box<Details>);

/// These are boxed, because each `Result` of a call has the size of its error.
#[derive(Clone, Debug)]
struct Details {
    code: Code,
    message: String,
    /// `None` if the code implies it.
    cause: Option<Cause>,
    /// `None` if the code implies it.
    effect: Option<Effect>,
    refusal: Option<Refusal>,
    key: Option<Bytes>,
    claimed_user: Option<String>,
    metadata: Vec<(&'static str, String)>,
}

/// Defines a constructor for each code.
macro_rules! constructors {
    ($($name:ident => $code:ident,)*) => {$(
        pub fn $name(message: impl Into<String>) -> CallError {
            CallError::new(Code::$code, message)
        }
    )*};
}

impl CallError {
    pub fn new(code: Code, message: impl Into<String>) -> CallError {
        CallError(Box::new(Details {
            code,
            message: message.into(),
            cause: None,
            effect: None,
            refusal: None,
            key: None,
            claimed_user: None,
            metadata: Vec::new(),
        }))
    }

    constructors! {
        cancelled => Cancelled,
        data_loss => DataLoss,
        deadline_exceeded => DeadlineExceeded,
        failed_precondition => FailedPrecondition,
        internal => Internal,
        invalid_argument => InvalidArgument,
        not_found => NotFound,
        resource_exhausted => ResourceExhausted,
        unauthenticated => Unauthenticated,
        unavailable => Unavailable,
        unimplemented => Unimplemented,
        unknown => Unknown,
    }

    /// Declares a cause that the code does not imply.
    pub(crate) fn caused_by(mut self, cause: impl Into<Cause>) -> CallError {
        self.0.cause = Some(cause.into());
        self
    }

    /// Declares an effect that the code does not imply.
    pub(crate) fn with_effect(mut self, effect: Effect) -> CallError {
        self.0.effect = Some(effect);
        self
    }

    pub(crate) fn with_refusal(mut self, refusal: Refusal) -> CallError {
        self.0.refusal = Some(refusal);
        self
    }

    /// Names a key for the audit log, unless the error already has one.
    pub(crate) fn with_key(mut self, key: Option<Bytes>) -> CallError {
        self.0.key = self.0.key.take().or(key);
        self
    }

    /// Names the user of a failed login, if it exists.
    pub(crate) fn with_claimed_user(mut self, user: Option<String>) -> CallError {
        self.0.claimed_user = user;
        self
    }

    /// Adds metadata for the client.
    pub(crate) fn with_metadata(mut self, name: &'static str, value: &str) -> CallError {
        self.0.metadata.push((name, value.to_owned()));
        self
    }

    /// Changes only the code that the client gets.
    pub(crate) fn with_code(self, code: Code) -> CallError {
        let cause = self.cause();
        let effect = self.effect();
        let mut error = self.caused_by(cause).with_effect(effect);
        error.0.code = code;
        error
    }

    #[must_use]
    pub fn code(&self) -> Code {
        self.0.code
    }

    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// The refusal of the store that this error stands for, if any.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        self.0.refusal
    }

    pub(crate) fn claimed_user(&self) -> Option<&str> {
        self.0.claimed_user.as_deref()
    }

    pub(crate) fn has_declared_cause(&self) -> bool {
        self.0.cause.is_some()
    }

    pub(crate) fn cause(&self) -> Cause {
        self.0.cause.unwrap_or(match self.0.code {
            Code::PermissionDenied | Code::Unauthenticated => Cause::Denied,
            Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::Aborted
            | Code::OutOfRange
            | Code::Unimplemented => RefusalCause::Client.into(),
            Code::Cancelled | Code::DeadlineExceeded => RefusalCause::Timeout.into(),
            Code::ResourceExhausted => RefusalCause::Overloaded.into(),
            Code::Unavailable => RefusalCause::Unavailable.into(),
            Code::DataLoss => RefusalCause::NodeFailed.into(),
            Code::Ok | Code::Unknown | Code::Internal => RefusalCause::Internal.into(),
        })
    }

    fn effect(&self) -> Effect {
        self.0.effect.unwrap_or(match self.0.code {
            Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Unavailable
            | Code::Unknown
            | Code::Internal => Effect::Unknown,
            _ => Effect::None,
        })
    }

    /// The error in the form that all protocols share.
    pub(crate) fn failure(&self) -> Failure {
        let cause = self.cause();
        // The message of a client's own error can contain its data.
        let quote = if cause.for_health() == RefusalCause::Client {
            // tidy: allow(debug) this is the name of the code in gRPC
            format!("{:?}", self.code())
        } else {
            self.message().to_owned()
        };

        Failure {
            is_result: false,
            cause,
            effect: self.effect(),
            keys: self.0.key.iter().cloned().collect(),
            quote: quote.into(),
            audit_text: self.message().to_owned().into(),
        }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}

impl std::error::Error for CallError {}

impl From<CallError> for Status {
    fn from(CallError(details): CallError) -> Status {
        let mut status = Status::new(details.code, details.message);
        for (name, value) in details.metadata {
            // The name of a node can have characters that a header cannot.
            if let Ok(value) = MetadataValue::try_from(value) {
                status.metadata_mut().insert(name, value);
            }
        }
        status
    }
}

#[cfg(test)]
mod tests {
    use super::{CallError, Cause, Code, Effect, RefusalCause};

    #[test]
    fn an_error_counts_unless_it_is_declared_to_be_the_fault_of_the_client() {
        let unexpected = CallError::internal("new");
        assert_eq!(unexpected.cause(), RefusalCause::Internal.into());
        assert_eq!(unexpected.caused_by(RefusalCause::Client).cause(), RefusalCause::Client.into());
    }

    #[test]
    fn neither_a_key_nor_another_code_changes_the_cause() {
        let error = CallError::failed_precondition("read-only").caused_by(RefusalCause::ReadOnly);
        let failure = error.with_key(Some("a".into())).with_code(Code::Unknown).failure();
        assert_eq!(failure.cause, Cause::Other(RefusalCause::ReadOnly));
        assert_eq!(failure.effect, Effect::None);
        assert_eq!(failure.keys, ["a"]);
    }
}
