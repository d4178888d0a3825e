//! The first word of an error reply, which tells errors apart in the Redis protocol.
//!
//! **Invariant:** only this module reads the text of an error reply to find its kind.

use quorate_redis_data::ResourceLimit;
use quorate_resp::Reply;

/// Redis puts this before the error that has aborted a transaction.
pub(crate) const ABORTED_BECAUSE: &[u8] = b"EXECABORT Transaction discarded because of: ";

quorate_types::named! {
    /// The codes that this store sends. A script can return any other word.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum ReplyCode (name, named) {
        Busy = "BUSY",
        BusyGroup = "BUSYGROUP",
        BusyKey = "BUSYKEY",
        ClusterDown = "CLUSTERDOWN",
        CrossSlot = "CROSSSLOT",
        ExecAbort = "EXECABORT",
        Generic = "ERR",
        IdReused = "IDREUSED",
        InvalidObject = "INVALIDOBJ",
        Loading = "LOADING",
        Misconfigured = "MISCONF",
        NoAuth = "NOAUTH",
        NoGroup = "NOGROUP",
        NoLeaderboard = "NOLEADERBOARD",
        NoPermission = "NOPERM",
        NoScript = "NOSCRIPT",
        NoStrict = "NOSTRICT",
        NotBusy = "NOTBUSY",
        OutOfMemory = "OOM",
        Quota = "QUOTA",
        ReadOnly = "READONLY",
        SessionLost = "SESSIONLOST",
        Spread = "SPREAD",
        TooLarge = "TOOLARGE",
        TryAgain = "TRYAGAIN",
        Unblocked = "UNBLOCKED",
        Unkillable = "UNKILLABLE",
        Unknown = "UNKNOWN",
        WrongPassword = "WRONGPASS",
        WrongType = "WRONGTYPE",
    }
}

impl ReplyCode {
    /// The code of an error. `None` if this store has no such code.
    #[must_use]
    pub fn parse(error: &[u8]) -> Option<ReplyCode> {
        let word = error.split(|byte| *byte == b' ').next()?;
        ReplyCode::named(str::from_utf8(word).ok()?)
    }

    /// The same for any reply. `None` also if it is no error.
    #[must_use]
    pub fn of(reply: &Reply) -> Option<ReplyCode> {
        let Reply::Error(error) = reply else { return None };
        ReplyCode::parse(error)
    }
}

/// The error that has aborted a transaction, or else `error` itself.
#[must_use]
pub fn root_error(error: &[u8]) -> &[u8] {
    error.strip_prefix(ABORTED_BECAUSE).unwrap_or(error)
}

/// Whether this is the error of Redis for `maxmemory`. Other errors have the code `OOM`, too.
#[must_use]
pub fn is_maxmemory(error: &[u8]) -> bool {
    root_error(error).starts_with(ResourceLimit::Memory.reason().as_bytes())
}

/// Whether this is the error of Redis for a library that does not exist. It has the code `ERR`.
pub(crate) fn is_missing_library(error: &[u8]) -> bool {
    error == quorate_redis_data::errors::NO_LIBRARY.as_bytes()
}

#[cfg(test)]
mod tests {
    use super::{ReplyCode, ResourceLimit, is_maxmemory};
    use quorate_resp::Reply;

    #[test]
    fn only_the_whole_first_word_is_a_code() {
        assert_eq!(ReplyCode::parse(b"BUSY running a script"), Some(ReplyCode::Busy));
        assert_eq!(ReplyCode::parse(b"BUSYKEY it exists"), Some(ReplyCode::BusyKey));
        assert_eq!(ReplyCode::parse(b"NOPERMIT"), None);
        assert_eq!(ReplyCode::of(&Reply::OK), None);
    }

    #[test]
    fn maxmemory_is_recognized_in_a_transaction() {
        let Reply::Error(aborted) = ResourceLimit::Memory.transaction_refusal() else { panic!() };
        assert!(is_maxmemory(&aborted) && !is_maxmemory(b"OOM another reason"));
    }
}
