//! Which of the two passwords of a user the clients of this node still use.

use crate::password_hash;
use quorate_driver::PasswordUses;
use quorate_health::status::PasswordRotation;
use quorate_kv::Auth;
use quorate_types::Bytes;
use std::collections::BTreeSet;

/// A status has this many users with two passwords.
const ROTATIONS_MAX: usize = 1_000;

/// The users with two passwords, by name. `uses` forgets the passwords that no user has.
#[must_use]
pub fn rotations(auth: &Auth, uses: &PasswordUses) -> Vec<PasswordRotation> {
    let hashes = auth.users().flat_map(|(_, user)| &user.password_hashes);
    let valid: BTreeSet<u32> = hashes.map(|hash| password_hash::id(hash)).collect();
    let idle_times = uses.idle_times(&|id| valid.contains(&id));
    let idle_ms = |hash: &Bytes| Some(idle_times.get(&password_hash::id(hash))?.as_millis() as u64);

    let all = auth.users().filter_map(|(name, user)| {
        let [old, new] = &user.password_hashes[..] else { return None };
        Some(PasswordRotation {
            user: name.to_owned(),
            old_idle_ms: idle_ms(old),
            new_idle_ms: idle_ms(new),
        })
    });
    all.take(ROTATIONS_MAX).collect()
}
