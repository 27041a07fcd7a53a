//! The commands that administer a running cluster: `jangada status` shows its servers and their
//! problems, `member` changes the membership, `transfer` moves the leadership, and `snapshot` makes
//! the servers take snapshots.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use jangada::actors::Consistency;
use jangada::client::{ChangeMembers, Client, Error, Member, Membership, NewMember};
use jangada::files::{ByteSize, FeatureLevel, escape_control};
use jangada_client::internal::api::{Checkup, DATA_MISSING};
use jangada_client::internal::prelude::*;
use jangada_client::internal::record_exposure;
use serde_json::json;

use super::failure::{Failure, UNAVAILABLE, code_of};
use super::{ClientCommand, Screen, buckets, options, print_error, print_result};
use crate::cli::bootstrap::server_number;

#[derive(Args)]
pub(crate) struct Status {}

#[derive(Args)]
pub(crate) struct List {}

/// A condition of a change of members.
#[derive(Args)]
struct Expected {
    /// Make the change only if the latest membership configuration has this log index, as shown by
    /// `member list`
    #[arg(long = "if", value_name = "INDEX")]
    expected: Option<u64>,
}

#[derive(Args)]
pub(crate) struct Add {
    /// The server's ID
    #[arg(value_name = "N", value_parser = server_number)]
    id: u64,
    /// Add it as a learner, which receives the log and never votes
    #[arg(long)]
    learner: bool,
    #[command(flatten)]
    condition: Expected,
}

#[derive(Args)]
pub(crate) struct Remove {
    /// The server's ID
    #[arg(value_name = "N", value_parser = server_number)]
    id: u64,
    #[command(flatten)]
    condition: Expected,
}

#[derive(Args)]
pub(crate) struct Set {
    /// The IDs of the voters
    #[arg(required = true, value_name = "N,...")]
    #[arg(value_parser = |text: &str| options::List::parse(text, server_number))]
    voters: Vec<options::List<u64>>,
    #[command(flatten)]
    condition: Expected,
}

#[derive(Args)]
pub(crate) struct Transfer {
    /// The new leader [default: the best candidate]
    #[arg(value_name = "N", value_parser = server_number)]
    to: Option<u64>,
}

#[derive(Args)]
pub(crate) struct Snapshot {}

/// After this time, a server that was restarted is connected to the others again: an attempt takes
/// up to 3 s.
const SETTLING_SECONDS: u64 = 10;

impl ClientCommand for Status {
    /// Shows the status of every server that answers, and lists those that should but do not.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let (all, levels, checkups) =
            tokio::join!(client.statuses(), client.levels(), client.checkups());

        // Take the warnings, the archive's status and the free space from the checkups. If no
        // endpoint reports the archive, ask the leader, which may not be among them.
        let checkups = checkups.iter().filter_map(|(_, checkup)| checkup.as_ref().ok());
        let mut warnings = checkups.clone().flat_map(|it| &it.warnings);
        let missing_data = warnings.find(|it| it.starts_with(DATA_MISSING));
        let has_archive =
            |it: &Checkup| it.shared_settings.get("archive").is_some_and(|it| it != "off");
        let has_archive = checkups.clone().any(has_archive);
        let leader = if has_archive && checkups.clone().all(|it| it.archive.is_none()) {
            client.checkup_of_leader().await.unwrap_or_default()
        } else {
            None
        };
        let archive = checkups
            .clone()
            .chain(&leader)
            .filter_map(|it| Some((it, it.archive.as_ref()?)))
            .max_by_key(|(it, _)| it.status.term);
        let free: BTreeMap<_, _> =
            checkups.filter_map(|it| Some((it.status.id, it.disk.free_bytes?))).collect();

        let answers: Vec<_> = all.iter().filter_map(|(_, status)| status.as_ref().ok()).collect();
        let known = |address: &str| {
            answers.iter().flat_map(|it| &it.members).any(|member| is_at(member, address))
        };
        // A default endpoint may have no server, or belong to another program.
        let is_worth_reporting = |address: &str, error: &Error| {
            let refuses_token = matches!(error.code(), "unauthorized" | "forbidden");
            !screen.uses_default_endpoints()
                || known(address)
                || refuses_token && answers.is_empty()
        };

        // A server that was removed while it was down still believes it is a member, and knows no
        // leader. So prefer the configuration of the latest term, with a leader, from the leader
        // itself.
        let latest = answers
            .iter()
            .max_by_key(|it| (it.term, it.leader.is_some(), it.leader == Some(it.id)));
        let current = latest.map_or(&[][..], |it| it.members.as_slice());

        let mut rows = Vec::new();
        let mut entries = Vec::new();
        let mut failed = None;
        let mut silent: BTreeSet<u64> = BTreeSet::new();
        let mut has_machines = false;

        // Look up the public buckets. Without a leader, only a stale read can succeed.
        let has_settings = levels
            .iter()
            .filter_map(|(_, level)| level.as_ref().ok())
            .any(|it| it.machine.is_none() && it.level >= FeatureLevel::BUCKET_SETTINGS.get());
        let is_led = answers.iter().any(|it| it.leader.is_some());
        let consistency = if is_led { Consistency::Linearizable } else { Consistency::Stale };
        let public = if has_settings && missing_data.is_none() {
            buckets::public_buckets(client, consistency).await
        } else {
            Ok(BTreeMap::new())
        };

        // Build a table row and a JSON entry for each endpoint.
        for ((endpoint, status), (_, level)) in all.iter().zip(levels) {
            let address = endpoint.to_string();
            let (level, machine) = level.ok().map(|it| (it.level, it.machine)).unzip();
            match status {
                Ok(status) => {
                    let mut entry =
                        json!({ "endpoint": address, "status": status, "level": level });
                    match &public {
                        Ok(public) if public.is_empty() => {}
                        Ok(public) => entry["public"] = json!(public),
                        Err(error) => entry["public_error"] = error.to_string().into(),
                    }
                    // Feature levels do not apply to a custom state machine, so show its name.
                    let mut runs = level.map(|level| level.to_string());
                    if let Some(name) = machine.flatten() {
                        runs = Some(name.escape_debug().to_string());
                        entry["machine"] = name.into();
                        has_machines = true;
                    }
                    let free = free.get(&status.id).copied();
                    entry["free_bytes"] = free.into();
                    if let Some((_, archive)) = archive {
                        entry["archive"] = json!(archive);
                    }
                    rows.push(status_row(status, current, runs, free, address));
                    entries.push(entry);
                }
                Err(error) if is_worth_reporting(&address, error) => {
                    let id = current.iter().find(|it| is_at(it, &address)).map(|it| it.id);
                    let refuses = matches!(error, Error::Refused(_));
                    silent.extend(id.filter(|_| !refuses));
                    let role = if refuses { "refuses" } else { "no answer" };
                    let server = id.map_or_else(|| "-".to_owned(), |id| format!("S{id}"));
                    rows.push(row_without_status(server, role, address.clone()));
                    screen.say(format!("{address}: {error}"));
                    entries.push(json!({ "endpoint": address, "error": error.to_string() }));
                    failed.get_or_insert(code_of(error));
                }
                Err(_) => {}
            }
        }

        // Members that were added later may be missing from the endpoints. Only a request
        // would show whether they speak HTTPS, so their addresses have no scheme.
        for member in current.iter().filter(|it| answers.iter().all(|status| status.id != it.id)) {
            let was_asked = all.iter().any(|(endpoint, _)| is_at(member, &endpoint.to_string()));
            if let Some(address) = member.http.clone().filter(|_| !was_asked) {
                rows.push(row_without_status(format!("S{}", member.id), "not asked", address));
            }
        }

        if screen.is_json() {
            screen.print_json(&entries)?;
        } else if !rows.is_empty() {
            let titles = ["SERVER", "ROLE", "TERM", "LEADER", "COMMITTED", "APPLIED", "SNAPSHOT"];
            let runs = if has_machines { "MACHINE" } else { "LEVEL" };
            let titles = [&titles[..], &[runs, "UP", "FREE", "ADDRESS"]].concat();
            screen.print_table(&titles, rows)?;
            if let Some((leader, archive)) = archive {
                print_result(super::archive::status_line(archive, leader.clock_ms).as_bytes())?;
            } else if has_archive {
                print_result(b"archive: no leader keeps it; see `jangada doctor`\n")?;
            }
            let public = public.inspect_err(|error| {
                screen.say(format!("cannot determine which buckets are public: {error}"));
            });
            for (bucket, what) in public.unwrap_or_default() {
                print_result(
                    format!(
                        "public in the bucket {}: {}\n",
                        escape_control(&bucket),
                        escape_control(&what)
                    )
                    .as_bytes(),
                )?;
            }
        }

        // If any server has responded, the cluster's problems decide the exit code.
        if !answers.is_empty() {
            // Missing data is only a warning, because a script that restores the data first waits
            // for `status` to succeed.
            if let Some(warning) = missing_data {
                print_error(&format!("jangada: warning: {warning}"));
            }
            let troubles = troubles(&answers, current, &silent);
            for trouble in &troubles {
                screen.say(trouble);
            }
            return if troubles.is_empty() {
                Ok(())
            } else {
                Err(Failure::AlreadyReported(UNAVAILABLE))
            };
        }

        if screen.uses_default_endpoints() && failed.is_none() {
            screen.say(
                "jangada: no server responds at http://127.0.0.1:3001 to 3005, the default \
                 endpoints: start a cluster with `jangada cluster up`, or set --endpoints or \
                 JANGADA_ENDPOINTS",
            );
        }
        Err(Failure::AlreadyReported(failed.unwrap_or(UNAVAILABLE)))
    }
}

/// Whether this is the URL of the member's HTTP server.
fn is_at(member: &Member, url: &str) -> bool {
    member.http.as_ref().is_some_and(|http| url.ends_with(&format!("//{http}")))
}

/// The table row of a server that answers. It `runs` this machine, or files at this level.
fn status_row(
    status: &jangada::client::Status,
    current: &[Member],
    runs: Option<String>,
    free: Option<u64>,
    address: String,
) -> Vec<String> {
    let leader = status.leader.map_or_else(|| "-".to_owned(), |it| format!("S{it}"));
    let numbers = [status.commit_index, status.last_applied, status.snapshot_index];
    let gone = !current.is_empty() && current.iter().all(|member| member.id != status.id);
    let role = if gone { "no member" } else { status.role.as_str() };
    let mut row = vec![format!("S{}", status.id), role.to_owned()];
    row.extend([status.term.to_string(), leader]);
    row.extend(numbers.map(|number| number.to_string()));
    row.push(runs.unwrap_or_else(|| "-".to_owned()));
    let free = free.map_or_else(|| "-".to_owned(), |free| ByteSize(free).to_string());
    row.extend([format!("{} s", status.uptime_seconds), free, address]);
    row
}

/// The table row of a server that has not answered.
fn row_without_status(server: String, role: &str, address: String) -> Vec<String> {
    let mut row = vec![server, role.to_owned()];
    row.extend(std::iter::repeat_n("-".to_owned(), 8));
    row.push(address);
    row
}

/// Lists the problems of the cluster, as far as the servers that answered know them. `silent` are
/// the members that were asked and did not answer.
fn troubles(
    answers: &[&jangada::client::Status],
    current: &[Member],
    silent: &BTreeSet<u64>,
) -> Vec<String> {
    let mut troubles = Vec::new();

    // Usually both servers of a pair report the same refusal: print it once.
    let mut pairs = BTreeSet::new();
    for status in answers {
        for member in &status.members {
            let one = status.id;
            let other = member.id;
            if let Some(why) = &member.refusal
                && pairs.insert((one.min(other), one.max(other)))
            {
                troubles.push(format!("S{one} has no connection to S{other}: {why}"));
            }
        }
    }

    for status in answers.iter().filter(|status| status.disk_full) {
        let id = status.id;
        troubles.push(format!("the disk of S{id} is full: delete files, or enlarge it"));
    }

    // Find the members that are unreachable. A refused connection counts as contact, since it was
    // reported above.
    let reaches = |status: &jangada::client::Status, id: u64| {
        let mut members = status.members.iter();
        members.any(|member| member.id == id && (member.connected || member.refusal.is_some()))
    };
    let is_settled = |status: &&jangada::client::Status| status.uptime_seconds >= SETTLING_SECONDS;
    for id in current.iter().map(|member| member.id) {
        // Every server is connected to itself, which says nothing about the others.
        let (own, others): (Vec<&_>, Vec<&_>) =
            answers.iter().copied().partition(|status| status.id == id);
        let is_reached = others.iter().any(|status| reaches(status, id));
        if own.is_empty() && !is_reached {
            troubles.push(format!("S{id} is down, or cut off from all servers that respond"));
        } else if silent.contains(&id) {
            // The server may have begun to hang a moment ago.
            troubles.push(format!(
                "S{id} does not respond to this client, although other servers reach it"
            ));
        } else if !is_reached && own.iter().any(is_settled) && others.iter().any(is_settled) {
            troubles.push(format!(
                "S{id} responds, but is cut off from all other servers that respond"
            ));
        }
    }

    if answers.iter().all(|it| it.leader.is_none()) {
        troubles.push("there is no leader".to_owned());
    }
    troubles
}

impl ClientCommand for List {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let status = client.status().await?;
        if screen.is_json() {
            let index = status.configuration_index;
            screen.print_json(&json!({ "configuration": index, "members": status.members }))?;
            return Ok(());
        }
        let titles = ["SERVER", "MEMBERSHIP", "HAS", "ALIVE", "ROUND TRIP", "HTTP", "PEER"];
        let rows =
            status.members.iter().map(|member| row(member, status.id, status.last_log_index));
        screen.print_table(&titles, rows.collect())?;
        let source = status.id;
        let index = status.configuration_index;
        screen.say(if status.leader == Some(source) {
            format!("this is the configuration of log index {index}")
        } else {
            format!(
                "this list comes from S{source}, which is not the leader: a configuration later \
                 than index {index} may exist"
            )
        });
        Ok(())
    }
}

/// The table row of a member, as the server `source` reports it.
fn row(member: &Member, source: u64, last: u64) -> Vec<String> {
    let or = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let membership = match member.membership {
        Membership::Voter => "voter",
        Membership::Joining => "joining",
        Membership::Leaving => "leaving",
        Membership::Learner => "learner",
    };
    let own = member.id == source;
    let progress = member.progress.as_ref();
    let has = if own { Some(last) } else { progress.map(|progress| progress.match_index) };
    let alive = if own { Some(true) } else { progress.map(|progress| progress.alive) };
    let round_trip = member.round_trip_micros.filter(|_| member.connected);
    vec![
        format!("S{}", member.id),
        membership.to_owned(),
        or(has.map(|index| index.to_string())),
        or(alive.map(|alive| if alive { "yes" } else { "no" }.to_owned())),
        or(round_trip.map(|it| format!("{:.1} ms", it as f64 / 1000.0))),
        or(member.http.clone()),
        or(member.peer.clone()),
    ]
}

impl Expected {
    /// Requests a change of members under this condition.
    async fn change(
        &self,
        client: &Client,
        screen: &Screen,
        change: ChangeMembers,
        what: String,
    ) -> Result<(), Failure> {
        let change = ChangeMembers { expected: self.expected, ..change };
        client.change_members(&change).await?;
        let mut message = format!("started: {what}; `jangada member list` shows the progress");
        if change.add.is_some() || change.voters.is_some() {
            message += ". A new server must be running and caught up before it can vote";
        }
        screen.show(&change, message)?;
        Ok(())
    }
}

impl ClientCommand for Add {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let id = self.id;
        let learner = self.learner;
        let change = ChangeMembers { add: Some(NewMember { id, learner }), ..Default::default() };
        let what = if learner { "becomes a learner" } else { "becomes a voter" };
        self.condition.change(client, screen, change, format!("S{id} {what}")).await
    }
}

impl ClientCommand for Remove {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let change = ChangeMembers { remove: Some(self.id), ..Default::default() };
        self.condition.change(client, screen, change, format!("S{} is removed", self.id)).await?;
        warn_of_exposure(client, self.id).await;
        Ok(())
    }
}

impl ClientCommand for Set {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let voters = options::List::join(&self.voters);
        let change = ChangeMembers { voters: Some(voters.clone()), ..Default::default() };
        let before = match client.status().await {
            // A token may change the members without the right to read.
            Err(error) if error.code() == "forbidden" => Vec::new(),
            status => status?.members,
        };
        let names: Vec<_> = voters.iter().map(|id| format!("S{id}")).collect();
        let what = format!("the voters become {}", names.join(", "));
        self.condition.change(client, screen, change, what).await?;
        for member in before {
            if member.membership == Membership::Voter && !voters.contains(&member.id) {
                warn_of_exposure(client, member.id).await;
            }
        }
        Ok(())
    }
}

async fn warn_of_exposure(client: &Client, removed: u64) {
    if let Some(finding) = record_exposure(client, removed).await {
        print_error(&format!("jangada: warning: {}; {}", finding.problem, finding.remedy));
    }
}

impl ClientCommand for Transfer {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        client.transfer(self.to).await?;
        let to = self.to.map_or_else(|| "another server".to_owned(), |to| format!("S{to}"));
        let message = format!("started: the leadership is transferred to {to}");
        screen.show(&json!({ "to": self.to }), message)?;
        Ok(())
    }
}

impl ClientCommand for Snapshot {
    /// Makes all reachable servers take a snapshot.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let mut failed = None;
        let mut taken = 0;
        for (endpoint, result) in client.snapshots().await {
            match result {
                Ok(()) => {
                    taken += 1;
                    let summary = json!({ "endpoint": endpoint.to_string() });
                    screen.show(&summary, format!("{endpoint} takes a snapshot"))?;
                }
                Err(Error::Unavailable(_)) if screen.uses_default_endpoints() => {}
                Err(error) => {
                    print_error(&format!("jangada: {endpoint}: {error}"));
                    failed.get_or_insert(code_of(&error));
                }
            }
        }
        match failed {
            Some(code) => Err(Failure::AlreadyReported(code)),
            None if taken == 0 => Err(Error::Unavailable(
                "no server responds at http://127.0.0.1:3001 to 3005, the default endpoints: \
                 start a cluster with `jangada cluster up`, or set --endpoints or \
                 JANGADA_ENDPOINTS"
                    .to_owned(),
            )
            .into()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, connected: bool) -> Member {
        Member {
            id,
            membership: Membership::Voter,
            priority: 1,
            http: Some("db:3001".to_owned()),
            peer: None,
            connected,
            refusal: None,
            round_trip_micros: None,
            progress: None,
        }
    }

    #[test]
    fn a_member_is_not_at_an_address_that_only_ends_like_its_own() {
        let member = member(1, true);
        assert!(is_at(&member, "http://db:3001"));
        assert!(!is_at(&member, "http://old-db:3001"));
    }

    /// S3 answers its clients, but has no connection to S1 and S2.
    #[test]
    fn a_member_that_no_other_reaches_is_reported_except_after_a_restart() {
        let status = |id: u64, uptime_seconds| jangada::client::Status {
            id,
            leader: Some(1),
            members: (1..=3).map(|other| member(other, (id == 3) == (other == 3))).collect(),
            uptime_seconds,
            ..Default::default()
        };
        let found = |[first, second, third]: [u64; 3]| {
            let answers = [status(1, first), status(2, second), status(3, third)];
            troubles(&answers.each_ref(), &answers[0].members, &BTreeSet::new())
        };
        assert_eq!(
            found([60; 3]),
            ["S3 responds, but is cut off from all other servers that respond"]
        );
        assert!(found([60, 60, 1]).is_empty());
        assert!(found([1, 1, 60]).is_empty());
    }
}
