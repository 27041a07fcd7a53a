//! The glossary defines the words that a student of Raft meets. Both `help` at the prompt and the
//! web page show its definitions.

/// What a word means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Definition {
    /// The word, followed by its synonyms and related words.
    pub(crate) names: &'static [&'static str],
    /// The definition, in a few sentences. Commands and identifiers are in backticks.
    pub(crate) text: &'static str,
    /// The section of the Raft paper, or of Ongaro's thesis on Raft, that explains the word. It is
    /// empty if the word is jangada's own.
    pub(crate) section: &'static str,
}

/// Returns all definitions, in the order in which a reader of the Raft paper needs them.
pub(crate) fn glossary() -> &'static [Definition] {
    GLOSSARY
}

/// Finds a word however it is spelled: `next_index`, `nextIndex`, `next index`, or in the plural.
/// A log position such as `7@2` finds the definition of that notation, which is listed as `4@1`.
pub(crate) fn find(word: &str) -> Option<&'static Definition> {
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    let word = match word.split_once('@') {
        Some((index, term)) if is_number(index) && is_number(term) => "4@1",
        _ => word,
    };

    let normalize = |text: &str| text.to_lowercase().replace(['-', '_', ' '], "");
    let word = normalize(word);
    let look_up = |wanted: &str| {
        GLOSSARY
            .iter()
            .find(|definition| definition.names.iter().any(|name| normalize(name) == wanted))
    };
    look_up(&word).or_else(|| look_up(word.strip_suffix('s')?))
}

/// Returns every word that has a definition.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    GLOSSARY.iter().flat_map(|definition| definition.names).copied()
}

const fn define(
    names: &'static [&'static str],
    section: &'static str,
    text: &'static str,
) -> Definition {
    Definition { names, text, section }
}

const GLOSSARY: &[Definition] = &[
    define(
        &["term", "current_term"],
        "section 5.1",
        "A numbered stretch of time with at most one leader. Each election begins a new one. \
         Every message carries its sender's term: a server that sees a higher one adopts it and \
         becomes a follower, and it refuses requests of a lower one.",
    ),
    define(
        &["follower"],
        "section 5.1",
        "A server that only answers: it stores what the leader sends, and votes. If it hears from \
         no leader until its election timer runs out, it stands for election.",
    ),
    define(
        &["candidate"],
        "section 5.2",
        "A server that has begun a new term, has voted for itself, and asks the others for their \
         votes. It leads if a majority grants them.",
    ),
    define(
        &["leader"],
        "section 5.2",
        "The server that won the election of a term. It alone adds entries to the log, sends them \
         to the others, and decides when they are committed.",
    ),
    define(
        &["election", "election-timer", "election-timeout"],
        "section 5.2",
        "Each server but the leader has a timer with a random timeout, which starts again when it \
         hears from the leader or grants a vote. When it runs out, the server stands for \
         election.",
    ),
    define(
        &["vote", "voted_for", "RequestVote"],
        "sections 5.2 and 5.4.1",
        "A server has one vote in each term, and writes it to its disk before it answers. It goes \
         to the first candidate whose log is at least as up-to-date as its own.",
    ),
    define(
        &["split-vote"],
        "section 5.2",
        "An election in which several candidates share the votes, so that none has a majority. \
         The term ends without a leader; random timeouts make it unlikely that the next one does, \
         too.",
    ),
    define(
        &["quorum", "majority"],
        "section 5.2",
        "More than half of the voters: 2 of 3, or 3 of 5. Any two quorums share a server, so \
         whoever asks a quorum meets one that knows what an earlier quorum decided.",
    ),
    define(
        &["heartbeat"],
        "section 5.2",
        "An AppendEntries without entries. The leader sends them so that no election timer runs \
         out, and to tell how far the log is committed.",
    ),
    define(
        &["stale", "deposed"],
        "section 8",
        "A stale leader believes that it leads, while another server leads a later term; it can \
         commit nothing more. A stale read is answered by one server from what it has, and may \
         miss writes that were acknowledged before.",
    ),
    define(
        &["log", "entry", "index"],
        "section 5.3",
        "The log is the list of commands that all servers carry out in the same order. An entry \
         is one command with the term in which a leader added it; its index is its place, from 1.",
    ),
    define(
        &["4@1"],
        "section 5.3",
        "The entry at index 4 that the leader of term 1 added. Index and term together name one \
         entry: `4@2` is another one for the same place, and at most one of them is ever \
         committed. `0@0` is the end of an empty log.",
    ),
    define(
        &["AppendEntries", "prev"],
        "section 5.3",
        "The leader's message with entries. `prev` names the entry before them: a follower that \
         lacks it rejects the message, and the leader tries further back.",
    ),
    define(
        &["next_index"],
        "section 5.3",
        "The leader's guess, for each follower, of the next entry to send. It begins after the \
         leader's own last entry, and goes back when the follower rejects a message.",
    ),
    define(
        &["match_index"],
        "section 5.3",
        "The last entry that a follower is known to have on its disk, as the leader has it. What \
         a majority has reached can be committed.",
    ),
    define(
        &["commit", "committed", "commit_index"],
        "sections 5.3 and 5.4.2",
        "An entry is committed when the leader that added it knows that a majority has it, and \
         with it all entries before. Then every later leader has it, and it is applied. An entry \
         of an earlier term is never committed by counting its copies (figure 8).",
    ),
    define(
        &["applied", "last_applied", "state-machine"],
        "section 5.3",
        "Each server carries out the committed entries in order on its state machine, here the \
         files. `last_applied` says how far it is.",
    ),
    define(
        &["overwritten"],
        "section 5.3",
        "A follower gives up entries that conflict with its leader's log, and all after them. \
         That happens only to entries that were not committed.",
    ),
    define(
        &["up-to-date"],
        "section 5.4.1",
        "Of two logs, the one whose last entry has the later term is more up-to-date; if the \
         terms are equal, the longer one. Voters refuse a candidate whose log is behind their \
         own, so a winner has every committed entry.",
    ),
    define(
        &["no-op"],
        "section 8",
        "An entry without a command, which each new leader adds first. Committing it commits what \
         earlier terms have left, and tells the leader how far the log is committed.",
    ),
    define(
        &["election_safety"],
        "figure 3",
        "No term has two leaders. Two servers may lead at the same time, in different terms.",
    ),
    define(&["leader_append_only"], "figure 3", "As long as a server leads, its log only grows."),
    define(
        &["log_matching"],
        "figure 3",
        "Two logs that share an entry, by index and term, also share everything before it.",
    ),
    define(
        &["leader_completeness"],
        "figure 3",
        "Whoever leads a later term has each entry that was committed before.",
    ),
    define(
        &["state_machine_safety"],
        "figure 3",
        "All servers that apply an entry at some index apply the same one.",
    ),
    define(
        &["configuration", "voter"],
        "section 6",
        "The configuration says who the members are; its voters elect the leader and count for a \
         quorum. It is an entry of the log, and holds on a server as soon as that has it, \
         committed or not.",
    ),
    define(
        &["joint", "joint-consensus"],
        "section 6",
        "The step between two sets of voters, in which every decision needs a majority of the old \
         ones and a majority of the new ones. So the two can never decide apart from each other.",
    ),
    define(
        &["learner"],
        "section 6",
        "A member that receives the log, but neither votes nor counts for a quorum. A new server \
         is one until it has caught up.",
    ),
    define(
        &["snapshot", "compaction", "InstallSnapshot"],
        "section 7",
        "A copy of the state machine as of some entry, which takes the place of the log up to \
         there. A follower that needs entries which the leader has dropped is sent the snapshot.",
    ),
    define(
        &["session", "retry"],
        "section 8",
        "A client numbers its commands, and the servers remember the answers. A command that is \
         sent again, because its answer was lost, is answered again and applied only once.",
    ),
    define(
        &["linearizable"],
        "section 8",
        "Each call seems to take effect at one moment between its beginning and its answer. So a \
         read sees every write that was acknowledged before it began.",
    ),
    define(
        &["ReadIndex", "round"],
        "thesis 6.4",
        "Before a leader answers a read, a round of heartbeats must show that a majority still \
         follows it. A follower asks the leader for its commit index, and answers when it has \
         applied that far.",
    ),
    define(
        &["lease"],
        "thesis 6.4.1",
        "For a short time after a majority has answered it, a leader knows that no other can be \
         elected, and may answer reads without asking. This relies on clocks that run at about \
         the same rate. `raft paper` switches it off.",
    ),
    define(
        &["pre-candidate", "pre-vote", "RequestPreVote"],
        "thesis 9.6",
        "Before it begins a new term, a server asks whether it could win, which changes nothing \
         anywhere. So one that was cut off does not depose the leader when it is back. `raft \
         paper` switches it off.",
    ),
    define(
        &["check-quorum", "stickiness"],
        "thesis 6.2 and 4.2.3",
        "A leader that hears from no majority steps down, and a server that hears from a leader \
         votes for no other. `raft paper` switches both off.",
    ),
    define(
        &["handover", "TimeoutNow"],
        "thesis 3.10",
        "A leader brings another server up to date, and tells it to stand for election at once. \
         `transfer` asks for it.",
    ),
    define(
        &["ttl", "time-to-live"],
        "",
        "A lock is a file that its holder must renew within this time, by an entry of the log. \
         Otherwise the leader deletes it, by another entry. `lock` takes one.",
    ),
    define(
        &["fencing", "token"],
        "",
        "A holder that was paused may not know that its lock has expired. So each lock has a \
         token, the index of the entry that took it, and the cluster refuses a change with the \
         token of a lock that is gone. `if-lock` sends it.",
    ),
    define(
        &["kind"],
        "",
        "What `drop`, `hold`, `release`, `deliver` and `duplicate` choose messages by: `message` \
         for any; RequestVote, RequestPreVote, AppendEntries, InstallSnapshot, ReadIndex or \
         Rejoin, each also with Reply at its end; TimeoutNow; and `heartbeat` or `entries` for an \
         AppendEntries without or with entries.",
    ),
];
