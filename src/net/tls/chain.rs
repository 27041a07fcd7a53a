//! A [`Chain`] is the path from a process's own certificate to its CA. The process examines it in
//! order to warn the operator of whatever would make others refuse it, such as a certificate that
//! expires soon.

use std::path::PathBuf;

use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{X509Certificate, X509Error};

use super::TlsError;
use super::files::{self, Identity, SECONDS_OF_A_DAY, common_name, parse, seconds};
use super::verifier::MAX_INTERMEDIATES;

/// The process's own certificate and its issuers, as far as they are found in the process's TLS
/// files. Unrelated certificates in those files, such as the second CA during a rotation, are not
/// part of the chain.
#[derive(Debug)]
pub(super) struct Chain {
    own: Link,
    /// The issuer of `own`, then the issuer of that certificate, and so on.
    issuers: Vec<Link>,
    /// The file with the private key.
    key: PathBuf,
    /// The public key of the last certificate in the chain.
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

/// A certificate that expires in fewer days than this causes a warning.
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
        let (leaf, intermediates) = identity.certificates.split_first().ok_or_else(invalid)?;
        // The last certificate of the chain so far, whose issuer is looked up next.
        let mut last = parse(leaf).ok_or_else(invalid)?;
        let own = Link::new(path, &last);
        let mut issuers = Vec::new();
        let mut flaws = flaws_of_leaf(path, &last);

        // Collect the possible issuers, each with a flag that says whether it is trusted.
        let intermediates = intermediates.iter().filter_map(|der| Some((false, parse(der)?)));
        let trusted = trusted.iter().filter_map(|der| Some((true, parse(der)?)));
        let candidates: Vec<_> = intermediates.chain(trusted).collect();

        // Follow the issuers up to a trusted certificate, or one that has signed itself.
        while issuers.len() <= MAX_INTERMEDIATES && !has_signed(&last, &last) {
            // Several candidates may have signed the certificate. A verifier accepts it if any path
            // to a trusted CA is valid, so choose the best issuer. Prefer one that is valid now,
            // then one that is trusted, then the one that expires last.
            let rank = |(is_trusted, candidate): &&(bool, X509Certificate<'_>)| {
                let is_valid_now = Link::new(path, candidate).is_valid_at(now);
                (is_valid_now, *is_trusted, candidate.validity().not_after)
            };
            let signers = candidates.iter().filter(|(_, candidate)| has_signed(candidate, &last));
            let Some((is_trusted, issuer)) = signers.max_by_key(rank) else { break };

            let link = Link::new(if *is_trusted { trusted_path } else { path }, issuer);
            let usage = issuer.key_usage().ok().flatten();
            let usage_forbids_signing = usage.is_some_and(|usage| !usage.value.key_cert_sign());
            if !issuer.is_ca() || usage_forbids_signing {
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

    /// Returns the earliest expiry time of any certificate in the chain, in seconds of Unix time.
    pub(super) fn valid_until(&self) -> i64 {
        self.issuers.iter().map(Link::until).fold(self.own.until(), i64::min)
    }

    /// Returns an error for the first certificate of the chain that is not valid now. `make` is the
    /// command that renews the process's own certificate, if jangada has such a command.
    pub(super) fn outdated(&self, now: UnixTime, make: Option<String>) -> Option<TlsError> {
        // The own certificate is checked first. So if it is invalid, it is the one that is
        // reported.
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

        let mut warnings = Vec::new();
        for (is_own, link) in links {
            let days_left = (link.until() - seconds(now)).div_euclid(SECONDS_OF_A_DAY);
            let when = match days_left {
                ..0 => "has expired".to_owned(),
                _ if !link.is_valid_at(now) => "is not valid yet".to_owned(),
                days @ ..EXPIRY_WARNING_DAYS => format!("expires soon (days left: {days})"),
                _ => continue,
            };
            warnings.push(format!("{} in {} {when}: renew it", link.describe(is_own), link.path));
        }

        warnings.extend_from_slice(&self.flaws);
        if let Some(warning) = files::exposure(&self.key) {
            warnings.push(warning);
        }
        warnings
    }

    /// Returns the path of the file with the process's own certificate.
    pub(super) fn path(&self) -> &str {
        &self.own.path
    }
}

impl Link {
    fn new(path: &str, certificate: &X509Certificate<'_>) -> Self {
        let subject = common_name(certificate.subject());
        Self { path: path.to_owned(), subject, validity: certificate.validity().clone() }
    }

    /// Returns when the certificate expires, in seconds of Unix time.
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

/// Returns whether `issuer` has signed `certificate`. Comparing names is not enough: the old and
/// the new authority of a cluster have the same name. The names alone decide only if the
/// signature's algorithm is not supported.
pub(super) fn has_signed(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    issuer.subject().as_raw() == certificate.issuer().as_raw()
        && matches!(
            certificate.verify_signature(Some(issuer.public_key())),
            Ok(()) | Err(X509Error::SignatureUnsupportedAlgorithm)
        )
}
