//! `jangada cluster add` and `cluster replace` add a host to a cluster that was set up with
//! `cluster create`. Their only state is the server directories and the cluster's membership, so
//! they can safely be run again after an interruption.
//!
//! Both commands take these steps:
//!
//! 1. Write a directory for the new server, with settings that are copied from an existing server.
//! 2. Wait for the operator to copy that directory to the new host, and to start the server.
//! 3. Make the new server a voter. `replace` removes the old server in the same membership change.
//! 4. Update the clients' lists of endpoints, and *retire* the directory of each server that has
//!    left, by renaming it to `N.replaced`.
//!
//! In this file, `dir` is the operator's directory from `cluster create`, which has a subdirectory
//! for each server. A `Template` is one such subdirectory, with its settings. A `Machine` is a
//! server's ID, host and HTTP port.

use std::fs::{self, File, TryLockError};
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use jangada::client::{Client, Error, Membership, Options, Status, read_token};
use jangada::raft::ServerId;
use jangada_client::internal::prelude::*;
use jangada_client::internal::{Procedure, host_of, record_exposure};
use jangada_daemon::internal::replace;
use tokio::time::{Instant, sleep};

use super::address::Machine;
use super::create::{read_urls, warn_of};
use super::folder::Shape;
use super::layout::{CA, CLIENT, ENDPOINTS, S3_ENDPOINTS};
use super::template::Template;
use super::{Result, S3_PORT_OFFSET, at, joined, quote_path, say};
use crate::cli::bootstrap::{file, parse_server_id};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The name under which the cluster records that this command is in progress, so that `jangada
/// doctor` can report an interrupted run.
const PROCEDURE: &str = "addition-of-a-server";
const BY_HAND: &str =
    "If the cluster was set up in another way, use `jangada join` and `jangada member add`";

#[derive(Args)]
pub(super) struct Arguments {
    /// The new host's name or address, optionally with `:PORT` as for `create`
    host: String,
    /// The new server's ID, which must never have been used [default: the next unused ID]
    #[arg(long, value_name = "N", value_parser = parse_server_id)]
    id: Option<ServerId>,
    /// How long to wait for the new server to become a voter
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = jangada_text::duration)]
    wait: Duration,
    /// A file with a token that has the roles `read` and `admin` [default: DIR/client/admin.token]
    #[arg(long, value_name = "FILE", value_parser = file())]
    token_file: Option<PathBuf>,
}

impl Arguments {
    /// Returns the arguments that add a server whose directory is written already.
    pub(super) fn for_prepared(new: &Machine, wait: Duration) -> Self {
        Self { host: new.address(&new.host, 0), id: Some(new.id), wait, token_file: None }
    }

    /// Makes the server on the new host a voter. For `cluster replace`, `old` is the ID of the
    /// server to remove.
    pub(super) async fn run(&self, dir: &Path, shape: Shape, old: Option<u64>) -> Result {
        if shape.servers.is_some() || shape.port.is_some() || shape.insecure || shape.s3 {
            return Err(
                "a new server copies the settings of the existing servers: leave out --servers, \
                 --port, --insecure and --s3"
                    .to_owned(),
            );
        }

        // Read the directories of the existing servers.
        let folders = Template::all(dir)?;
        let token_file = self.token_file.as_deref();
        let client = client_of(dir, token_file, folders.last().map(|it| &it.machine))?;

        // Lock the directory, so that only one command at a time adds a server.
        let directory_lock = File::open(dir).map_err(at(dir))?;
        if let Err(TryLockError::WouldBlock) = directory_lock.try_lock() {
            return Err(
                "another command is adding a server with the same --dir: wait for it to finish"
                    .to_owned(),
            );
        }

        // Check the cluster before anything is written.
        let status = check_cluster(&client).await?;

        // Write the new server's directory, and wait until that server runs and votes.
        let new = self.prepare(dir, &folders, &status, old)?;
        if membership(&status, new.id.0).is_none() {
            let id = new.id.0;
            let host = &new.host;
            let folder = quote_path(&dir.join(new.folder()));
            say(format_args!(
                "Copy {folder} to {host}. Start the server from the parent directory with:"
            ));
            say(format_args!("  jangada serve --config {id}/{id}.toml"));
        }
        let client = client_of(dir, token_file, Some(&new))?;
        // Record in the cluster that this command is in progress.
        Procedure::new(&client, PROCEDURE).begin().await;
        self.wait_for_vote(&client, &new, old).await?;

        // Point clients at the new server, and retire the directories of servers that have left.
        let endpoints = read_urls(&dir.join(CLIENT).join(ENDPOINTS))?;
        let has_left = |machine: &&Machine| {
            let is_replaced = Some(machine.id.0) == old;
            // A server that is among the clients' endpoints has been a member. If it is none now,
            // it has been removed. `status` may predate the new server, so that one is exempt.
            let was_removed_earlier = machine.id != new.id
                && is_among(machine, &endpoints)
                && membership(&status, machine.id.0).is_none();
            is_replaced || was_removed_earlier
        };
        let former: Vec<_> = folders.iter().map(|it| &it.machine).filter(has_left).collect();
        update_endpoints(dir, &new, &former)?;

        // Create a client from the updated endpoints. The previous client may know only a server
        // that has just been removed.
        let updated_client = client_of(dir, token_file, None)?;

        // The replaced server still has the cluster's secrets, so make `jangada doctor` report
        // that. Skip this if an earlier run has already retired the server's directory, because the
        // operator may have dismissed the finding since.
        if let Some(old) = old
            && former.iter().any(|machine| machine.id.0 == old)
        {
            warn_of(record_exposure(&updated_client, old).await);
        }
        for machine in former {
            retire_directory(dir, machine)?;
        }

        say(format_args!(
            "{} votes now, and has been added to the endpoints in {}",
            new.id,
            dir.join(CLIENT).display()
        ));
        if let Some(old) = old {
            say(format_args!(
                "S{old} is no longer a member, and the members reject its certificate: stop it, and \
                 wipe its copy of the data"
            ));
        }

        // Record that this command has finished, and warn of the problems that `jangada doctor`
        // still finds.
        Procedure::new(&updated_client, PROCEDURE).finish().await;
        let findings = updated_client.diagnose().await.unwrap_or_default();
        // These findings are expected just after a membership change.
        let expected = ["not_ready", "not_member", "changing", "secrets_exposed"];
        warn_of(findings.into_iter().filter(|it| !expected.contains(&it.code)));
        Ok(())
    }

    /// Chooses the new server's ID and address, and returns them. Writes the server's directory,
    /// unless an interrupted run has done so. `old` is the ID of the server to replace, if any.
    fn prepare(
        &self,
        dir: &Path,
        folders: &[Template],
        status: &Status,
        old: Option<u64>,
    ) -> Result<Machine> {
        let template = folders.iter().find(|it| it.setting("cluster") == Some(&status.cluster));
        let template = template.ok_or_else(|| {
            format!(
                "{} contains no server directory for the cluster {}: pass the directory written \
                 by `jangada cluster create` with --dir. {BY_HAND}",
                dir.display(),
                status.cluster
            )
        })?;
        let base_port = template.machine.base_port();

        // The old server has yet to be removed while it is a voter or is joining.
        let is_removal_pending = old.is_some_and(|old| {
            matches!(membership(status, old), Some(Membership::Voter | Membership::Joining))
        });
        // Fail if the old server is running while another voter is down. The operator has then
        // probably given the wrong ID.
        if is_removal_pending {
            Client::check_replacement(status, old).map_err(|it| it.to_string())?;
        }

        // Resume an interrupted run if it has left a directory for this host.
        let earlier_id = self.id_of_earlier_run(dir, folders, status, old, base_port)?;
        let is_used = |id: &u64| {
            membership(status, *id).is_some()
                || dir.join(id.to_string()).exists()
                || retired(dir, *id).exists()
        };
        if let Some(id) = earlier_id {
            // One membership change adds the new server and removes the old one. So an interrupted
            // replacement has done either both or neither. In any other state, or if no server has
            // ever had the old ID, the directory does not come from this replacement.
            let is_member = membership(status, id).is_some();
            let has_done_both = is_member && !is_removal_pending;
            let has_done_neither = !is_member && is_removal_pending;
            let can_resume = match old {
                Some(old) => (has_done_both || has_done_neither) && is_used(&old),
                None => true,
            };
            if can_resume {
                return self.new_server(id, base_port);
            }
        }
        if let Some(old) = old
            && !is_removal_pending
        {
            return Err(format!(
                "S{old} is not a voter, so it cannot be replaced; see `jangada member list`"
            ));
        }

        // Otherwise choose an ID that no server has had. The default follows the highest used ID.
        let next = (1..=ServerId::MAX_NUMBER).rfind(is_used).unwrap_or(0) + 1;
        let new = self.new_server(self.id.map_or(next, |id| id.0), base_port)?;
        if is_used(&new.id.0) || new.id.0 > ServerId::MAX_NUMBER {
            return Err(format!(
                "the server ID {} is not free, or is too large: use --id to choose an ID that no \
                 server has had",
                new.id.0
            ));
        }

        self.check_host(&new, status, old)?;
        let peers =
            status.members.iter().filter_map(|it| Some(format!("{}={}", it.id, it.peer.as_ref()?)));
        template.write_sibling(dir, &new, joined(peers, ","))?;
        Ok(new)
    }

    /// Returns the ID of the server whose directory an interrupted run with the same arguments has
    /// written, if there is one.
    fn id_of_earlier_run(
        &self,
        dir: &Path,
        folders: &[Template],
        status: &Status,
        old: Option<u64>,
        base_port: u16,
    ) -> Result<Option<u64>> {
        let endpoints = read_urls(&dir.join(CLIENT).join(ENDPOINTS))?;
        let is_of_earlier_run = |folder: &&Template| {
            let id = folder.machine.id;

            // A run adds its server to the clients' endpoints only after that server has become a
            // voter. If such a server is not connected, it has died or left since, and the operator
            // wants a new server on the same host.
            let is_connected =
                status.members.iter().any(|member| member.id == id.0 && member.connected);
            let was_added_but_is_gone = is_among(&folder.machine, &endpoints) && !is_connected;

            // The directory of an initial member was written by `cluster create`.
            let is_founder =
                jangada_text::list(&folder.founders()).any(|it| it.parse() == Ok(id.0));
            let is_being_replaced = Some(id.0) == old;
            if is_founder || was_added_but_is_gone || is_being_replaced {
                return false;
            }

            // The directory must be the one that these arguments would produce.
            self.id.is_none_or(|wanted| wanted == id)
                && self.new_server(id.0, base_port).as_ref() == Ok(&folder.machine)
        };
        Ok(folders.iter().rfind(is_of_earlier_run).map(|it| it.machine.id.0))
    }

    /// Returns the server with this ID on the new host.
    fn new_server(&self, id: u64, base_port: u16) -> Result<Machine> {
        Machine::parse(&self.host, id as u16, base_port)
    }

    /// Refuses a host that cannot be resolved or reached, or that already has a server. An explicit
    /// port means that the operator intends to share the host.
    fn check_host(&self, new: &Machine, status: &Status, old: Option<u64>) -> Result {
        let host = &new.host;
        let has_explicit_port = self.host.ends_with(&format!(":{}", new.http));
        (host.as_str(), 0).to_socket_addrs().map_err(|error| {
            format!("cannot resolve the host `{host}`: {error}; check its spelling and DNS")
        })?;

        let is_loopback = |host: &str| {
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
        };
        let mut peers = status.members.iter().filter_map(|it| it.peer.as_deref());
        let has_loopback_member = peers.any(|peer| is_loopback(host_of(peer)));
        if is_loopback(host) && !has_loopback_member {
            return Err(format!(
                "the other servers cannot reach the loopback address `{host}`: use the name or \
                 address by which they reach the new host"
            ));
        }

        // The new server may use the host of the server that it replaces. Once that server is
        // disconnected, the new one may even use the same ports.
        for member in &status.members {
            let is_being_replaced = Some(member.id) == old;
            if is_being_replaced && !member.connected {
                continue;
            }

            let may_share_host = has_explicit_port || is_being_replaced;
            let has_conflict = member.http.iter().chain(&member.peer).any(|address| {
                new.addresses().contains(address) || (!may_share_host && host_of(address) == host)
            });
            if has_conflict {
                return Err(format!(
                    "S{} is on {host} already: choose another host or port, or replace that server",
                    member.id
                ));
            }
        }
        Ok(())
    }

    /// Drives the membership change until the new server is a voter, and prints each new reason for
    /// waiting.
    async fn wait_for_vote(&self, client: &Client, new: &Machine, old: Option<u64>) -> Result {
        let began = Instant::now();
        let mut last_reason = String::new();
        loop {
            // `admit` takes the next step of the change. It returns what the change is waiting for,
            // or `None` once the change is complete.
            let reason = match client.admit(new.id.0, old).await {
                Ok(None) => return Ok(()),
                Ok(Some(reason)) => reason,
                Err(error) if error.is_outage() || matches!(error, Error::Conflict(_)) => {
                    error.to_string()
                }
                Err(error) => return Err(error.to_string()),
            };
            if began.elapsed() >= self.wait {
                return Err(format!(
                    "timed out while waiting for the new server: {reason}. Run the command again \
                     to continue. If the host was wrong, first remove the directory `{}` inside \
                     --dir",
                    new.folder()
                ));
            }
            if reason != last_reason {
                say(format_args!("waiting: {reason}"));
                last_reason = reason;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Checks that a server can be added, and returns the cluster's status.
async fn check_cluster(client: &Client) -> Result<Status> {
    let status = client.status().await.map_err(|it| it.to_string())?;
    if status.leader.is_none() {
        return Err(
            "the cluster has no leader, so its members cannot change: see `jangada doctor`"
                .to_owned(),
        );
    }

    // This request fails if the servers are too old for the command.
    client.checkup().await.map_err(|it| it.to_string())?;

    // Listing the tokens needs the role `admin`, and so does the membership change.
    if let Err(error) = client.tokens().await
        && error.code() == "forbidden"
    {
        return Err(error.to_string());
    }
    Ok(status)
}

/// Renames the directory of a former member to `N.replaced`, and tells the operator.
fn retire_directory(dir: &Path, machine: &Machine) -> Result {
    let from = dir.join(machine.folder());
    let to = retired(dir, machine.id.0);
    fs::rename(&from, &to).map_err(at(dir))?;
    let [from, to] = [&from, &to].map(|it| quote_path(it));
    say(format_args!("moved {from} to {to}; a server that still runs from the old path will exit"));
    Ok(())
}

/// Returns a client that is configured from the files in `dir`.
///
/// When a cluster's only server is replaced, the only listed endpoint stops being a member, and the
/// client would lose contact with the cluster. So if the files list just one endpoint, the client
/// also gets the endpoint of the `newest` server.
pub(in crate::cli) fn client_of(
    dir: &Path,
    token_file: Option<&Path>,
    newest: Option<&Machine>,
) -> Result<Client> {
    let existing = |name| Some(dir.join(CLIENT).join(name)).filter(|path| path.is_file());
    let endpoints_file = existing(ENDPOINTS).ok_or_else(|| {
        format!(
            "{} was not written by `jangada cluster create`: pass that command's directory with \
             --dir. {BY_HAND}",
            dir.display()
        )
    })?;

    let mut urls = read_urls(&endpoints_file)?;
    if urls.len() == 1
        && let Some(newest) = newest
    {
        let url = format!("{}://{}", scheme_of(&urls), newest.address(&newest.host, 0));
        urls.push(url);
    }
    urls.dedup();
    let endpoints = urls
        .into_iter()
        .map(|url| url.parse().map_err(|why| format!("{why}")))
        .collect::<Result<_>>()?;

    let token_file = token_file.map(Path::to_owned).or_else(|| existing("admin.token"));
    let token = read_token(token_file.as_deref()).map_err(|it| it.to_string())?;
    Client::new(Options { endpoints, authority: existing(CA), token, ..Options::default() })
        .map_err(|it| it.to_string())
}

fn membership(status: &Status, id: u64) -> Option<Membership> {
    status.members.iter().find(|member| member.id == id).map(|member| member.membership)
}

/// Returns whether one of the `urls` is the server's HTTP address.
fn is_among(machine: &Machine, urls: &[String]) -> bool {
    urls.iter().any(|url| url.ends_with(&format!("//{}", machine.addresses()[0])))
}

/// Returns the path to which a former member's directory is moved. Its existence keeps that ID from
/// being reused.
pub(super) fn retired(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("{id}.replaced"))
}

/// Adds the `new` server to the clients' lists of HTTP and S3 endpoints, and removes the `former`
/// ones.
pub(super) fn update_endpoints(dir: &Path, new: &Machine, former: &[&Machine]) -> Result {
    let files = [(ENDPOINTS, 0), (S3_ENDPOINTS, S3_PORT_OFFSET)]
        .map(|(name, offset)| (dir.join(CLIENT).join(name), offset));
    for (path, offset) in files.into_iter().filter(|(path, _)| path.is_file()) {
        let mut urls = read_urls(&path)?;
        let scheme = scheme_of(&urls);
        let url_of =
            |machine: &Machine| format!("{scheme}://{}", machine.address(&machine.host, offset));

        // Also remove the new server's URL first, so that a repeated run does not list it twice.
        urls.retain(|url| former.iter().chain([&new]).all(|machine| *url != url_of(machine)));
        urls.push(url_of(new));
        replace(&path, &(urls.join(",") + "\n"))?;
    }
    Ok(())
}

fn scheme_of(urls: &[String]) -> &'static str {
    if urls.iter().any(|url| url.starts_with("https:")) { "https" } else { "http" }
}
