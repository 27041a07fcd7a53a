//! TLS needs PEM files with the trusted CAs, a certificate and its key. This module locates and
//! reads them, and describes a certificate for people ([`CertificateInfo`]).

use std::fmt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use easy_ext::ext;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use uuid::Uuid;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Name};

use super::{TlsError, cluster_in};
use crate::handshake::Role;

/// The paths of the TLS files of one process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsFiles {
    /// The certificates of the trusted authorities. With more than one, a cluster can migrate to a
    /// new authority.
    pub authority: PathBuf,
    /// The certificate of this process. A client that has a token needs none.
    pub identity: Option<IdentityFiles>,
}

/// The paths of a certificate and its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IdentityFiles {
    /// The certificate, followed by intermediate ones.
    pub certificate: PathBuf,
    /// Its private key, which only its owner should be able to read.
    pub key: PathBuf,
}

/// The parsed contents of the [`TlsFiles`].
#[derive(Clone)]
pub(super) struct LoadedFiles {
    pub(super) authorities: Vec<CertificateDer<'static>>,
    pub(super) identity: Option<Identity>,
}

/// A certificate with its intermediate ones, and its private key.
#[derive(Clone)]
pub(super) struct Identity {
    /// The path of the certificate file, formatted for error messages.
    pub(super) path: String,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) key: Arc<PrivateKeyDer<'static>>,
    pub(super) key_path: PathBuf,
}

/// The contents of a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateInfo {
    /// The common name of its subject.
    pub subject: String,
    /// Its subject alternative names, which are what others verify.
    pub names: Vec<String>,
    /// The common name of its issuer.
    pub issuer: String,
    /// Whether it may sign other certificates.
    pub is_authority: bool,
    /// The beginning of its validity.
    pub not_before: String,
    /// The end of its validity.
    pub not_after: String,
    /// The days until the certificate expires; negative if it has expired.
    pub days_left: i64,
}

pub(super) const SECONDS_OF_A_DAY: i64 = 24 * 60 * 60;
/// The largest file with certificates or a key. All authorities that browsers trust take 220 KiB.
const MAX_PEM_BYTES: u64 = 4 << 20;

impl TlsFiles {
    /// Returns the paths that `jangada cert` uses for the files of `role` in `directory`.
    pub fn in_directory(directory: &Path, role: &Role) -> Self {
        let name = match role {
            Role::Server(id) => format!("server{}", id.0),
            Role::Client(name) => format!("client-{name}"),
        };
        Self {
            authority: directory.join("ca.pem"),
            identity: Some(IdentityFiles {
                certificate: directory.join(format!("{name}.pem")),
                key: directory.join(format!("{name}.key")),
            }),
        }
    }

    pub(super) fn read(&self) -> Result<LoadedFiles, TlsError> {
        let identity = self.identity.as_ref().map(IdentityFiles::read);
        Ok(LoadedFiles {
            authorities: certificates(&self.authority)?,
            identity: identity.transpose()?,
        })
    }
}

/// The methods of [`TlsFiles`] that only the other crates of the workspace may use.
#[ext(TlsFilesExt)]
pub impl TlsFiles {
    /// Returns the UUID of the cluster that the process's own certificate names. Returns `None` if
    /// the process has no certificate, or if the certificate names no cluster.
    ///
    /// # Errors
    /// If the certificate cannot be read.
    fn cluster(&self) -> Result<Option<Uuid>, TlsError> {
        let Some(identity) = &self.identity else { return Ok(None) };
        let certificates = CertificateInfo::of_file(&identity.certificate)?;
        Ok(certificates[0].names.iter().find_map(|name| cluster_in(name)))
    }
}

impl IdentityFiles {
    pub(super) fn read(&self) -> Result<Identity, TlsError> {
        Ok(Identity {
            path: text(&self.certificate),
            certificates: certificates(&self.certificate)?,
            key: Arc::new(key(&self.key)?),
            key_path: self.key.clone(),
        })
    }
}

impl CertificateInfo {
    /// Reads the certificates in a PEM file. The result is never empty.
    ///
    /// # Errors
    /// If the file cannot be read, holds no certificate, or holds an invalid certificate.
    pub fn of_file(path: &Path) -> Result<Vec<Self>, TlsError> {
        let found = certificates(path)?.iter().map(info).collect::<Option<_>>();
        found.ok_or_else(|| TlsError::Content { path: text(path), what: "certificate" })
    }
}

/// Describes a certificate. Returns `None` if it cannot be parsed.
pub(super) fn info(certificate: &CertificateDer<'_>) -> Option<CertificateInfo> {
    let parsed = parse(certificate)?;
    let mut names = Vec::new();
    if let Ok(Some(alternative)) = parsed.subject_alternative_name() {
        names.extend(alternative.value.general_names.iter().map(|name| match name {
            GeneralName::DNSName(name) => (*name).to_owned(),
            GeneralName::IPAddress(bytes) => address(bytes),
            other => other.to_string(),
        }));
    }
    let validity = parsed.validity();
    let now = seconds(UnixTime::now());
    Some(CertificateInfo {
        subject: common_name(parsed.subject()),
        names,
        issuer: common_name(parsed.issuer()),
        is_authority: parsed.is_ca(),
        not_before: validity.not_before.to_string(),
        not_after: validity.not_after.to_string(),
        days_left: (validity.not_after.timestamp() - now).div_euclid(SECONDS_OF_A_DAY),
    })
}

/// Returns the first common name (CN) in `name`, or the whole name if it has no readable one.
pub(super) fn common_name(name: &X509Name<'_>) -> String {
    let first = name.iter_common_name().next().and_then(|it| it.as_str().ok());
    first.map_or_else(|| name.to_string(), str::to_owned)
}

/// Formats the raw bytes of an IPv4 or IPv6 address.
fn address(bytes: &[u8]) -> String {
    if let Ok(bytes) = <[u8; 4]>::try_from(bytes) {
        return std::net::Ipv4Addr::from(bytes).to_string();
    }
    match <[u8; 16]>::try_from(bytes) {
        Ok(bytes) => std::net::Ipv6Addr::from(bytes).to_string(),
        Err(_) => "an address of unknown kind".to_owned(),
    }
}

/// Reads the certificates in a PEM file. Fails if there is none, or if one is malformed.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let parsed =
        CertificateDer::pem_slice_iter(read(path)?.as_bytes()).collect::<Result<Vec<_>, _>>();
    match parsed {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err(TlsError::Content { path: text(path), what: "certificate" }),
    }
}

/// Returns the certificate in this PEM text that is for this public key.
pub(super) fn certificate_for(public_key: &[u8], pem: &str) -> Option<CertificateDer<'static>> {
    let mut all = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok);
    all.find(|certificate| parse(certificate).is_some_and(|it| it.public_key().raw == public_key))
}

/// Reads the private key in a PEM file.
fn key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let pem = read(path)?;
    // An encrypted key cannot be parsed. The error then says that an unencrypted key is needed.
    let what = if pem.contains("ENCRYPTED") { "unencrypted private key" } else { "private key" };
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes());
    key.map_err(|_| TlsError::Content { path: text(path), what })
}

/// Returns a warning if the private key file is world-readable.
pub(super) fn exposure(key: &Path) -> Option<String> {
    let mode = std::fs::metadata(key).ok()?.permissions().mode();
    (mode & 0o004 != 0).then(|| {
        format!(
            "every user of this host may read the private key {}: remove that permission with \
             `chmod o-r`",
            key.display()
        )
    })
}

/// Reads a PEM file and trims each line, because PEM text that was copied from an email or from
/// YAML is often indented.
pub(super) fn read(path: &Path) -> Result<String, TlsError> {
    let pem = jangada_text::read(path, MAX_PEM_BYTES)
        .map_err(|error| TlsError::Read { path: text(path), error: error.into() })?;
    Ok(pem.lines().flat_map(|line| [jangada_text::trim(line), "\n"]).collect())
}

/// Formats a path for error messages.
pub(super) fn text(path: &Path) -> String {
    jangada_text::name(path).to_string()
}

/// Returns the *mark* of a certificate, a short fingerprint: the last four bytes of its signature,
/// in hex.
pub(super) fn mark(certificate: &[u8]) -> String {
    format!("{:08x}", certificate.last_chunk().copied().map_or(0, u32::from_be_bytes))
}

impl fmt::Display for CertificateInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subject, names, issuer, not_before, not_after, .. } = self;
        let kind = if self.is_authority { " (an authority)" } else { "" };
        writeln!(f, "subject     {subject}{kind}")?;
        if !names.is_empty() {
            writeln!(f, "names       {}", names.join(", "))?;
        }
        writeln!(f, "issued by   {issuer}")?;
        writeln!(f, "valid from  {not_before}")?;
        match self.days_left {
            ..0 => write!(f, "valid to    {not_after} (expired)"),
            days => write!(f, "valid to    {not_after} ({days} days left)"),
        }
    }
}

pub(super) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().map(|(_, parsed)| parsed)
}

/// Converts a time to seconds since the Unix epoch.
pub(super) fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}
