//! `ACL SETUSER`, `GETUSER`, `DELUSER`, `LIST` and `USERS`, on the users of the cluster.

use super::{ANYBODY, PASSWORD_TIMEOUT, RedisSession};
use crate::password_hash;
use crate::passwords::Claim;
use quorate_driver::{Freshness, RequestOptions};
use quorate_kv::{Auth, AuthCommand, Command, Envelope, KeySpan, PASSWORDS_MAX, Refusal, User};
use quorate_redis_server::{Acl, CommandFailure};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::sync::atomic::AtomicU64;

/// How often a change is derived again, because another one came first. Cluster clients send it to
/// all nodes at once.
const ATTEMPTS_MAX: usize = 16;
const NAME_LEN_MAX_BYTES: usize = 256;

fn bulk(text: impl Into<String>) -> Reply {
    Reply::Bulk(text.into().into())
}

fn refused(rule: &str, why: &str) -> Reply {
    let is_secret = rule.starts_with(['>', '<', '#', '!']);
    let shown: String = rule.chars().take(if is_secret { 1 } else { 128 }).collect();
    Reply::error(format!("ERR Error in ACL SETUSER modifier '{shown}': {why}"))
}

/// A password in a rule: `>text` and `<text` have it, `#hash` and `!hash` only its SHA-256 hash.
struct Secret<'a> {
    text: Option<&'a str>,
    sha256: String,
}

impl<'a> Secret<'a> {
    fn parse(rule: &'a str) -> Result<Secret<'a>, Reply> {
        match rule.split_at(1) {
            (">", "") => Err(refused(rule, "the password is empty")),
            (">" | "<", text) => {
                Ok(Secret { text: Some(text), sha256: password_hash::sha256(text) })
            }
            (_, hash) if password_hash::is_sha256(hash) => {
                Ok(Secret { text: None, sha256: hash.to_owned() })
            }
            _ => Err(refused(rule, "a password hash has 64 lowercase hexadecimal digits")),
        }
    }
}

/// The keys of a role as a pattern. A range that is no prefix has none, and is shown with its end.
fn pattern((first, end): &KeySpan) -> String {
    let start = first.escape_ascii();
    let is_prefix = |end: &[u8]| match (first.split_last(), end.split_last()) {
        (Some((last, head)), Some((next, other))) => {
            head == other && last.checked_add(1) == Some(*next)
        }
        _ => false,
    };
    match end {
        None if first[..] <= b"\0"[..] => "*".to_owned(),
        Some(end) if end.strip_suffix(b"\0") == Some(first) => start.to_string(),
        Some(end) if is_prefix(end) => format!("{start}*"),
        end => format!("{start}..{}", end.as_deref().unwrap_or_default().escape_ascii()),
    }
}

impl RedisSession {
    pub(super) async fn execute_acl(
        &mut self,
        database: u16,
        arguments: &[Bytes],
    ) -> Result<Reply, Reply> {
        let words =
            arguments.iter().map(|word| str::from_utf8(word)).collect::<Result<Vec<_>, _>>();
        let words =
            words.map_err(|_| Reply::error("ERR names, passwords and patterns must be UTF-8"))?;
        let auth = self.newest_users().await?;
        let anybody = (!auth.is_enabled() && auth.user(ANYBODY).is_none()).then_some(ANYBODY);
        let names = anybody.into_iter().chain(auth.users().map(|(name, _)| name));
        Ok(match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
            ("setuser", [name, rules @ ..]) => self.set_user(name, rules).await?,
            ("deluser", names) => self.delete_users(names).await?,
            ("getuser", [name]) if auth.user(name).is_none() && anybody != Some(name) => {
                Reply::Null
            }
            ("getuser", [name]) => self.describe(&auth, database, auth.user(name)),
            ("users", _) => Reply::Array(names.map(bulk).collect()),
            _ => Reply::Array(names.map(|name| self.line(&auth, database, name)).collect()),
        })
    }

    async fn newest_users(&mut self) -> Result<Auth, Reply> {
        let view = self.store.rules.view(Freshness::Linearizable, RequestOptions::default()).await;
        Ok(view.map_err(|failure| CommandFailure::from(failure).reply())?.auth().clone())
    }

    /// The rules of a user, with the keys that its roles have in its home, or else in this
    /// database.
    fn shown(&self, auth: &Auth, database: u16, user: Option<&User>) -> Acl {
        let Some(user) = user else { return Acl::of("~* &*") };
        let mut acl = Acl::of(&user.acl);
        let of_homes = self.store.databases(&user.homes.clone().into());
        let (databases, database) = if user.homes.is_empty() {
            (&self.databases, database)
        } else {
            (&of_homes, of_homes.first())
        };
        let spans =
            databases.get(database).map(|keyspace| auth.spans(user, databases.scope(keyspace)));
        let [read, write] = spans.unwrap_or_default();
        let marker = |span| if write.contains(span) { "~" } else { "%R~" };
        acl.keys.extend(read.iter().map(|span| format!("{}{}", marker(span), pattern(span))));
        acl.keys.extend(
            write
                .iter()
                .filter(|span| !read.contains(span))
                .map(|span| format!("%W~{}", pattern(span))),
        );
        let like_keys =
            acl.keys.iter().filter_map(|rule| Some(format!("&{}", rule.split_once('~')?.1)));
        acl.channels.get_or_insert(like_keys.collect());
        acl.with_rule_for_all()
    }

    fn line(&self, auth: &Auth, database: u16, name: &str) -> Reply {
        match auth.user(name) {
            None => bulk(format!("user {name} on nopass ~* &* +@all")),
            user => bulk(format!("user {name} {}", self.shown(auth, database, user))),
        }
    }

    fn describe(&self, auth: &Auth, database: u16, user: Option<&User>) -> Reply {
        let acl = self.shown(auth, database, user);
        let flags = [if acl.is_off { "off" } else { "on" }]
            .into_iter()
            .chain(user.is_none().then_some("nopass"));
        let hidden = user.iter().flat_map(|user| &user.password_hashes).map(|_| bulk("(bcrypt)"));
        let fields = [
            ("flags", Reply::Set(flags.map(bulk).collect())),
            ("passwords", Reply::Array(hidden.collect())),
            ("commands", bulk(acl.commands.join(" "))),
            ("keys", bulk(acl.keys.join(" "))),
            ("channels", bulk(acl.channels.unwrap_or_default().join(" "))),
            ("selectors", Reply::Array(Vec::new())),
        ];
        Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
    }

    /// Returns whether the change was made. If not, the users have changed meanwhile.
    async fn change_users(&mut self, auth: &Auth, change: AuthCommand) -> Result<bool, Reply> {
        let envelope =
            Envelope { by: self.access.principal.by(auth), ..Command::Auth(change).into() };
        let response = self.store.rules.execute(envelope, RequestOptions::default()).await;
        match response.map_err(|failure| CommandFailure::from(failure).reply())?.outcome {
            Ok(_) => Ok(true),
            Err(Refusal::AuthRevisionOld | Refusal::UserNotFound) => Ok(false),
            Err(refusal) => {
                Err(Reply::error(format!("ERR {}", crate::error::refusal(refusal).message())))
            }
        }
    }

    async fn delete_users(&mut self, names: &[&str]) -> Result<Reply, Reply> {
        let mut deleted = 0;
        for _ in 0..names.len() + ATTEMPTS_MAX {
            let auth = self.newest_users().await?;
            let needed = if auth.is_enabled() { quorate_kv::ROOT } else { ANYBODY };
            if names.contains(&needed) {
                return Err(Reply::error(format!("ERR The '{needed}' user cannot be removed")));
            }
            let Some(name) = names.iter().find(|name| auth.user(name).is_some()) else {
                return Ok(Reply::Integer(deleted));
            };
            deleted += i64::from(
                self.change_users(&auth, AuthCommand::UserDelete { name: (*name).to_owned() })
                    .await?,
            );
        }
        Err(Reply::error("TRYAGAIN others are changing the users, so not all were deleted"))
    }

    async fn set_user(&mut self, name: &str, rules: &[&str]) -> Result<Reply, Reply> {
        if name.is_empty()
            || name.len() > NAME_LEN_MAX_BYTES
            || name.contains(|letter: char| letter <= ' ')
        {
            return Err(Reply::error(
                "ERR a user name has 1 to 256 bytes, without spaces or control characters",
            ));
        }
        for _ in 0..ATTEMPTS_MAX {
            let auth = self.newest_users().await?;
            if name == ANYBODY && !auth.is_enabled() {
                return Err(Reply::error(
                    "ERR access control is disabled, so no rule would restrict this user: run `quorate user enable` first",
                ));
            }
            let change = self.derive(&auth, name, rules).await?;
            if self.change_users(&auth, change).await? {
                return Ok(Reply::OK);
            }
        }
        Err(Reply::error("TRYAGAIN others are changing the users, so nothing was done"))
    }

    /// The change that applies rules to a user.
    async fn derive(
        &mut self,
        auth: &Auth,
        name: &str,
        rules: &[&str],
    ) -> Result<AuthCommand, Reply> {
        let user = auth.user(name);
        if user.is_some_and(User::is_root) {
            return Err(Reply::error(
                "ERR no rule applies to a user with the root role: change it with `quorate user`",
            ));
        }

        let mut acl = user.map_or_else(Acl::nothing, |user| Acl::of(&user.acl));
        let old_hashes = user.map_or(&[][..], |user| &user.password_hashes);
        let mut hashes = old_hashes.to_vec();
        let mut wants_no_password = false;
        for rule in rules {
            match &rule.to_ascii_lowercase()[..] {
                "reset" | "resetkeys" if user.is_some_and(|user| !user.roles.is_empty()) => {
                    return Err(refused(
                        rule,
                        "the user would keep the keys of its roles: revoke them with `quorate user`",
                    ));
                }
                word @ ("reset" | "resetpass" | "nopass") => {
                    hashes.clear();
                    wants_no_password = word == "nopass";
                    if word == "reset" {
                        acl = Acl::nothing();
                    }
                }
                _ if rule.starts_with(['>', '#']) => {
                    self.add_password(name, rule, &mut hashes, old_hashes).await?;
                    wants_no_password = false;
                }
                _ if rule.starts_with(['<', '!']) => {
                    self.remove_password(name, rule, &mut hashes).await?;
                }
                _ => acl.apply(rule).map_err(|why| refused(rule, why))?,
            }
        }

        // A user that is off cannot log in anyway. Redis often lists its default user like that.
        if wants_no_password && !acl.is_off {
            return Err(refused("nopass", "a user logs in with a password, or with a certificate"));
        }
        Ok(AuthCommand::UserSetAcl {
            name: name.to_owned(),
            password_hashes: hashes,
            acl: acl.to_string(),
            revision: auth.revision(),
        })
    }

    /// Adds the password of a rule to `hashes`, unless they have it.
    async fn add_password(
        &mut self,
        user: &str,
        rule: &str,
        hashes: &mut Vec<Bytes>,
        old_hashes: &[Bytes],
    ) -> Result<(), Reply> {
        let secret = Secret::parse(rule)?;
        if self.find_hash(user, &secret, hashes).await?.is_some() {
            return Ok(());
        }
        if hashes.len() >= PASSWORDS_MAX {
            return Err(refused(rule, "a user can have two passwords: remove one first"));
        }

        // After `resetpass`, the same password keeps its hash, so that its clients stay logged in.
        if let Some(hash) = self.find_hash(user, &secret, old_hashes).await? {
            hashes.push(hash);
            return Ok(());
        }
        let address = self.access.principal.address;
        let hash = self.store.passwords.hash(secret.sha256, address, PASSWORD_TIMEOUT).await;
        hashes.push(password_hash::wrap(&hash.map_err(|status| refused(rule, status.message()))?));
        Ok(())
    }

    /// Removes the password of a rule from `hashes`. Afterward, none of them accepts it.
    async fn remove_password(
        &mut self,
        user: &str,
        rule: &str,
        hashes: &mut Vec<Bytes>,
    ) -> Result<(), Reply> {
        let secret = Secret::parse(rule)?;
        let is_comparable = |hash: &Bytes| password_hash::inner(hash).is_some();
        if secret.text.is_none() && !hashes.iter().all(is_comparable) {
            return Err(refused(
                rule,
                "a password from `quorate user` cannot be compared with a hash: remove it with `<password`",
            ));
        }

        // Each hash has its own salt, so both can stand for the same password.
        let count = hashes.len();
        while let Some(hash) = self.find_hash(user, &secret, hashes).await? {
            hashes.retain(|other| *other != hash);
        }
        if hashes.len() == count {
            return Err(refused(rule, "the user does not have this password"));
        }
        Ok(())
    }

    /// The one of `hashes` that stands for a password.
    async fn find_hash(
        &mut self,
        user: &str,
        secret: &Secret<'_>,
        hashes: &[Bytes],
    ) -> Result<Option<Bytes>, Reply> {
        let address = self.access.principal.address;
        for hash in hashes {
            let (text, compared) = match (password_hash::inner(hash), secret.text) {
                (Some(inner), _) => (&secret.sha256[..], inner),
                (None, Some(text)) => (text, hash.clone()),
                // Only the password itself can be compared with a hash from `quorate user`.
                (None, None) => continue,
            };
            let claim = Claim { user, address, attempts: &AtomicU64::new(0) };
            let compared = [compared];
            let found = self
                .store
                .passwords
                .find(claim, text.to_owned(), &compared, PASSWORD_TIMEOUT)
                .await;
            if found.map_err(|status| refused(">", status.message()))?.is_some() {
                return Ok(Some(hash.clone()));
            }
        }
        Ok(None)
    }
}
