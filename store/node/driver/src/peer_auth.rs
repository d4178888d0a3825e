//! Mutual authentication of nodes, with a secret that all members share.
//!
//! **Problem:** anyone who can reach the peer port could claim to be a member, and write to the
//! log.
//!
//! **Idea:** both sides contribute a random number. Then each side sends an HMAC-SHA256 of
//! everything that was exchanged. The key is the secret, and the HMAC includes the role of the
//! side.
//!
//! **Invariants:** the secret never leaves the node. A proof is valid only for one connection, one
//! direction, these two nodes and this connection, and inside TLS only for that session. So it
//! cannot be replayed, reflected or forwarded.

use ring::hmac;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The size of a random number or a proof.
pub const PROOF_LEN_BYTES: usize = 32;
/// An attacker who has recorded a proof could guess shorter secrets.
const SECRET_LEN_MIN_BYTES: usize = 32;

/// Why a file contains no valid secret.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file cannot be read.
    #[error("cannot read {path}: {source}", path = path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    /// A line is too short, or the file is empty.
    #[error(
        "{path} must contain a secret of at least {SECRET_LEN_MIN_BYTES} characters: create one with \
         `openssl rand -hex 32`",
        path = path.display()
    )]
    TooShort { path: PathBuf },
}

/// The protection that some members do not have yet, while it is turned on or off node by node. It
/// is used where both sides have it. It keeps no attacker out until it is required.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PeerTransition {
    pub tls: bool,
    pub secret: bool,
}

/// The secrets that members share. Clones share them.
#[derive(Clone)]
pub struct PeerSecret(Arc<[hmac::Key]>);

impl fmt::Debug for PeerSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerSecret")
    }
}

impl PeerSecret {
    /// Creates a random secret, for nodes in the same process.
    ///
    /// # Errors
    /// The operating system provided no random numbers.
    pub fn generate() -> io::Result<Self> {
        Ok(PeerSecret(Arc::new([key(&random()?)])))
    }

    /// Writes a new secret to a file that only its owner can read. An existing file stays
    /// unchanged.
    ///
    /// # Errors
    /// The file could not be written.
    pub fn create_file(path: &Path) -> io::Result<()> {
        use std::io::Write;
        let mut options = std::fs::OpenOptions::new();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = match options.open(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
            file => file?,
        };
        let text: String = random()?.iter().map(|byte| format!("{byte:02x}")).collect();
        file.write_all(text.as_bytes())
    }

    /// Reads a file with one secret per line. The node uses the first one and accepts all of them,
    /// so that a secret can be replaced while the cluster is running.
    ///
    /// # Errors
    /// [`SecretError`].
    pub fn read(path: &Path) -> Result<Self, SecretError> {
        let text = std::fs::read_to_string(path)
            .map_err(|source| SecretError::Unreadable { path: path.to_owned(), source })?;
        let secrets: Vec<&str> =
            text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        if secrets.is_empty() || secrets.iter().any(|secret| secret.len() < SECRET_LEN_MIN_BYTES) {
            return Err(SecretError::TooShort { path: path.to_owned() });
        }
        Ok(PeerSecret(secrets.iter().map(|secret| key(secret.as_bytes())).collect()))
    }

    /// Starts an exchange. `channel` identifies the TLS session; it is empty without TLS.
    pub fn begin(&self, channel: &[u8]) -> Proof {
        let mut proof =
            Proof { secret: self.clone(), used: 0, transcript: Vec::new(), is_optional: false };
        proof.add(&[channel.len() as u8]);
        proof.add(channel);
        proof
    }
}

fn key(secret: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}

/// A random number that is used once.
pub fn random() -> io::Result<[u8; PROOF_LEN_BYTES]> {
    let mut number = [0; PROOF_LEN_BYTES];
    getrandom::fill(&mut number).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(number)
}

/// The side that proves its identity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    Dialer,
    Acceptor,
}

impl Side {
    fn label(self) -> &'static [u8] {
        match self {
            Side::Dialer => b"quorate peer dialler",
            Side::Acceptor => b"quorate peer accepter",
        }
    }
}

/// The messages of one exchange.
pub struct Proof {
    secret: PeerSecret,
    /// The secret that this exchange uses.
    used: usize,
    transcript: Vec<u8>,
    /// Whether the exchange continues without a proof if the other side has no secret.
    pub is_optional: bool,
}

impl Proof {
    #[must_use]
    pub fn optional_if(self, is_optional: bool) -> Proof {
        Proof { is_optional, ..self }
    }

    /// Adds a message that either side has sent.
    pub fn add(&mut self, message: &[u8]) {
        self.transcript.extend_from_slice(message);
    }

    pub fn of(&self, side: Side) -> [u8; PROOF_LEN_BYTES] {
        let mut context = hmac::Context::with_key(&self.secret.0[self.used]);
        context.update(side.label());
        context.update(&self.transcript);
        let mut proof = [0; PROOF_LEN_BYTES];
        proof.copy_from_slice(context.sign().as_ref());
        proof
    }

    /// Whether the other side has proved its identity. The rest of the exchange uses the secret of
    /// that side.
    pub fn accepts(&mut self, side: Side, proof: &[u8; PROOF_LEN_BYTES]) -> bool {
        let transcript = [side.label(), &self.transcript].concat();
        let found =
            self.secret.0.iter().position(|key| hmac::verify(key, &transcript, proof).is_ok());
        self.used = found.unwrap_or(self.used);
        found.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::{PeerSecret, SecretError, Side};

    #[test]
    fn a_proof_is_valid_for_one_exchange_and_one_side() {
        let secret = PeerSecret::generate().expect("random");
        let conversation = |secret: &PeerSecret, channel: &[u8], transcript: &[u8]| {
            let mut proof = secret.begin(channel);
            proof.add(transcript);
            proof
        };
        let proof = conversation(&secret, b"", b"hello").of(Side::Dialer);
        let check = |secret: &PeerSecret, channel: &[u8], transcript: &[u8], side, expect: bool| {
            assert_eq!(conversation(secret, channel, transcript).accepts(side, &proof), expect);
        };
        check(&secret, b"", b"hello", Side::Dialer, true);
        check(&secret, b"", b"hello", Side::Acceptor, false);
        check(&secret, b"", b"other", Side::Dialer, false);
        check(&secret, b"h", b"ello", Side::Dialer, false);
        check(&PeerSecret::generate().expect("random"), b"", b"hello", Side::Dialer, false);
    }

    #[test]
    fn a_file_can_contain_the_next_secret_too() {
        let dir = tempfile::tempdir().expect("a directory");
        let read = |text: &str| {
            let path = dir.path().join("secret");
            std::fs::write(&path, text).expect("written");
            PeerSecret::read(&path)
        };
        let old = "o".repeat(64);
        let new = "n".repeat(64);
        let before = read(&format!("{old}\n")).expect("one secret");
        let between = read(&format!("{old}\n\n {new} \r\n")).expect("two secrets");
        let after = read(&new).expect("one secret");
        let check = |dialer: &PeerSecret, acceptor: &PeerSecret, expect: bool| {
            let mut acceptor = acceptor.begin(b"");
            let is_accepted = acceptor.accepts(Side::Dialer, &dialer.begin(b"").of(Side::Dialer));
            assert_eq!(is_accepted, expect);
            let response = acceptor.of(Side::Acceptor);
            assert_eq!(dialer.begin(b"").accepts(Side::Acceptor, &response), expect);
        };
        check(&before, &between, true);
        check(&after, &between, true);
        check(&between, &before, true);
        check(&before, &after, false);
        let made = dir.path().join("made");
        PeerSecret::create_file(&made).expect("written");
        let text = std::fs::read(&made).expect("there");
        PeerSecret::create_file(&made).expect("kept");
        assert!(PeerSecret::read(&made).is_ok() && std::fs::read(&made).expect("there") == text);
        for short in ["", "\n", "short", &format!("{old}\nshort")] {
            assert!(matches!(read(short), Err(SecretError::TooShort { .. })), "{short:?}");
        }
    }
}
