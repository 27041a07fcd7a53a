//! Each cluster has its own certificate authority, which signs the certificates of its servers and
//! clients. `jangada cert` creates the CA and issues certificates through [`Authority`].

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use easy_ext::ext;
use jangada_raft::ServerId;
use jangada_text::internal::sync_parent;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, DnsName, UnixTime};
use uuid::Uuid;

use super::chain::has_signed;
use super::files::{self, IdentityFiles, TlsFiles, parse};
use super::{TlsError, certificate_name};
use crate::handshake::Role;

/// A cluster's certificate authority, in a directory: `ca.pem` and `ca.key`.
pub struct Authority {
    directory: PathBuf,
    cluster: Uuid,
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

/// The days for which a certificate is valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Validity(pub u32);

/// Why a certificate was not made. No existing file was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CertError {
    /// The file exists already.
    #[error("{0} exists, and is never overwritten: move it away, or name another directory")]
    Exists(String),
    /// The directory has no authority.
    #[error(
        "{0}\nfor an existing cluster, use the directory that has its ca.key. To create the \
         certificate authority (CA) of a new cluster, run `jangada cert ca {1}`"
    )]
    NoAuthority(TlsError, String),
    /// A file of the authority cannot be read.
    #[error(transparent)]
    Read(TlsError),
    /// The CA certificate at this path was not created by `jangada cert ca`.
    #[error("{0} is not a CA certificate created by `jangada cert ca`")]
    Foreign(String),
    /// A name that cannot be in a certificate.
    #[error(
        "{0:?} cannot be the name of a client: use up to 63 characters of a-z, 0-9 and -, without \
         a - at either end"
    )]
    Client(String),
    /// A host that cannot be in a certificate.
    #[error("{0:?} is neither a host name nor an IP address")]
    Host(String),
    /// The server ID is outside the valid range, which begins at 1.
    #[error("the number of a server must be from 1 to {}", ServerId::MAX_NUMBER)]
    Server,
    /// A file or directory cannot be written.
    #[error("cannot write {path}: {error}")]
    Write {
        /// Its path.
        path: String,
        /// The system's error.
        error: io::Error,
    },
    /// The certificate could not be made.
    #[error("cannot create a certificate: {0}")]
    Make(rcgen::Error),
}

impl From<rcgen::Error> for CertError {
    fn from(error: rcgen::Error) -> Self {
        Self::Make(error)
    }
}

/// The common name of an authority is this, followed by the cluster's uuid.
pub(super) const COMMON_NAME_PREFIX: &str = "jangada cluster ";
/// Certificates are backdated by a day, to allow for clock skew.
const CLOCK_SKEW: Duration = Duration::from_secs(24 * 60 * 60);

impl Default for Validity {
    /// Five years.
    fn default() -> Self {
        Self(5 * 365)
    }
}

impl Authority {
    /// Creates the authority of a cluster in `directory`. A missing directory is created, with
    /// access for its owner only. The authority is valid for 20 years.
    ///
    /// # Errors
    /// If the directory has an authority already, or cannot be written.
    pub fn create(directory: &Path, cluster: Uuid) -> Result<Self, CertError> {
        let key = KeyPair::generate()?;
        let mut params = params(&format!("{COMMON_NAME_PREFIX}{cluster}"), Validity(20 * 365));
        // A path length of 0 allows no intermediate authorities below this one.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key)?;

        make_directory(directory)?;
        write_files(&files_of_authority(directory), &certificate.pem(), &key)?;
        let issuer = Issuer::new(params, key);
        Ok(Self {
            directory: directory.to_owned(),
            cluster,
            issuer,
            certificate: certificate.der().clone(),
        })
    }

    /// Opens the authority in a directory.
    ///
    /// # Errors
    /// If the directory has no authority that `jangada cert ca` has created.
    pub fn open(directory: &Path) -> Result<Self, CertError> {
        let IdentityFiles { certificate, key } = files_of_authority(directory);
        let read_pem = |path: &Path| {
            files::read(path).map_err(|failure| match &failure {
                TlsError::Read { error, .. } if error.kind() == io::ErrorKind::NotFound => {
                    CertError::NoAuthority(failure, directory.display().to_string())
                }
                _ => CertError::Read(failure),
            })
        };
        let pem = read_pem(&certificate)?;
        let key = KeyPair::from_pem(&read_pem(&key)?)?;
        let foreign = || CertError::Foreign(certificate.display().to_string());

        // While a cluster changes its authority, the file has the old and the new certificate. Pick
        // the certificate that belongs to the key.
        let own = files::certificate_for(&key.subject_public_key_info(), &pem);
        let own = own.ok_or_else(foreign)?;

        // `jangada cert ca` creates a CA certificate with the cluster's UUID in its common name.
        let info = files::info(&own).ok_or_else(foreign)?;
        let cluster = info.subject.strip_prefix(COMMON_NAME_PREFIX).and_then(|it| it.parse().ok());
        let cluster = cluster.ok_or_else(foreign)?;
        if !info.is_authority {
            return Err(foreign());
        }

        let issuer = Issuer::from_ca_cert_der(&own, key)?;
        Ok(Self { directory: directory.to_owned(), cluster, issuer, certificate: own })
    }

    /// Returns the UUID of this authority's cluster.
    pub fn cluster(&self) -> Uuid {
        self.cluster
    }

    /// Creates a key and a certificate for a server or a client, writes them to the authority's
    /// directory, and returns their paths. The certificate is also valid for `hosts`, the names or
    /// addresses at which HTTPS clients reach a server.
    ///
    /// # Errors
    /// If the certificate exists already, the name or a host is not valid in a certificate, or the
    /// directory cannot be written.
    pub fn issue(
        &self,
        role: &Role,
        hosts: &[String],
        validity: Validity,
    ) -> Result<IdentityFiles, CertError> {
        let key = KeyPair::generate()?;
        let certificate = self.sign(role, hosts, validity, &key)?;
        let files = TlsFiles::in_directory(&self.directory, role).identity;
        let files = files.expect("invariant: a directory has a place for every role");
        write_files(&files, &certificate, &key)?;
        Ok(files)
    }

    /// Signs a certificate for `key` that is valid for `role` and for `hosts`. Returns it as PEM.
    fn sign(
        &self,
        role: &Role,
        hosts: &[String],
        validity: Validity,
        key: &KeyPair,
    ) -> Result<String, CertError> {
        check_role(role)?;
        if let Some(wrong) = hosts.iter().find(|host| !is_host(host) && !is_wildcard(host)) {
            return Err(CertError::Host(wrong.clone()));
        }

        let name = certificate_name(role, self.cluster);
        let mut params = params(&name, validity);
        let names = [&[name][..], hosts].concat();
        params.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match role {
            // Servers connect to each other, so each is also a TLS client.
            Role::Server(_) => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
            Role::Client(_) => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

/// The methods of [`Authority`] that only the other crates of the workspace may use.
#[ext(AuthorityExt)]
pub impl Authority {
    /// Returns a short fingerprint of this authority's certificate. Servers use such fingerprints
    /// to report which authorities they trust, and which one has signed their own certificate.
    fn mark(&self) -> String {
        super::files::mark(&self.certificate)
    }

    /// Signs a certificate without writing any file. Returns the certificate and its private key,
    /// both as PEM. The key is read from `key_file`, or generated if that is `None`.
    fn certify(
        &self,
        role: &Role,
        hosts: &[String],
        validity: Validity,
        key_file: Option<&Path>,
    ) -> Result<(String, String), CertError> {
        let key = match key_file {
            Some(path) => KeyPair::from_pem(&files::read(path).map_err(CertError::Read)?)?,
            None => KeyPair::generate()?,
        };
        Ok((self.sign(role, hosts, validity, &key)?, key.serialize_pem()))
    }

    /// Returns the host names in a certificate file, without the name of the role. Returns `None`
    /// if the certificate is for another role or cluster.
    fn hosts_in(&self, role: &Role, certificate: &Path) -> Result<Option<Vec<String>>, TlsError> {
        // The file has at least one certificate. Any further ones are those of its issuers.
        let mut names = files::CertificateInfo::of_file(certificate)?.swap_remove(0).names;
        let position = names.iter().position(|name| *name == certificate_name(role, self.cluster));
        let Some(role_position) = position else { return Ok(None) };
        names.remove(role_position);
        Ok(Some(names))
    }

    /// Returns whether this authority has signed the first certificate in a file.
    fn has_signed(&self, certificate: &Path) -> Result<bool, TlsError> {
        let found = files::certificates(certificate)?;
        let (Some(own), Some(other)) = (parse(&self.certificate), parse(&found[0])) else {
            return Ok(false);
        };
        Ok(has_signed(&own, &other))
    }
}

fn files_of_authority(directory: &Path) -> IdentityFiles {
    IdentityFiles { certificate: directory.join("ca.pem"), key: directory.join("ca.key") }
}

/// Returns the parameters of a certificate with the common name `name`, which is valid for `days`
/// from now.
fn params(name: &str, Validity(days): Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(UnixTime::now().as_secs());
    params.not_before = now - CLOCK_SKEW;
    params.not_after = now + Duration::from_secs(u64::from(days) * 24 * 60 * 60);
    params
}

fn check_role(role: &Role) -> Result<(), CertError> {
    match role {
        Role::Server(id) if ServerId::from_number(id.0).is_some() => Ok(()),
        Role::Server(_) => Err(CertError::Server),
        Role::Client(name) if is_label(name) && !name.contains(char::is_uppercase) => Ok(()),
        Role::Client(name) => Err(CertError::Client(name.clone())),
    }
}

/// Returns whether `host` is an IP address or a host name. A mistyped address, such as
/// `10.0.0.256`, is neither. A name may have underscores, as those of Docker's services do.
pub fn is_host(host: &str) -> bool {
    let is_name =
        host.replace('_', "x").split('.').all(is_label) && DnsName::try_from(host).is_ok();
    is_name || host.parse::<IpAddr>().is_ok()
}

/// Returns whether `host` is a wildcard name, such as `*.example.com`. The domain must have at
/// least two labels, because TLS clients reject a wildcard such as `*.com`.
fn is_wildcard(host: &str) -> bool {
    let Some(domain) = host.strip_prefix("*.") else { return false };
    domain.contains('.') && is_host(domain) && domain.parse::<IpAddr>().is_err()
}

/// Returns whether `name` is a valid label, which is a part of a host name between dots (RFC 1123).
fn is_label(name: &str) -> bool {
    let is_allowed = |c: u8| c.is_ascii_alphanumeric() || c == b'-';
    (1..=63).contains(&name.len())
        && name.bytes().all(is_allowed)
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// Creates a directory and its missing parents, accessible only to the owner, and fsyncs their
/// entries.
fn make_directory(path: &Path) -> Result<(), CertError> {
    let write_error = |error| CertError::Write { path: path.display().to_string(), error };
    let missing_count = path.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(write_error)?;

    for created in path.ancestors().take(missing_count) {
        sync_parent(created).map_err(write_error)?;
    }
    Ok(())
}

/// Durably writes the certificate and its key. Neither file may exist yet. On failure, the files
/// that were created are removed again, because they would block the next attempt.
fn write_files(files: &IdentityFiles, certificate: &str, key: &KeyPair) -> Result<(), CertError> {
    let shown = |path: &Path| path.display().to_string();
    for path in [&files.certificate, &files.key] {
        if path.exists() {
            return Err(CertError::Exists(shown(path)));
        }
    }

    // The key is readable only by its owner, and the certificate by everyone.
    let files_to_write =
        [(&files.key, key.serialize_pem(), 0o600), (&files.certificate, certificate.into(), 0o644)];
    let mut created = Vec::new();
    let written = files_to_write.into_iter().try_for_each(|(path, content, mode)| {
        let mut write = || {
            let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
            created.push(path);
            file.write_all(content.as_bytes())?;
            file.sync_all()?;
            sync_parent(path)
        };
        write().map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => CertError::Exists(shown(path)),
            _ => CertError::Write { path: shown(path), error },
        })
    });

    if written.is_err() {
        for path in created {
            drop(fs::remove_file(path));
        }
    }
    written
}
