//! Reads the server directories written by `jangada cluster create`, and uses one of them as the
//! template for a new server.
//!
//! `cluster add` and `cluster replace` call `write_sibling`, which writes the directory of an
//! additional server. `cluster salvage` also calls `write_survivor`, which writes the directory of
//! the same server for a new cluster. Both copy the template's settings and the files that those
//! name, and issue a certificate.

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
    /// The server's ID, host and HTTP port.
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

    /// Reads the configuration `file` of the server with the ID `number`.
    fn read(number: u16, file: &Path) -> Result<Self> {
        // Override `portable`, which would resolve relative paths against the file's location. The
        // paths must stay relative, because they are copied into the file of another server.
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
            // The address includes its port, so the base for a default port, 0, is not used.
            machine: Machine::parse(address, number, 0)?,
            folder: file.with_file_name(""),
            settings,
        })
    }

    /// Returns the value of a setting, if it is set explicitly.
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.given(name)
    }

    /// Returns the IDs of the initial members. A server without the setting `founders` was the only
    /// initial member.
    pub(super) fn founders(&self) -> String {
        self.setting("founders").map_or_else(|| self.machine.id.0.to_string(), str::to_owned)
    }

    /// Writes the directory of the `new` server, which finds the cluster through `peers`, a list
    /// such as `1=db1:4001,2=db2:4002`. The directory appears completely or not at all.
    pub(super) fn write_sibling(&self, dir: &Path, new: &Machine, peers: String) -> Result {
        let draft = tempfile::tempdir_in(dir).map_err(at(dir))?;
        let folder = draft.path().join(new.folder());
        let ca_dir = dir.join(AUTHORITY);

        // The new server needs no data directory. Its ID is not in the setting `founders`, so it
        // creates that directory at its first start, and joins the cluster.
        let settings = self.settings_for(new, peers);
        write(&folder, &format!("{}.toml", new.id.0), &settings)?;

        // The operator's token file and the template's copy must agree. Otherwise it is unclear
        // which tokens the new server should accept.
        let [master, copy] = [&ca_dir, &self.folder].map(|it| it.join(TOKENS));
        if let (Ok(master_tokens), Ok(copied_tokens)) = (fs::read(&master), fs::read(&copy))
            && master_tokens != copied_tokens
        {
            return Err(format!(
                "the token files {} and {} differ: update both to match the token file that the \
                 servers use",
                master.display(),
                copy.display()
            ));
        }

        // `true` asks for warnings about the files that the new host will lack. `publish` then
        // moves the finished directory into `dir`.
        self.copy_files(&folder, true)?;
        self.certify(&ca_dir, new, &folder).map_err(|it| it.to_string())?;
        publish(draft.path(), dir)
    }

    /// Writes this server's directory into `dir`, as the only member of the salvaged `cluster`.
    pub(super) fn write_survivor(&self, dir: &Path, cluster: Uuid) -> Result {
        let survivor = &self.machine;
        let folder = dir.join(survivor.folder());
        let [_, native_address] = survivor.addresses();
        let peers = format!("{}={native_address}", survivor.id.0);
        let overrides = [("peers", peers), ("cluster", cluster.to_string())];
        let settings = self.settings_with(overrides.into(), &OUTDATED);
        write(&folder, &format!("{}.toml", survivor.id.0), &settings)?;

        // The survivor stays on its host, so `false` turns off the warnings about uncopied files.
        self.copy_files(&folder, false)?;
        self.certify(&dir.join(AUTHORITY), survivor, &folder).map_err(|it| it.to_string())
    }

    /// Copies the files that the settings name and that lie in the template's own directory into
    /// the directory `to`.
    ///
    /// If `is_for_new_server` is set, also warns about the paths that the operator must provide on
    /// the new host. The survivor of a salvage stays on its host, where those paths remain valid.
    fn copy_files(&self, to: &Path, is_for_new_server: bool) -> Result {
        let path_settings = KEYS.iter().filter(|key| matches!(key.value, Some("FILE" | "DIR")));
        for name in path_settings.map(|key| key.name) {
            // `tls = "."` names the directory itself, whose TLS files `certify` writes.
            let Some(path) = self.setting(name).filter(|path| *path != ".") else { continue };
            let from = self.folder.join(path);
            let id = self.machine.id;
            let is_in_folder = !path.trim_start_matches("./").contains('/');
            let is_per_server = PERSONAL.contains(&name);
            if !is_for_new_server && (is_per_server || !is_in_folder) {
                continue;
            }

            match name {
                _ if is_per_server => print_error(&format!(
                    "warning: the setting `{name}` of {id} is not copied: set it for the new \
                     server if necessary"
                )),
                // Each server writes its own audit log.
                "audit-log" if is_in_folder => {}
                // `off` is not a path, but selects plain HTTP for the S3 port.
                "s3-cert" if path == "off" => {}
                _ if is_in_folder && from.is_file() => {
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
        ca_dir: &Path,
        new: &Machine,
        folder: &Path,
    ) -> std::result::Result<(), Box<dyn std::error::Error>> {
        if self.setting("tls").is_none() {
            return Ok(());
        }
        if !ca_dir.is_dir() {
            return Err(format!(
                "the CA directory {} is missing: put it back, so that the server's \
                     certificate can be issued",
                ca_dir.display()
            )
            .into());
        }

        let authority = Authority::open(ca_dir)?;

        // Take the names in the template's certificate, except for the template's own host and for
        // its identity, `serverN.UUID.jangada`. The new server's host comes first, and appears only
        // once.
        let id = self.machine.id.0;
        let template_certificates =
            CertificateInfo::of_file(&self.folder.join(format!("server{id}.pem")))?;
        let is_additional = |host: &&String| {
            !host.ends_with(".jangada") && ![&self.machine.host, &new.host].contains(host)
        };
        let additional = template_certificates[0].names.iter().filter(is_additional);
        let hosts: Vec<_> = [&new.host].into_iter().chain(additional).cloned().collect();

        // The CA must belong to the cluster in the new server's configuration file, which the
        // caller has already written.
        let written = Self::read(new.id.0 as u16, &folder.join(format!("{}.toml", new.id.0)))?;
        if written.setting("cluster") != Some(&authority.cluster().to_string()) {
            return Err(format!(
                "the CA in {} belongs to another cluster: replace it with this cluster's CA",
                ca_dir.display()
            )
            .into());
        }

        let (certificate, key) =
            authority.certify(&Role::Server(new.id), &hosts, Validity::default(), None)?;
        write(folder, CA, &fs::read_to_string(ca_dir.join(CA)).map_err(at(ca_dir))?)?;
        write(folder, &format!("server{}.pem", new.id.0), &certificate)?;
        Ok(write(folder, &format!("server{}.key", new.id.0), &key)?)
    }

    /// Returns the configuration file of a new server.
    fn settings_for(&self, new: &Machine, peers: String) -> String {
        let [advertise_http, advertise] = new.addresses();
        let [http, listen] = new.addresses_at(new.listening_host());
        let mut overrides = BTreeMap::from([
            ("id", new.id.0.to_string()),
            ("listen", listen),
            ("http", http),
            ("advertise", advertise),
            ("advertise-http", advertise_http),
            ("peers", peers),
            ("founders", self.founders()),
        ]);
        if self.setting("s3").is_some_and(|it| it != "off") {
            overrides.insert("s3", new.address(new.listening_host(), S3_PORT_OFFSET));
        }
        self.settings_with(overrides, &PERSONAL)
    }

    /// Formats the template's settings as TOML, with `overrides` taking precedence, and
    /// without the settings in `left_out`.
    fn settings_with(&self, mut overrides: BTreeMap<&str, String>, left_out: &[&str]) -> String {
        // `read` has turned `portable` off. Turn it on again, so that the server resolves paths
        // relative to the new file.
        overrides.insert("portable", "true".to_owned());
        let lines = KEYS.iter().filter(|key| !left_out.contains(&key.name)).filter_map(|key| {
            let value =
                overrides.get(key.name).map(String::as_str).or_else(|| self.setting(key.name))?;
            let is_unquoted = key.name == "id" || value.parse::<bool>().is_ok();
            let toml_value = if is_unquoted { value.to_owned() } else { toml_string(value) };
            Some(format!("{} = {}\n", key.name, toml_value))
        });
        format!("# `jangada serve --help` describes every setting.\n{}", String::from_iter(lines))
    }
}
