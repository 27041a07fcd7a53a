//! Lists all rules that a student's program can break, in the words that the student is shown.
//! Figures and sections are those of the Raft paper.
//!
//! The referee checks each step of a student's server against these rules, usually with the macro
//! `require!`. By default it demands exactly the behaviour of figure 2. The *relaxed* check also
//! accepts safe extensions of Raft, such as pre-vote, which this file calls *designs*.

/// A rule, with its short name and the explanation that a student sees after breaking it.
#[derive(Clone, Copy)]
pub(crate) struct Rule {
    pub(crate) name: &'static str,
    pub(crate) text: &'static str,
}

/// A broken rule.
pub(crate) struct Breach {
    pub(crate) rule: Rule,
    /// What the server does wrong, as a sentence without its subject, such as "starts as a leader".
    pub(crate) what: String,
    /// A safe design beyond figure 2 that would behave the same way, such as pre-vote. The student
    /// is then advised to use the relaxed check.
    pub(crate) design: Option<&'static str>,
}

/// The result of a check: `Ok`, or the first rule that was broken.
pub(crate) type Verdict = Result<(), Breach>;

impl Rule {
    /// Returns a breach of this rule. `what` describes what the server does wrong.
    pub(crate) fn broken(self, what: impl Into<String>) -> Breach {
        Breach { rule: self, what: what.into(), design: None }
    }
}

impl Breach {
    /// Names a safe design that could also explain this breach.
    pub(crate) fn or_design(self, design: impl Into<Option<&'static str>>) -> Self {
        Self { design: design.into(), ..self }
    }
}

/// Returns a breach of the rule from the calling function, unless the condition holds. Optional
/// brackets after the rule, as in `TIMER[OWN_TIMERS]`, name a safe design that would also break it.
macro_rules! require {
    ($holds:expr, $rule:ident $([$design:expr])?, $($what:tt)+) => {
        if !$holds {
            let breach = crate::referee::rules::$rule.broken(format!($($what)+));
            return Err(breach$(.or_design($design))?);
        }
    };
}
pub(crate) use require;

// Safe designs that several rules mention.
pub(super) const PRE_VOTE: &str = "pre-vote";
pub(super) const STICKINESS: &str = "leader stickiness";
pub(super) const OWN_TIMERS: &str = "timers of your own";
pub(super) const LAZY_COMMIT: &str = "a delayed commit";

/// Declares a `Rule` constant for each entry of the form `CONSTANT "name": "explanation";`.
macro_rules! rules {
    ($($constant:ident $name:literal: $text:literal;)*) => {
        $(pub(crate) const $constant: Rule = Rule { name: $name, text: $text };)*
    };
}

rules! {
    REPLY "reply":
        "Figure 2, RequestVote and AppendEntries: each request gets exactly one reply, in every \
         role, even if the answer is no. A server that steps down then handles the same request \
         as a follower.";
    HIGHER_TERM "higher-term":
        "Figure 2, all servers: a server that sees a higher term, in a request or in a reply, \
         takes that term and becomes a follower (section 5.1).";
    NEW_VOTE "new-vote":
        "Figure 2, state: voted_for is the vote of the current term. In a new term, a server has \
         voted for nobody.";
    OWN_TERM "own-term":
        "Section 5.1: each message has the current term of its sender. The term changes only with \
         an election, or with a message of a higher term.";
    STALE_REQUEST "stale-request":
        "Figure 2, step 1 of both RPCs: a request of an earlier term is refused, and changes \
         nothing (section 5.1).";
    STALE_REPLY "stale-reply":
        "Section 5.1: a reply can arrive late. One of an earlier term says nothing about the \
         current term, and must be ignored.";
    ROLE "role":
        "Figure 4: a role changes only with a timeout, a majority of votes, a higher term, or \
         word from the leader. A server may also step down if it cannot reach a majority. Only \
         candidates send RequestVote, and only leaders AppendEntries.";
    CAMPAIGN "campaign":
        "Figure 2, candidates: when its timer runs out, a server enters the next term, votes for \
         itself, and asks all others, with the index and the term of its last entry (section \
         5.2).";
    ONE_VOTE "one-vote":
        "Figure 2, RequestVote, step 2: a server has one vote in each term, and remembers it for \
         all of that term. Otherwise two candidates can win (Election Safety, section 5.2).";
    GRANT "grant":
        "Figure 2, RequestVote, step 2: a server grants its vote, and sets voted_for, if it has \
         voted for nobody or for this candidate in the term, and the candidate's log is at least \
         as up to date as its own.";
    UP_TO_DATE "up-to-date":
        "Section 5.4.1: a candidate gets a free vote exactly if its log is at least as up to date \
         as the voter's. The terms of the last entries decide, and the lengths only if those are \
         equal. Otherwise a leader can lack committed entries (Leader Completeness).";
    MAJORITY "majority":
        "Figure 2, candidates: a candidate leads once more than half of all servers, itself \
         included, have granted their votes in this term. Replies can say no, come twice, or be \
         of an earlier term (Election Safety, section 5.2).";
    FOLLOW "follow":
        "Figure 2, candidates: a candidate that gets AppendEntries of its own term has lost, and \
         becomes a follower (section 5.2).";
    TIMER "timer":
        "Figure 2, followers: the election timer is reset by each AppendEntries of the current \
         leader, even one that is refused, and by granting a vote. With fewer resets, good \
         leaders are deposed; with more, a server that cannot win keeps the others from standing.";
    HEARTBEAT "heartbeat":
        "Figure 2, leaders: a leader sends AppendEntries to every other server when it is \
         elected, and at each heartbeat (section 5.2).";
    CONSISTENCY "consistency":
        "Figure 2, AppendEntries, step 2: a follower accepts a request exactly if it has an entry \
         of prev_log_term at prev_log_index. That holds for heartbeats, too, and index 0 always \
         agrees (Log Matching, section 5.3).";
    CONFLICT "conflict":
        "Figure 2, AppendEntries, step 3: an entry that has the index of a new one, but another \
         term, is deleted together with all that follow it (Log Matching, section 5.3).";
    KEEP "keep":
        "Figure 2, AppendEntries, step 3: a follower deletes entries only from a conflict on. A \
         request can be late or short, and the entries behind it may be committed.";
    APPEND "append":
        "Figure 2, AppendEntries, step 4: the entries belong at prev_log_index + 1 and onwards. A \
         follower appends those that it does not have yet; a request can come twice.";
    MATCHED "matched":
        "Section 5.3: a success shows that the logs agree up to prev_log_index plus the number of \
         entries. What the follower has behind that may be of another leader.";
    FOLLOWER_COMMIT "follower-commit":
        "Figure 2, AppendEntries, step 5: a follower raises its commit_index to leader_commit, \
         but not beyond prev_log_index plus the number of entries (State Machine Safety). The box \
         \"State\" adds that commit_index only increases, so step 5 needs a maximum for requests \
         that are short or late.";
    COMMAND "command":
        "Figure 2, leaders: the leader appends a client's command to its log, with its current \
         term. Other servers get entries only from the leader (section 5.3).";
    APPEND_ONLY "append-only":
        "Figure 3, Leader Append-Only: a leader never changes its entries, and any other server \
         only when its leader sends others.";
    SEND "send":
        "Figure 2, leaders: a leader sends the entries from next_index on, the index and the term \
         of the one before them, and its commit_index. After a success, next_index moves on \
         (section 5.3).";
    BACK_UP "back-up":
        "Figure 2, leaders: when a follower refuses because their logs differ, the leader lowers \
         next_index, and tries again (section 5.3).";
    MATCH_INDEX "match-index":
        "Figure 2, state: match_index is 0 after each election, and then the highest index that \
         the follower has confirmed. Replies can be late, and the leader's log may have grown \
         meanwhile.";
    COMMIT "commit":
        "Figure 2, leaders: a leader commits the last entry of its term that more than half of \
         all servers have, itself included (Leader Completeness, section 5.3).";
    OLD_TERM "old-term":
        "Figure 8: an entry of an earlier term can be overwritten although a majority has it. So \
         a leader counts copies only for entries of its own term, and those before them are \
         committed with them (Leader Completeness, section 5.4.2).";
    APPLY "apply":
        "Figure 2, all servers: a server applies each committed entry once, in order, and no \
         other. After a restart, it begins at entry 1 again (State Machine Safety, section 5.3).";
    START "start":
        "Figure 2, state: a server starts as a follower that knows of no commits, and the first \
         time in term 0, with no vote and no entries.";
    PERSIST "persist":
        "Figure 2, state: current_term, voted_for and the log are saved before any message that \
         depends on them is sent. The rule applies from the stage `persistence` on.";
    COMPACT "compact":
        "Section 7: a snapshot replaces the entries up to its last included index, and no others. \
         The server keeps that index and the term of that entry with the data. Without \
         compaction, the log grows without bound.";
    COMPACTED "compacted":
        "Section 7: the entries that a snapshot covers are committed, so every leader has them. \
         They count as matching when a late AppendEntries refers to them.";
    SEND_SNAPSHOT "send-snapshot":
        "Figure 13: a leader sends its latest snapshot to a follower that needs entries which the \
         leader has discarded.";
    INSTALL "install":
        "Figure 13, steps 6 to 8: if a follower has the snapshot's last included entry, it keeps \
         the entries after it. Otherwise it replaces its whole log with the snapshot.";
    LATE_SNAPSHOT "late-snapshot":
        "Figure 13: an InstallSnapshot can be late or repeated. A server never goes back to an \
         earlier snapshot, commit_index or state of its state machine.";
    RESTORE "restore":
        "Figure 13, step 8: a server that cannot apply the entries which its snapshot covers gives \
         the snapshot to its state machine instead, and continues with the next entry. It does \
         the same after a restart.";
    LINEARIZABLE "linearizable":
        "Section 8: each operation must appear to take effect exactly once, at one instant \
         between its first request and its reply.";
    SAFETY "safety":
        "The properties of figure 3 must hold at all times.";
    PROGRESS "progress":
        "Section 2: a majority of servers that reach each other elects a leader, keeps it, and \
         brings its entries to all.";
    STORM "storm":
        "Requests that answer replies can multiply. After a reply, send at most one request, only \
         to the server that has replied, and only if its next_index has moved. All else can wait \
         for the next heartbeat.";
    CRASH "crash":
        "A program must answer each event, until its input ends.";
    KILLED "killed":
        "The operating system kills a program when the host runs out of memory.";
    BUSY "busy":
        "The host may be overloaded, so this is not a verdict on the program: run the check again. \
         If this persists on an idle host, the program blocks before it reads its input, or its \
         command `run` does work that belongs in `build`.";
    HANG "hang":
        "A program answers each event with one line, and flushes it. It never sleeps or waits: \
         time passes between the events. Look for a loop that does not end.";
    FLOOD "flood":
        "For each event, a program may print 1 MiB as its answer, and 64 KiB on standard error.";
    MEMORY "memory":
        "Look for a loop that adds to a list without end.";
    SLOW "slow":
        "The host may be overloaded, so this is not a verdict on the program: run the check again. \
         In a stage, the answers may take a minute, and two seconds for each run. A program never \
         needs to sleep.";
    OUTPUT "output":
        "Standard output is for the one line that answers an event. Print all else on standard \
         error.";
    PROTOCOL "protocol":
        "PROTOCOL.md lists the fields of an answer and of each message.";
    REPEATABLE "repeatable":
        "The same events must lead to the same answers. Use no clock, random number, thread, file \
         or order of a hash map. Keep nothing in global or class variables: `start` must forget \
         all that came before.";
    SETUP "setup":
        "The command `run` of exercise.toml must work in its folder, and answer the event `start`.";
    SCENARIO "scenario":
        "Each command of a scenario must be possible when it runs. Put `try` before a command \
         that may be refused.";
}
