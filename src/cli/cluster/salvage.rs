//! `jangada cluster salvage` writes the operator's directory for a cluster that is salvaged from
//! one surviving server. The directory contains that server's settings and tokens, a new UUID and a
//! new CA, so that `cluster add` and `cert renew` continue to work. With `--add`, the command also
//! brings the cluster back to its size. It can be run again after an interruption.
//!
//! The command does not touch the survivor's data. It prints the `jangada salvage` command with
//! which the operator does that, on the survivor's host.
//!
//! The operator's directory has a subdirectory for each server. A `Template` is one such
//! subdirectory, with its settings, and a `Machine` is a server's ID, host and HTTP port.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use jangada::net::tls::Authority;
use jangada::raft::ServerId;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::address::Machine;
use super::folder::Shape;
use super::grow::{self, update_endpoints};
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
    /// Also write directories for new servers on these hosts, and wait until they are voters
    #[arg(long, value_name = "HOST,HOST,...", value_delimiter = ',')]
    add: Vec<String>,
    /// How long to wait for each server, with --add
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = jangada_text::duration)]
    wait: Duration,
}

impl Arguments {
    /// Runs the command. `old` is the old cluster's directory, and `self.new` is the one to write.
    pub(super) async fn run(&self, old: &Path, shape: Shape) -> Result {
        let survivor = self.survivor;
        let folders = Template::all(old)?;
        let template = folders.iter().find(|it| it.machine.id == survivor).ok_or_else(|| {
            format!(
                "{} contains no directory for {survivor}: check the server ID, and pass the old \
                 cluster's directory with --dir",
                old.display()
            )
        })?;
        let newcomers = self.newcomers(old, template)?;

        // Write the new cluster's directory, and tell the operator what to do with it.
        let cluster = match self.cluster_of_earlier_run(template) {
            Some(cluster) => cluster,
            None => self.write_directory(old, &folders, template)?,
        };
        self.write_newcomers(&newcomers)?;
        say(self.instructions(template, cluster, &newcomers));
        if newcomers.is_empty() {
            return Ok(());
        }

        // Add the new servers one by one, as `cluster add` does.
        self.wait_for_survivor().await?;
        for new in &newcomers {
            grow::Arguments::for_prepared(new, self.wait).run(&self.new, shape, None).await?;
        }
        Ok(())
    }

    /// Returns the servers of `--add`. They get IDs that the old cluster has never used, so their
    /// directories and ports are free even on the old hosts.
    fn newcomers(&self, old: &Path, survivor: &Template) -> Result<Vec<Machine>> {
        // A server that has left the old cluster has a retired directory, `N.replaced`.
        let is_used =
            |id: &u64| old.join(id.to_string()).exists() || grow::retired(old, *id).exists();
        let first_unused = (1..=ServerId::MAX_NUMBER).rfind(is_used).unwrap_or(0) + 1;

        let mut newcomers = Vec::new();
        for (id, host) in (first_unused..).zip(&self.add) {
            if id > ServerId::MAX_NUMBER {
                return Err("there are not enough unused server IDs: leave out --add".to_owned());
            }
            let host = jangada_text::trim(host);
            newcomers.push(Machine::parse(host, id as u16, survivor.machine.base_port())?);
        }
        Ok(newcomers)
    }

    /// Returns the UUID of the new cluster, if an earlier run has written its directory.
    /// `old` is the survivor's directory in the old cluster.
    fn cluster_of_earlier_run(&self, old: &Template) -> Option<Uuid> {
        let folders = Template::all(&self.new).ok()?;
        let survivor = folders.iter().find(|it| it.machine == old.machine)?;
        let cluster = survivor.setting("cluster")?;
        // A directory with the old UUID still belongs to the old cluster.
        if Some(cluster) == old.setting("cluster") {
            return None;
        }

        // Make sure that this command has written the directory. Its output has a client directory,
        // and the survivor's settings lack `founders`, the list of initial members.
        let is_salvaged = survivor.setting("founders").is_none() && self.new.join(CLIENT).is_dir();
        if !is_salvaged {
            return None;
        }

        // The UUID must match `--cluster`, if that is given.
        let cluster: Uuid = cluster.parse().ok()?;
        self.cluster.is_none_or(|wanted| wanted == cluster).then_some(cluster)
    }

    /// Writes the new cluster's directory, with the survivor as its only server, and returns the
    /// new UUID. `folders` are the servers of the old cluster, and `template` is the survivor among
    /// them.
    fn write_directory(
        &self,
        old: &Path,
        folders: &[Template],
        template: &Template,
    ) -> Result<Uuid> {
        let new = &self.new;
        let cluster = self.cluster.unwrap_or_else(Uuid::new_v4);
        if template.setting("cluster") == Some(&cluster.to_string()) {
            return Err(
                "invalid --cluster: that is the old cluster's UUID. Pass the new UUID that \
                 `jangada salvage` printed, or omit --cluster to generate one"
                    .into(),
            );
        }

        // Assemble the files in a temporary directory, so that a failure leaves no partial result.
        // At the end, `publish` moves them into place.
        fs::create_dir_all(new).map_err(at(new))?;
        let draft = tempfile::tempdir_in(new).map_err(at(new))?;
        let ca_dir = draft.path().join(AUTHORITY);
        let client_dir = draft.path().join(CLIENT);
        copy_folder(&old.join(CLIENT), &client_dir)?;
        if old.join(layout::ARCHIVE_FOLDER).is_dir() {
            copy_folder(
                &old.join(layout::ARCHIVE_FOLDER),
                &draft.path().join(layout::ARCHIVE_FOLDER),
            )?;
        }

        // The survivor becomes the only endpoint. With TLS, the new cluster gets a new CA but keeps
        // the survivor's tokens.
        let old_servers: Vec<_> = folders.iter().map(|it| &it.machine).collect();
        update_endpoints(draft.path(), &template.machine, &old_servers)?;
        if template.setting("tls").is_some() {
            Authority::create(&ca_dir, cluster).map_err(|it| it.to_string())?;
            copy_if_present(&ca_dir.join(CA), &client_dir)?;
            copy_if_present(&old.join(template.machine.folder()).join(TOKENS), &ca_dir)?;
        }

        template.write_survivor(draft.path(), cluster)?;
        publish(draft.path(), new)?;
        Ok(cluster)
    }

    /// Writes the directories of the new servers, except those that an earlier run has written.
    fn write_newcomers(&self, newcomers: &[Machine]) -> Result {
        let folders = Template::all(&self.new)?;
        let survivor = folders.iter().find(|it| it.machine.id == self.survivor);
        let survivor = survivor.expect("invariant: its directory was written");
        let [_, native_address] = survivor.machine.addresses();
        let peers = format!("{}={native_address}", self.survivor.0);

        for new in newcomers {
            if folders.iter().all(|it| it.machine != *new) {
                survivor.write_sibling(&self.new, new, peers.clone())?;
            }
        }
        Ok(())
    }

    /// Returns the commands that the operator must run on the survivor's host and on the new hosts.
    fn instructions(&self, survivor: &Template, cluster: Uuid, newcomers: &[Machine]) -> String {
        let id = self.survivor.0;
        let host = &survivor.machine.host;
        let new = quote_path(&self.new);
        let data = Path::new(&id.to_string()).join(survivor.setting("data").unwrap_or("data"));
        let aside = quote_path(&data.with_added_extension("old"));
        let data = quote_path(&data);

        let mut lines = vec![format!(
            "On {host}, stop the server, and copy the files in {new}/{id} into its directory {id}. \
             Then run this\n(for systemd: as the user jangada, with the data in \
             /var/lib/jangada/{id}):"
        )];
        if self.cluster.is_some() {
            // `--cluster` means that the operator has already run `jangada salvage`.
            lines.push(format!("  mv {data} {aside}"));
            lines.push(format!(
                "  mv SALVAGED {data}    # SALVAGED is the output of `jangada salvage`"
            ));
        } else {
            lines.push(format!("  jangada salvage {data} --in-place --cluster {cluster}"));
        }
        lines.push(format!("  jangada serve --config {id}/{id}.toml"));

        for Machine { id: ServerId(id), host, .. } in newcomers {
            lines.push(format!("Copy {new}/{id} to {host}, and start the server there:"));
            lines.push(format!("  jangada serve --config {id}/{id}.toml"));
        }
        lines.push(format!(
            "Then give clients {new}/{CLIENT}. `jangada cluster add HOST --dir {new}` adds a host."
        ));
        lines.join("\n")
    }

    /// Waits until the operator has started the survivor, and the new cluster has a leader.
    async fn wait_for_survivor(&self) -> Result {
        let client = grow::client_of(&self.new, None, None)?;
        let began = Instant::now();
        say(format_args!("waiting for {} to start", self.survivor));
        loop {
            let reason = match client.status().await {
                Ok(status) if status.leader.is_some() => return Ok(()),
                Ok(_) => "it has no leader".to_owned(),
                Err(error) => error.to_string(),
            };
            if began.elapsed() >= self.wait {
                return Err(format!(
                    "timed out while waiting for the salvaged cluster: {reason}. Run the command \
                     again when {} is running",
                    self.survivor
                ));
            }
            sleep(grow::POLL_INTERVAL).await;
        }
    }
}

/// Copies the files in `from` to the directory `to`, and skips subdirectories.
fn copy_folder(from: &Path, to: &Path) -> Result {
    let entries = fs::read_dir(from).map_err(at(from))?;
    for entry in entries {
        copy_if_present(&entry.map_err(at(from))?.path(), to)?;
    }
    Ok(())
}

/// Copies a text file into `folder` under the same name. Does nothing if there is no such file.
fn copy_if_present(file: &Path, folder: &Path) -> Result {
    let Some(name) = file.file_name() else { return Ok(()) };
    if !file.is_file() {
        return Ok(());
    }
    write(folder, &name.to_string_lossy(), &fs::read_to_string(file).map_err(at(file))?)
}
