//! Parses messages between servers from a trace.

use jangada_raft::{
    AppendEntries, AppendEntriesReply, AppendOutcome, ChunkId, Fetched, ForcedBy, Index,
    InstallSnapshot, InstallSnapshotReply, Message, Position, ReadIndex, ReadIndexReply, Rejoin,
    RejoinReply, RequestVote, RequestVoteReply, Round, ServerId, SnapshotPart, Term, Ticket,
    TimeoutNow, VoteRefusal,
};

/// Parses what [`Message`] displays, such as `AppendEntries term=1 prev=3@1 commit=3 round=9`.
pub(super) fn read(text: &str) -> Option<Message> {
    let (name, rest) = text.split_once(' ')?;
    let fields = Fields(rest);
    let term = Term(fields.number("term")?);
    let pre_vote = name.starts_with("RequestPreVote");
    Some(match name {
        "RequestVote" | "RequestPreVote" => Message::RequestVote(RequestVote {
            term,
            last_log: position(fields.value("last")?)?,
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
            let prev_log = position(fields.value("prev")?)?;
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
                    hint: position(fields.value("hint")?)?,
                },
            };
            let round = Round(fields.number("round")?);
            // The trace does not contain the follower's applied index.
            let (applied, recovering) = (Index(0), rest.ends_with(" recovering"));
            let reply = AppendEntriesReply { term, round, outcome, applied, recovering };
            Message::AppendEntriesReply(reply)
        }
        "ReadIndex" => {
            let (ticket, lease) = (Ticket(fields.number("read")?), rest.ends_with(" lease"));
            Message::ReadIndex(ReadIndex { term, ticket, lease })
        }
        "ReadIndexReply" => Message::ReadIndexReply(ReadIndexReply {
            term,
            ticket: Ticket(fields.number("read")?),
            index: fields.number("index").map(Index),
        }),
        "InstallSnapshot" => Message::InstallSnapshot(InstallSnapshot {
            term,
            last_included: position(fields.value("last")?)?,
            round: Round(fields.number("round")?),
            part: part(&fields),
        }),
        "InstallSnapshotReply" => {
            let (chunks, of) = fields.value("has")?.split_once('/')?;
            Message::InstallSnapshotReply(InstallSnapshotReply {
                term,
                round: Round(fields.number("round")?),
                last_included: position(fields.value("last")?)?,
                want: part(&fields),
                have: Fetched { chunks: chunks.parse().ok()?, of: of.parse().ok()? },
                recovering: rest.ends_with(" recovering"),
            })
        }
        "TimeoutNow" => Message::TimeoutNow(TimeoutNow {
            term,
            last_log: position(fields.value("last")?)?,
            round: Round(fields.number("round")?),
        }),
        "Rejoin" => Message::Rejoin(Rejoin { term, life: Ticket(fields.number("life")?) }),
        "RejoinReply" => Message::RejoinReply(RejoinReply {
            term,
            life: Ticket(fields.number("life")?),
            entry: position(fields.value("entry")?)?,
        }),
        _ => return None,
    })
}

/// Parses `list=PAGE` or `chunk=DIGITS`. The trace has only the first digits of a chunk's id.
fn part(fields: &Fields<'_>) -> Option<SnapshotPart> {
    if let Some(page) = fields.number("list") {
        return Some(SnapshotPart::List(u32::try_from(page).ok()?));
    }
    let digits = u32::from_str_radix(fields.value("chunk")?, 16).ok()?;
    let mut id = [0; 32];
    id[..4].copy_from_slice(&digits.to_be_bytes());
    Some(SnapshotPart::Chunk(ChunkId(id)))
}

/// `key=value` words.
struct Fields<'a>(&'a str);

impl<'a> Fields<'a> {
    fn value(&self, key: &str) -> Option<&'a str> {
        self.0.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
    }

    fn number(&self, key: &str) -> Option<u64> {
        self.value(key)?.parse().ok()
    }
}

/// Parses `INDEX@TERM`.
fn position(text: &str) -> Option<Position> {
    let (index, term) = text.split_once('@')?;
    Some(Position::new(Term(term.parse().ok()?), Index(index.parse().ok()?)))
}

fn refusal(text: &str) -> Option<VoteRefusal> {
    Some(match text {
        "stale term" => VoteRefusal::StaleTerm,
        "candidate's log is behind" => VoteRefusal::LogBehind,
        "a leader may still rely on it" => VoteRefusal::JustStarted,
        "recovering: its earlier votes are unknown" => VoteRefusal::Recovering,
        _ => match text.strip_prefix("voted for ") {
            Some(candidate) => VoteRefusal::AlreadyVoted(ServerId::parse(candidate)?),
            None => VoteRefusal::LeaderAlive(ServerId::parse(text.strip_suffix(" leads")?)?),
        },
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_what_it_writes() {
        for text in [
            "RequestVote term=2 last=7@1",
            "RequestVote term=2 last=7@1 forced",
            "RequestVote term=2 last=7@1 handed over in round=9",
            "RequestPreVote term=2 last=0@0",
            "RequestVoteReply term=2 granted",
            "RequestVoteReply term=2 granted early",
            "RequestPreVoteReply term=2 refused: stale term",
            "RequestPreVoteReply term=2 refused: S3 leads",
            "RequestVoteReply term=2 refused: voted for S3",
            "RequestVoteReply term=2 refused: candidate's log is behind",
            "RequestVoteReply term=2 refused: a leader may still rely on it",
            "RequestVoteReply term=2 refused: recovering: its earlier votes are unknown",
            "AppendEntries term=2 prev=7@1 commit=5 round=9",
            "AppendEntries term=2 prev=7@1 entries=8..11 commit=5 round=9",
            "AppendEntriesReply term=2 matched=11 round=9",
            "AppendEntriesReply term=2 rejected=7 hint=4@1 round=9 recovering",
            "ReadIndex term=2 read=3",
            "ReadIndex term=2 read=3 lease",
            "ReadIndexReply term=2 read=3 index=11",
            "ReadIndexReply term=2 read=3 refused",
            "InstallSnapshot term=2 last=7@1 round=9",
            "InstallSnapshot term=2 last=7@1 list=4 round=9",
            "InstallSnapshotReply term=2 last=7@1 has=5/5 round=9",
            "InstallSnapshotReply term=2 last=7@1 wants chunk=0a1b2c3d has=1/5 round=9 recovering",
            "TimeoutNow term=2 last=7@1 round=9",
            "Rejoin term=2 life=6",
            "RejoinReply term=2 life=6 entry=12@2",
        ] {
            let message = read(text).map(|message| message.to_string());
            assert_eq!(message.as_deref(), Some(text));
        }
    }

    proptest! {
        #[test]
        fn parsing_any_text_does_not_panic(
            text in "(RequestVote|AppendEntries|InstallSnapshotReply|Rejoin)? ?\
                     (term=1 )?(term|prev|entries|has|chunk|last)?=?[0-9.@/a-f]{0,9}",
        ) {
            let _ = read(&text);
        }
    }
}
