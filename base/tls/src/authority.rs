//! A certificate authority for the nodes of one cluster.
//!
//! Its certificate and key are files in a directory. Anyone with the key can act as any node, so
//! the key does not belong on the nodes.

use crate::self_signed::{this_year, write_private};
use crate::{DialerCertificate, Identity, TlsError, TlsOptions, pem};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The authority's name in its certificate.
const NAME: &str = "quorate CA";
const GOOD_FOR_YEARS: i32 = 10;
/// With the tolerance, this must be less than 825 days: some clients reject certificates that are
/// valid for longer.
const CERTIFICATE_GOOD_FOR: Duration = Duration::from_secs(820 * 24 * 60 * 60);
/// Clocks of other machines may be behind.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(24 * 60 * 60);

/// Issues certificates.
#[derive(Debug)]
pub struct Authority {
    /// Its certificate, which clients trust.
    cert: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// The authority in `dir`, with the files `ca.pem` and `ca-key.pem`. Creates it if there is
    /// none. Only the owner can read the key. If only the certificate is missing, a new one for the
    /// same key replaces it: clients that trust the old one accept certificates from both.
    ///
    /// # Errors
    /// [`TlsError`], also if only the key is missing. Existing files are not changed.
    pub fn open(dir: &Path) -> Result<Authority, TlsError> {
        let cert = dir.join("ca.pem");
        let key = dir.join("ca-key.pem");
        let pair = if cert.exists() || key.exists() {
            let text =
                fs::read_to_string(&key).map_err(|source| TlsError::Read { path: key, source })?;
            KeyPair::from_pem(&text).map_err(TlsError::Make)?
        } else {
            let pair = KeyPair::generate().map_err(TlsError::Make)?;
            write_private(&key, &pair.serialize_pem())?;
            pair
        };
        if cert.exists() {
            pem::certificates(&cert)?;
        } else {
            write_private(&cert, &own_certificate(&pair)?)?;
        }
        Ok(Authority { cert, issuer: Issuer::new(own_params(), pair) })
    }

    /// Replaces the key in `dir` by a new one. `ca.pem` gets its certificate, followed by the
    /// `earlier` ones.
    ///
    /// # Errors
    /// [`TlsError`]; the call can be repeated.
    pub fn rotate(dir: &Path, earlier: &str) -> Result<(), TlsError> {
        let pair = KeyPair::generate().map_err(TlsError::Make)?;
        write_private(&dir.join("ca.pem"), &(own_certificate(&pair)? + earlier))?;
        write_private(&dir.join("ca-key.pem"), &pair.serialize_pem())
    }

    /// Removes all but the newest authority from `ca.pem`, if that has issued all these
    /// certificates for `host`. Returns the first one that it has not issued, and changes nothing
    /// then.
    ///
    /// # Errors
    /// [`TlsError`]; `ca.pem` is unchanged.
    pub fn retire_earlier<'a>(
        &self,
        issued: &'a [PathBuf],
        host: &str,
    ) -> Result<Option<&'a Path>, TlsError> {
        let all = fs::read_to_string(&self.cert)
            .map_err(|source| TlsError::Read { path: self.cert.clone(), source })?;
        let newest = self.cert.with_extension("new");
        write_private(
            &newest,
            all.split_inclusive("-----END CERTIFICATE-----\n").next().unwrap_or_default(),
        )?;
        let trusting = TlsOptions { trusted_ca: Some(newest.clone()), ..TlsOptions::default() };
        let is_issued = |path: &Path| {
            DialerCertificate::read(path, &trusting)
                .is_ok_and(|certificate| certificate.is_good_for(host))
        };
        let foreign = issued.iter().map(PathBuf::as_path).find(|path| !is_issued(path));
        let ended = if foreign.is_some() {
            fs::remove_file(&newest)
        } else {
            fs::rename(&newest, &self.cert)
        };
        ended.map(|()| foreign).map_err(|source| TlsError::Write { path: newest, source })
    }

    /// Writes a new certificate for a server with these hosts (DNS names and addresses), and its
    /// key. Only the owner can read the key.
    ///
    /// # Errors
    /// [`TlsError`]. Then the files may be incomplete.
    pub fn issue(&self, name: &str, hosts: &[String], identity: &Identity) -> Result<(), TlsError> {
        let mut params = params(name);
        params.subject_alt_names =
            CertificateParams::new(hosts).map_err(TlsError::Make)?.subject_alt_names;
        let now = rcgen::date_time_ymd(1970, 1, 1)
            + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        params.not_before = now - CLOCK_TOLERANCE;
        params.not_after = now + CERTIFICATE_GOOD_FOR;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let key = KeyPair::generate().map_err(TlsError::Make)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(TlsError::Make)?;
        write_private(&identity.key, &key.serialize_pem())?;
        write_private(&identity.cert, &certificate.pem())?;
        self.verify(hosts, identity)
    }

    /// The files of the authority may come from elsewhere, and not belong together.
    fn verify(&self, hosts: &[String], identity: &Identity) -> Result<(), TlsError> {
        let trusting = TlsOptions { trusted_ca: Some(self.cert.clone()), ..TlsOptions::default() };
        let certificate = DialerCertificate::read(&identity.cert, &trusting)?;
        match hosts.iter().all(|host| certificate.is_good_for(host)) {
            true => Ok(()),
            false => Err(TlsError::ForeignAuthority { path: self.cert.clone() }),
        }
    }
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn own_params() -> CertificateParams {
    let mut params = params(NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = rcgen::date_time_ymd(this_year() - 1, 1, 1);
    params.not_after = rcgen::date_time_ymd(this_year() + GOOD_FOR_YEARS, 1, 1);
    params
}

fn own_certificate(pair: &KeyPair) -> Result<String, TlsError> {
    Ok(own_params().self_signed(pair).map_err(TlsError::Make)?.pem())
}

#[cfg(test)]
mod tests {
    use super::Authority;
    use crate::{Identity, TlsError};

    #[test]
    fn an_authority_is_created_once_and_issues_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let identity =
            Identity { cert: dir.path().join("n1.pem"), key: dir.path().join("n1-key.pem") };
        let hosts = ["10.0.0.1".to_owned(), "db.example".to_owned()];
        Authority::open(dir.path()).unwrap().issue("n1", &hosts, &identity).unwrap();
        let first = std::fs::read(&identity.cert).unwrap();
        Authority::open(dir.path()).unwrap().issue("n1", &hosts, &identity).unwrap();
        assert_ne!(std::fs::read(&identity.cert).unwrap(), first);
        crate::pem::identity(&identity).unwrap();

        // The authority's certificate is lost: its replacement accepts certificates that were
        // issued before.
        std::fs::remove_file(dir.path().join("ca.pem")).unwrap();
        Authority::open(dir.path()).unwrap().verify(&hosts, &identity).unwrap();

        let other = tempfile::tempdir().unwrap();
        Authority::open(other.path()).unwrap();
        std::fs::copy(other.path().join("ca.pem"), dir.path().join("ca.pem")).unwrap();
        let mixed = Authority::open(dir.path()).unwrap().issue("n1", &hosts, &identity);
        assert!(matches!(mixed, Err(TlsError::ForeignAuthority { .. })), "{mixed:?}");
        std::fs::remove_file(dir.path().join("ca-key.pem")).unwrap();
        assert!(matches!(Authority::open(dir.path()), Err(TlsError::Read { .. })));
    }
}
