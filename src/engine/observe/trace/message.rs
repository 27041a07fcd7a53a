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
        parse_message(text)
    }
}

/// Parses what [`Message`] displays, such as `AppendEntries term=1 prev=3@1 commit=3 round=9`.
///
/// The text is the message's name, its `key=value` fields, and perhaps some trailing words, such as
/// `forced` or `recovering`, that stand for flags.
fn parse_message(text: &str) -> Option<Message> {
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
                Some((_, why)) => Err(parse_vote_refusal(why)?),
                None => Ok(()),
            };
            // An *early* vote is granted in a forced election, while the voter still has a leader.
            let early = rest.ends_with(" granted early");
            Message::RequestVoteReply(RequestVoteReply { term, pre_vote, vote, early })
        }
        "AppendEntries" => {
            let prev_log = Position::parse(fields.value("prev")?)?;
            // The entries are shown as a range, such as `entries=4..7`. A heartbeat has none.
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
            Message::AppendEntriesReply(AppendEntriesReply {
                term,
                round: Round(fields.number("round")?),
                outcome,
                // The trace does not contain the follower's applied index.
                applied: Index(0),
                recovering: rest.ends_with(" recovering"),
            })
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
            part: parse_snapshot_part(&fields),
        }),
        "InstallSnapshotReply" => {
            // `has=3/10` means that the follower has 3 of the snapshot's 10 chunks.
            let (chunks, total) = fields.value("has")?.split_once('/')?;
            Message::InstallSnapshotReply(InstallSnapshotReply {
                term,
                round: Round(fields.number("round")?),
                last_included: Position::parse(fields.value("last")?)?,
                want: parse_snapshot_part(&fields),
                have: Fetched { chunks: chunks.parse().ok()?, of: total.parse().ok()? },
                recovering: rest.ends_with(" recovering"),
            })
        }
        "TimeoutNow" => Message::TimeoutNow(TimeoutNow {
            term,
            last_log: Position::parse(fields.value("last")?)?,
            round: Round(fields.number("round")?),
        }),
        // `life` identifies one incarnation of the server that asks to rejoin.
        "Rejoin" => Message::Rejoin(Rejoin { term, life: Ticket(fields.number("life")?) }),
        "RejoinReply" => Message::RejoinReply(RejoinReply {
            term,
            life: Ticket(fields.number("life")?),
            entry: Position::parse(fields.value("entry")?)?,
        }),
        _ => return None,
    })
}

/// Parses the part of a snapshot that a message names, or returns `None` if it names no part.
/// `list=2` is page 2 of the snapshot's list of chunks, and `chunk=1a2b3c4d` is the chunk whose ID
/// begins with these digits.
fn parse_snapshot_part(fields: &Fields<'_>) -> Option<SnapshotPart> {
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
fn parse_vote_refusal(text: &str) -> Option<VoteRefusal> {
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
