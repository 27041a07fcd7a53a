//! The keywords that may follow `expect`, and their parsers.

use super::cursor::{Cursor, Result};
use super::keywords::{Grammar, Keyword};
use super::{ClusterState, Expectation, Statement, files, parse, value};

pub(crate) const EXPECTATIONS: &[Keyword] = &[
    Keyword {
        names: &["leader"],
        usage: "expect leader [SERVER] [within DURATION]",
        help: "There is a leader that a majority follows; if SERVER is given, it is that one",
        example: "expect leader within 2s",
        arguments: "NUMBERS/within within",
        grammar: Grammar::Statement(leader),
    },
    Keyword {
        names: &["no leader"],
        usage: "expect no leader [for DURATION|within DURATION]",
        help: "There is no leader: now, during all of this time, or at some moment within it",
        example: "expect no leader for 3s",
        arguments: "for/within",
        grammar: Grammar::Statement(no_leader),
    },
    Keyword {
        names: &["role"],
        usage: "expect role SERVERS follower|pre-candidate|candidate|leader|stale|dead \
                [within DURATION]",
        help: "Servers have this role (`stale`: deposed without knowing it; `candidate` includes \
               pre-candidates)",
        example: "expect role 1 stale within 2s",
        arguments: "SERVERS follower/pre-candidate/candidate/leader/stale/dead within",
        grammar: Grammar::Statement(role),
    },
    Keyword {
        names: &["members", "voters"],
        usage: "expect members NUMBERS [within DURATION]",
        help: "The voters are exactly these, this is committed, and no change is in progress",
        example: "expect members 1,2,3 within 5s",
        arguments: "NUMBERS within",
        grammar: Grammar::Statement(members),
    },
    Keyword {
        names: &["learners"],
        usage: "expect learners NUMBERS [within DURATION]",
        help: "The learners are exactly these, and this is committed",
        example: "expect learners 4 within 5s",
        arguments: "NUMBERS within",
        grammar: Grammar::Statement(learners),
    },
    Keyword {
        names: &["no learners"],
        usage: "expect no learners [within DURATION]",
        help: "Every member is a voter, and this is committed",
        example: "expect no learners",
        arguments: "within",
        grammar: Grammar::Statement(|c| expected_state(c, ClusterState::Learners(Vec::new()))),
    },
    Keyword {
        names: &["snapshot"],
        usage: "expect snapshot SERVERS [>= INDEX] [within DURATION]",
        help: "Servers have a durable snapshot, up to this log index or a later one",
        example: "expect snapshot 2 >= 100 within 2s",
        arguments: "SERVERS >=/within _ within",
        grammar: Grammar::Statement(snapshot),
    },
    Keyword {
        names: &["files"],
        usage: "expect files equal [within DURATION]",
        help: "All servers that are up hold the same files",
        example: "expect files equal within 5s",
        arguments: "equal within",
        grammar: Grammar::Statement(|c| equal(c, ClusterState::FilesEqual)),
    },
    Keyword {
        names: &["logs"],
        usage: "expect logs equal [within DURATION]",
        help: "All servers that are up hold the same log",
        example: "expect logs equal within 5s",
        arguments: "equal within",
        grammar: Grammar::Statement(|c| equal(c, ClusterState::LogsEqual)),
    },
    Keyword {
        names: &["caught-up"],
        usage: "expect caught-up SERVERS [within DURATION]",
        help: "Servers have applied every entry that the leader has committed",
        example: "expect caught-up 3 within 5s",
        arguments: "SERVERS within",
        grammar: Grammar::Statement(caught_up),
    },
    Keyword {
        names: &["commit"],
        usage: "expect commit SERVERS >= INDEX [within DURATION]",
        help: "The commit index of these servers is INDEX or higher",
        example: "expect commit all >= 4 within 2s",
        arguments: "SERVERS >= _ within",
        grammar: Grammar::Statement(commit),
    },
    Keyword {
        names: &["content"],
        usage: "expect content FILE TEXT|@PATH",
        help: "A linearizable read returns exactly these bytes (TEXT as for `append`)",
        example: "expect content notes.txt \"one\\ntwo\\n\"",
        arguments: "FILE @PATH",
        grammar: Grammar::Statement(content),
    },
    Keyword {
        names: &["no file"],
        usage: "expect no file FILE",
        help: "There is no such file",
        example: "expect no file notes.txt",
        arguments: "FILE",
        grammar: Grammar::Statement(no_file),
    },
    Keyword {
        names: &["refused"],
        usage: "expect refused [because TEXT] FILE-COMMAND",
        help: "The command is refused, for a reason that contains TEXT",
        example: "expect refused because \"no quorum\" append notes.txt \"x\"",
        arguments: "because/FILE-COMMAND/at",
        grammar: Grammar::Statement(refused),
    },
    Keyword {
        names: &["unknown"],
        usage: "expect unknown FILE-COMMAND",
        help: "The client does not learn whether the command took effect",
        example: "expect unknown at 1 append notes.txt \"x\"",
        arguments: "",
        grammar: Grammar::Statement(unknown),
    },
    Keyword {
        names: &["linearizable"],
        usage: "expect linearizable",
        help: "All answers so far are linearizable, except those to stale reads",
        example: "expect linearizable",
        arguments: "",
        grammar: Grammar::Statement(|_| expected(Expectation::Linearizable)),
    },
    Keyword {
        names: &["progress"],
        usage: "expect progress within DURATION",
        help: "A new command is committed and applied, and a read is answered",
        example: "expect progress within 5s",
        arguments: "within",
        grammar: Grammar::Statement(progress),
    },
];

fn expected(expectation: Expectation) -> Result<Statement> {
    Ok(Statement::Expect(expectation))
}

/// Parses `[within DURATION]` after a state.
fn expected_state(c: &mut Cursor<'_>, state: ClusterState) -> Result<Statement> {
    let within = c.optional("within", |c| value::duration(c, None))?;
    expected(state.within(within.unwrap_or_default()))
}

fn leader(c: &mut Cursor<'_>) -> Result<Statement> {
    let mut ahead = c.clone();
    let server = if c.at_end() || ahead.eat_keyword("within") {
        None
    } else {
        Some(value::server_number(c, "a server's number, or `within`")?)
    };
    expected_state(c, ClusterState::Leader(server))
}

fn no_leader(c: &mut Cursor<'_>) -> Result<Statement> {
    match c.optional("for", |c| value::duration(c, None))? {
        Some(time) => expected(Expectation::NoLeaderFor(time)),
        None => expected_state(c, ClusterState::NoLeader),
    }
}

fn members(c: &mut Cursor<'_>) -> Result<Statement> {
    let voters = value::server_list(c)?;
    expected_state(c, ClusterState::Members(voters))
}

fn learners(c: &mut Cursor<'_>) -> Result<Statement> {
    let learners = value::server_list(c)?;
    expected_state(c, ClusterState::Learners(learners))
}

fn snapshot(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    let index = match c.eat_symbol(">=") {
        true => Some(value::index(c)?),
        false => None,
    };
    expected_state(c, ClusterState::Snapshot { servers, index })
}

fn equal(c: &mut Cursor<'_>, state: ClusterState) -> Result<Statement> {
    c.expect_keyword("equal")?;
    expected_state(c, state)
}

fn progress(c: &mut Cursor<'_>) -> Result<Statement> {
    if !c.eat_keyword("within") {
        return Err(c.expected("`within` and a duration"));
    }
    expected(Expectation::Progress { within: value::duration(c, None)? })
}

fn refused(c: &mut Cursor<'_>) -> Result<Statement> {
    let because = c.optional("because", |c| Ok(c.next_word("part of the reason")?.text))?;
    expected(Expectation::Refused { because, call: parse::file_call(c)? })
}

fn unknown(c: &mut Cursor<'_>) -> Result<Statement> {
    expected(Expectation::Unknown(parse::file_call(c)?))
}

fn content(c: &mut Cursor<'_>) -> Result<Statement> {
    let (file, content) = files::file_and_expected_content(c)?;
    expected(Expectation::Content { file, content })
}

fn no_file(c: &mut Cursor<'_>) -> Result<Statement> {
    expected(Expectation::NoFile(files::file(c)?))
}

fn role(c: &mut Cursor<'_>) -> Result<Statement> {
    let (servers, role) = (value::servers(c)?, value::role(c)?);
    expected_state(c, ClusterState::Role { servers, role })
}

fn commit(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    if !c.eat_symbol(">=") {
        return Err(c.expected("`>=`"));
    }
    let index = value::index(c)?;
    expected_state(c, ClusterState::Commit { servers, index })
}

fn caught_up(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    expected_state(c, ClusterState::CaughtUp(servers))
}
