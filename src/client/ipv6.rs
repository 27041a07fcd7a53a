//! HTTPS to an IPv6 address.
//!
//! awc gives TLS the host of the URI, with its brackets, and TLS refuses that as a name. No URI can
//! have the address without them. So a name stands in for it until the certificate is verified.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use actix_tls::connect::Connection;
use awc::http::Uri;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{DigitallySignedStruct, Error, SignatureScheme};

/// No real name ends so (RFC 6761).
const SUFFIX: &str = ".ipv6.invalid";

/// If this is a connection to an IPv6 address, gives it the name that stands in for that.
pub(super) fn with_stand_in<T>(connection: Connection<Uri, T>) -> Connection<Uri, T> {
    let (socket, uri) = connection.into_parts();
    let address = uri.host().and_then(|host| host.trim_matches(['[', ']']).parse().ok());
    let stand_in = |address: Ipv6Addr| format!("{:x}{SUFFIX}", address.to_bits()).parse().ok();
    Connection::new(address.and_then(stand_in).unwrap_or(uri), socket)
}

fn stands_for(name: &ServerName<'_>) -> Option<ServerName<'static>> {
    let bits = u128::from_str_radix(name.to_str().strip_suffix(SUFFIX)?, 16).ok()?;
    Some(IpAddr::V6(Ipv6Addr::from_bits(bits)).into())
}

/// The usual verifier, which is asked for the address instead of its stand-in.
#[derive(Debug)]
pub(super) struct Verifier(pub(super) Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let name = stands_for(name).unwrap_or_else(|| name.to_owned());
        self.0.verify_server_cert(certificate, intermediates, &name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
