//! Reads the server directories written by `jangada cluster create`, and uses one of them as the
//! template for a new server.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use jangada::daemon::config::KEYS;
use jangada::net::Role;
use jangada::net::tls::{Authority, CertificateInfo, Validity};
use jangada::raft::ServerId;
use jangada_host::internal::{Layers, toml_string};
use jangada_net::internal::prelude::*;
use uuid::Uuid;

use super::address::Machine;
use super::layout::{AUTHORITY, CA, TOKENS, publish, write};
use super::{Result, S3_PORT_OFFSET, at};
use crate::cli::print_error;

/// The settings that are specific to one server, and that a new server does not copy.
const PERSONAL: [&str; 3] = ["data", "tls-cert", "tls-key"];
/// The settings that a server does not keep in a salvaged cluster.
const OUTDATED: [&str; 3] = ["founders", "tls-cert", "tls-key"];

/// The directory and the settings of an existing server.
pub(super) struct Template {
    pub(super) machine: Machine,
    folder: PathBuf,
    settings: Layers,
}

impl Template {
    /// Reads the directories of all servers, in the order of their IDs.
    pub(super) fn all(dir: &Path) -> Result<Vec<Self>> {
        let files = (1..=ServerId::MAX_NUMBER as u16)
            .map(|number| (number, dir.join(format!("{number}/{number}.toml"))));
        files
            .filter(|(_, file)| file.is_file())
            .map(|(number, file)| Self::read(number, &file))
            .collect()
    }

    fn read(number: u16, file: &Path) -> Result<Self> {
        // Without `portable`, paths stay as they are written.
        let settings =
            Layers::new(&[("portable", "false".to_owned())].into(), |_| None, Some(file))
                .map_err(|it| it.to_string())?;
        let address = settings.given("advertise-http").ok_or_else(|| {
            format!(
                "{} lacks `advertise-http`: set it to the HOST:PORT at which clients reach that \
                 server",
                file.display()
            )
        })?;
        Ok(Self {
            machine: Machine::parse(address, number, 0)?,
            folder: file.with_file_name(""),
            settings,
        })
    }

    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.given(name)
    }

    /// Returns the IDs of the initial members. A server without the setting `founders` was the only
    /// initial member.
    pub(super) fn founders(&self) -> String {
        self.setting("founders").map_or_else(|| self.machine.id.0.to_string(), str::to_owned)
    }

    /// Writes the directory of the `new` server, which joins these `peers`. The directory appears
    /// completely or not at all.
    pub(super) fn write_sibling(&self, dir: &Path, new: &Machine, peers: String) -> Result {
        let draft = tempfile::tempdir_in(dir).map_err(at(dir))?;
        let folder = draft.path().join(new.folder());
        let home = dir.join(AUTHORITY);
        // A server that is not among the founders creates its data directory, and joins.
        let settings = self.settings_for(new, peers);
        write(&folder, &format!("{}.toml", new.id.0), &settings)?;

        // The operator's token file and the template's copy must agree.
        let [master, copy] = [&home, &self.folder].map(|it| it.join(TOKENS));
        if let (Ok(one), Ok(other)) = (fs::read(&master), fs::read(&copy))
            && one != other
        {
            return Err(format!(
                "the token files {} and {} differ: update both to match the token file that the \
                 servers use",
                master.display(),
                copy.display()
            ));
        }
        self.copy_files(&folder, true)?;
        self.certify(&home, new, &folder).map_err(|it| it.to_string())?;
        publish(draft.path(), dir)
    }

    /// Writes this server's directory into `dir`, as the only member of the salvaged `cluster`.
    pub(super) fn write_survivor(&self, dir: &Path, cluster: Uuid) -> Result {
        let own = &self.machine;
        let folder = dir.join(self.machine.folder());
        let peers = format!("{}={}", own.id.0, own.addresses()[1]);
        let changed = [("peers", peers), ("cluster", cluster.to_string())];
        write(
            &folder,
            &format!("{}.toml", own.id.0),
            &self.settings_with(changed.into(), &OUTDATED),
        )?;
        self.copy_files(&folder, false)?;
        self.certify(&dir.join(AUTHORITY), own, &folder).map_err(|it| it.to_string())
    }

    /// Copies the files that the settings name and that lie in the server's own directory. If the
    /// copy is for a server that `is_new`, warns about every other path.
    fn copy_files(&self, to: &Path, is_new: bool) -> Result {
        for name in
            KEYS.iter().filter(|key| matches!(key.value, Some("FILE" | "DIR"))).map(|key| key.name)
        {
            let Some(path) = self.setting(name).filter(|path| *path != ".") else { continue };
            let from = self.folder.join(path);
            let id = self.machine.id;
            let is_beside = !path.trim_start_matches("./").contains('/');
            match name {
                _ if !is_new && (PERSONAL.contains(&name) || !is_beside) => {}
                _ if PERSONAL.contains(&name) => print_error(&format!(
                    "warning: the setting `{name}` of {id} is not copied: set it for the new \
                     server if necessary"
                )),
                "audit-log" if is_beside => {}
                "s3-cert" if path == "off" => {}
                _ if is_beside && from.is_file() => {
                    write(to, path, &fs::read_to_string(&from).map_err(at(&from))?)?;
                }
                _ => print_error(&format!(
                    "warning: the setting `{name}` is {path}, copied from {id}: check that this \
                     path is valid on the new host"
                )),
            }
        }
        Ok(())
    }

    /// Writes the TLS files into the new server's `folder`, if the template server uses TLS. The
    /// certificate inherits the template's additional names, such as that of a load balancer.
    fn certify(
        &self,
        home: &Path,
        new: &Machine,
        folder: &Path,
    ) -> std::result::Result<(), Box<dyn std::error::Error>> {
        if self.setting("tls").is_none() {
            return Ok(());
        }
        if !home.is_dir() {
            return Err(format!(
                "the CA directory {} is missing: put it back, so that the server's \
                     certificate can be issued",
                home.display()
            )
            .into());
        }

        let authority = Authority::open(home)?;

        let id = self.machine.id.0;
        let own = CertificateInfo::of_file(&self.folder.join(format!("server{id}.pem")))?;
        let is_further = |host: &&String| {
            !host.ends_with(".jangada") && ![&self.machine.host, &new.host].contains(host)
        };
        let further = own[0].names.iter().filter(is_further);
        let hosts: Vec<_> = [&new.host].into_iter().chain(further).cloned().collect();

        // Refuse a CA that belongs to another cluster than the new server's settings name.
        let written = Self::read(new.id.0 as u16, &folder.join(format!("{}.toml", new.id.0)))?;
        if written.setting("cluster") != Some(&authority.cluster().to_string()) {
            return Err(format!(
                "the CA in {} belongs to another cluster: replace it with this cluster's CA",
                home.display()
            )
            .into());
        }

        let (certificate, key) =
            authority.certify(&Role::Server(new.id), &hosts, Validity::default(), None)?;
        write(folder, CA, &fs::read_to_string(home.join(CA)).map_err(at(home))?)?;
        write(folder, &format!("server{}.pem", new.id.0), &certificate)?;
        Ok(write(folder, &format!("server{}.key", new.id.0), &key)?)
    }

    /// Returns the configuration file of a new server.
    fn settings_for(&self, new: &Machine, peers: String) -> String {
        let [advertise_http, advertise] = new.addresses();
        let [http, listen] = new.addresses_at(new.listening_host());
        let mut own = BTreeMap::from([
            ("id", new.id.0.to_string()),
            ("listen", listen),
            ("http", http),
            ("advertise", advertise),
            ("advertise-http", advertise_http),
            ("peers", peers),
            ("founders", self.founders()),
        ]);
        if self.setting("s3").is_some_and(|it| it != "off") {
            own.insert("s3", new.address(new.listening_host(), S3_PORT_OFFSET));
        }
        self.settings_with(own, &PERSONAL)
    }

    /// Formats the template's settings as TOML, with the values in `own` overriding them, and
    /// without the settings in `left_out`.
    fn settings_with(&self, mut own: BTreeMap<&str, String>, left_out: &[&str]) -> String {
        own.insert("portable", "true".to_owned());
        let lines = KEYS.iter().filter(|key| !left_out.contains(&key.name)).filter_map(|key| {
            let value = own.get(key.name).map(String::as_str).or_else(|| self.setting(key.name))?;
            let is_bare = key.name == "id" || value.parse::<bool>().is_ok();
            Some(format!(
                "{} = {}\n",
                key.name,
                if is_bare { value.to_owned() } else { toml_string(value) }
            ))
        });
        format!("# `jangada serve --help` describes every setting.\n{}", String::from_iter(lines))
    }
}
