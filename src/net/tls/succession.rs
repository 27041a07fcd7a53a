//! Checks new certificates before a reload. A running server does not replace working certificates
//! with ones that clients or other servers would refuse. To force such a change, restart the
//! server.
//!
//! If the new files change the CA, the server tests them in a *trial handshake* with each peer: a
//! TLS handshake after which the connection is closed. If a peer would refuse the new files, the
//! reload fails. The server then trusts both the old and the new CAs, so that its peers can switch
//! to their new certificates, and a later reload can succeed.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use easy_ext::ext;
use jangada_raft::ServerId;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::{self, ClientConnection, Connection, ServerConnection, Stream};

use super::files::{LoadedFiles, parse};
use super::{Certified, Current, Tls, TlsError, files, has_name};
use crate::mutex::lock;

/// How long another server may take for each step of a trial handshake.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The other end of a trial handshake.
pub enum Partner {
    /// The server at this address.
    At(String),
    /// A server in this process, as in a simulation.
    Local(Arc<Tls>),
}

/// The methods of [`Tls`] that only jangada's other crates use. They are not public API.
#[ext(TlsSuccessionExt)]
pub impl Tls {
    /// Returns the marks (short fingerprints) of all trusted CAs, and the mark of the CA that has
    /// signed this process's certificate.
    fn authority_marks(&self) -> (Vec<String>, Option<String>) {
        let current = self.current();
        let authorities = &current.loaded.authorities;
        let issuer = current.identity.as_ref().and_then(|own| {
            authorities.iter().find(|authority| {
                parse(authority).is_some_and(|parsed| parsed.public_key().raw == own.chain.root_key)
            })
        });

        let mut trusted: Vec<_> = authorities.iter().map(|it| files::mark(it)).collect();
        trusted.sort();
        (trusted, issuer.map(|it| files::mark(it)))
    }

    /// Returns whether this process trusts several CAs that jangada has created, as it does during
    /// a CA rotation.
    fn is_rotating(&self) -> bool {
        let current = self.current();
        let subjects = current
            .loaded
            .authorities
            .iter()
            .filter_map(|it| Some(parse(it)?.subject().to_string()));
        subjects.filter(|it| it.contains(super::authority::COMMON_NAME_PREFIX)).count() > 1
    }

    /// Runs a trial handshake with the server `id`, and returns the TLS error if it fails.
    fn refusal(&self, id: ServerId, partner: &Partner) -> Option<rustls::Error> {
        self.current().refusal_at(&self.server_name(id), partner)
    }

    /// Reloads the certificates, unless the new ones would break TLS with one of the `peers`. If
    /// `has_https_clients` is set, HTTPS clients must accept the new certificate as well. If the CA
    /// changes, this blocks for trial handshakes.
    fn reload_if_accepted(
        &self,
        peers: &[(ServerId, Partner)],
        has_https_clients: bool,
    ) -> Result<(), TlsError> {
        let old = self.current();
        let new = Current::read(&self.files, self.cluster, &self.role, UnixTime::now())?;
        if let (Some(old_certificate), Some(new_certificate)) = (&old.identity, &new.identity) {
            if has_https_clients {
                old_certificate.check_successor(new_certificate)?;
            }

            // Trial handshakes are needed only if another CA has signed the new certificate, or a
            // CA is no longer trusted.
            let has_same_root = old_certificate.chain.root_key == new_certificate.chain.root_key;
            let keeps_authority = has_same_root
                && old.loaded.authorities.iter().all(|it| new.loaded.authorities.contains(it));
            if !keeps_authority
                && let Some((id, error)) = self.find_refusing_peer(peers, &old, &new)
            {
                // The reload fails, but start to trust the new CAs, so that the peers can switch.
                self.install_transitional(peers, &old, &new);
                return Err(new_certificate.refused(&format!(
                    "this server and {id} would refuse each other ({error}). The new files are \
                     loaded once all servers have the files from the same step of `jangada cert \
                     rotate`"
                )));
            }
        }
        *lock(&self.current) = Arc::new(new);
        Ok(())
    }
}

impl Tls {
    /// Finds a peer with which a trial handshake works with the `old` certificates, but fails with
    /// the `new` ones. Returns the peer's ID and the TLS error.
    fn find_refusing_peer(
        &self,
        peers: &[(ServerId, Partner)],
        old: &Current,
        new: &Current,
    ) -> Option<(ServerId, rustls::Error)> {
        peers.iter().find_map(|(id, partner)| {
            let name = self.server_name(*id);
            let error = new.refusal_at(&name, partner)?;
            let works_now = old.refusal_at(&name, partner).is_none();
            works_now.then_some((*id, error))
        })
    }

    /// Installs a transitional configuration that trusts both the old and the new CAs. It presents
    /// the new certificate if the peers accept that, and the old one otherwise. Without this step,
    /// servers that all change their CA at once would wait for each other forever.
    fn install_transitional(&self, peers: &[(ServerId, Partner)], old: &Current, new: &Current) {
        let mut authorities = old.loaded.authorities.clone();
        authorities.retain(|it| !new.loaded.authorities.contains(it));
        authorities.extend_from_slice(&new.loaded.authorities);

        let with_identity_of = |source: &Current| {
            let loaded = LoadedFiles {
                authorities: authorities.clone(),
                identity: source.loaded.identity.clone(),
            };
            Current::new(&self.files, loaded, self.cluster, &self.role, UnixTime::now()).ok()
        };
        let with_new_certificate = with_identity_of(new)
            .filter(|candidate| self.find_refusing_peer(peers, old, candidate).is_none());
        if let Some(transitional) = with_new_certificate.or_else(|| with_identity_of(old)) {
            *lock(&self.current) = Arc::new(transitional);
        }
    }
}

impl Certified {
    /// Fails if HTTPS clients that accept this certificate would refuse the `new` one.
    pub(super) fn check_successor(&self, new: &Self) -> Result<(), TlsError> {
        // Clients already refuse a certificate outside its validity period, so any other may
        // replace it.
        if self.chain.outdated(UnixTime::now(), None).is_some() {
            return Ok(());
        }

        // The new certificate must be valid for every name in the current one.
        let names_in = |certificate: &Self| {
            files::info(&certificate.key.cert[0]).map(|info| info.names).unwrap_or_default()
        };
        let mut lost = names_in(self);
        let kept = names_in(new);
        lost.retain(|name| !kept.contains(name) && !has_name(&new.key.cert[0], name));
        if !lost.is_empty() {
            let lost = lost.join(", ");
            return Err(new.refused(&format!(
                "it lacks {lost}, which the certificate in use has. `jangada cert renew` keeps all \
                 names; to drop one, restart the server"
            )));
        }

        // A flaw is a defect for which some clients refuse a chain, while others accept it. A chain
        // without flaws must not be replaced by one that has any.
        if self.chain.flaws.is_empty()
            && let Some(flaw) = new.chain.flaws.first()
        {
            return Err(new.refused(flaw));
        }
        Ok(())
    }

    /// Returns the error that rejects this certificate for the reason `why`.
    fn refused(&self, why: &str) -> TlsError {
        let reason = why.to_owned();
        TlsError::Refused { path: self.chain.path().to_owned(), reason }
    }
}

impl Current {
    /// Runs a trial handshake with a server, and returns the TLS error if it fails. An unreachable
    /// server yields `None`, like a success.
    fn refusal_at(&self, name: &str, partner: &Partner) -> Option<rustls::Error> {
        let name = ServerName::try_from(name.to_owned()).ok()?;
        let client = ClientConnection::new(self.connector.config().clone(), name).ok()?;
        match partner {
            Partner::At(address) => {
                // Only an error from rustls is a refusal. Ignore other I/O errors.
                let error = shake_hands_at(address, client).err()?;
                error.downcast().ok()
            }
            Partner::Local(tls) => {
                let server =
                    ServerConnection::new(tls.current().acceptor.as_ref()?.config().clone());
                shake_hands_in_memory(client.into(), server.ok()?.into()).err()
            }
        }
    }
}

/// Runs a blocking trial handshake with the server at `address`.
fn shake_hands_at(address: &str, mut tls: ClientConnection) -> io::Result<()> {
    let socket = address
        .to_socket_addrs()?
        .find_map(|it| TcpStream::connect_timeout(&it, TRIAL_TIMEOUT).ok());
    let mut socket = socket.ok_or(io::ErrorKind::NotConnected)?;
    socket.set_read_timeout(Some(TRIAL_TIMEOUT))?;
    tls.complete_io(&mut socket)?;

    // In TLS 1.3, the client completes its handshake before the server has checked the client's
    // certificate. So close the connection and read once more, to receive a possible refusal.
    tls.send_close_notify();
    Stream::new(&mut tls, &mut socket).read(&mut [0]).map(drop)
}

/// Runs a trial handshake within this process. The two ends take turns to send, until one has
/// nothing left to send.
fn shake_hands_in_memory(mut from: Connection, mut to: Connection) -> Result<(), rustls::Error> {
    let mut bytes = VecDeque::new();
    while from.write_tls(&mut bytes).is_ok_and(|written| written > 0) {
        while !bytes.is_empty() && to.read_tls(&mut bytes).is_ok() {
            to.process_new_packets()?;
        }
        (from, to) = (to, from);
    }
    Ok(())
}
