//! `jangada status` shows the servers of a running cluster, and their problems.
//!
//! The command asks every endpoint for its status, its feature level and its *checkup*, which is a
//! server's diagnostic report. It prints one row for each server, and fails if the statuses reveal
//! a problem, such as an unreachable member, a full disk or the lack of a leader.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use jangada::actors::Consistency;
use jangada::client::{Client, Error, Member};
use jangada::files::{ByteSize, FeatureLevel, escape_control};
use jangada_client::internal::api::{ArchiveStatus, Checkup, ClusterLevel, DATA_MISSING};
use jangada_client::internal::prelude::*;
use serde_json::{Value, json};

use super::failure::{Failure, UNAVAILABLE, code_of};
use super::{ClientCommand, Screen, buckets, print_error, print_result};

/// The uptime after which a restarted server should have reconnected to its peers. One connection
/// attempt takes up to 3 s.
const SETTLING_SECONDS: u64 = 10;

#[derive(Args)]
pub(crate) struct Status {}

/// What the servers report besides their status.
struct Details {
    /// A server's warning that the cluster has started empty, and serves no files until a restore
    /// begins.
    missing_data: Option<String>,
    has_archive: bool,
    /// The status of the archive, as the leader reports it, and the time on the leader's clock in
    /// milliseconds.
    archive: Option<(ArchiveStatus, i64)>,
    /// The free disk space of each server, by server ID.
    free_bytes: BTreeMap<u64, u64>,
    /// A description of the public access of each bucket that has any, by bucket name.
    public: Result<BTreeMap<String, String>, Error>,
}

/// The output of the command, which is built one endpoint at a time.
#[derive(Default)]
struct Overview {
    rows: Vec<Vec<String>>,
    /// The same information as `rows`, for JSON output.
    entries: Vec<Value>,
    /// Whether some server runs a custom state machine.
    has_machines: bool,
    /// The members that were asked and did not respond.
    unresponsive: BTreeSet<u64>,
    /// The exit code for the first endpoint that has failed.
    first_error_code: Option<u8>,
}

impl ClientCommand for Status {
    /// Shows the status of every server that answers, and lists the members that do not answer.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let (statuses, levels, checkups) =
            tokio::join!(client.statuses(), client.levels(), client.checkups());
        let answers: Vec<_> =
            statuses.iter().filter_map(|(_, status)| status.as_ref().ok()).collect();
        let levels: Vec<_> = levels.into_iter().map(|(_, level)| level.ok()).collect();
        let checkups: Vec<_> = checkups.into_iter().filter_map(|(_, it)| it.ok()).collect();
        let has_leader = answers.iter().any(|it| it.leader.is_some());
        let details = Details::gather(client, &checkups, &levels, has_leader).await;
        let current = current_members(&answers);

        // An error is always reported for an endpoint that the user has named. The default
        // endpoints are only guesses: one may have no server, or belong to another program. So the
        // error of a default endpoint is reported in only two cases:
        //
        // - The endpoint is the address of a member.
        // - The endpoint refuses the token, and no other endpoint has answered.
        let is_worth_reporting = |address: &str, error: &Error| {
            let mut members = answers.iter().flat_map(|it| &it.members);
            let refuses_token = matches!(error.code(), "unauthorized" | "forbidden");
            !screen.uses_default_endpoints()
                || members.any(|member| is_at(member, address))
                || (refuses_token && answers.is_empty())
        };
        let mut overview = Overview::default();
        for ((endpoint, status), level) in statuses.iter().zip(levels) {
            let address = endpoint.to_string();
            match status {
                Ok(status) => overview.add_server(address, status, level, current, &details),
                Err(error) if is_worth_reporting(&address, error) => {
                    screen.say(format!("{address}: {error}"));
                    overview.add_failure(address, error, current);
                }
                Err(_) => {}
            }
        }

        // Add a row for each member that is not among the endpoints, for example because it joined
        // later. Its address is shown without a scheme, since only a request would reveal whether
        // it uses HTTPS.
        for member in current {
            if answers.iter().any(|status| status.id == member.id) {
                continue;
            }
            let was_asked =
                statuses.iter().any(|(endpoint, _)| is_at(member, &endpoint.to_string()));
            if !was_asked && let Some(address) = member.http.clone() {
                let row = row_without_status(format!("S{}", member.id), "not asked", address);
                overview.rows.push(row);
            }
        }
        overview.print(screen, &details)?;

        if answers.is_empty() {
            if screen.uses_default_endpoints() && overview.first_error_code.is_none() {
                screen.say(
                    "jangada: no server responds at http://127.0.0.1:3001 to 3005, the default \
                     endpoints: start a cluster with `jangada cluster up`, or set --endpoints or \
                     JANGADA_ENDPOINTS",
                );
            }
            return Err(Failure::AlreadyReported(overview.first_error_code.unwrap_or(UNAVAILABLE)));
        }

        // The cluster's problems decide the exit code. Missing data is only a warning: a recovery
        // script waits for `status` to succeed before it restores the data, and would otherwise
        // wait forever.
        if let Some(warning) = &details.missing_data {
            print_error(&format!("jangada: warning: {warning}"));
        }
        let troubles = troubles(&answers, current, &overview.unresponsive);
        for trouble in &troubles {
            screen.say(trouble);
        }
        if troubles.is_empty() { Ok(()) } else { Err(Failure::AlreadyReported(UNAVAILABLE)) }
    }
}

impl Details {
    /// Takes the details from the checkups (the servers' diagnostic reports), and asks the cluster
    /// for the rest.
    async fn gather(
        client: &Client,
        checkups: &[Checkup],
        levels: &[Option<ClusterLevel>],
        has_leader: bool,
    ) -> Self {
        let mut warnings = checkups.iter().flat_map(|it| &it.warnings);
        let missing_data = warnings.find(|it| it.starts_with(DATA_MISSING)).cloned();
        let free_bytes =
            checkups.iter().filter_map(|it| Some((it.status.id, it.disk.free_bytes?))).collect();

        // Only the leader reports the archive's status. If no endpoint has done so, ask the leader
        // directly, since it may not be among the endpoints.
        let mut settings = checkups.iter().filter_map(|it| it.shared_settings.get("archive"));
        let has_archive = settings.any(|it| it != "off");
        let mut leader = None;
        if has_archive && checkups.iter().all(|it| it.archive.is_none()) {
            leader = client.checkup_of_leader().await.unwrap_or_default();
        }
        // If several servers believe that they lead, trust the one with the highest term.
        let archivers = checkups.iter().chain(&leader).filter(|it| it.archive.is_some());
        let archiver = archivers.max_by_key(|it| it.status.term);
        let archive = archiver.and_then(|it| Some((it.archive.clone()?, it.clock_ms)));

        // Look up the public buckets. There are none to ask for if the cluster runs a custom state
        // machine, if its feature level is too low for bucket settings, or if its data is missing.
        // Without a leader, only a stale read can succeed.
        let supports_bucket_settings = levels
            .iter()
            .flatten()
            .any(|it| it.machine.is_none() && it.level >= FeatureLevel::BUCKET_SETTINGS.get());
        let consistency = if has_leader { Consistency::Linearizable } else { Consistency::Stale };
        let public = if supports_bucket_settings && missing_data.is_none() {
            buckets::public_buckets(client, consistency).await
        } else {
            Ok(BTreeMap::new())
        };

        Self { missing_data, has_archive, archive, free_bytes, public }
    }
}

impl Overview {
    /// Adds a server that has responded. `current` lists the cluster's current members.
    fn add_server(
        &mut self,
        address: String,
        status: &jangada::client::Status,
        level: Option<ClusterLevel>,
        current: &[Member],
        details: &Details,
    ) {
        let feature_level = level.as_ref().map(|it| it.level);
        let mut entry = json!({ "endpoint": address, "status": status, "level": feature_level });
        match &details.public {
            Ok(public) if public.is_empty() => {}
            Ok(public) => entry["public"] = json!(public),
            Err(error) => entry["public_error"] = error.to_string().into(),
        }

        // Feature levels do not apply to a custom state machine, so show its name.
        let mut level_or_machine = feature_level.map(|number| number.to_string());
        if let Some(name) = level.and_then(|it| it.machine) {
            level_or_machine = Some(name.escape_debug().to_string());
            entry["machine"] = name.into();
            self.has_machines = true;
        }

        let free = details.free_bytes.get(&status.id).copied();
        entry["free_bytes"] = free.into();
        if let Some((archive, _)) = &details.archive {
            entry["archive"] = json!(archive);
        }
        self.rows.push(status_row(status, current, level_or_machine, free, address));
        self.entries.push(entry);
    }

    /// Adds an endpoint that has refused the request, or has not responded.
    fn add_failure(&mut self, address: String, error: &Error, current: &[Member]) {
        let id = current.iter().find(|it| is_at(it, &address)).map(|it| it.id);
        let refuses = matches!(error, Error::Refused(_));
        if !refuses && let Some(id) = id {
            self.unresponsive.insert(id);
        }
        self.first_error_code.get_or_insert(code_of(error));

        let role = if refuses { "refuses" } else { "no answer" };
        let server = id.map_or_else(|| "-".to_owned(), |id| format!("S{id}"));
        self.entries.push(json!({ "endpoint": address, "error": error.to_string() }));
        self.rows.push(row_without_status(server, role, address));
    }

    /// Prints the JSON, or the table with the details below it.
    fn print(&self, screen: &Screen, details: &Details) -> Result<(), Failure> {
        if screen.is_json() {
            screen.print_json(&self.entries)?;
            return Ok(());
        }
        if self.rows.is_empty() {
            return Ok(());
        }

        let titles = ["SERVER", "ROLE", "TERM", "LEADER", "COMMITTED", "APPLIED", "SNAPSHOT"];
        let level_or_machine = if self.has_machines { "MACHINE" } else { "LEVEL" };
        let titles = [&titles[..], &[level_or_machine, "UP", "FREE", "ADDRESS"]].concat();
        screen.print_table(&titles, self.rows.clone())?;

        if let Some((archive, clock_ms)) = &details.archive {
            print_result(super::archive::status_line(archive, *clock_ms).as_bytes())?;
        } else if details.has_archive {
            print_result(b"archive: no leader keeps it; see `jangada doctor`\n")?;
        }

        match &details.public {
            Ok(public) => {
                for (bucket, what) in public {
                    let bucket = escape_control(bucket);
                    let what = escape_control(what);
                    print_result(format!("public in the bucket {bucket}: {what}\n").as_bytes())?;
                }
            }
            Err(error) => screen.say(format!("cannot determine which buckets are public: {error}")),
        }
        Ok(())
    }
}

/// Returns the members of the cluster, according to the most reliable answer.
///
/// A server that was removed while it was down still believes that it is a member, and knows no
/// leader. So the answer with the highest term wins. Within a term, a server that knows a leader is
/// preferred, and the leader itself most of all.
fn current_members<'a>(answers: &[&'a jangada::client::Status]) -> &'a [Member] {
    let latest =
        answers.iter().max_by_key(|it| (it.term, it.leader.is_some(), it.leader == Some(it.id)));
    latest.map_or(&[], |it| &it.members)
}

/// Returns whether `url` is the URL of the member's HTTP server, with any scheme.
fn is_at(member: &Member, url: &str) -> bool {
    member.http.as_ref().is_some_and(|http| url.ends_with(&format!("//{http}")))
}

/// Returns the table row of a server that has answered. `level_or_machine` is its feature level, or
/// the name of its custom state machine.
fn status_row(
    status: &jangada::client::Status,
    current: &[Member],
    level_or_machine: Option<String>,
    free: Option<u64>,
    address: String,
) -> Vec<String> {
    let leader = status.leader.map_or_else(|| "-".to_owned(), |it| format!("S{it}"));
    let numbers = [status.commit_index, status.last_applied, status.snapshot_index];
    let is_non_member = !current.is_empty() && current.iter().all(|member| member.id != status.id);
    let role = if is_non_member { "no member" } else { status.role.as_str() };

    let mut row = vec![format!("S{}", status.id), role.to_owned()];
    row.extend([status.term.to_string(), leader]);
    row.extend(numbers.map(|number| number.to_string()));
    row.push(level_or_machine.unwrap_or_else(|| "-".to_owned()));
    let free = free.map_or_else(|| "-".to_owned(), |free| ByteSize(free).to_string());
    row.extend([format!("{} s", status.uptime_seconds), free, address]);
    row
}

/// Returns the table row of a server that has not answered. The eight columns from TERM to FREE are
/// dashes.
fn row_without_status(server: String, role: &str, address: String) -> Vec<String> {
    let mut row = vec![server, role.to_owned()];
    row.extend(std::iter::repeat_n("-".to_owned(), 8));
    row.push(address);
    row
}

/// Lists the problems of the cluster, as far as the servers that answered know them. `unresponsive`
/// are the members that were asked and did not answer.
fn troubles(
    answers: &[&jangada::client::Status],
    current: &[Member],
    unresponsive: &BTreeSet<u64>,
) -> Vec<String> {
    let mut troubles = Vec::new();

    // Report the servers that refuse to connect to each other. Usually both servers of a pair
    // report the same refusal, so list it only once.
    let mut reported_pairs = BTreeSet::new();
    for status in answers {
        for member in &status.members {
            let Some(why) = &member.refusal else { continue };
            let reporter = status.id;
            let peer = member.id;
            let is_new_pair = reported_pairs.insert((reporter.min(peer), reporter.max(peer)));
            if is_new_pair {
                troubles.push(format!("S{reporter} has no connection to S{peer}: {why}"));
            }
        }
    }

    for status in answers.iter().filter(|status| status.disk_full) {
        let id = status.id;
        troubles.push(format!("the disk of S{id} is full: delete files, or enlarge it"));
    }

    troubles.extend(
        current.iter().filter_map(|member| reachability_trouble(member.id, answers, unresponsive)),
    );

    if answers.iter().all(|it| it.leader.is_none()) {
        troubles.push("there is no leader".to_owned());
    }
    troubles
}

/// Describes the problem if the other servers or this client cannot reach the member `id`.
fn reachability_trouble(
    id: u64,
    answers: &[&jangada::client::Status],
    unresponsive: &BTreeSet<u64>,
) -> Option<String> {
    // `refusal` is set if the member runs, but one of the two servers refuses the other. `troubles`
    // reports that already, so count the member as reached here.
    let reaches = |status: &jangada::client::Status, id: u64| {
        let mut members = status.members.iter();
        members.any(|member| member.id == id && (member.connected || member.refusal.is_some()))
    };
    // A server that has just started may have no connections yet, which is no sign of a problem.
    let had_time_to_connect =
        |status: &&jangada::client::Status| status.uptime_seconds >= SETTLING_SECONDS;

    // Separate the member's own answer from those of the other servers. Every server reports
    // that it reaches itself, so only the other answers count for `is_reached`.
    let (own, others): (Vec<&_>, Vec<&_>) =
        answers.iter().copied().partition(|status| status.id == id);
    let is_reached = others.iter().any(|status| reaches(status, id));
    if own.is_empty() && !is_reached {
        Some(format!("S{id} is down, or cut off from all servers that respond"))
    } else if unresponsive.contains(&id) {
        // The server may have begun to hang a moment ago, so that its peers have not noticed
        // yet.
        Some(format!("S{id} does not respond to this client, although other servers reach it"))
    } else if !is_reached
        && own.iter().any(had_time_to_connect)
        && others.iter().any(had_time_to_connect)
    {
        Some(format!("S{id} responds, but is cut off from all other servers that respond"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use jangada::client::Membership;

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
