//! Tells a student which *blanks* may contain a mistake. The blanks are the numbered sections of
//! the skeleton program that the student fills in. The suspects follow from the event that the
//! server was handling, and from the rule of Raft that it broke.
//!
//! The numbers in this file refer to these blanks:
//!
//! | blank | what it implements |
//! |---|---|
//! | 1, 3, 6 | `RequestVote` at a follower, a candidate and a leader |
//! | 2, 4, 7 | `AppendEntries` at a follower, a candidate and a leader |
//! | 5 | a reply to a candidate |
//! | 8 | a reply to a leader |
//! | 9 | a client's command |
//! | 10 | a follower appends its leader's entries |
//! | 11 | a leader tracks a follower's progress |
//! | 12 | a leader commits |
//! | 13 | applying committed entries |
//! | 14 | whether a candidate's log is up to date |
//! | 15, 16 | saving the persistent state, and loading it after a crash |
//! | 17 | whether a leader may commit an entry that a majority has |
//! | 18 | compacting the log after a snapshot |
//! | 19 | continuing from a snapshot |
//! | 20, 21, 22 | sending, receiving and installing a snapshot |
//! | 23 | whether a server with a snapshot has a given entry |
//! | 24 | a client's request to the key-value service |

use crate::protocol::{Event, Message, Role};
use crate::referee::rules::{
    APPEND, APPLY, BACK_UP, COMMIT, COMPACTED, CONFLICT, CONSISTENCY, CRASH, FOLLOWER_COMMIT, HANG,
    HEARTBEAT, KEEP, MATCH_INDEX, OLD_TERM, PERSIST, RESTORE, Rule, SEND, SEND_SNAPSHOT, START,
    STORM, UP_TO_DATE,
};

/// Maps rules to the blanks that implement them, whatever the event.
const BLANKS_OF_RULES: [(&[Rule], &[u8]); 11] = [
    (&[CONSISTENCY, CONFLICT, KEEP, APPEND, FOLLOWER_COMMIT], &[10]),
    (&[SEND, BACK_UP, MATCH_INDEX, STORM], &[11]),
    (&[COMMIT], &[11, 12]),
    (&[APPLY], &[13]),
    (&[UP_TO_DATE], &[14]),
    (&[PERSIST], &[15, 16]),
    (&[START], &[16]),
    (&[OLD_TERM], &[12, 17]),
    (&[SEND_SNAPSHOT], &[20]),
    (&[RESTORE], &[19]),
    (&[COMPACTED], &[10, 23]),
];

/// Names the blanks that handle `event` and those that implement the broken `rule`, as in "blanks 2
/// and 10". `roles` are the server's roles before and after the event, and `has_snapshot` is
/// whether it had a snapshot. Returns `None` if no blank is suspect.
pub(crate) fn suspects(
    event: &Event,
    roles: (Role, Role),
    has_snapshot: bool,
    rule: Rule,
) -> Option<String> {
    let (role_before, role_after) = roles;
    let rows_for_rule =
        BLANKS_OF_RULES.iter().filter(|(rules, _)| rules.iter().any(|it| it.name == rule.name));

    let mut blanks = handlers(event, role_before).to_vec();
    // A server that steps down then handles the same event again, as a follower.
    if role_after == Role::Follower {
        blanks.extend(handlers(event, role_after));
    }

    // A missing save, a crash or a hang can also originate in a function that the handler calls.
    // Blank 2 calls blank 10, and blank 8 calls blank 11.
    if [PERSIST, CRASH, HANG].iter().any(|it| it.name == rule.name) {
        if blanks.contains(&2) {
            blanks.push(10);
        }
        if blanks.contains(&8) {
            blanks.push(11);
        }
    }

    blanks.extend(rows_for_rule.flat_map(|(_, blanks)| *blanks));

    // With a snapshot, a restart (16) continues from it (19), and a heartbeat may send it (20).
    if has_snapshot {
        if blanks.contains(&16) {
            blanks.push(19);
        }
        if rule.name == HEARTBEAT.name {
            blanks.push(20);
        }
    }

    blanks.sort_unstable();
    blanks.dedup();
    let numbers: Vec<_> = blanks.iter().map(u8::to_string).collect();
    match numbers.split_last()? {
        (only, []) => Some(format!("blank {only}")),
        (last, others) => Some(format!("blanks {} and {last}", others.join(", "))),
    }
}

/// Returns the blanks in which a server in this role handles the event.
fn handlers(event: &Event, role: Role) -> &'static [u8] {
    match event {
        Event::Message { message, .. } => match (role, &message.message) {
            (Role::Follower, Message::RequestVote { .. }) => &[1],
            (Role::Follower, Message::AppendEntries(_)) => &[2],
            (Role::Candidate, Message::RequestVote { .. }) => &[3],
            (Role::Candidate, Message::AppendEntries(_)) => &[4],
            (Role::Candidate, Message::RequestVoteReply { .. }) => &[5],
            (Role::Leader, Message::RequestVote { .. }) => &[6],
            (Role::Leader, Message::AppendEntries(_)) => &[7],
            (Role::Leader, Message::AppendEntriesReply(_) | Message::InstallSnapshotReply(_)) => {
                &[8]
            }
            (_, Message::InstallSnapshot { .. }) => &[19, 21, 22],
            _ => &[],
        },
        Event::Command { .. } => &[9],
        Event::Snapshot { .. } => &[18],
        Event::Request(_) => &[24],
        Event::Start { .. } | Event::Timeout | Event::Heartbeat => &[],
    }
}
