//! The rules by which `jangada doctor` finds problems in what the servers report.
//!
//! Each server sends a `Checkup`, which is its health report. Each `of_*` function examines one
//! aspect of those reports, and returns a `Finding` for each problem, with a remedy. The constants
//! are the thresholds beyond which a value counts as a problem.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jangada_files::{Bucket, ByteSize};

use super::{Finding, Report};
use crate::api::{
    ArchiveStatus, Checkup, CorruptedFiles, DiskHealth, Member, Membership, RecentIncidents,
    Status, StoreLimits,
};
use crate::error::Error;
use crate::members::{Roster, host_of};

const MAX_CLOCK_OFFSET_MS: i64 = 2000;
pub(super) const MIN_CERTIFICATE_DAYS: i64 = 30;
pub(super) const MIN_FREE_BYTES: u64 = 512 << 20;
const MIN_HOURS_UNTIL_FULL: u64 = 4 * 24;
/// The highest acceptable mean duration of an fsync.
const MAX_SYNC_MS: u64 = 100;
pub(super) const MAX_LAG_ENTRIES: u64 = 100_000;
pub(super) const MAX_ELECTIONS_PER_HOUR: u64 = 10;
const MAX_S3_ERROR_PERCENT: u64 = 5;
/// A missing connection is reported only if both servers have run for this long. A server that has
/// just started may not have all of its connections yet.
const STARTUP_GRACE_SECONDS: u64 = 10;

/// Returns the finding for a member that has sent no checkup. `error` is why the request failed, or
/// `None` if the client had no address at which to ask the member.
pub(super) fn silence(member: &Member, error: Option<Error>, has_leader: bool) -> Finding {
    // `member` comes from another server's status. If that server is `connected` to the member,
    // then the member is running. If one of the two refuses the other, `refusal` has the reason.
    let &Member { id, connected, ref refusal, .. } = member;
    let (code, problem, remedy) = match (error, refusal) {
        (Some(error), _) if matches!(error.code(), "unauthorized" | "forbidden") => (
            "token_refused",
            format!("S{id} refuses this token, although other servers accept it"),
            "give all servers the same token file, or use `jangada token create`".to_owned(),
        ),
        (Some(error), _) if error.code() == "no_such_route" => (
            "old_version",
            format!("S{id} runs a version that is too old for `jangada doctor` to examine"),
            "upgrade the server".to_owned(),
        ),
        (Some(error), _) if connected => (
            "unreachable",
            format!("S{id} is running, but this client gets no response from it: {error}"),
            "check its settings `http` and `advertise-http`, its certificate, and firewalls"
                .to_owned(),
        ),
        (None, _) if connected => (
            "unreachable",
            format!("S{id} is running, but cannot be examined through a proxy"),
            "list the address of each server in --endpoints".to_owned(),
        ),
        (_, why) => (
            "down",
            format!("S{id} is down or cut off{}", reason(why.as_deref())),
            if has_leader {
                format!(
                    "start it, or check its network. If its host is permanently lost, run \
                     `jangada cluster replace {id} HOST --dir DIR`"
                )
            } else {
                "start it, or check its network".to_owned()
            },
        ),
    };
    Finding::new(code, &[id], problem, remedy)
}

/// Reports the servers that are not members, but have answered the client or are connected to a
/// member.
pub(super) fn of_outsiders(roster: &Roster, reports: &[Report]) -> impl Iterator<Item = Finding> {
    let mut running: BTreeSet<_> = reports
        .iter()
        .flat_map(|it| &it.checkup.connected)
        .chain(&roster.outsiders)
        .copied()
        .collect();
    running.retain(|id| roster.status.members.iter().all(|member| member.id != *id));
    let remedy = match roster.status.leader {
        Some(_) => {
            "finish adding it, or stop it: a removed server still has the files and tokens from \
             when it was a member"
        }
        None => {
            "it may know of a later membership change: run `jangada doctor` with only its address \
             in --endpoints"
        }
    };
    running.into_iter().map(move |id| {
        Finding::new("not_member", &[id], format!("S{id} is running, but is not a member"), remedy)
    })
}

/// Reports the files that some servers cannot read. Servers with the same corrupted files share one
/// finding.
fn of_corrupted_files(checkups: &[&Checkup]) -> Vec<Finding> {
    // Group the servers by their number of corrupted files, and the names of the first few.
    let mut servers: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for Checkup { status, corrupted_files: CorruptedFiles { count, names }, .. } in checkups {
        if *count > 0 {
            servers.entry((*count, names)).or_default().push(status.id);
        }
    }

    // Use the settings to tell whether there is an archive. Only a leader reports the archive's
    // status, and there may be no leader.
    let mut archives = checkups.iter().filter_map(|it| it.shared_settings.get("archive"));
    let remedy = if archives.any(|it| it != "off") {
        "if the archive cannot be reached, wait: the servers keep trying to repair them from it. \
         Otherwise upload them again, run `jangada restore` or `jangada sync` with an intact copy, \
         go back to an earlier version with `jangada archive restore --at TIME --replace NAME`, or \
         delete them. Then replace the disk"
    } else {
        "upload them again, run `jangada restore` or `jangada sync` with an intact copy, or delete \
         them. Then replace the disk"
    };

    let mut findings = Vec::new();
    for ((count, names), ids) in servers {
        let disks = Vec::from_iter(ids.iter().map(|id| format!("S{id}"))).join(", ");
        let quoted = names.iter().map(|name| format!("`{}`", name.escape_debug()));
        let mut list = Vec::from_iter(quoted).join(", ");
        if count > names.len() as u64 {
            list += &format!(", and {} more", count - names.len() as u64);
        }
        let problem = format!("these files are corrupted on {disks}, and cannot be read: {list}");
        findings.push(Finding::new("corrupted_files", &ids, problem, remedy));
    }
    findings
}

/// Returns the findings that follow from the most recent status and from the reports.
pub(super) fn of_cluster(status: &Status, reports: &[Report]) -> Vec<Finding> {
    // Examine the membership as it will be after any change in progress.
    let voters = status
        .members
        .iter()
        .filter(|it| matches!(it.membership, Membership::Voter | Membership::Joining));
    let hosts: Vec<_> = voters.map(|it| (it.id, it.peer.as_deref().map_or("", host_of))).collect();
    let mut findings = layout_warnings(&hosts);
    if status.leader.is_some() && status.changing {
        let remedy =
            "wait for the new server to catch up, or revert the change with `jangada member set`";
        findings.push(Finding::new("changing", &[], "a membership change is not complete", remedy));
    }

    // Examine each server on its own, and then compare the servers with each other.
    let checkups: Vec<_> = reports.iter().map(|report| &report.checkup).collect();
    for checkup in &checkups {
        findings.extend(of_server(checkup, status.leader.is_some()));
        if let Some(archive) = &checkup.archive {
            findings.extend(of_archive(checkup, archive));
        }
        findings.extend(of_disk(checkup.status.id, checkup.disk, checkup.status.disk_full));
    }
    findings.extend(of_corrupted_files(&checkups));
    findings.extend(of_lag(status));
    findings.extend(of_incidents(&checkups));
    findings.extend(of_links(&checkups));
    findings.extend(of_clocks(reports));
    findings.extend(differences(&checkups));

    // Report that the feature level could be raised, if every member supports (`understands`) a
    // higher one. Skip this without a leader: only a leader can raise the level, and the first
    // leader of a new cluster does so by itself.
    let all_members_reported = checkups.len() == status.members.len();
    if status.leader.is_some()
        && all_members_reported
        && let Some(level) = checkups.iter().filter_map(|it| it.level).max()
        && checkups.iter().all(|it| it.understands > level)
    {
        let problem = format!(
            "the cluster is at feature level {level}, although all servers support a higher one"
        );
        findings.push(Finding::new(
            "level_low",
            &[],
            problem,
            "run `jangada upgrade --raise`, unless you may still need to roll back to an older \
             release",
        ));
    }
    findings
}

/// Returns warnings about the number of voters and their placement on hosts. `voters` has the ID
/// and the host of each voter. Voters on loopback addresses get no warning about their host,
/// because such a cluster is assumed to run on one host on purpose.
pub fn layout_warnings(voters: &[(u64, &str)]) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let [(one, _), (other, _)] = *voters {
        let problem = "there are two voters, so the loss of either one stops the cluster";
        findings.push(Finding::new(
            "two_voters",
            &[one, other],
            problem,
            "add a third server with `jangada cluster add HOST --dir DIR`",
        ));
    }

    let is_local = |host: &str| {
        host.is_empty()
            || host == "localhost"
            || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback() || it.is_unspecified())
    };
    if let [(only, host)] = *voters
        && !is_local(host)
    {
        findings.push(Finding::new(
            "one_voter",
            &[only],
            "there is one voter, so the loss of its host stops the cluster",
            "add two servers with `jangada cluster add HOST --dir DIR`",
        ));
    }

    // Report each host that runs two or more voters.
    for (host, servers) in grouped(voters.iter().copied().filter(|(_, host)| !is_local(host))) {
        if let [_, .., last] = servers[..] {
            let problem =
                format!("{} share the host {host}, so they fail together", named(&servers));
            findings.push(Finding::new(
                "shared_host",
                &servers,
                problem,
                format!("move one with `jangada cluster replace {last} HOST --dir DIR`"),
            ));
        }
    }
    findings
}

/// Checks one server: whether it is ready, when its certificates expire, whether it postpones the
/// expiry of files, whether it can take snapshots, and which warnings it has sent.
fn of_server(checkup: &Checkup, has_leader: bool) -> Vec<Finding> {
    let id = checkup.status.id;
    let mut findings = Vec::new();
    if has_leader && !checkup.unready.is_empty() {
        let problem = format!("S{id} is not ready: {}", checkup.unready.join("; "));
        findings.push(Finding::new(
            "not_ready",
            &[id],
            problem,
            "if this persists, read the server's log",
        ));
    }

    // Compute the whole days until a certificate expires, by the server's own clock. The number is
    // negative if the certificate has expired.
    let days = checkup
        .certificate_valid_until
        .map(|until| (until - checkup.clock_ms / 1000).div_euclid(24 * 3600));
    if let Some(days @ ..MIN_CERTIFICATE_DAYS) = days {
        let when = match days {
            ..0 => "has expired".to_owned(),
            0 => "expires within a day".to_owned(),
            _ => format!("expires within {} days", days + 1),
        };
        let remedy = format!(
            "run `jangada cert renew {id} --dir DIR` and copy the new certificate to the server's \
             host. If the server's log names a certificate from another CA, renew it with that CA \
             instead"
        );
        findings.push(Finding::new(
            "certificate_ends",
            &[id],
            format!("a certificate of S{id} {when}"),
            remedy,
        ));
    }

    findings.extend(of_postponed_expiry(checkup));
    if let Some(error) = &checkup.snapshot_error {
        let problem = format!("S{id} cannot take a snapshot: {error}");
        let remedy = "fix the cause, and run `jangada snapshot`";
        findings.push(Finding::new("snapshot_fails", &[id], problem, remedy));
    }

    // Skip the server's own warnings about certificates, which `certificate_ends` already covers.
    for warning in checkup.warnings.iter().filter(|it| !it.ends_with(": renew it")) {
        let remedy = "fix this on the server's host; `jangada serve --check` tests the settings";
        findings.push(Finding::new("setup", &[id], format!("S{id} warns: {warning}"), remedy));
    }
    findings
}

/// Reports that the leader postpones the expiry of files because its clock has jumped forward. The
/// downtime of a restart looks like a short jump, so jumps of less than a day are not reported.
fn of_postponed_expiry(checkup: &Checkup) -> Option<Finding> {
    let id = checkup.status.id;
    let count = checkup.postponed_expiry.count;
    let days = checkup.postponed_expiry.jump_seconds / (24 * 3600);
    let hours = checkup.postponed_expiry.wait_seconds.div_ceil(3600);
    if days == 0 {
        return None;
    }

    let problem = format!(
        "expiry waits for up to {hours} h, because the clock of S{id} has jumped forward by {days} \
         d, or the server was off for that long (files and uploads kept: {count})"
    );
    let remedy = "correct the clock if it is wrong. Otherwise expiry resumes by itself; see \
                  docs/buckets.md#wrong-clocks-and-downtime";
    Some(Finding::new("expiry_waits", &[id], problem, remedy))
}

/// Reports an archive that fails or is behind, and any warning from the archiver.
fn of_archive(leader: &Checkup, archive: &ArchiveStatus) -> impl Iterator<Item = Finding> {
    let last = match &archive.last_point {
        Some(point) => {
            let age_minutes = (leader.clock_ms - point.time_ms).max(0) / 60_000;
            format!("its last restore point is {age_minutes} min old")
        }
        None => "no restore point is known".to_owned(),
    };
    let id = leader.status.id;
    let mut findings = Vec::new();

    if archive.error.is_some() || archive.is_late() {
        let state = if archive.is_late() { "is behind" } else { "fails" };
        let problem =
            format!("the archive {state}, and {last}{}", reason(archive.error.as_deref()));
        let remedy = if archive.error.is_some() {
            "remove the cause of this error; the leader then catches up by itself"
        } else {
            "check the object store, and run `jangada archive now`"
        };
        findings.push(Finding::new("archive_behind", &[id], problem, remedy));
    }

    if let Some(warning) = archive.warning.clone() {
        let remedy = "check the lifecycle rules and permissions of the archive's bucket, and run \
                      `jangada archive verify`";
        findings.push(Finding::new("archive_warning", &[id], warning, remedy));
    }
    findings.into_iter()
}

/// Reports a disk that is full, filling up, or slow.
fn of_disk(id: u64, disk: DiskHealth, is_full: bool) -> impl Iterator<Item = Finding> {
    let filling = match (disk.free_bytes, disk.full_in_hours) {
        _ if is_full => Some("is full".to_owned()),
        (Some(free @ ..MIN_FREE_BYTES), _) => Some(format!("has only {} left", ByteSize(free))),
        (_, Some(hours @ ..MIN_HOURS_UNTIL_FULL)) => {
            Some(format!("will be full within {} h at the current rate", hours + 1))
        }
        _ => None,
    };

    let mut findings = Vec::new();
    let mut report = |code: &'static str, state: &str, remedy: &str| {
        findings.push(Finding::new(code, &[id], format!("the disk of S{id} {state}"), remedy));
    };
    if let Some(state) = filling {
        let remedy =
            "enlarge the disk, or delete files; `jangada du` shows what uses the most space";
        report("disk_fills", &state, remedy);
    }
    if let Some(mean) = disk.sync_ms
        && mean > MAX_SYNC_MS
    {
        let state = format!("takes {mean} ms per fsync on average");
        report("disk_slow", &state, "move the data directory to a dedicated SSD");
    }
    findings.into_iter()
}

/// Finds the members that lag far behind the leader. Only the leader's status has their progress.
fn of_lag(status: &Status) -> impl Iterator<Item = Finding> {
    status.members.iter().filter_map(|member| {
        let id = member.id;
        let progress = member.progress.as_ref()?;
        let lag = status.last_log_index.saturating_sub(progress.match_index);
        if !progress.alive || lag <= MAX_LAG_ENTRIES {
            return None;
        }

        let problem = format!("S{id} is {lag} log entries behind the leader");
        let remedy = "wait if it is catching up; otherwise check its disk and its network";
        Some(Finding::new("lags", &[id], problem, remedy))
    })
}

/// Reports frequent elections and a high rate of S3 errors, summed over all servers.
fn of_incidents(checkups: &[&Checkup]) -> Vec<Finding> {
    let sum = |count: fn(&RecentIncidents) -> u64| {
        checkups.iter().map(|it| count(&it.incidents)).sum::<u64>()
    };
    let mut findings = Vec::new();
    let elections = sum(|it| it.elections);
    if elections > MAX_ELECTIONS_PER_HOUR {
        let problem = format!("there were {elections} elections in the last hour");
        let remedy = "look for an overloaded host, disk or network, or raise `election-timeout`";
        findings.push(Finding::new("frequent_elections", &[], problem, remedy));
    }

    let errors = sum(|it| it.s3_errors);
    let requests = sum(|it| it.s3_requests);
    if 100 * errors > MAX_S3_ERROR_PERCENT * requests {
        let problem =
            format!("{errors} of {requests} S3 requests have failed in the last five minutes");
        findings.push(Finding::new("s3_errors", &[], problem, "read the logs of the servers"));
    }
    findings
}

/// Examines the link between each pair of servers that have both responded.
fn of_links(checkups: &[&Checkup]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut slowest_link = None;
    for (index, first) in checkups.iter().enumerate() {
        for second in &checkups[index + 1..] {
            // Look up how each of the two servers sees the other in its list of members.
            let ids = [first.status.id, second.status.id];
            let views = [(first, second), (second, first)]
                .map(|(from, to)| from.status.members.iter().find(|it| it.id == to.status.id));
            let [Some(there), Some(back)] = views else { continue };

            let uptime_seconds = first.status.uptime_seconds.min(second.status.uptime_seconds);
            let is_connected = there.connected && back.connected;
            if uptime_seconds >= STARTUP_GRACE_SECONDS && !is_connected {
                let why = reason(there.refusal.as_deref().or(back.refusal.as_deref()));
                let problem =
                    format!("{} are running, but cannot reach each other{why}", named(&ids));
                findings.push(Finding::new(
                    "no_link",
                    &ids,
                    problem,
                    "check their settings `advertise` and `peers`, and firewalls",
                ));
            }

            // Compare the round trip, in milliseconds, with the election timeout. A single slow
            // ping may be chance, so use the faster of the two servers' measurements.
            let round_trip =
                there.round_trip_micros.min(back.round_trip_micros).unwrap_or(0) / 1000;
            if 2 * round_trip > first.election_timeout_ms.min(second.election_timeout_ms) {
                slowest_link = slowest_link.max(Some((round_trip, ids)));
            }
        }
    }

    // Only the slowest link is reported, because a timeout that suits it suits all others.
    if let Some((round_trip, ids)) = slowest_link {
        let problem = format!(
            "a round trip between {} takes {round_trip} ms, which is over half the \
             election timeout",
            named(&ids)
        );
        let remedy = format!(
            "set `election-timeout = \"{}ms..{}ms\"` on all servers",
            4 * round_trip,
            8 * round_trip
        );
        findings.push(Finding::new("timeout_short", &ids, problem, remedy));
    }
    findings
}

/// Reports each clock that differs too much from the median clock.
fn of_clocks(reports: &[Report]) -> impl Iterator<Item = Finding> {
    let mut sorted: Vec<_> = reports.iter().collect();
    sorted.sort_by_key(|report| report.clock.1);
    let median = sorted.get(sorted.len() / 2).copied();
    reports.iter().filter_map(move |Report { checkup, clock: (earliest, latest) }| {
        let id = checkup.status.id;
        let median = median?;

        // Each clock is known only within bounds, so use the smallest offset that the bounds allow.
        // At most one of `ahead` and `behind` is positive, and neither is if the bounds overlap.
        let (median_earliest, median_latest) = median.clock;
        let ahead = (earliest - median_latest, "ahead of");
        let behind = (median_earliest - latest, "behind");
        let (offset, way) = ahead.max(behind);
        if offset <= MAX_CLOCK_OFFSET_MS {
            return None;
        }

        let problem = format!(
            "the clock of S{id} is {} s {way} that of S{}",
            offset / 1000,
            median.checkup.status.id
        );
        let remedy = "run `timedatectl set-ntp true` on both hosts";
        Some(Finding::new("clock_apart", &[id], problem, remedy))
    })
}

/// Reports the versions, the trusted certificate authorities (CAs) and the shared settings that are
/// not the same on all servers.
fn differences(checkups: &[&Checkup]) -> Vec<Finding> {
    // Returns a finding if `value` differs between servers, ignoring those for which it is `None`.
    // The finding lists every value with its servers. The smallest group counts as affected.
    let compare = |code, what: &str, remedy: &str, value: &dyn Fn(&Checkup) -> Option<String>| {
        let values = grouped(checkups.iter().filter_map(|it| Some((it.status.id, value(it)?))));
        let listed: Vec<_> = values
            .iter()
            .map(|(value, servers)| format!("{value} on {}", named(servers)))
            .collect();
        if values.len() <= 1 {
            return None;
        }
        let fewest = values.values().min_by_key(|servers| servers.len())?;
        Some(Finding::new(code, fewest, format!("{what} differs: {}", listed.join("; ")), remedy))
    };

    let version = |it: &Checkup| Some(format!("{} (level {})", it.status.version, it.understands));
    let versions = compare(
        "versions_differ",
        "the version",
        "upgrade the older servers, one at a time",
        &version,
    );

    let names: BTreeSet<_> = checkups.iter().flat_map(|it| it.shared_settings.keys()).collect();
    let settings = names.into_iter().filter_map(|name| {
        let remedy = match name.as_str() {
            "tokens" => "give all servers the same token file",
            "leases" => "stop all servers, give them the same value, and start them again",
            _ => "give all servers the same value, and restart them one at a time",
        };
        compare("settings_differ", &format!("`{name}`"), remedy, &|it| {
            it.shared_settings.get(name).cloned()
        })
    });

    // Compare the trusted CAs. Only if all servers agree on them is an unfinished CA rotation
    // reported.
    let authorities = compare(
        "authorities_differ",
        "the set of trusted CAs",
        "copy the files from the latest step of `jangada cert rotate` to all hosts",
        &|it| Some(format!("{} (signed by {})", it.authorities.join(", "), it.issuer.as_ref()?)),
    );
    let rotation = checkups.iter().any(|it| it.is_rotating).then(|| {
        let problem = "a CA rotation is not finished, so the old CA is still trusted";
        let remedy = "run the remaining steps of `jangada cert rotate`, and copy the files from \
                      each step to all hosts";
        Finding::new("rotation_unfinished", &[], problem, remedy)
    });
    versions.into_iter().chain(authorities.or(rotation)).chain(settings).collect()
}

/// Reports the limits of the file store that are at least 80% used.
pub(super) fn of_limits(limits: StoreLimits) -> impl Iterator<Item = Finding> {
    let usages = [
        ("store-size", limits.used_bytes, limits.store_bytes),
        ("files", limits.used_files, limits.files),
    ];
    let nearly_full = usages.into_iter().filter(|(_, used, limit)| is_nearly_full(*used, *limit));
    nearly_full.map(|(name, used, limit)| {
        let problem =
            format!("the file store has used {} of its limit `{name}`", share(used, limit));
        let remedy = format!("delete files, or raise the limit with `jangada limits --{name}`");
        Finding::new("store_fills", &[], problem, remedy)
    })
}

/// Reports a bucket that has used at least 80% of its quota. A quota of 0 means unlimited.
pub(super) fn of_bucket(Bucket { name, bytes, settings, .. }: Bucket) -> Option<Finding> {
    if settings.quota == 0 || !is_nearly_full(bytes, settings.quota) {
        return None;
    }

    let problem =
        format!("the bucket `{name}` has used {} of its quota", share(bytes, settings.quota));
    let remedy =
        format!("delete files, or raise the quota with `jangada bucket set {name} --quota SIZE`");
    Some(Finding::new("bucket_fills", &[], problem, remedy))
}

/// Reports that the usage of the store and its buckets could not be read. There is no finding if
/// the cluster has no such limits, because it is too old or runs a custom state machine.
pub(super) fn unknown_usage(error: &Error) -> Option<Finding> {
    if matches!(error.code(), "other_machine" | "needs_upgrade" | "no_such_route") {
        return None;
    }

    let problem = format!("the limits of the file store could not be read: {error}");
    let remedy = "run `jangada limits` to see whether the error persists";
    Some(Finding::new("usage_unknown", &[], problem, remedy))
}

/// Describes how much of a nearly exhausted limit is used, for a message.
fn share(used: u64, limit: u64) -> &'static str {
    if used >= limit { "all" } else { "at least 80%" }
}

/// Returns whether at least 80% of the limit is used.
fn is_nearly_full(used: u64, limit: u64) -> bool {
    used >= limit - limit / 5
}

/// Groups server IDs by the value that each server has.
fn grouped<T: Ord>(values: impl Iterator<Item = (u64, T)>) -> BTreeMap<T, Vec<u64>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (id, value) in values {
        groups.entry(value).or_default().push(id);
    }
    groups
}

/// Formats server IDs as in "S1, S2 and S3".
pub(super) fn named(servers: &[u64]) -> String {
    let names: Vec<_> = servers.iter().map(|id| format!("S{id}")).collect();
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

/// Formats an optional reason as a suffix for a message.
fn reason(why: Option<&str>) -> String {
    why.map(|why| format!(": {why}")).unwrap_or_default()
}
