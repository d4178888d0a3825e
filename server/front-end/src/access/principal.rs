//! The authenticated identity of a client, for all protocols.
//!
//! **Invariant:** a principal contains no rights. Each check uses the users and roles of its own
//! moment.

use crate::call_error::CallError;
use crate::error;
use crate::failure::Cause;
use crate::password_hash;
use quorate_driver::{AuditEvent, Keyspace, PasswordUse, Requester, audit_name};
use quorate_kv::{Auth, By, Need, Scope, User, View};
use quorate_tls::ClientAddress;
use quorate_types::Bytes;
use std::net::IpAddr;

/// A client whose credentials were checked. Only this crate creates one.
#[derive(Clone, Debug)]
pub struct Principal {
    pub(crate) address: IpAddr,
    pub(crate) proof: Proof,
}

/// The result of that check.
#[derive(Clone, Debug)]
pub(crate) enum Proof {
    /// The client has no credentials, or access control is disabled.
    None,
    /// Its token is forged, expired, or from a password that was removed.
    InvalidToken,
    /// With the user, if there is one. An unknown name may be a password in the wrong field.
    WrongPassword(Option<String>),
    /// The token of a login that no majority has confirmed. It counts only where a method says so.
    Unconfirmed(Identity),
    /// A password that matches this node's copy of the users.
    Password(Identity),
    /// A token or a certificate.
    Signature(Identity),
}

/// The user that credentials stand for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Identity {
    pub name: String,
    /// The revision of users and roles at the time of the check.
    pub admitted_at: u64,
    /// The revision of users and roles that the token is bound to, if any.
    pub bound_to: Option<u64>,
    /// The user's [`User::since`], if the credentials end when that changes.
    pub since: Option<u64>,
    /// The password of the login. The credentials end when the user no longer has it.
    pub password: Option<PasswordUse>,
}

impl Identity {
    /// The user with this name, until its [`User::since`] changes.
    pub fn of(auth: &Auth, name: &str) -> Identity {
        let since = auth.user(name).map(|user| user.since);
        Identity {
            name: name.to_owned(),
            admitted_at: auth.revision(),
            bound_to: None,
            since,
            password: None,
        }
    }

    pub fn is_current(&self, auth: &Auth) -> bool {
        self.since.is_none() || auth.user(&self.name).is_some_and(|user| self.is_current_for(user))
    }

    fn is_current_for(&self, user: &User) -> bool {
        self.since.is_none_or(|since| is_login_valid(user, since, self.password_id()))
    }

    pub fn password_id(&self) -> Option<u32> {
        self.password.as_ref().map(PasswordUse::id)
    }
}

/// Whether a login with this [`User::since`] and the password with this id, if any, still counts.
pub(crate) fn is_login_valid(user: &User, since: u64, password: Option<u32>) -> bool {
    let has = |id| user.password_hashes.iter().any(|hash| password_hash::id(hash) == id);
    user.since == since && password.is_none_or(has)
}

impl Principal {
    pub(crate) fn identity(&self) -> Option<&Identity> {
        match &self.proof {
            Proof::Password(identity) | Proof::Signature(identity) => Some(identity),
            Proof::None | Proof::InvalidToken | Proof::WrongPassword(_) | Proof::Unconfirmed(_) => {
                None
            }
        }
    }

    /// The name of its user. `None` for an anonymous client, and while access control is disabled.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.identity().map(|identity| identity.name.as_str())
    }

    /// The same, but also after a wrong password for a user that exists.
    pub(crate) fn claimed_name(&self) -> Option<&str> {
        match &self.proof {
            Proof::WrongPassword(user) => user.as_deref(),
            _ => self.name(),
        }
    }

    /// This client in the lists of slow and busy ones.
    pub(crate) fn requester(
        &self,
        address: &Option<ClientAddress>,
        keyspace: &Keyspace,
    ) -> Requester {
        let address =
            address.as_ref().map_or_else(|| self.address.to_string(), ToString::to_string);
        Requester {
            address,
            user: self.name().map(str::to_owned),
            keyspace: keyspace.name().to_owned(),
        }
    }

    /// Its user, if access control is enabled and the credentials still count.
    pub(crate) fn user<'a>(&self, auth: &'a Auth) -> Option<&'a User> {
        let identity = self.identity().filter(|_| auth.is_enabled())?;
        auth.user(&identity.name)
            .filter(|user| !user.is_disabled() && identity.is_current_for(user))
    }

    /// The same client, for whom an unconfirmed login counts.
    pub(crate) fn confirmed(self) -> Principal {
        let Proof::Unconfirmed(identity) = self.proof else { return self };
        Principal { proof: Proof::Signature(identity), ..self }
    }

    /// The same client for a stream, which outlives its token, but not its password.
    pub(crate) fn lasting(&self) -> Principal {
        let lasting =
            |identity: &Identity| Proof::Signature(Identity { bound_to: None, ..identity.clone() });
        Principal { address: self.address, proof: self.identity().map_or(Proof::None, lasting) }
    }

    /// The client in the form that the state machine checks permissions with.
    pub(crate) fn by(&self, auth: &Auth) -> Option<By> {
        let identity = self.identity()?;
        let newest = auth.revision().max(identity.admitted_at);
        Some(By::User {
            name: identity.name.clone(),
            auth_revision: identity.bound_to.unwrap_or(newest),
        })
    }

    /// Checks its permissions in a keyspace. `view` has the leases that `needs` names.
    ///
    /// # Errors
    /// etcd's status for the refusal.
    pub(crate) fn permit(
        &self,
        auth: &Auth,
        view: &View,
        scope: Scope<'_>,
        needs: &[Need<'_>],
    ) -> Result<(), CallError> {
        match &self.proof {
            _ if !auth.is_enabled() => return Ok(()),
            Proof::WrongPassword(_) => {
                let error = CallError::unauthenticated("the user name or the password is wrong");
                return Err(error.caused_by(Cause::LoginFailed));
            }
            Proof::None => {}
            Proof::Password(identity) | Proof::Signature(identity) if identity.is_current(auth) => {
            }
            _ => return Err(error::invalid_token()),
        }

        let by = self.by(auth);
        let check = |needs: &[Need<'_>]| view.permit_with(auth, by.as_ref(), scope, needs);
        let Err(refused) = check(needs) else { return Ok(()) };

        // Only the key of a known user goes to the audit log.
        let denied = needs.iter().find(|need| check(std::slice::from_ref(need)).is_err());
        let key = self.name().and(denied).and_then(key_of);
        Err(error::read(&refused).with_key(key))
    }

    /// What the audit log says about a request of this client, without targets and outcome.
    #[must_use]
    pub fn audit_event(&self, action: &str) -> AuditEvent {
        AuditEvent {
            user: self.claimed_name().map(str::to_owned),
            is_unproven: self.name().is_none(),
            from: self.address.to_canonical().to_string(),
            action: audit_name(action.as_bytes()),
            ..AuditEvent::default()
        }
    }
}

/// The key that a permission is needed for, or the first key of its range.
fn key_of(need: &Need<'_>) -> Option<Bytes> {
    match need {
        Need::Read(range) | Need::Write(range) => Some(range.key.clone()),
        Need::ReadKey(key) | Need::WriteKey(key) => Some(Bytes::copy_from_slice(key)),
        _ => None,
    }
}
