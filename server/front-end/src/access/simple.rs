//! Tokens of the type `simple`: signed by one member, and verified by all.
//!
//! ```text
//! base64url( kind u8 | issued, unix ms varint | since varint | password varint | revision varint | user | tag )
//! ```
//!
//! The kind is 1, or 2 if no majority has confirmed the login. The tag is the HMAC-SHA-256 of all
//! before it.
//!
//! A token expires some time after its issue, or after its last use on a member. Each member keeps
//! up to [`USES_MAX`] last uses in memory; other tokens expire after their issue.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use quorate_kv::Auth;
use quorate_types::codec::{Reader, Write};
use quorate_types::{Bytes, ClusterId, Lock};
use ring::hmac;
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

const CONFIRMED: u8 = 1;
const UNCONFIRMED: u8 = 2;
const TAG_LEN_BYTES: usize = 32;
/// How many last uses a member remembers.
const USES_MAX: usize = 1 << 16;

/// The content of a token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct TokenContent {
    /// When it was issued, by the clock of the issuer.
    pub(super) issued_ms: u64,
    pub(super) since: u64,
    /// The id of the password of the login.
    pub(super) password: u32,
    /// The revision of users and roles at that time.
    pub(super) revision: u64,
    pub(super) name: String,
    /// Whether a majority has confirmed the password.
    pub(super) is_confirmed: bool,
}

type Tag = [u8; TAG_LEN_BYTES];

/// A token's content, its bytes, and the signature.
struct Parts {
    content: TokenContent,
    body: Vec<u8>,
    tag: Tag,
}

pub(crate) struct SimpleTokens {
    cluster: ClusterId,
    ttl_ms: u64,
    uses: Mutex<HashMap<Tag, u64>>,
}

impl SimpleTokens {
    pub(super) fn new(cluster: ClusterId, ttl: Duration) -> Self {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        SimpleTokens { cluster, ttl_ms, uses: Mutex::new(HashMap::new()) }
    }

    /// Issues a token with this content.
    pub(super) fn issue(&self, auth: &Auth, content: &TokenContent) -> String {
        let mut bytes = Vec::with_capacity(64 + content.name.len());
        bytes.put_u8(if content.is_confirmed { CONFIRMED } else { UNCONFIRMED });
        bytes.put_varint(content.issued_ms);
        bytes.put_varint(content.since);
        bytes.put_varint(content.password.into());
        bytes.put_varint(content.revision);
        bytes.extend_from_slice(content.name.as_bytes());
        let tag = hmac::sign(&key(self.cluster, auth), &bytes);
        bytes.extend_from_slice(tag.as_ref());
        BASE64.encode(bytes)
    }

    /// The content of `token`, if the signature is valid and it has not expired at `now_ms`.
    /// Records the use.
    pub(super) fn check(&self, token: &str, auth: &Auth, now_ms: u64) -> Option<TokenContent> {
        if auth.secret().is_empty() {
            // Without a secret, anybody could have signed it.
            return None;
        }
        let Parts { content, body, tag } = parts(token)?;
        hmac::verify(&key(self.cluster, auth), &body, &tag).ok()?;
        let mut uses = self.uses.hold();
        let last_ms =
            uses.get(&tag).map_or(content.issued_ms, |used_ms| content.issued_ms.max(*used_ms));
        if now_ms.saturating_sub(last_ms) >= self.ttl_ms {
            uses.remove(&tag);
            return None;
        }
        if uses.len() >= USES_MAX && !uses.contains_key(&tag) {
            uses.retain(|_, used_ms| now_ms.saturating_sub(*used_ms) < self.ttl_ms);
        }
        if uses.len() < USES_MAX || uses.contains_key(&tag) {
            uses.insert(tag, now_ms);
        }
        Some(content)
    }

    /// The revision in a token. The signature is not verified.
    pub(super) fn revision_hint(token: &str) -> Option<u64> {
        Some(parts(token)?.content.revision)
    }
}

/// A cluster from copied disks has the same secret, but must not issue tokens for the original.
fn key(cluster: ClusterId, auth: &Auth) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &[&cluster.0.to_le_bytes()[..], auth.secret()].concat())
}

fn parts(token: &str) -> Option<Parts> {
    let bytes = BASE64.decode(token).ok()?;
    let (body, tag) = bytes.split_last_chunk::<TAG_LEN_BYTES>()?;
    let mut reader = Reader::new(Bytes::copy_from_slice(body));
    let kind = reader.u8().ok()?;
    let issued_ms = reader.varint().ok()?;
    let since = reader.varint().ok()?;
    let password = reader.varint().ok()?.try_into().ok()?;
    let revision = reader.varint().ok()?;
    let name = str::from_utf8(&reader.rest()).ok()?.to_owned();
    let content = TokenContent {
        issued_ms,
        since,
        password,
        revision,
        name,
        is_confirmed: kind == CONFIRMED,
    };
    matches!(kind, CONFIRMED | UNCONFIRMED).then(|| Parts {
        content,
        body: body.to_vec(),
        tag: *tag,
    })
}

#[cfg(test)]
mod tests {
    use super::{SimpleTokens, TokenContent};
    use quorate_kv::{Auth, AuthCommand, Command, Kv, ROOT};
    use quorate_table::MemoryTables;
    use quorate_types::ClusterId;
    use quorate_types::Term;
    use std::time::Duration;

    /// Users and roles with access control enabled.
    fn auth() -> Auth {
        let root = || ROOT.to_owned();
        let mut kv = Kv::open(Box::new(MemoryTables::new())).unwrap();
        for change in [
            AuthCommand::UserAdd { name: root(), password_hash: None },
            AuthCommand::UserGrantRole { user: root(), role: root() },
            AuthCommand::Enable { secret: "secret".into() },
        ] {
            let index = kv.applied().0.next();
            let command = Command::Auth(change);
            kv.apply(index, Term(1), Some(&command.into())).unwrap().outcome.unwrap();
        }
        kv.commit().unwrap().view.auth().clone()
    }

    #[test]
    fn without_a_secret_no_token_is_good() {
        let none = Auth::default();
        let tokens = SimpleTokens::new(ClusterId(1), Duration::from_secs(300));
        assert_eq!(tokens.check(&tokens.issue(&none, &content()), &none, 1_000_000), None);
    }

    fn content() -> TokenContent {
        TokenContent {
            issued_ms: 1_000_000,
            since: 3,
            password: u32::MAX,
            revision: 300,
            name: "ann".into(),
            is_confirmed: true,
        }
    }

    #[test]
    fn a_token_comes_back_as_it_was_and_a_changed_one_does_not() {
        let auth = auth();
        let tokens = SimpleTokens::new(ClusterId(1), Duration::from_secs(300));
        let token = tokens.issue(&auth, &content());
        assert_eq!(tokens.check(&token, &auth, 1_000_000), Some(content()));
        assert_eq!(SimpleTokens::revision_hint(&token), Some(300));
        for at in 0..token.len() {
            let mut changed = token.clone().into_bytes();
            changed[at] = if changed[at] == b'x' { b'y' } else { b'x' };
            let changed = String::from_utf8(changed).unwrap();
            assert_eq!(tokens.check(&changed, &auth, 1_000_000), None, "character {at}");
            assert_eq!(tokens.check(&token[..at], &auth, 1_000_000), None, "truncated at {at}");
        }
    }

    #[test]
    fn a_token_runs_out_after_its_last_use() {
        let auth = auth();
        let ttl = Duration::from_millis(100);
        let tokens = SimpleTokens::new(ClusterId(1), ttl);
        let token = tokens.issue(&auth, &content());
        let check = |tokens: &SimpleTokens, now_ms, expect| {
            assert_eq!(tokens.check(&token, &auth, now_ms).is_some(), expect, "at {now_ms}");
        };
        check(&tokens, 999_000, true);
        check(&tokens, 1_000_099, true);
        check(&tokens, 1_000_198, true);
        check(&tokens, 1_000_298, false);
        check(&tokens, 1_000_298, false);
        check(&SimpleTokens::new(ClusterId(1), ttl), 1_000_099, true);
        check(&SimpleTokens::new(ClusterId(2), ttl), 1_000_099, false);
        check(&SimpleTokens::new(ClusterId(1), ttl), 1_000_100, false);
    }
}
