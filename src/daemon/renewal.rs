//! Renews certificates and rotates the certificate authority (CA), in a CA directory or in the
//! directory of `cluster create` or `cluster up`. The operator copies the new files to the hosts,
//! where the servers reload them.
//!
//! A rotation has three steps, and the servers must load the files of each step before the next:
//!
//! 1. `begin` creates the new CA in the subdirectory `next` of the old CA's directory, and makes
//!    every `ca.pem` trust both CAs.
//! 2. `switch` replaces the old CA's key with the key in `next`, and reissues all certificates.
//! 3. `finish` leaves only the new CA in every `ca.pem`, and removes `next`.
//!
//! So `next` always shows which step is due: `begin` if it does not exist, `switch` while it has a
//! key, and `finish` once the key is gone.

use std::fs;
use std::path::{Path, PathBuf};

use jangada_net::Role;
use jangada_net::internal::prelude::*;
use jangada_net::tls::{Authority, Validity};
use jangada_raft::ServerId;

use crate::durable::{at, replace};

const CA: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const NEXT: &str = "next";

/// The files that a command has written, or why it has failed.
type Written = Result<Vec<PathBuf>, String>;

/// The TLS state that a running server has loaded: `(server ID, marks of the CAs that it trusts,
/// mark of the CA that issued its certificate)`. A *mark* is a short fingerprint of a CA.
type Loaded = (ServerId, Vec<String>, Option<String>);

/// A CA, together with the certificates that were found in its directories.
pub struct Holdings {
    authority: Authority,
    /// The directory of the CA.
    pub home: PathBuf,
    /// All directories that have a `ca.pem`, with `home` last.
    folders: Vec<PathBuf>,
    certificates: Vec<Certificate>,
}

/// A certificate file of a server or a client.
struct Certificate {
    path: PathBuf,
    role: Role,
    /// The host names for which the certificate is valid.
    hosts: Vec<String>,
}

impl Holdings {
    /// Finds the CA and its certificates. `dir` is the directory of a cluster or of a CA.
    pub fn open(dir: &Path) -> Result<Self, String> {
        let candidates = [dir.to_owned(), dir.join("authority"), dir.join("tls")];
        let home = candidates.into_iter().find(|it| it.join(CA_KEY).exists()).ok_or_else(|| {
            format!(
                "{} has no {CA_KEY}: specify the directory that `jangada cluster create` or \
                 `jangada cert ca` created",
                dir.display()
            )
        })?;
        let authority = Authority::open(&home).map_err(|it| it.to_string())?;

        // In the directory of a cluster, the CA is in `authority`. Beside it, each server has a
        // directory that is named after its number, and the client has the directory `client`.
        let mut folders = Vec::new();
        // Resolve the path if necessary, because it may be `.` or a symbolic link.
        let resolved = if home.ends_with("authority") {
            home.clone()
        } else {
            home.canonicalize().map_err(at(&home))?
        };
        if resolved.ends_with("authority")
            && let Some(cluster) = resolved.parent()
        {
            let names = (1..=ServerId::MAX_NUMBER)
                .map(|number| number.to_string())
                .chain(["client".to_owned()]);
            folders.extend(names.map(|name| cluster.join(name)).filter(|it| it.join(CA).exists()));
        }
        // A step of a rotation writes the directories in this order. The CA's own directory comes
        // last, so that a changed `ca.pem` there proves that all other directories are up to date.
        folders.push(home.clone());

        // Collect the certificates in all of these directories, with their roles and hosts.
        // `hosts_in` returns `None` for a certificate that was issued for another role or cluster.
        let mut certificates = Vec::new();
        for folder in &folders {
            for entry in fs::read_dir(folder).map_err(at(folder))? {
                let path = entry.map_err(at(folder))?.path();
                if let Some(role) = role_of(&path)
                    && let Some(hosts) =
                        authority.hosts_in(&role, &path).map_err(|it| it.to_string())?
                {
                    certificates.push(Certificate { path, role, hosts });
                }
            }
        }

        if certificates.is_empty() {
            return Err(format!(
                "{} has no certificates: copy each serverN.pem into it",
                home.display()
            ));
        }
        certificates.sort_by(|left, right| left.path.cmp(&right.path));
        Ok(Self { authority, home, folders, certificates })
    }

    /// Renews the certificates of `owners`, or all certificates if `owners` is empty. Adds `hosts`
    /// to the certificates of servers. An owner is a server, such as `S3` or `3`, or the name of a
    /// client. If `has_new_keys` is set, the private keys are replaced, too.
    pub fn renew(
        &mut self,
        owners: &[&str],
        hosts: &[String],
        validity: Validity,
        has_new_keys: bool,
    ) -> Written {
        let certificates = &mut self.certificates;
        let unknown_owner =
            owners.iter().find(|owner| !certificates.iter().any(|it| it.belongs_to(owner)));
        if let Some(owner) = unknown_owner {
            return Err(format!(
                "there is no certificate for `{owner}`, so none was renewed: check the name and --dir"
            ));
        }
        if !owners.is_empty() {
            certificates
                .retain(|certificate| owners.iter().any(|owner| certificate.belongs_to(owner)));
        }

        for server in certificates.iter_mut().filter(|it| matches!(it.role, Role::Server(_))) {
            for host in hosts {
                if !server.hosts.contains(host) {
                    server.hosts.push(host.clone());
                }
            }
        }
        self.certify(validity, has_new_keys)
    }

    /// Runs the first step of a rotation: creates a new CA, and makes every `ca.pem` trust both
    /// CAs.
    pub fn begin(&self) -> Written {
        let next = self.home.join(NEXT);
        if !next.join(CA).exists() {
            // An interrupted attempt may have left a key, which nobody trusts yet.
            let _ = fs::remove_file(next.join(CA_KEY));
            Authority::create(&next, self.authority.cluster()).map_err(|it| it.to_string())?;
        }

        // If this step is being repeated, `ca.pem` already contains the new CA. Remove it from the
        // old text, so that it is not listed twice.
        let new = trusted_in(&next)?;
        let old = trusted_in(&self.home)?.replace(&new, "");
        self.trust(&format!("{}\n{new}", old.trim_end()))
    }

    /// Runs the second step of a rotation: reissues all certificates from the new CA, with new
    /// keys. `servers` returns what the running servers have loaded, and the step fails unless all
    /// of them trust the new CA.
    pub fn switch(
        &mut self,
        validity: Validity,
        servers: impl FnOnce() -> Result<Vec<Loaded>, String>,
    ) -> Written {
        let next = self.new_authority_dir()?;
        // If this step is being repeated, the new key has already been moved out of `next`.
        if next.join(CA_KEY).exists() {
            let new = Authority::open(&next).map_err(|it| it.to_string())?;
            require_loaded("begin", &servers()?, |(_, trusted, _)| trusted.contains(&new.mark()))?;
            fs::rename(next.join(CA_KEY), self.home.join(CA_KEY)).map_err(at(&next))?;
            self.authority = new;
        }
        self.certify(validity, true)
    }

    /// Runs the last step of a rotation: removes the old CA from every `ca.pem`. Fails unless all
    /// `servers` use certificates of the new CA.
    pub fn finish(&self, servers: impl FnOnce() -> Result<Vec<Loaded>, String>) -> Written {
        let next = self.new_authority_dir()?;
        let is_key_moved = !next.join(CA_KEY).exists();
        let is_reissued = |it: &Certificate| self.authority.has_signed(&it.path).unwrap_or(false);
        let has_switched = is_key_moved && self.certificates.iter().all(is_reissued);
        if !has_switched {
            return Err(
                "the old CA is still in use: first run the step `switch` of `jangada cert rotate`"
                    .into(),
            );
        }
        require_loaded("switch", &servers()?, |(_, _, issuer)| {
            *issuer == Some(self.authority.mark())
        })?;

        let written = self.trust(&trusted_in(&next)?)?;
        fs::remove_dir_all(&next).map_err(at(&next))?;
        Ok(written)
    }

    /// Returns the host to which the operator must copy the file at `path`.
    pub fn host_of(&self, path: &Path) -> Option<&String> {
        // Take the host from the certificate that the file belongs with. In a server's own
        // directory, that is any certificate there. The CA's directory has files for many hosts, so
        // there the name must match too: `server1.key` belongs with `server1.pem`.
        let mut in_same_dir =
            self.certificates.iter().filter(|it| it.path.parent() == path.parent());
        let is_outside_home = !path.starts_with(&self.home);
        let certificate =
            in_same_dir.find(|it| is_outside_home || it.path.file_stem() == path.file_stem())?;
        certificate.hosts.first()
    }

    /// Returns the directory of the new CA. Fails unless [`begin`](Self::begin) is complete.
    fn new_authority_dir(&self) -> Result<PathBuf, String> {
        let next = self.home.join(NEXT);
        if next.join(CA).exists() && trusted_in(&self.home)?.contains(&trusted_in(&next)?) {
            Ok(next)
        } else {
            Err("no CA rotation is in progress: first run the step `begin` of `jangada cert \
                     rotate`"
                .into())
        }
    }

    /// Reissues all certificates, with new private keys if `has_new_keys` is set. Nothing is
    /// written until all of them have been signed.
    fn certify(&self, validity: Validity, has_new_keys: bool) -> Written {
        let mut files = Vec::new();
        for Certificate { path, role, hosts } in &self.certificates {
            let key_path = path.with_extension("key");
            let keeps_key = !has_new_keys && key_path.exists();
            let kept_key = keeps_key.then_some(key_path.as_path());
            let issued = self.authority.certify(role, hosts, validity, kept_key);
            let (certificate, key) =
                issued.map_err(|error| format!("{}: {error}", path.display()))?;
            if !keeps_key {
                files.push((key_path, key));
            }
            files.push((path.clone(), certificate));
        }
        files.into_iter().map(|(path, text)| replace(&path, &text).map(|()| path)).collect()
    }

    /// Writes `authorities` as the `ca.pem` of every directory, and returns the paths.
    fn trust(&self, authorities: &str) -> Written {
        self.folders
            .iter()
            .map(|it| it.join(CA))
            .map(|path| replace(&path, authorities).map(|()| path))
            .collect()
    }
}

impl Certificate {
    /// Returns whether `owner` names this certificate's server, as in `S3` or `3`, or its client.
    fn belongs_to(&self, owner: &str) -> bool {
        match &self.role {
            Role::Server(id) => owner.trim_start_matches(['S', 's']).parse() == Ok(id.0),
            Role::Client(name) => name == owner,
        }
    }
}

/// Derives the owner of a certificate from its file name: `serverN.pem` or `client-NAME.pem`.
fn role_of(path: &Path) -> Option<Role> {
    let name = path.file_name()?.to_str()?.strip_suffix(".pem")?;
    match name.strip_prefix("client-") {
        Some(client) => Some(Role::Client(client.to_owned())),
        None => ServerId::from_number(name.strip_prefix("server")?.parse().ok()?).map(Role::Server),
    }
}

/// Returns the content of `ca.pem` in `folder`.
fn trusted_in(folder: &Path) -> Result<String, String> {
    fs::read_to_string(folder.join(CA)).map_err(at(&folder.join(CA)))
}

/// Fails if any server has not yet loaded the files of `step`, the previous step of a rotation.
fn require_loaded(
    step: &str,
    servers: &[Loaded],
    has_loaded_step: impl Fn(&Loaded) -> bool,
) -> Result<(), String> {
    let Some((id, ..)) = servers.iter().find(|it| !has_loaded_step(it)) else { return Ok(()) };
    Err(format!(
        "{id} has not loaded the files of `{step}`: copy them to its host, wait a few seconds, \
         and try again"
    ))
}
