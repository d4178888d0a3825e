//! Warns while a certificate can still be renewed in time.
//!
//! **Problem.** Connections outlive the certificate that they were opened with. So an expired one
//! is noticed only when nodes and clients connect again, perhaps all at once. **Idea.** The files
//! are read twice a day, and the log says how many days are left.

use crate::{TlsError, TlsOptions, pem};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use webpki::{EndEntityCert, Error, KeyUsage};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long before its end a certificate is reported.
const NOTICE_DAYS: u32 = 14;

/// Logs a warning twice a day for each of this side's certificates that expires within two weeks.
/// Never returns.
pub async fn warn_before_expiry(options: Vec<TlsOptions>) {
    let identities =
        options.iter().flat_map(|options| options.identity.iter().chain(&options.dialing_identity));
    let files: BTreeSet<&Path> = identities.map(|identity| identity.cert.as_path()).collect();
    loop {
        for file in &files {
            // The code that uses the file reports that it cannot be read.
            let end = expires_at(file).ok().flatten();
            let left =
                end.map(|end| end.saturating_sub(Duration::from_secs(UnixTime::now().as_secs())));
            if let Some(left) = left.filter(|left| *left < NOTICE_DAYS * DAY) {
                let days_left = left.as_secs() / DAY.as_secs();
                tracing::warn!(
                    file = %file.display(),
                    days_left,
                    "this certificate expires soon: renew it, or no new connection will be possible"
                );
            }
        }
        tokio::time::sleep(DAY / 2).await;
    }
}

/// When the chain in a file expires.
fn expires_at(file: &Path) -> Result<Option<Duration>, TlsError> {
    Ok(pem::certificates(file)?.iter().filter_map(end_of).min())
}

/// When a certificate expires, as the time since 1970. `None` if it has no valid end.
pub(crate) fn end_of(certificate: &CertificateDer<'_>) -> Option<Duration> {
    // The dates are checked before anything else, and no certificate is valid that long.
    let then = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    let verified = EndEntityCert::try_from(certificate).ok()?;
    match verified.verify_for_usage(&[], &[], &[], then, KeyUsage::server_auth(), None, None) {
        Err(Error::CertExpired { not_after, .. }) => Some(Duration::from_secs(not_after.as_secs())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::end_of;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use std::time::Duration;

    #[test]
    fn the_end_of_any_certificate_is_found() {
        for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
            let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
            params.not_before = date_time_ymd(2020, 1, 1);
            params.not_after = date_time_ymd(2030, 1, 1);
            params.is_ca = is_ca;
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(end_of(certificate.der()), Some(Duration::from_secs(1_893_456_000)));
        }
    }
}
