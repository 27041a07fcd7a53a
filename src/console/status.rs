//! Formats the table of the console's `status` command, with the role, term, log and faults of each
//! server. On a narrow terminal it leaves out the least important columns.

use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::internal::text::format_latency;
use jangada_engine::{ClusterStatus, Condition, ServerStatus};
use jangada_net::LinkRule;
use jangada_raft::{Index, RoleKind, ServerId};
use jangada_script::internal::{NORMAL, Percent, SLOW, Time};
use jangada_storage::DiskSpeed;

use super::members;
use super::paint::{Color, Paint};
use super::table::{self, Column};

const COLUMNS: [Column<'static>; 14] = [
    Column::left("server"),
    Column::left("role"),
    Column::right("term"),
    Column::left("vote"),
    Column::left("leader"),
    Column::left("log"),
    Column::right(SNAPSHOT),
    Column::right("commit"),
    Column::right("applied"),
    Column::right("timer"),
    Column::left("speed"),
    Column::left("disk"),
    Column::left("apply"),
    Column::left("links"),
];

/// The columns that are dropped on a narrow terminal, in this order. If a dropped column shows an
/// injected fault, that fault is listed below the table instead.
const DISPENSABLE: [&str; 7] = ["links", "apply", "disk", "speed", "vote", "timer", "applied"];

/// The columns that show an injected delay, or `fast` if there is none. `speed` delays every
/// message that the server handles, `disk` its disk, and `apply` its state machine.
const DELAY_COLUMNS: [&str; 3] = ["speed", "disk", "apply"];

/// For real server processes, the first this many [`DISPENSABLE`] columns are always dropped. A
/// process does not report their values: the four kinds of fault, its vote and its timer.
const UNREPORTED: usize = 6;

/// The title of a column that is left out if no server has a snapshot.
const SNAPSHOT: &str = "snapshot";

/// The index of the role's column.
const ROLE: usize = 1;

/// Formats the table of the servers, with a summary above it. It is no wider than `width` columns,
/// if that is possible.
pub(crate) fn status(cluster: &ClusterStatus, width: usize, paint: Paint) -> String {
    let cells: Vec<[String; COLUMNS.len()]> =
        cluster.servers.iter().map(|server| cells(server, cluster)).collect();

    // Leave out the columns that a server process does not report. The status of a process has no
    // `timer`, but neither has that of a sandbox server after `timer 1 hold`. The Raft deadline
    // tells them apart: it is a placeholder of zero for a process, and a real time in a sandbox.
    let is_process = |server: &ServerStatus| {
        server.timer.is_none()
            && server.raft.as_ref().is_some_and(|raft| raft.deadline.as_nanos() == 0)
    };
    let mut dropped_count = if cluster.servers.iter().any(is_process) { UNREPORTED } else { 0 };
    let has_snapshots = cluster.servers.iter().any(|server| snapshot(server) > Index(0));

    // Drop further columns one by one until the table fits.
    let lines = loop {
        let is_shown = |at: &usize| {
            let title = COLUMNS[*at].title;
            !DISPENSABLE[..dropped_count].contains(&title) && (has_snapshots || title != SNAPSHOT)
        };
        let shown: Vec<usize> = (0..COLUMNS.len()).filter(is_shown).collect();
        let columns: Vec<Column<'_>> = shown.iter().map(|at| COLUMNS[*at]).collect();
        let rows = cells.iter().map(|row| shown.iter().map(move |at| &row[*at]));
        let lines = table::lines(&columns, rows);
        let widest = lines.iter().map(|line| line.chars().count()).max().unwrap_or(0);
        if widest <= width || dropped_count == DISPENSABLE.len() {
            break lines;
        }
        dropped_count += 1;
    };

    let mut text = format!("{}\n", summary(cluster));
    let mut lines = lines.iter();
    if let Some(titles) = lines.next() {
        text.push_str(&format!("{}\n", paint.paint(Color::Bold, titles)));
    }
    for ((line, server), cells) in lines.zip(&cluster.servers).zip(&cells) {
        text.push_str(&painted(line, server, &cells[ROLE], paint));
        text.push('\n');
    }

    text.push_str(&notes_below(cluster, &cells, &DISPENSABLE[..dropped_count]));
    text
}

/// Formats the lines below the table. `rows` has the cells of each server, and `dropped` has the
/// titles of the columns that the table leaves out.
fn notes_below(
    cluster: &ClusterStatus,
    rows: &[[String; COLUMNS.len()]],
    dropped: &[&str],
) -> String {
    let mut text = String::new();

    // Report skewed clocks and failures.
    for server in &cluster.servers {
        if let Some(clock) = server.clock {
            text.push_str(&format!("clock of {}: {clock}\n", server.id));
        }
        if let Some(failure) = &server.failure {
            let what = if failure.must_join_again() { "cannot start" } else { "failed" };
            text.push_str(&format!("{} {what}: {failure}\n", server.id));
        }
    }

    // Report the faults whose columns were left out, so that none goes unnoticed.
    for (server, cells) in cluster.servers.iter().zip(rows) {
        for (Column { title, .. }, cell) in COLUMNS.iter().zip(cells) {
            if !dropped.contains(title) {
                continue;
            }
            if *title == "links" && !cell.is_empty() {
                text.push_str(&format!("links from {}: {cell}\n", server.id));
            } else if DELAY_COLUMNS.contains(title) && cell != "fast" {
                text.push_str(&format!("{title} of {}: {cell}\n", server.id));
            }
        }
    }
    text
}

/// Formats `3 of 5 up; S2 leads term 4; election timeout 150ms..350ms, heartbeat 50ms`.
fn summary(cluster: &ClusterStatus) -> String {
    let up = cluster.up();
    let servers = cluster.servers.len();
    let (.., has_quorum) = cluster.voters();
    let leadership = match cluster.leader().filter(|leader| leader.is_up()) {
        Some(leader) => format!("{} leads term {}", leader.id, leader.term),
        None if !has_quorum => "no quorum".to_owned(),
        None => "no leader".to_owned(),
    };
    let timing = cluster.timing.as_ref().map_or(String::new(), |timing| {
        format!(
            "; election timeout {}..{}, heartbeat {}",
            Time(timing.election_timeout_min),
            Time(timing.election_timeout_max),
            Time(timing.heartbeat),
        )
    });
    format!("{up} of {servers} up; {leadership}{timing}")
}

/// Returns the cells of a server's row, in the order of `COLUMNS`.
fn cells(server: &ServerStatus, cluster: &ClusterStatus) -> [String; COLUMNS.len()] {
    let id_or_dash = |id: Option<ServerId>| id.map_or("-".to_owned(), |id| id.to_string());
    // A server that is down has no `role`, and no `raft` status either.
    let is_running = server.role.is_some();
    let if_running = |value: String| if is_running { value } else { "-".to_owned() };
    let last = server.last_log.index;
    let has_lost_log = server.lost_log().is_some();

    [
        server.id.to_string(),
        role(server, cluster),
        if has_lost_log { "-".to_owned() } else { server.term.to_string() },
        id_or_dash(server.voted_for),
        id_or_dash(server.leader),
        // The range of the log. `log_base` is the index just before its first entry, which only a
        // running server reports.
        match &server.raft {
            _ if has_lost_log => "lost".to_owned(),
            _ if last.0 == 0 => "empty".to_owned(),
            Some(raft) if raft.log_base == last => "empty".to_owned(),
            Some(raft) => format!("{}..{last}", raft.log_base.next()),
            None => format!("to {last}"),
        },
        if_running(snapshot(server).to_string()),
        if_running(server.commit_index.to_string()),
        if_running(server.applied_index.to_string()),
        server.timer.map_or("-".to_owned(), |left| format!("{} ms", left.as_millis())),
        speed(server.latency),
        match server.disk {
            _ if server.disk_full => "full".to_owned(),
            DiskSpeed::Latency(latency) => format_latency(latency),
            DiskSpeed::Stalled => "stalled".to_owned(),
        },
        server.apply.map_or("stalled".to_owned(), format_latency),
        links(server, cluster),
    ]
}

/// Returns the last index that the server's snapshot covers.
fn snapshot(server: &ServerStatus) -> Index {
    server.raft.as_ref().map_or(Index(0), |raft| raft.snapshot)
}

/// Formats the role of a server, with any notes in parentheses, as in `leader (stale, paused)`. A
/// leader is *stale* if another server leads a later term.
fn role(server: &ServerStatus, cluster: &ClusterStatus) -> String {
    let mut notes = members::notes(server, cluster);
    let role = match server.condition {
        Condition::Running | Condition::Paused => {
            server.role.map_or(String::new(), |role| role.to_string())
        }
        Condition::Crashed => "crashed".to_owned(),
        Condition::Stopped => "stopped".to_owned(),
        Condition::Failed => "failed".to_owned(),
    };
    if server.stale {
        notes.insert(0, "stale".to_owned());
    }
    if server.condition == Condition::Paused {
        notes.push("paused".to_owned());
    }
    if notes.is_empty() { role } else { format!("{role} ({})", notes.join(", ")) }
}

fn speed(latency: Duration) -> String {
    match latency {
        NORMAL => "normal".to_owned(),
        SLOW => "slow".to_owned(),
        latency => format_latency(latency),
    }
}

/// Formats the faults on a server's outgoing links, and groups the links that have the same fault.
/// For example, `-x 3,4; -> 5 200ms loss 10%` means that the links to S3 and S4 are cut, and that
/// the link to S5 delays and loses messages.
fn links(server: &ServerStatus, cluster: &ClusterStatus) -> String {
    let mut groups: Vec<(LinkRule, Vec<ServerId>)> = Vec::new();
    for &(to, rule) in &server.links {
        match groups.iter_mut().find(|(known, _)| *known == rule) {
            Some((_, group)) => group.push(to),
            None => groups.push((rule, vec![to])),
        }
    }
    let groups: Vec<String> = groups
        .iter()
        .map(|(rule, group)| {
            // A server has no link to itself, so a group of all the others lacks one server.
            let everyone = group.len() + 1 == cluster.servers.len();
            let numbers: Vec<String> = group.iter().map(|id| id.0.to_string()).collect();
            let to = if everyone { "all".to_owned() } else { numbers.join(",") };
            if rule.cut { format!("-x {to}") } else { format!("-> {to}{}", effects(rule)) }
        })
        .collect();
    groups.join("; ")
}

/// Formats the faults of a link that is not cut. Each fault begins with a space.
fn effects(rule: &LinkRule) -> String {
    let mut text = String::new();
    if !rule.latency.is_zero() {
        text.push_str(&format!(" {}", Time(rule.latency)));
    }
    if !rule.jitter.is_zero() {
        text.push_str(&format!(" jitter {}", Time(rule.jitter)));
    }
    let chances = [("loss", rule.loss), ("duplicate", rule.duplicate), ("reorder", rule.reorder)];
    for (name, probability) in chances {
        if probability > 0.0 {
            text.push_str(&format!(" {name} {}", Percent(probability)));
        }
    }
    text
}

/// Colours the role in a line of the table, and the rest grey if the server does not run.
fn painted(line: &str, server: &ServerStatus, role: &str, paint: Paint) -> String {
    // Only the server's ID precedes the role in the line, so the first match is the role's cell.
    let Some((before_role, after_role)) = line.split_once(role) else { return line.to_owned() };
    let running = server.condition == Condition::Running;
    let grey_unless_running = |text: &str| {
        if running || text.is_empty() { text.to_owned() } else { paint.paint(Color::Grey, text) }
    };
    let color = match (server.condition, server.role) {
        (Condition::Crashed | Condition::Failed, _) => Some(Color::Red),
        (Condition::Stopped | Condition::Paused, _) => Some(Color::Grey),
        (_, Some(RoleKind::Leader)) if server.stale => Some(Color::Magenta),
        (_, Some(RoleKind::Leader)) => Some(Color::Green),
        (_, Some(RoleKind::Candidate | RoleKind::PreCandidate)) => Some(Color::Yellow),
        _ => None,
    };
    let role = color.map_or(role.to_owned(), |color| paint.paint(color, role));
    format!("{}{role}{}", grey_unless_running(before_role), grey_unless_running(after_role))
}

#[cfg(test)]
mod tests {
    use super::*;
    use jangada_engine::ClockSkew;
    use jangada_raft::{Configuration, Position, Term, Time as Moment, Timing};
    use jangada_storage::StorageError;

    /// One server of every kind.
    fn cluster() -> ClusterStatus {
        let mut stale = ServerStatus::example(1, RoleKind::Leader);
        stale.stale = true;
        stale.term = Term(1);
        stale.latency = SLOW;
        let cut = LinkRule { cut: true, ..LinkRule::default() };
        let lossy =
            LinkRule { latency: Duration::from_millis(200), loss: 0.1, ..LinkRule::default() };
        stale.links = vec![(ServerId(3), cut), (ServerId(4), cut), (ServerId(5), lossy)];
        let leader = ServerStatus::example(2, RoleKind::Leader);
        let mut candidate = ServerStatus::example(3, RoleKind::PreCandidate);
        candidate.voted_for = None;
        candidate.leader = None;
        candidate.apply = None;
        let crashed = ServerStatus::example(4, RoleKind::Follower).down(Condition::Crashed);
        let crashed = ServerStatus { leader: None, last_log: Position::default(), ..crashed };
        let mut paused = ServerStatus::example(5, RoleKind::Follower);
        paused.condition = Condition::Paused;
        paused.disk = DiskSpeed::Stalled;
        let servers = vec![stale, leader, candidate, crashed, paused];
        ClusterStatus { at: Moment::default(), timing: Some(Timing::default()), servers }
    }

    /// A paused server leads nobody.
    #[test]
    fn paused_server_is_not_shown_as_leader() {
        let mut cluster = cluster();
        assert!(summary(&cluster).contains("S2 leads term 2"));
        cluster.servers[1].condition = Condition::Paused;
        assert!(!summary(&cluster).contains("leads term"), "{}", summary(&cluster));
    }

    #[test]
    fn shows_servers_in_every_state() {
        let text = status(&cluster(), 130, Paint::PLAIN);
        let expected = [
            "3 of 5 up; S2 leads term 2; election timeout 150ms..350ms, heartbeat 50ms",
            "server  role               term  vote  leader  log    commit  applied  timer  \
             speed  disk     apply    links",
            "S1      leader (stale)        1  S2    S2      1..14      14       13  41 ms  \
             slow   fast     fast     -x 3,4; -> 5 200ms loss 10%",
            "S2      leader                2  S2    S2      1..14      14       13  41 ms  \
             fast   fast     fast",
            "S3      pre-candidate         2  -     -       1..14      14       13  41 ms  \
             fast   fast     stalled",
            "S4      crashed               2  S2    -       empty       -        -      -  \
             fast   fast     fast",
            "S5      follower (paused)     2  S2    S2      1..14      14       13  41 ms  \
             fast   stalled  fast",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn role_column_shows_membership_notes() {
        let mut cluster = cluster();
        let members = Configuration::joint([], [1, 2, 3].map(ServerId), [ServerId(5)]);
        for (place, server) in cluster.servers.iter_mut().enumerate() {
            if let Some(raft) = &mut server.raft {
                raft.configuration = members.clone();
                raft.recovering = place == 2;
                raft.log_base = Index(9);
                raft.snapshot = Index(place as u64 + 10);
                raft.hands_over_to = (place == 1).then_some(ServerId(3));
            }
        }
        cluster.servers[4].last_log.index = Index(9);
        let text = status(&cluster, 150, Paint::PLAIN);
        let rows: Vec<&str> = text.lines().skip(1).collect();
        for (row, role, log) in [
            (1, "leader (stale)", "10..14"),
            (2, "leader (hands over to S3)", "10..14"),
            (3, "pre-candidate (recovering)", "10..14"),
            (4, "crashed (not a member)", "empty"),
            (5, "follower (learner, paused)", "empty"),
        ] {
            assert!(rows[row].contains(role) && rows[row].contains(log), "{text}");
        }
        assert!(rows[0].contains("log     snapshot  commit"), "{text}");
        assert!(rows[2].contains("10..14        11      14"), "{text}");
    }

    #[test]
    fn clock_error_is_shown_below_the_table() {
        let mut cluster = cluster();
        let ahead = Duration::ZERO;
        let behind = Duration::from_millis(1500);
        cluster.servers[2].clock = Some(ClockSkew { rate: 0.8, ahead, behind });
        let text = status(&cluster, 130, Paint::PLAIN);
        assert!(text.ends_with("\nclock of S3: 1.5 s behind, rate 0.8\n"), "{text}");
    }

    #[test]
    fn reason_of_a_failure_is_shown_below_the_table() {
        let mut cluster = cluster();
        cluster.servers[3].failure = Some(StorageError::NotFormatted);
        let text = status(&cluster, 130, Paint::PLAIN);
        assert!(text.contains("\nS4 cannot start: its disk has no log"), "{text}");
        assert!(text.contains("\nS4      crashed               -  S2    -       lost "), "{text}");
    }

    /// Such columns would claim that no server has voted, and that all links are sound.
    #[test]
    fn columns_that_processes_do_not_report_are_left_out() {
        let mut cluster = cluster();
        for server in &mut cluster.servers {
            server.timer = None;
        }
        let text = status(&cluster, 130, Paint::PLAIN);
        let titles: Vec<&str> = text.lines().nth(1).unwrap().split_whitespace().collect();
        assert_eq!(titles, ["server", "role", "term", "leader", "log", "commit", "applied"]);
    }

    #[test]
    fn narrow_terminal_drops_columns() {
        for width in [40, 60, 80, 100] {
            let text = status(&cluster(), width, Paint::PLAIN);
            assert!(text.contains("links from S1: -x 3,4; -> 5 200ms loss 10%\n"), "{text}");
            // No fault is hidden, and none is shown twice.
            let count = |fault| text.matches(fault).count();
            assert_eq!((count("slow"), count("stalled")), (1, 2), "{text}");
            let table = text.lines().skip(1).filter(|line| !line.starts_with("links"));
            let widest = table.map(str::len).max();
            assert!(widest <= Some(width.max(58)), "{width}:\n{text}");
        }
        let text = status(&cluster(), 1, Paint::PLAIN);
        assert!(text.ends_with("\napply of S3: stalled\ndisk of S5: stalled\n"), "{text}");
        for kept in ["server", "role", "term", "leader", "log", "commit"] {
            assert!(text.contains(kept), "{kept} in {text}");
        }
    }

    #[test]
    fn roles_have_their_colors() {
        let text = status(&cluster(), 120, Paint::COLORED);
        for colored in [
            "\x1b[35mleader (stale)\x1b[0m",
            "\x1b[32mleader\x1b[0m",
            "\x1b[33mpre-candidate\x1b[0m",
            "\x1b[31mcrashed\x1b[0m",
            "\x1b[90mfollower (paused)\x1b[0m",
        ] {
            assert!(text.contains(colored), "{colored} in {text}");
        }
    }

    #[test]
    fn summary_reports_missing_quorum() {
        let mut cluster = cluster();
        for server in &mut cluster.servers[..3] {
            *server = server.clone().down(Condition::Crashed);
        }
        let text = status(&cluster, 120, Paint::PLAIN);
        assert!(text.starts_with("0 of 5 up; no quorum;"), "{text}");
    }

    #[test]
    fn rule_for_every_link_is_shown_as_all() {
        let mut cluster = cluster();
        let cut = LinkRule { cut: true, ..LinkRule::default() };
        cluster.servers[0].links = [2, 3, 4, 5].map(|id| (ServerId(id), cut)).to_vec();
        assert_eq!(links(&cluster.servers[0], &cluster), "-x all");
    }
}
