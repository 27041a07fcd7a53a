//! `jangada cluster salvage` writes the operator's directory for a cluster that is salvaged from
//! one surviving server. The directory contains that server's settings and tokens, a new UUID and a
//! new CA, so that `cluster add` and `cert renew` continue to work.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use jangada::net::tls::Authority;
use jangada::raft::ServerId;
use uuid::Uuid;

use super::grow::update_endpoints;
use super::layout::{AUTHORITY, CA, CLIENT, TOKENS, publish, write};
use super::template::Template;
use super::{Result, at, layout, quote_path, say};
use crate::cli::bootstrap::{directory, parse_server_id};

#[derive(Args)]
pub(super) struct Arguments {
    /// The ID of the surviving server
    #[arg(value_name = "N", value_parser = parse_server_id)]
    survivor: ServerId,
    /// The directory to write for the new cluster
    #[arg(value_parser = directory())]
    new: PathBuf,
    /// The UUID that `jangada salvage` printed, if you have already run it [default: a new UUID]
    #[arg(long, value_name = "UUID")]
    cluster: Option<Uuid>,
}

impl Arguments {
    pub(super) fn run(&self, old: &Path) -> Result {
        let (Self { survivor, new, .. }, folders) = (self, Template::all(old)?);
        let template = folders.iter().find(|it| it.machine.id == *survivor).ok_or_else(|| {
            format!(
                "{} contains no directory for {survivor}: check the server ID, and pass the old \
                 cluster's directory with --dir",
                old.display()
            )
        })?;
        let cluster = self.cluster.unwrap_or_else(Uuid::new_v4);
        if template.setting("cluster") == Some(&cluster.to_string()) {
            return Err(
                "invalid --cluster: that is the old cluster's UUID. Pass the new UUID that \
                 `jangada salvage` printed, or omit --cluster to generate one"
                    .into(),
            );
        }
        fs::create_dir_all(new).map_err(at(new))?;
        let draft = tempfile::tempdir_in(new).map_err(at(new))?;
        let [home, client] = [AUTHORITY, CLIENT].map(|it| draft.path().join(it));
        copy_folder(&old.join(CLIENT), &client)?;
        if old.join(layout::ARCHIVE_FOLDER).is_dir() {
            copy_folder(
                &old.join(layout::ARCHIVE_FOLDER),
                &draft.path().join(layout::ARCHIVE_FOLDER),
            )?;
        }
        let lost: Vec<_> = folders.iter().map(|it| &it.machine).collect();
        update_endpoints(draft.path(), &template.machine, &lost)?;
        if template.setting("tls").is_some() {
            Authority::create(&home, cluster).map_err(|it| it.to_string())?;
            copy_if_present(&home.join(CA), &client)?;
            copy_if_present(&old.join(template.machine.folder()).join(TOKENS), &home)?;
        }
        template.write_survivor(draft.path(), cluster)?;
        publish(draft.path(), new)?;
        let (id, host, new) = (survivor.0, &template.machine.host, quote_path(new));
        let data = Path::new(template.setting("data").unwrap_or("data"));
        let [mut from, to] =
            [".old", ""].map(|it| quote_path(&Path::new(&format!("{id}{it}")).join(data)));
        let mut aside = String::new();
        if data.is_absolute() {
            from = quote_path(&data.with_added_extension("old"));
            aside = format!("mv {to} {from}\n  ");
        }
        let data = match self.cluster {
            Some(_) => {
                format!("{aside}mv SALVAGED {to}    # SALVAGED is the output of `jangada salvage`")
            }
            None => format!("{aside}jangada salvage {from} {to} --cluster {cluster}"),
        };
        say(format_args!(
            "On {host}, stop the server, and rename its directory {id} to {id}.old. Copy {new}/{id} there, \
             and run this\n(for systemd: as the user jangada, with the data in /var/lib/jangada/{id}):\
             \n  {data}\
             \n  jangada serve --config {id}/{id}.toml\
             \nThen give clients {new}/{CLIENT}, and add hosts with \
             `jangada cluster add HOST --dir {new}`."
        ));
        Ok(())
    }
}

fn copy_folder(from: &Path, to: &Path) -> Result {
    let mut entries = fs::read_dir(from).map_err(at(from))?;
    entries.try_for_each(|entry| copy_if_present(&entry.map_err(at(from))?.path(), to))
}

fn copy_if_present(file: &Path, folder: &Path) -> Result {
    let Some(name) = file.file_name().filter(|_| file.is_file()) else { return Ok(()) };
    write(folder, &name.to_string_lossy(), &fs::read_to_string(file).map_err(at(file))?)
}
