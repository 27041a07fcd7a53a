//! Plants one problem at a time in the reports of a healthy cluster.

use super::{Finding, Report, incidents, no_leader, rules};
use crate::api::{
    ArchivePoint, ArchiveStatus, Checkup, DiskHealth, Incident, IncidentKind, Member, Membership,
    Progress, RecentIncidents, Status,
};
use crate::members::Roster;

const DAY: i64 = 24 * 3600;

/// Every figure is just within its limit.
fn healthy(id: u64) -> Report {
    let member = |id| Member {
        id,
        membership: Membership::Voter,
        priority: 1,
        http: None,
        peer: Some(format!("10.0.0.{id}:4000")),
        connected: true,
        refusal: None,
        round_trip_micros: Some(150_000),
        progress: None,
    };
    let checkup = Checkup {
        status: Status {
            id,
            leader: Some(1),
            members: [1, 2, 3].map(member).into(),
            uptime_seconds: 10,
            ..Status::default()
        },
        certificate_valid_until: Some(30 * DAY),
        disk: DiskHealth {
            free_bytes: Some(512 << 20),
            full_in_hours: Some(96),
            sync_ms: Some(100),
        },
        level: Some(4),
        understands: 4,
        election_timeout_ms: 300,
        archive: Some(ArchiveStatus {
            interval_seconds: 60,
            lag_seconds: 960,
            ..Default::default()
        }),
        incidents: RecentIncidents {
            elections: [4, 3, 3][id as usize - 1],
            hours_since_repair: Some(7 * 24),
            s3_requests: 100,
            s3_errors: 5,
        },
        shared_settings: [("leases".into(), "false".into())].into(),
        ..Checkup::default()
    };
    Report { checkup, clock: (2000 * id as i64, 2000 * id as i64) }
}

/// Applies all rules, with the status of the first report. These endpoints have not responded.
fn findings(reports: &[Report], silent: &[&str]) -> Vec<Finding> {
    let status = reports[0].checkup.status.clone();
    let silent = silent.iter().map(|url| url.parse().unwrap()).collect();
    let roster = Roster { status, endpoints: Vec::new(), outsiders: Vec::new(), silent };

    let mut found = Vec::from_iter(no_leader::finding(&roster, reports));
    found.extend(rules::of_cluster(&roster.status, reports));
    found.extend(incidents::of_servers(&roster.status, reports));
    found
}

fn add_incident(report: &mut Report, kind: IncidentKind, server: u64) {
    report.checkup.open_incidents.push(Incident::new(kind, server));
}

/// Returns the reports of so many servers without a leader, of which the first have their data.
fn leaderless(running: u64, with_data: u64) -> Vec<Report> {
    let mut reports: Vec<Report> = (1..=running).map(healthy).collect();
    for report in &mut reports {
        let status = &mut report.checkup.status;
        status.leader = None;
        status.recovering = status.id > with_data;
        status.last_log_index = if status.recovering { 0 } else { 7 };
    }
    reports
}

fn archive(reports: &mut [Report]) -> &mut ArchiveStatus {
    reports[0].checkup.archive.as_mut().unwrap()
}

#[test]
fn each_problem_is_named_alone() {
    type Plant = fn(&mut [Report; 3]);
    let cases: [(&str, Plant); 35] = [
        ("", |_| {}),
        ("", |it| it[2].clock = (0, 60_000)),
        ("two_voters [1, 2]", |it| {
            it[0].checkup.status.members[2].membership = Membership::Learner;
        }),
        ("shared_host [1, 3]", |it| {
            it[0].checkup.status.members[2].peer = Some("10.0.0.1:9".into());
        }),
        ("no_leader []", |it| it[0].checkup.status.leader = None),
        ("changing []", |it| it[0].checkup.status.changing = true),
        ("not_ready [2]", |it| it[1].checkup.unready.push("it lags".into())),
        ("snapshot_fails [2]", |it| it[1].checkup.snapshot_error = Some("a row is bad".into())),
        ("clock_apart [3]", |it| it[2].clock = (6001, 6001)),
        ("clock_apart [1]", |it| it[0].clock = (0, 1999)),
        ("", |it| it[0].checkup.postponed_expiry.jump_seconds = 86_399),
        ("expiry_waits [1]", |it| it[0].checkup.postponed_expiry.jump_seconds = 86_400),
        ("certificate_ends [2]", |it| it[1].checkup.clock_ms = 1000),
        ("disk_fills [2]", |it| it[1].checkup.disk.free_bytes = Some(511 << 20)),
        ("disk_fills [2]", |it| it[1].checkup.disk.full_in_hours = Some(95)),
        ("disk_slow [2]", |it| it[1].checkup.disk.sync_ms = Some(101)),
        ("no_link [2, 3]", |it| it[2].checkup.status.members[1].connected = false),
        ("timeout_short [2, 3]", |it| it[2].checkup.election_timeout_ms = 299),
        ("versions_differ [3]", |it| it[2].checkup.understands = 5),
        ("settings_differ [1]", |it| {
            _ = it[0].checkup.shared_settings.insert("leases".into(), "true".into());
        }),
        ("", |it| it[0].checkup.archive = None),
        ("archive_behind [1]", |it| archive(it).lag_seconds += 1),
        ("archive_behind [1]", |it| archive(it).error = Some("the store is full".into())),
        ("archive_warning [1]", |it| archive(it).warning = Some("a pack is lost".into())),
        ("frequent_elections []", |it| it[1].checkup.incidents.elections += 1),
        ("s3_errors []", |it| it[1].checkup.incidents.s3_errors += 1),
        ("disk_loses_data [2]", |it| it[1].checkup.incidents.hours_since_repair = Some(167)),
        ("disk_loses_data [2]", |it| add_incident(&mut it[1], IncidentKind::DiskLosesData, 2)),
        ("disk_rolled_back [3]", |it| add_incident(&mut it[1], IncidentKind::RolledBack, 3)),
        ("", |it| add_incident(&mut it[1], IncidentKind::RolledBack, 4)),
        ("secrets_exposed [4]", |it| add_incident(&mut it[1], IncidentKind::SecretsExposed, 4)),
        ("", |it| add_incident(&mut it[1], IncidentKind::SecretsExposed, 3)),
        ("rotation_unfinished []", |it| it[1].checkup.is_rotating = true),
        ("lags [3]", |it| {
            let status = &mut it[0].checkup.status;
            status.last_log_index = 100_001;
            status.members[2].progress =
                Some(Progress { match_index: 0, alive: true, snapshot: false });
        }),
        ("level_low []", |it| {
            for server in it.iter_mut() {
                server.checkup.level = Some(3);
            }
        }),
    ];
    for (expected, plant) in cases {
        let mut reports = [1, 2, 3].map(healthy);
        plant(&mut reports);
        let found = findings(&reports, &[]);
        assert_eq!(
            String::from_iter(found.iter().map(|it| format!("{} {:?}", it.code, it.servers))),
            expected
        );
    }
}

#[test]
fn remedy_for_no_leader_depends_on_which_servers_have_data() {
    // Each case has the number of running servers, and how many of those have their data.
    for (running, with_data, advice, wrong_advice) in [
        (3, 1, "S2 and S3 started with an empty data directory", "start the servers"),
        (3, 1, "may lose recent writes: of the servers that responded, S1 has", "cluster is new"),
        (2, 0, "If the cluster is new", "has the latest data"),
        (2, 1, "cannot vote yet, so start the servers that are down", "has the latest data"),
        (1, 1, "start the servers that are down", "empty data directory"),
        (3, 2, "a majority of the voters is running", "salvage"),
    ] {
        let found = findings(&leaderless(running, with_data), &[]);
        let remedy = &found.iter().find(|it| it.code == "no_leader").unwrap().remedy;
        assert!(remedy.contains(advice) && !remedy.contains(wrong_advice), "{remedy}");
    }
}

#[test]
fn advice_after_quorum_loss_names_the_servers_that_it_lacks() {
    let remedy = findings(&leaderless(2, 0), &["http://10.0.0.4:3004"]).remove(0).remedy;
    assert!(remedy.contains("of S3 and the server at http://10.0.0.4:3004, which did"), "{remedy}");
    assert!(!findings(&leaderless(3, 1), &[]).remove(0).remedy.contains("did not respond"));
}

#[test]
fn advice_after_quorum_loss_prefers_the_archive_only_if_that_is_newer() {
    for (index, advice) in [
        (Some(8), "run `jangada archive restore --credentials --at 5a0a1dbe.2`"),
        (Some(7), "S1 has the latest data"),
        (None, "the archive may have later writes"),
    ] {
        let mut reports = leaderless(3, 1);
        let point = |index| ArchivePoint { id: "5a0a1dbe.2".into(), index, ..Default::default() };
        reports[0].checkup.last_point = index.map(point);
        reports[0].checkup.shared_settings.insert("archive".into(), "1a2b".into());

        let remedy = findings(&reports, &[]).remove(0).remedy;
        assert!(remedy.contains(advice), "{remedy}");
        assert_eq!(remedy.contains("salvage"), index != Some(8), "{remedy}");
    }
}

/// Each alert names its finding in a comment.
#[test]
fn each_alert_has_a_finding_and_each_finding_is_in_the_manual() {
    let alerts = include_str!("../../../packaging/monitoring/alerts.yml");
    let rules = concat!(
        include_str!("rules.rs"),
        include_str!("missing_data.rs"),
        include_str!("incidents.rs"),
        include_str!("no_leader.rs")
    );
    let manual = include_str!("../../../docs/monitoring.md");
    let table = manual.split("| code | finding |").nth(1).unwrap().split("\n\n").next().unwrap();
    let first_cells = table.lines().filter_map(|row| row.split('|').nth(1));
    let codes = Vec::from_iter(first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)));
    for code in &codes {
        assert!(rules.contains(&format!("\"{code}\",")), "no rule has the code {code}");
    }
    for made in
        rules.split("Finding::new(").skip(1).filter_map(|it| it.trim_start().strip_prefix('"'))
    {
        let code = made.split('"').next().unwrap();
        assert!(codes.contains(&code), "the manual lacks the code {code}");
    }
    let alerts = Vec::from_iter(alerts.split("- alert: ").skip(1));
    assert!(alerts.len() > 10);
    for (code, threshold) in [
        ("lags", format!("> {}\n", rules::MAX_LAG_ENTRIES)),
        ("frequent_elections", format!("[1h])) > {}\n", rules::MAX_ELECTIONS_PER_HOUR)),
        ("disk_fills", format!("< {} * 1024 * 1024\n", rules::MIN_FREE_BYTES >> 20)),
        ("disk_loses_data", format!("[{}d]", incidents::REPAIR_HOURS / 24)),
        ("certificate_ends", format!("< {} * 86400\n", rules::MIN_CERTIFICATE_DAYS)),
    ] {
        let mut of_code = alerts.iter().filter(|it| it.contains(&format!("# doctor: {code}")));
        assert!(of_code.any(|it| it.contains(&threshold)), "no alert for {code} has {threshold}");
    }
    for alert in alerts {
        let code = alert.split_once("# doctor: ").and_then(|(_, rest)| rest.lines().next());
        assert!(code.is_some_and(|it| codes.contains(&it)), "doctor does not report {alert}");
    }
}
