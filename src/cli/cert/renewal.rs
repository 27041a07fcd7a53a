//! `jangada cert renew` and `cert rotate` replace the certificates in the folder of an authority,
//! of `cluster create` or of `cluster up`. The operator copies them to the machines, whose servers
//! reload them.
//!
//! During a rotation, the new authority is in `next`, beside the old one. `switch` moves its key
//! out of there, and `finish` its certificate, so the files always tell which step is due.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use jangada::net::Role;
use jangada::net::tls::{Authority, Validity};
use jangada::raft::ServerId;
use jangada_client::internal::{ClientMembersExt, api::Checkup};
use jangada_net::internal::AuthorityExt;

use super::Days;
use crate::cli::bootstrap::directory;
use crate::cli::cluster::{at, client_of, quote_path};
use crate::cli::durable::replace;
use crate::cli::print_error;

const CA: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const NEXT: &str = "next";

#[derive(Args)]
pub(super) struct Renew {
    /// The numbers of servers, or the names of clients [default: all]
    #[arg(value_name = "N")]
    owners: Vec<String>,
    /// A further name or address for these servers; may be repeated
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
    /// Replace the private keys, too
    #[arg(long)]
    new_key: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
pub(super) struct Rotate {
    /// The step; copy its files to all machines before the next
    step: Step,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, ValueEnum)]
enum Step {
    /// Make the new authority, and have everybody trust both
    Begin,
    /// Give everybody a new key, and a certificate of the new authority
    Switch,
    /// End the trust in the old authority
    Finish,
}

#[derive(Args)]
struct Common {
    /// The folder of the cluster, or that of its authority
    #[arg(long, value_parser = directory())]
    dir: PathBuf,
    #[command(flatten)]
    days: Days,
}

/// An authority, and what was found of its certificates.
struct Holdings {
    authority: Authority,
    home: PathBuf,
    folders: Vec<PathBuf>,
    certificates: Vec<Certificate>,
}

struct Certificate {
    path: PathBuf,
    role: Role,
    hosts: Vec<String>,
}

impl Renew {
    pub(super) fn run(&self) -> Result<String, String> {
        let mut holdings = Holdings::open(&self.common.dir)?;
        let owners: Vec<_> = self.owners.iter().flat_map(|it| jangada_text::list(it)).collect();
        if let Some(owner) =
            owners.iter().find(|owner| !holdings.certificates.iter().any(|it| it.is_of(owner)))
        {
            return Err(format!(
                "{} has no certificate of `{owner}`, so none was renewed",
                self.common.dir.display()
            ));
        }
        holdings
            .certificates
            .retain(|it| owners.is_empty() || owners.iter().any(|owner| it.is_of(owner)));
        for Certificate { hosts, .. } in
            holdings.certificates.iter_mut().filter(|it| matches!(it.role, Role::Server(_)))
        {
            for host in &self.hosts {
                if !hosts.contains(host) {
                    hosts.push(host.clone());
                }
            }
        }
        let written = holdings.renew(&self.common.days, self.new_key)?;
        Ok(format!(
            "renewed for {} days. {}",
            self.common.days.days,
            holdings.instructions(&written)
        ))
    }
}

impl Rotate {
    pub(super) fn run(&self) -> Result<String, String> {
        let mut holdings = Holdings::open(&self.common.dir)?;
        let (home, next) = (holdings.home.clone(), holdings.home.join(NEXT));
        let command = |step| {
            format!("run `jangada cert rotate {step} --dir {}`", quote_path(&self.common.dir))
        };
        let read =
            |folder: &Path| fs::read_to_string(folder.join(CA)).map_err(at(&folder.join(CA)));
        let (has_begun, awaits_switch) = (next.join(CA).exists(), next.join(CA_KEY).exists());
        let (written, then) = match self.step {
            Step::Begin => {
                if !has_begun {
                    // An interrupted attempt may have left a key, which nobody trusts yet.
                    let _ = fs::remove_file(next.join(CA_KEY));
                    Authority::create(&next, holdings.authority.cluster())
                        .map_err(|it| it.to_string())?;
                }
                let new = read(&next)?;
                let old = read(&home)?.replace(&new, "");
                (holdings.trust(&format!("{}\n{new}", old.trim_end()))?, command("switch"))
            }
            _ if !has_begun || !read(&home)?.contains(&read(&next)?) => {
                return Err(format!(
                    "no new authority is waiting: to make one, {}",
                    command("begin")
                ));
            }
            Step::Switch => {
                if awaits_switch {
                    let new = Authority::open(&next).map_err(|it| it.to_string())?.mark();
                    holdings.confirm("begin", |it| it.authorities.contains(&new))?;
                    fs::rename(next.join(CA_KEY), home.join(CA_KEY)).map_err(at(&next))?;
                    holdings = Holdings::open(&self.common.dir)?;
                }
                (holdings.renew(&self.common.days, true)?, command("finish"))
            }
            Step::Finish => {
                if awaits_switch
                    || !holdings
                        .certificates
                        .iter()
                        .all(|it| holdings.authority.has_signed(&it.path).unwrap_or(false))
                {
                    return Err(format!(
                        "the old authority is still in use: first {}",
                        command("switch")
                    ));
                }
                holdings.confirm("switch", |it| it.issuer == Some(holdings.authority.mark()))?;
                let written = holdings.trust(&read(&next)?)?;
                fs::remove_dir_all(&next).map_err(at(&next))?;
                (written, "the old authority opens no new connection".to_owned())
            }
        };
        Ok(format!(
            "{}\nOnce all servers and clients have theirs, {then}.",
            holdings.instructions(&written)
        ))
    }
}

impl Holdings {
    fn open(dir: &Path) -> Result<Self, String> {
        let places = [dir.to_owned(), dir.join("authority"), dir.join("tls")];
        let home = places.into_iter().find(|it| it.join(CA_KEY).exists()).ok_or_else(|| {
            format!(
                "{} has no {CA_KEY}: name the folder that `jangada cluster create` or \
                 `cert ca` has made",
                dir.display()
            )
        })?;
        let authority = Authority::open(&home).map_err(|it| it.to_string())?;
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
        // The authority's own folder is written last, so that it shows that a step is complete.
        folders.push(home.clone());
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

    /// Fails if a server answers that it has not taken the previous `step` of a rotation.
    fn confirm(&self, step: &str, has_taken: impl Fn(&Checkup) -> bool) -> Result<(), String> {
        let checkups = jangada::client::run(async {
            Some(client_of(&self.home.join(".."), None, None).ok()?.checkups().await)
        });
        for (endpoint, checkup) in checkups.into_iter().flatten() {
            match checkup {
                Ok(checkup) if has_taken(&checkup) => {}
                Ok(checkup) => {
                    return Err(format!(
                        "S{} has not loaded the files of `{step}`: copy them to its machine, and \
                         wait some seconds",
                        checkup.status.id
                    ));
                }
                Err(error) => print_error(&format!(
                    "warning: {endpoint} may lack the files of `{step}`: {error}"
                )),
            }
        }
        Ok(())
    }

    /// Renews the certificates, and returns the files that it has written. It signs all before it
    /// writes any.
    fn renew(&self, days: &Days, has_new_keys: bool) -> Result<Vec<PathBuf>, String> {
        let mut files = Vec::new();
        for Certificate { path, role, hosts } in &self.certificates {
            let key_path = path.with_extension("key");
            let kept = Some(&*key_path).filter(|it| !has_new_keys && it.exists());
            let made = self.authority.certify(role, hosts, Validity(days.days), kept);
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
    fn trust(&self, authorities: &str) -> Result<Vec<PathBuf>, String> {
        self.folders
            .iter()
            .map(|it| it.join(CA))
            .map(|path| replace(&path, authorities).map(|()| path))
            .collect()
    }

    fn instructions(&self, written: &[PathBuf]) -> String {
        let line = |path: &PathBuf| {
            let mut beside =
                self.certificates.iter().filter(|it| it.path.parent() == path.parent());
            let owner = beside.find(|it| {
                it.path.file_stem() == path.file_stem() || !path.starts_with(&self.home)
            });
            let host =
                owner.and_then(|it| it.hosts.first()).map(|host| format!("    # for {host}"));
            format!("\n  {}{}", quote_path(path), host.unwrap_or_default())
        };
        format!(
            "Copy these files to where they are used; running servers load them by themselves:{}",
            String::from_iter(written.iter().map(line))
        )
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
