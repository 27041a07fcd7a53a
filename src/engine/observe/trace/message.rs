//! Parses a Raft message from its text in a trace, which the `Display` of [`Message`] has written.

use jangada_raft::{
    AppendEntries, AppendEntriesReply, AppendOutcome, ChunkId, Fetched, ForcedBy, Index,
    InstallSnapshot, InstallSnapshotReply, Message, Position, ReadIndex, ReadIndexReply, Rejoin,
    RejoinReply, RequestVote, RequestVoteReply, Round, SnapshotPart, Term, Ticket, TimeoutNow,
    VoteRefusal,
};

use super::field::{Field, named_server};

impl Field for Message {
    fn parse(text: &str) -> Option<Self> {
        read(text)
    }
}

/// Parses what [`Message`] displays, such as `AppendEntries term=1 prev=3@1 commit=3 round=9`.
fn read(text: &str) -> Option<Message> {
    let (name, rest) = text.split_once(' ')?;
    let fields = Fields(rest);
    let term = Term(fields.number("term")?);
    let pre_vote = name.starts_with("RequestPreVote");

    Some(match name {
        "RequestVote" | "RequestPreVote" => Message::RequestVote(RequestVote {
            term,
            last_log: Position::parse(fields.value("last")?)?,
            pre_vote,
            forced: match rest.split_once(" handed over in round=") {
                Some((_, round)) => Some(ForcedBy::Leader(Round(round.parse().ok()?))),
                None => rest.ends_with(" forced").then_some(ForcedBy::Operator),
            },
        }),
        "RequestVoteReply" | "RequestPreVoteReply" => {
            let vote = match rest.split_once(" refused: ") {
                Some((_, why)) => Err(refusal(why)?),
                None => Ok(()),
            };
            let early = rest.ends_with(" granted early");
            Message::RequestVoteReply(RequestVoteReply { term, pre_vote, vote, early })
        }
        "AppendEntries" => {
            let prev_log = Position::parse(fields.value("prev")?)?;
            let last = match fields.value("entries") {
                Some(range) => Index(range.split_once("..")?.1.parse().ok()?),
                None => prev_log.index,
            };
            let leader_commit = Index(fields.number("commit")?);
            let round = Round(fields.number("round")?);
            Message::AppendEntries(AppendEntries { term, prev_log, last, leader_commit, round })
        }
        "AppendEntriesReply" => {
            let outcome = match fields.number("matched") {
                Some(index) => AppendOutcome::Matched(Index(index)),
                None => AppendOutcome::Rejected {
                    prev: Index(fields.number("rejected")?),
                    hint: Position::parse(fields.value("hint")?)?,
                },
            };
            let round = Round(fields.number("round")?);
            // The trace does not contain the follower's applied index.
            let applied = Index(0);
            let recovering = rest.ends_with(" recovering");
            let reply = AppendEntriesReply { term, round, outcome, applied, recovering };
            Message::AppendEntriesReply(reply)
        }
        "ReadIndex" => {
            let ticket = Ticket(fields.number("read")?);
            let lease = rest.ends_with(" lease");
            Message::ReadIndex(ReadIndex { term, ticket, lease })
        }
        "ReadIndexReply" => Message::ReadIndexReply(ReadIndexReply {
            term,
            ticket: Ticket(fields.number("read")?),
            index: fields.number("index").map(Index),
        }),
        "InstallSnapshot" => Message::InstallSnapshot(InstallSnapshot {
            term,
            last_included: Position::parse(fields.value("last")?)?,
            round: Round(fields.number("round")?),
            part: part(&fields),
        }),
        "InstallSnapshotReply" => {
            let (chunks, of) = fields.value("has")?.split_once('/')?;
            Message::InstallSnapshotReply(InstallSnapshotReply {
                term,
                round: Round(fields.number("round")?),
                last_included: Position::parse(fields.value("last")?)?,
                want: part(&fields),
                have: Fetched { chunks: chunks.parse().ok()?, of: of.parse().ok()? },
                recovering: rest.ends_with(" recovering"),
            })
        }
        "TimeoutNow" => Message::TimeoutNow(TimeoutNow {
            term,
            last_log: Position::parse(fields.value("last")?)?,
            round: Round(fields.number("round")?),
        }),
        "Rejoin" => Message::Rejoin(Rejoin { term, life: Ticket(fields.number("life")?) }),
        "RejoinReply" => Message::RejoinReply(RejoinReply {
            term,
            life: Ticket(fields.number("life")?),
            entry: Position::parse(fields.value("entry")?)?,
        }),
        _ => return None,
    })
}

/// Parses `list=PAGE` or `chunk=DIGITS`.
fn part(fields: &Fields<'_>) -> Option<SnapshotPart> {
    if let Some(page) = fields.number("list") {
        return Some(SnapshotPart::List(u32::try_from(page).ok()?));
    }
    ChunkId::parse(fields.value("chunk")?).map(SnapshotPart::Chunk)
}

/// The `key=value` words in the text of a message.
struct Fields<'a>(&'a str);

impl<'a> Fields<'a> {
    fn value(&self, key: &str) -> Option<&'a str> {
        self.0.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
    }

    fn number(&self, key: &str) -> Option<u64> {
        self.value(key)?.parse().ok()
    }
}

/// Parses the reason for refusing a vote, by comparing the text with that of every possible reason.
fn refusal(text: &str) -> Option<VoteRefusal> {
    let server = named_server(text);
    let refusals = [
        VoteRefusal::StaleTerm,
        VoteRefusal::LeaderAlive(server),
        VoteRefusal::AlreadyVoted(server),
        VoteRefusal::LogBehind,
        VoteRefusal::JustStarted,
        VoteRefusal::Recovering,
    ];
    refusals.into_iter().find(|refusal| refusal.to_string() == text)
}
