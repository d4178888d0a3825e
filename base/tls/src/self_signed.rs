//! A self-signed certificate, which is generated at the first start.
//!
//! It protects the connection from passive eavesdropping. It proves no identity, unless clients get
//! a copy of the file and trust it.

use crate::{Identity, TlsError};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose,
};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

const SECONDS_PER_YEAR: u64 = 31_556_952;
/// Its validity. It is not renewed automatically: if you remove the files, the next start generates
/// new ones.
const GOOD_FOR_YEARS: i32 = 10;

/// Returns the certificate in `dir`. If there is none, generates it for `hosts` (DNS names and
/// addresses). Only the owner can read the key.
///
/// # Errors
/// [`TlsError`]. An incomplete pair of files may remain, which is replaced the next time.
pub fn self_signed(dir: &Path, hosts: &[String]) -> Result<Identity, TlsError> {
    let identity = Identity { cert: dir.join("cert.pem"), key: dir.join("key.pem") };
    let options =
        crate::TlsOptions { identity: Some(identity.clone()), ..crate::TlsOptions::default() };
    match crate::Acceptor::new(&options, &[]) {
        Ok(_) => return Ok(identity),
        Err(_) if !identity.cert.exists() || !identity.key.exists() => {}
        Err(error @ TlsError::Read { .. }) => return Err(error),
        Err(error) => tracing::warn!(%error, "replacing a generated certificate that is damaged"),
    }
    let mut params = CertificateParams::new(hosts).map_err(TlsError::Make)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "quorate");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let year = this_year();
    params.not_before = rcgen::date_time_ymd(year - 1, 1, 1);
    params.not_after = rcgen::date_time_ymd(year + GOOD_FOR_YEARS, 1, 1);
    let key = KeyPair::generate().map_err(TlsError::Make)?;
    let certificate = params.self_signed(&key).map_err(TlsError::Make)?;
    let failed = |source| TlsError::Write { path: dir.to_owned(), source };
    std::fs::create_dir_all(dir).map_err(failed)?;
    // The certificate is written last, so its existence shows that the pair is complete.
    remove_if_there(&identity.cert).map_err(failed)?;
    write_private(&identity.key, &key.serialize_pem())?;
    write_private(&identity.cert, &certificate.pem())?;
    Ok(identity)
}

pub(crate) fn this_year() -> i32 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    1970 + i32::try_from(since.as_secs() / SECONDS_PER_YEAR).unwrap_or_default()
}

fn remove_if_there(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Writes a new file that only its owner can read. Replaces an existing one. A file with this name
/// is always complete, even if the disk is full or the machine crashes.
///
/// # Errors
/// [`TlsError::Write`].
pub fn write_private(path: &Path, text: &str) -> Result<(), TlsError> {
    create_private(path, text).map_err(|source| TlsError::Write { path: path.to_owned(), source })
}

fn create_private(path: &Path, text: &str) -> io::Result<()> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".part");
    let unfinished = Path::new(&unfinished);
    remove_if_there(unfinished)?;
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(unfinished)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(unfinished, path)
}

#[cfg(test)]
mod tests {
    use super::self_signed;

    #[test]
    fn a_pair_is_made_once_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("fixtures/client");
        let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        let first = self_signed(&dir, &hosts).unwrap();
        let text = std::fs::read(&first.cert).unwrap();
        assert_eq!(self_signed(&dir, &hosts).unwrap(), first);
        assert_eq!(std::fs::read(&first.cert).unwrap(), text);
        std::fs::remove_file(&first.cert).unwrap();
        self_signed(&dir, &hosts).unwrap();
        assert_ne!(std::fs::read(&first.cert).unwrap(), text);
        crate::pem::identity(&first).unwrap();
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt;
            let mode = std::fs::metadata(&first.key).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }
}
