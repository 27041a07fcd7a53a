//! A [`Chain`] is the path from a process's own certificate to its CA. The process examines it in
//! order to warn the operator of whatever would make others refuse it, such as a certificate that
//! expires soon.

use std::path::PathBuf;

use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{X509Certificate, X509Error};

use super::TlsError;
use super::files::{self, Identity, SECONDS_OF_A_DAY, common_name, parse, seconds};
use super::verifier::MAX_INTERMEDIATES;

/// A certificate and those of its issuers that are in the files. Other certificates in the files
/// are not part of it, such as the second CA during a rotation.
#[derive(Debug)]
pub(super) struct Chain {
    own: Link,
    issuers: Vec<Link>,
    /// The file with the private key.
    key: PathBuf,
    /// The public key of the last issuer.
    pub(super) root_key: Vec<u8>,
    /// Descriptions of defects for which some clients refuse the chain, while others accept it.
    pub(super) flaws: Vec<String>,
}

/// One certificate of a chain.
#[derive(Debug)]
struct Link {
    /// The file that contains the certificate.
    path: String,
    subject: String,
    validity: x509_parser::certificate::Validity,
}

/// With fewer days left than this, there is a warning.
const EXPIRY_WARNING_DAYS: i64 = 30;

impl Chain {
    /// Builds the chain of `identity`. It looks for the issuers among the identity's further
    /// certificates, and among the `trusted` ones from the file `trusted_path`.
    pub(super) fn new(
        identity: &Identity,
        (trusted_path, trusted): (&str, &[CertificateDer<'_>]),
        now: UnixTime,
    ) -> Result<Self, TlsError> {
        let path = identity.path.as_str();
        let invalid = || TlsError::Content { path: path.to_owned(), what: "certificate" };
        let (first, sent) = identity.certificates.split_first().ok_or_else(invalid)?;
        let mut last = parse(first).ok_or_else(invalid)?;
        let own = Link::new(path, &last);
        let mut issuers = Vec::new();
        let mut flaws = flaws_of_leaf(path, &last);

        // Follow the issuers up to a trusted or self-signed certificate.
        let sent = sent.iter().filter_map(|it| Some((false, parse(it)?)));
        let trusted = trusted.iter().filter_map(|it| Some((true, parse(it)?)));
        let candidates: Vec<_> = sent.chain(trusted).collect();
        while issuers.len() <= MAX_INTERMEDIATES && !has_signed(&last, &last) {
            // Choose the best of the possible issuers, because a verifier succeeds if any path
            // does. Prefer one that is valid now, then one that is trusted, then the one that
            // expires last.
            let merit = |(is_trusted, it): &&(bool, X509Certificate<'_>)| {
                (Link::new(path, it).is_valid_at(now), *is_trusted, it.validity().not_after)
            };
            let signers = candidates.iter().filter(|(_, it)| has_signed(it, &last));
            let Some((is_trusted, issuer)) = signers.max_by_key(merit) else { break };

            let link = Link::new(if *is_trusted { trusted_path } else { path }, issuer);
            let usage = issuer.key_usage().ok().flatten();
            if !issuer.is_ca() || usage.is_some_and(|it| !it.value.key_cert_sign()) {
                flaws.push(format!(
                    "the CA {:?} in {} may not sign certificates, so HTTPS clients refuse {path}: \
                     it needs CA:TRUE and the key usage keyCertSign",
                    link.subject, link.path
                ));
            }
            issuers.push(link);
            last = issuer.clone();
            if *is_trusted {
                break;
            }
        }

        if issuers.is_empty() && identity.certificates.len() > 1 {
            flaws.push(format!(
                "the first certificate in {path} was not signed by any of those that follow it: \
                 append the certificate of {:?} instead",
                common_name(last.issuer())
            ));
        }
        Ok(Self {
            own,
            issuers,
            root_key: last.public_key().raw.to_vec(),
            key: identity.key_path.clone(),
            flaws,
        })
    }

    /// When the first of the certificates expires, in seconds of Unix time.
    pub(super) fn valid_until(&self) -> i64 {
        self.issuers.iter().map(Link::until).fold(self.own.until(), i64::min)
    }

    /// Returns an error for the first certificate of the chain that is not valid now. `make` is the
    /// command that renews the process's own certificate, if jangada has such a command.
    pub(super) fn outdated(&self, now: UnixTime, make: Option<String>) -> Option<TlsError> {
        let is_own = !self.own.is_valid_at(now);
        let link =
            std::iter::once(&self.own).chain(&self.issuers).find(|it| !it.is_valid_at(now))?;
        let path = link.path.clone();
        let validity = &link.validity;
        let from = validity.not_before.to_string();
        let to = validity.not_after.to_string();
        Some(match make {
            Some(make) if is_own => TlsError::Outdated { path, from, to, make },
            _ => TlsError::Refused {
                path,
                reason: format!(
                    "{} is valid from {from} to {to}, so it has expired or is not valid yet: \
                     renew it, or correct the clock of this host",
                    link.describe(is_own)
                ),
            },
        })
    }

    /// Returns warnings about certificates that are not valid or expire soon, about the chain's
    /// flaws, and about an exposed private key.
    pub(super) fn warnings(&self, now: UnixTime) -> Vec<String> {
        let links = std::iter::once((true, &self.own));
        let links = links.chain(self.issuers.iter().map(|link| (false, link)));
        let expiring = links.filter_map(|(is_own, link)| {
            let when = match (link.until() - seconds(now)).div_euclid(SECONDS_OF_A_DAY) {
                ..0 => "has expired".to_owned(),
                _ if !link.is_valid_at(now) => "is not valid yet".to_owned(),
                days @ ..EXPIRY_WARNING_DAYS => format!("expires soon (days left: {days})"),
                _ => return None,
            };
            Some(format!("{} in {} {when}: renew it", link.describe(is_own), link.path))
        });
        expiring.chain(self.flaws.iter().cloned()).chain(files::exposure(&self.key)).collect()
    }

    /// The file with the process's own certificate.
    pub(super) fn path(&self) -> &str {
        &self.own.path
    }
}

impl Link {
    fn new(path: &str, certificate: &X509Certificate<'_>) -> Self {
        let subject = common_name(certificate.subject());
        Self { path: path.to_owned(), subject, validity: certificate.validity().clone() }
    }

    fn until(&self) -> i64 {
        self.validity.not_after.timestamp()
    }

    fn is_valid_at(&self, now: UnixTime) -> bool {
        (self.validity.not_before.timestamp()..=self.until()).contains(&seconds(now))
    }

    fn describe(&self, is_own: bool) -> String {
        if is_own {
            "the certificate".to_owned()
        } else {
            format!("the certificate of the CA {:?}", self.subject)
        }
    }
}

/// Returns the defects of the process's own certificate, which is in the file `path`.
fn flaws_of_leaf(path: &str, leaf: &X509Certificate<'_>) -> Vec<String> {
    let mut flaws = Vec::new();
    if leaf.is_ca() {
        flaws.push(format!(
            "{path} is a CA certificate, which `jangada` and other clients refuse from a \
             server: use one with CA:FALSE"
        ));
    }
    if let Ok(Some(usage)) = leaf.key_usage()
        && !usage.value.digital_signature()
    {
        flaws.push(format!(
            "{path} lacks the key usage digitalSignature, so some clients refuse it"
        ));
    }
    flaws
}

/// Whether `issuer` has signed the certificate. Comparing names is not enough: the old and the new
/// authority of a cluster have the same name.
pub(super) fn has_signed(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    issuer.subject().as_raw() == certificate.issuer().as_raw()
        && matches!(
            certificate.verify_signature(Some(issuer.public_key())),
            Ok(()) | Err(X509Error::SignatureUnsupportedAlgorithm)
        )
}
