//! Renews certificates and rotates the certificate authority (CA), in a CA directory or in the
//! directory of `cluster create` or `cluster up`. The operator copies the new files to the hosts,
//! where the servers reload them.
//!
//! During a rotation, the new CA is in the directory `next`, beside the old CA. The step `switch`
//! moves its key out of that directory, and `finish` moves its certificate, so the files always
//! show which step comes next.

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

/// What a running server has loaded: the marks of the authorities that it trusts, and that of its
/// issuer.
type Loaded = (ServerId, Vec<String>, Option<String>);

/// An authority, and what was found of its certificates.
pub struct Holdings {
    authority: Authority,
    /// The folder of the authority.
    pub home: PathBuf,
    folders: Vec<PathBuf>,
    certificates: Vec<Certificate>,
}

struct Certificate {
    path: PathBuf,
    role: Role,
    hosts: Vec<String>,
}

impl Holdings {
    /// Reads the directory of a cluster, or that of its certificate authority.
    pub fn open(dir: &Path) -> Result<Self, String> {
        let places = [dir.to_owned(), dir.join("authority"), dir.join("tls")];
        let home = places.into_iter().find(|it| it.join(CA_KEY).exists()).ok_or_else(|| {
            format!(
                "{} has no {CA_KEY}: specify the directory that `jangada cluster create` or \
                 `jangada cert ca` created",
                dir.display()
            )
        })?;
        let authority = Authority::open(&home).map_err(|it| it.to_string())?;

        // In the directory of a cluster, the servers and the client have their own directories
        // beside `authority`.
        let mut folders = Vec::new();
        // The path may be `.`, or a link.
        let named = if home.ends_with("authority") {
            home.clone()
        } else {
            home.canonicalize().map_err(at(&home))?
        };
        if let Some(cluster) = named.parent().filter(|_| named.ends_with("authority")) {
            let names = (1..=ServerId::MAX_NUMBER)
                .map(|number| number.to_string())
                .chain(["client".to_owned()]);
            folders.extend(names.map(|name| cluster.join(name)).filter(|it| it.join(CA).exists()));
        }
        // The CA's own directory is written last, so that it shows that a step is complete.
        folders.push(home.clone());

        // Collect the certificates in all of these directories, with their roles and hosts.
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
        certificates.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(Self { authority, home, folders, certificates })
    }

    /// Renews the certificates of these `owners`, or of all, and adds `hosts` to those of servers.
    pub fn renew(
        &mut self,
        owners: &[&str],
        hosts: &[String],
        validity: Validity,
        has_new_keys: bool,
    ) -> Written {
        let all = &mut self.certificates;
        if let Some(owner) = owners.iter().find(|owner| !all.iter().any(|it| it.is_of(owner))) {
            return Err(format!(
                "there is no certificate for `{owner}`, so none was renewed: check the name and --dir"
            ));
        }
        all.retain(|it| owners.is_empty() || owners.iter().any(|owner| it.is_of(owner)));
        for server in all.iter_mut().filter(|it| matches!(it.role, Role::Server(_))) {
            for host in hosts {
                if !server.hosts.contains(host) {
                    server.hosts.push(host.clone());
                }
            }
        }
        self.certify(validity, has_new_keys)
    }

    /// Makes a new authority, and has everybody trust both.
    pub fn begin(&self) -> Written {
        let next = self.home.join(NEXT);
        if !next.join(CA).exists() {
            // An interrupted attempt may have left a key, which nobody trusts yet.
            let _ = fs::remove_file(next.join(CA_KEY));
            Authority::create(&next, self.authority.cluster()).map_err(|it| it.to_string())?;
        }
        let new = trusted_in(&next)?;
        self.trust(&format!("{}\n{new}", trusted_in(&self.home)?.replace(&new, "").trim_end()))
    }

    /// Gives everybody a certificate of the new authority, if the `servers` trust it.
    pub fn switch(
        &mut self,
        validity: Validity,
        servers: impl FnOnce() -> Result<Vec<Loaded>, String>,
    ) -> Written {
        let next = self.successor()?;
        if next.join(CA_KEY).exists() {
            let new = Authority::open(&next).map_err(|it| it.to_string())?;
            confirm("begin", &servers()?, |(_, trusted, _)| trusted.contains(&new.mark()))?;
            fs::rename(next.join(CA_KEY), self.home.join(CA_KEY)).map_err(at(&next))?;
            self.authority = new;
        }
        self.certify(validity, true)
    }

    /// Ends the trust in the old authority, if none of the `servers` depends on it.
    pub fn finish(&self, servers: impl FnOnce() -> Result<Vec<Loaded>, String>) -> Written {
        let next = self.successor()?;
        let is_new = |it: &Certificate| self.authority.has_signed(&it.path).unwrap_or(false);
        if next.join(CA_KEY).exists() || !self.certificates.iter().all(is_new) {
            return Err(
                "the old CA is still in use: first run the step `switch` of `jangada cert rotate`"
                    .into(),
            );
        }
        confirm("switch", &servers()?, |(_, _, issuer)| *issuer == Some(self.authority.mark()))?;
        let written = self.trust(&trusted_in(&next)?)?;
        fs::remove_dir_all(&next).map_err(at(&next))?;
        Ok(written)
    }

    /// Returns the machine that needs a file.
    pub fn host_of(&self, path: &Path) -> Option<&String> {
        let mut beside = self.certificates.iter().filter(|it| it.path.parent() == path.parent());
        let is_shared = !path.starts_with(&self.home);
        beside.find(|it| is_shared || it.path.file_stem() == path.file_stem())?.hosts.first()
    }

    /// Returns the folder of the new authority, once [`begin`](Self::begin) is complete.
    fn successor(&self) -> Result<PathBuf, String> {
        let next = self.home.join(NEXT);
        if next.join(CA).exists() && trusted_in(&self.home)?.contains(&trusted_in(&next)?) {
            Ok(next)
        } else {
            Err("no CA rotation is in progress: first run the step `begin` of `jangada cert \
                     rotate`"
                .into())
        }
    }

    /// Signs all certificates anew, before it writes any.
    fn certify(&self, validity: Validity, has_new_keys: bool) -> Written {
        let mut files = Vec::new();
        for Certificate { path, role, hosts } in &self.certificates {
            let key_path = path.with_extension("key");
            let kept = Some(&*key_path).filter(|it| !has_new_keys && it.exists());
            let made = self.authority.certify(role, hosts, validity, kept);
            let (certificate, key) =
                made.map_err(|error| format!("{}: {error}", path.display()))?;
            if kept.is_none() {
                files.push((key_path, key));
            }
            files.push((path.clone(), certificate));
        }
        files.into_iter().map(|(path, text)| replace(&path, &text).map(|()| path)).collect()
    }

    /// Puts these authorities into every folder, and returns the files.
    fn trust(&self, authorities: &str) -> Written {
        self.folders
            .iter()
            .map(|it| it.join(CA))
            .map(|path| replace(&path, authorities).map(|()| path))
            .collect()
    }
}

impl Certificate {
    fn is_of(&self, owner: &str) -> bool {
        match &self.role {
            Role::Server(id) => owner.trim_start_matches(['S', 's']).parse() == Ok(id.0),
            Role::Client(name) => name == owner,
        }
    }
}

/// Returns whose certificate a file is by its name.
fn role_of(path: &Path) -> Option<Role> {
    let name = path.file_name()?.to_str()?.strip_suffix(".pem")?;
    match name.strip_prefix("client-") {
        Some(client) => Some(Role::Client(client.to_owned())),
        None => ServerId::from_number(name.strip_prefix("server")?.parse().ok()?).map(Role::Server),
    }
}

fn trusted_in(folder: &Path) -> Result<String, String> {
    fs::read_to_string(folder.join(CA)).map_err(at(&folder.join(CA)))
}

/// Fails if a server has not taken the previous `step` of a rotation.
fn confirm(
    step: &str,
    servers: &[Loaded],
    has_taken: impl Fn(&Loaded) -> bool,
) -> Result<(), String> {
    let Some((id, ..)) = servers.iter().find(|it| !has_taken(it)) else { return Ok(()) };
    Err(format!(
        "{id} has not loaded the files of `{step}`: copy them to its host, wait a few seconds, \
         and try again"
    ))
}
