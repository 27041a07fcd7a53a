//! `jangada cluster add` and `cluster replace` add a host to a cluster that was set up with
//! `cluster create`. Their only state is the server directories and the cluster's membership, so
//! they can safely be run again after an interruption.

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

    /// Makes the server on the new host a voter, in place of `old` if that is given.
    pub(super) async fn run(&self, dir: &Path, shape: Shape, old: Option<u64>) -> Result {
        if shape.servers.is_some() || shape.port.is_some() || shape.insecure || shape.s3 {
            return Err(
                "a new server copies the settings of the existing servers: leave out --servers, \
                 --port, --insecure and --s3"
                    .to_owned(),
            );
        }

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

        // Check the cluster before anything is written: it needs a leader and servers that are
        // recent enough, and the token needs the role `admin`.
        let status = client.status().await.map_err(|it| it.to_string())?;
        if status.leader.is_none() {
            return Err(
                "the cluster has no leader, so its members cannot change: see `jangada doctor`"
                    .to_owned(),
            );
        }
        client.checkup().await.map_err(|it| it.to_string())?;
        if let Err(error) = client.tokens().await
            && error.code() == "forbidden"
        {
            return Err(error.to_string());
        }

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
        Procedure::new(&client, PROCEDURE).begin().await;
        self.wait_for_vote(&client, &new, old).await?;

        // Point clients at the new server, and retire the directories of servers that have left.
        let announced = read_urls(&dir.join(CLIENT).join(ENDPOINTS))?;
        let has_left = |machine: &&Machine| {
            let is_replaced = Some(machine.id.0) == old;
            let was_removed_earlier = machine.id != new.id
                && is_among(machine, &announced)
                && membership(&status, machine.id.0).is_none();
            is_replaced || was_removed_earlier
        };
        let former: Vec<_> = folders.iter().map(|it| &it.machine).filter(has_left).collect();
        update_endpoints(dir, &new, &former)?;
        // The first client may only know a server that has just been removed.
        let remaining = client_of(dir, token_file, None)?;
        // A repeated command finds the old server's directory already retired, and so does not
        // raise a dismissed finding again.
        if let Some(old) = old.filter(|old| former.iter().any(|it| it.id.0 == *old)) {
            warn_of(record_exposure(&remaining, old).await);
        }
        for machine in former {
            let from = dir.join(machine.folder());
            let to = retired(dir, machine.id.0);
            fs::rename(&from, &to).map_err(at(dir))?;
            let [from, to] = [&from, &to].map(|it| quote_path(it));
            say(format_args!(
                "moved {from} to {to}; a server that still runs from the old path will exit"
            ));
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

        // Finish the procedure, and warn of the problems that remain.
        Procedure::new(&remaining, PROCEDURE).finish().await;
        let findings = remaining.diagnose().await.unwrap_or_default();
        // These findings are expected just after a membership change.
        let expected = ["not_ready", "not_member", "changing", "secrets_exposed"];
        warn_of(findings.into_iter().filter(|it| !expected.contains(&it.code)));
        Ok(())
    }

    /// Returns the new server. Writes its directory, unless an earlier run has done so.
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
        let base = template.machine.base_port();
        let numbered = |id: u64| Machine::parse(&self.host, id as u16, base);

        // A replacement is still due while the old server is a voter or is joining.
        let old_is_due = old.is_some_and(|old| {
            matches!(membership(status, old), Some(Membership::Voter | Membership::Joining))
        });
        if old_is_due {
            Client::check_replacement(status, old).map_err(|it| it.to_string())?;
        }

        // Resume an interrupted run if it has left a directory for this host.
        let announced = read_urls(&dir.join(CLIENT).join(ENDPOINTS))?;
        let is_of_earlier_run = |it: &&Template| {
            let id = it.machine.id;
            // An earlier run is complete once its server is in the clients' endpoints. That server
            // may have died or left since.
            let is_over = is_among(&it.machine, &announced)
                && !status.members.iter().any(|member| member.id == id.0 && member.connected);
            let is_founder = jangada_text::list(&it.founders()).any(|it| it.parse() == Ok(id.0));
            !is_founder
                && !is_over
                && Some(id.0) != old
                && self.id.is_none_or(|wanted| wanted == id)
                && numbered(id.0).as_ref() == Ok(&it.machine)
        };
        let earlier = folders.iter().rfind(is_of_earlier_run).map(|it| it.machine.id.0);
        let is_used = |id: &u64| {
            membership(status, *id).is_some()
                || dir.join(id.to_string()).exists()
                || retired(dir, *id).exists()
        };
        if let Some(id) = earlier {
            // A replacement can be resumed in two states: the new server is not a member yet and
            // the old one is still due, or the new server is a member and the old one is no longer
            // due.
            let is_member = membership(status, id).is_some();
            if old.is_none_or(|old| is_member != old_is_due && is_used(&old)) {
                return numbered(id);
            }
        }
        if let Some(old) = old
            && !old_is_due
        {
            return Err(format!(
                "S{old} is not a voter, so it cannot be replaced; see `jangada member list`"
            ));
        }

        // Otherwise choose an ID that no server has had. The default follows the highest used ID.
        let next = (1..=ServerId::MAX_NUMBER).rfind(is_used).unwrap_or(0) + 1;
        let new = numbered(self.id.map_or(next, |id| id.0))?;
        if is_used(&new.id.0) || new.id.0 > ServerId::MAX_NUMBER {
            return Err(format!(
                "the server ID {} is not free, or is too large: use --id to choose an ID that no \
                 server has had",
                new.id.0
            ));
        }

        self.check_place(&new, status, old)?;
        let peers =
            status.members.iter().filter_map(|it| Some(format!("{}={}", it.id, it.peer.as_ref()?)));
        template.write_sibling(dir, &new, joined(peers, ","))?;
        Ok(new)
    }

    /// Refuses a host that cannot be resolved or reached, or that already has a server. An explicit
    /// port means that the operator intends to share the host.
    fn check_place(&self, new: &Machine, status: &Status, old: Option<u64>) -> Result {
        let host = &new.host;
        let has_port = self.host.ends_with(&format!(":{}", new.http));
        (host.as_str(), 0).to_socket_addrs().map_err(|error| {
            format!("cannot resolve the host `{host}`: {error}; check its spelling and DNS")
        })?;

        let is_loopback = |host: &str| {
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
        };
        let mut peers = status.members.iter().filter_map(|it| it.peer.as_deref());
        if is_loopback(host) && !peers.any(|peer| is_loopback(host_of(peer))) {
            return Err(format!(
                "the other servers cannot reach the loopback address `{host}`: use the name or \
                 address by which they reach the new host"
            ));
        }

        // A server that is being replaced may share its host with the new one, and its addresses
        // too once it is disconnected.
        for member in status.members.iter().filter(|it| Some(it.id) != old || it.connected) {
            let mut addresses = member.http.iter().chain(&member.peer);
            let may_share = has_port || Some(member.id) == old;
            if addresses
                .any(|it| new.addresses().contains(it) || (!may_share && host_of(it) == host))
            {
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
        let mut said = String::new();
        loop {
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
            if reason != said {
                say(format_args!("waiting: {reason}"));
                said = reason;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns a client that is configured from the files in `dir`. If they list only one endpoint, the
/// client also gets that of the `newest` server, which may become the only member.
pub(in crate::cli) fn client_of(
    dir: &Path,
    token_file: Option<&Path>,
    newest: Option<&Machine>,
) -> Result<Client> {
    let existing = |name| Some(dir.join(CLIENT).join(name)).filter(|path| path.is_file());
    let endpoints = existing(ENDPOINTS).ok_or_else(|| {
        format!(
            "{} was not written by `jangada cluster create`: pass that command's directory with \
             --dir. {BY_HAND}",
            dir.display()
        )
    })?;

    let mut urls = read_urls(&endpoints)?;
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

    let token =
        read_token(token_file.map(Path::to_owned).or_else(|| existing("admin.token")).as_deref())
            .map_err(|it| it.to_string())?;
    Client::new(Options { endpoints, authority: existing(CA), token, ..Options::default() })
        .map_err(|it| it.to_string())
}

fn membership(status: &Status, id: u64) -> Option<Membership> {
    status.members.iter().find(|member| member.id == id).map(|member| member.membership)
}

/// Whether one of the `urls` is the server's HTTP address.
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
        urls.retain(|url| former.iter().chain([&new]).all(|machine| *url != url_of(machine)));
        urls.push(url_of(new));
        replace(&path, &(urls.join(",") + "\n"))?;
    }
    Ok(())
}

fn scheme_of(urls: &[String]) -> &'static str {
    if urls.iter().any(|url| url.starts_with("https:")) { "https" } else { "http" }
}
