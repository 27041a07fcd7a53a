//! Decides which TLS certificates the client trusts: those of the system's certificate
//! authorities, or those in one file.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    self, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use crate::error::Error;

/// The size limit of a file with certificates.
const MAX_PEM_BYTES: u64 = 4 << 20;

/// Verifies certificates as usual, and also accepts a server that presents one of the `trusted`
/// certificates itself. `openssl req -x509` marks a self-signed certificate as a CA. curl and the
/// AWS SDKs accept such a certificate from a server, but rustls does not.
#[derive(Debug)]
struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

/// Returns a TLS configuration that trusts the certificates in the file `authority`, or the
/// system's CAs if no file is given.
pub(super) fn tls_config(authority: Option<&Path>) -> Result<Arc<ClientConfig>, Error> {
    let (roots, trusted) = match authority {
        Some(path) => authorities_in(path)?,
        None => (system_authorities()?, Vec::new()),
    };
    let provider = Arc::new(ring::default_provider());
    let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
        .build()
        .expect("invariant: there is a root certificate");
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("invariant: ring has the suites of TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { usual, trusted }));
    Ok(Arc::new(config.with_no_client_auth()))
}

/// Returns the authorities that the system trusts, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
fn system_authorities() -> Result<RootCertStore, Error> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let why = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        return Err(Error::InvalidRequest(format!(
            "this system has no trusted CA certificates{why}: for `https`, pass a CA certificate \
             with --cacert or JANGADA_CACERT"
        )));
    }
    Ok(roots)
}

/// Reads the certificates in a PEM file. Returns them both as a root store and as a plain list.
fn authorities_in(path: &Path) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), Error> {
    let invalid = |reason: String| Error::InvalidRequest(format!("{}: {reason}", path.display()));
    let text = jangada_text::read(path, MAX_PEM_BYTES).map_err(|it| invalid(it.to_string()))?;
    let pem: String = text.lines().flat_map(|line| [jangada_text::trim(line), "\n"]).collect();

    let mut roots = RootCertStore::empty();
    let mut certificates = Vec::new();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let certificate = certificate.map_err(|error| invalid(error.to_string()))?;
        roots.add(certificate.clone()).map_err(|error| invalid(error.to_string()))?;
        certificates.push(certificate);
    }
    if roots.is_empty() {
        return Err(invalid("holds no certificate".to_owned()));
    }
    Ok((roots, certificates))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self.usual.verify_server_cert(presented, intermediates, name, ocsp_response, now) {
            // rustls reports a CA certificate used as a server certificate with this error. It has
            // already checked the validity period by then, so only the name remains to be checked.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(_)))
                if self.trusted.contains(presented) =>
            {
                verify_server_name(&ParsedCertificate::try_from(presented)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.usual.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.usual.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
