//! The identity in the other side's certificate.
//!
//! ```text
//! Name ::= SEQUENCE OF SET OF SEQUENCE { OBJECT IDENTIFIER, some string }
//! ```
//!
//! Source: RFC 5280 §4.1.2.4. Of several common names the last one counts, as in Go.

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;
use yasna::tags::{TAG_IA5STRING, TAG_PRINTABLESTRING, TAG_TELETEXSTRING, TAG_UTF8STRING};
use yasna::{BERReader, Tag};

/// The names in a certificate, which must have been verified before.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PeerCertificate {
    /// The subject's common name.
    pub common_name: Option<String>,
    /// The DNS names that it is valid for.
    pub dns_names: Vec<String>,
    /// The URIs that it is valid for.
    pub uris: Vec<String>,
}

/// `id-at-commonName`.
const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];
const STRINGS: [Tag; 4] = [TAG_UTF8STRING, TAG_PRINTABLESTRING, TAG_TELETEXSTRING, TAG_IA5STRING];

impl PeerCertificate {
    pub(crate) fn read(certificate: &CertificateDer<'_>) -> Self {
        let Ok(parsed) = EndEntityCert::try_from(certificate) else {
            return PeerCertificate::default();
        };
        PeerCertificate {
            common_name: common_name(parsed.subject()),
            dns_names: parsed.valid_dns_names().map(str::to_owned).collect(),
            uris: parsed.valid_uri_names().map(str::to_owned).collect(),
        }
    }
}

/// The last common name in the content of a subject, up to the first invalid attribute.
fn common_name(subject: &[u8]) -> Option<String> {
    let mut found = None;
    let mut read_attribute = |attribute: BERReader<'_, '_>| {
        attribute.read_sequence(|fields| {
            let kind = fields.next().read_oid()?;
            let value = fields.next().read_tagged_der()?;
            if *kind.components() == COMMON_NAME && STRINGS.contains(&value.tag()) {
                found = String::from_utf8(value.value().to_vec()).ok();
            }
            Ok(())
        })
    };
    let name =
        yasna::construct_der(|name| name.write_sequence(|sets| sets.next().write_der(subject)));
    // BER, because some authorities do not sort their sets.
    let _ = yasna::parse_ber(&name, |name| {
        name.read_sequence_of(|set| set.read_set_of(&mut read_attribute))
    });
    found
}

#[cfg(test)]
mod tests {
    use super::{PeerCertificate, common_name};
    use rcgen::string::Ia5String;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};

    fn check(names: &[(DnType, &str)], expect: Option<&str>) {
        let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
        params.subject_alt_names.push(SanType::URI(Ia5String::try_from("spiffe://x/y").unwrap()));
        params.distinguished_name = DistinguishedName::new();
        for (kind, name) in names {
            params.distinguished_name.push(kind.clone(), *name);
        }
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let expect = PeerCertificate {
            common_name: expect.map(str::to_owned),
            dns_names: vec!["a.example".to_owned()],
            uris: vec!["spiffe://x/y".to_owned()],
        };
        assert_eq!(PeerCertificate::read(certificate.der()), expect, "{names:?}");
    }

    #[test]
    fn names_are_read() {
        let long = "n".repeat(300);
        check(&[], None);
        check(&[(DnType::OrganizationName, "only this")], None);
        check(&[(DnType::CommonName, "root")], Some("root"));
        check(&[(DnType::CountryName, "FR"), (DnType::CommonName, "Zoé")], Some("Zoé"));
        check(&[(DnType::CommonName, &long), (DnType::LocalityName, "x")], Some(&long));
    }

    #[test]
    fn the_last_common_name_counts_and_truncated_ones_do_not() {
        let name = |text: &[u8]| {
            let attribute = [&[0x06, 3, 0x55, 4, 3, 0x0c, text.len() as u8], text].concat();
            let sequence = [&[0x30, attribute.len() as u8], &attribute[..]].concat();
            [&[0x31, sequence.len() as u8], &sequence[..]].concat()
        };
        let both = [name(b"first"), name(b"last")].concat();
        assert_eq!(common_name(&both).as_deref(), Some("last"));
        for len in 0..both.len() {
            let expect = (len >= name(b"first").len()).then_some("first");
            assert_eq!(common_name(&both[..len]).as_deref(), expect, "truncated at {len}");
        }
        assert_eq!(common_name(&name(&[0xff])), None);
    }
}
