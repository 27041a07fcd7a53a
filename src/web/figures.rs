//! The laboratory page shows Raft's rules (figure 2 of the paper), and an indicator, called a
//! *lamp*, for each of its safety properties (figure 3). This module has their short texts.

use serde::Serialize;

/// A rule that servers follow.
#[derive(Serialize)]
pub(crate) struct Rule {
    pub(crate) id: &'static str,
    /// The box of figure 2 that contains the rule, such as `Followers`.
    #[serde(rename = "box")]
    group: &'static str,
    /// The section of the Raft paper that explains the rule, or of the Raft thesis if it says so.
    section: &'static str,
    text: &'static str,
}

/// Returns the rules that servers follow. A student's exercise has only the rules of figure 2.
pub(crate) fn rules(is_exercise: bool) -> &'static [Rule] {
    // The rules that are not in figure 2 come last, beginning with `NO_OP`.
    match RULES.iter().position(|rule| rule.id == NO_OP) {
        Some(figure_2_count) if is_exercise => &RULES[..figure_2_count],
        _ => RULES,
    }
}

/// Defines [`RULES`], and for each rule a constant that holds its ID. A rule is written as
/// `CONSTANT "id" "section" "text"`.
macro_rules! rules {
    ($($group:literal { $($name:ident $id:literal $section:literal $text:literal)* })*) => {
        $($(pub(crate) const $name: &str = $id;)*)*
        pub(crate) const RULES: &[Rule] =
            &[$($(Rule { id: $id, group: $group, section: $section, text: $text },)*)*];
    };
}

rules! {
    "RequestVote" {
        VOTE_STALE "vote-stale" "5.1" "Refuse a candidate whose term is older than your own."
        VOTE_ONCE "vote-once" "5.2" "Give one vote a term, to the first candidate that asks."
        VOTE_LOG "vote-log" "5.4.1" "Refuse a candidate whose log is behind your own."
    }
    "AppendEntries" {
        APPEND_STALE "append-stale" "5.1" "Refuse a leader whose term is older than your own."
        APPEND_GAP "append-gap" "5.3" "Refuse entries unless you have the one before them."
        APPEND_CONFLICT "append-conflict" "5.3"
            "Where your entry has another term than the leader's, delete it and all after it."
        APPEND_NEW "append-new" "5.3" "Append the entries that you lack."
        APPEND_COMMIT "append-commit" "5.3"
            "Take over the leader's commit index, as far as your log agrees with its."
    }
    "All servers" {
        APPLY "apply" "5.3" "Apply committed entries to the state machine, in order."
        HIGHER_TERM "higher-term" "5.1" "On seeing a later term, enter it as a follower."
    }
    "Followers" {
        FOLLOWER_ANSWER "follower-answer" "5.2" "Answer leaders and candidates."
        FOLLOWER_TIMEOUT "follower-timeout" "5.2"
            "If the election timer runs out, with no word of a leader and no vote given, stand."
    }
    "Candidates" {
        CANDIDATE_ASK "candidate-ask" "5.2"
            "Begin the next term, vote for yourself, restart the timer, and ask all others."
        CANDIDATE_WIN "candidate-win" "5.2" "With the votes of a majority, lead."
        CANDIDATE_YIELD "candidate-yield" "5.2" "On hearing from a leader of your term, follow it."
        CANDIDATE_RETRY "candidate-retry" "5.2" "If the timer runs out again, stand in a new term."
    }
    "Leaders" {
        LEADER_HEARTBEAT "leader-heartbeat" "5.2" "Send heartbeats, so that no timer runs out."
        LEADER_APPEND "leader-append" "5.3"
            "Append a client's command to your log, and answer once it is applied."
        LEADER_SEND "leader-send" "5.3" "Send each follower the entries from its nextIndex on."
        LEADER_MATCH "leader-match" "5.3" "If it has them, raise its nextIndex and matchIndex."
        LEADER_BACK_UP "leader-back-up" "5.3" "If its log differs, lower its nextIndex and retry."
        LEADER_COMMIT "leader-commit" "5.4.2"
            "Commit an entry of your own term once a majority has it, and with it all before."
    }
    "Beyond figure 2" {
        NO_OP "no-op" "8" "A new leader appends a no-op, to commit what earlier terms left."
        MEMBERS "members" "6" "The members change by entries of the log."
        SNAPSHOT "snapshot" "7" "A snapshot replaces the beginning of the log."
        PRE_VOTE "pre-vote" "thesis 9.6" "Before beginning a term, ask whether you could win it."
        STICKY "sticky" "6" "While you hear from a leader, vote for nobody else."
        CHECK_QUORUM "check-quorum" "thesis 6.2" "A leader that no majority answers steps down."
        HANDOVER "handover" "thesis 3.10" "A leader hands over by telling a follower to stand."
    }
}

/// The ID, the name and the description of each lamp. The last lamp stands for all other
/// properties.
pub(crate) const LAMPS: [(&str, &str, &str); 6] = [
    ("election_safety", "Election Safety", "No term has two leaders."),
    ("leader_append_only", "Leader Append-Only", "A leader only ever adds to its own log."),
    ("log_matching", "Log Matching", "Logs that share an entry are equal up to it."),
    (
        "leader_completeness",
        "Leader Completeness",
        "Every later leader has every entry that was committed.",
    ),
    (
        "state_machine_safety",
        "State Machine Safety",
        "All servers apply the same entry at an index.",
    ),
    (
        "other",
        "Other guarantees",
        "One vote a term, nothing acknowledged is lost, commands apply once, reads are fresh.",
    ),
];
