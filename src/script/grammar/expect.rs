//! An `expect` statement asserts something about the cluster or about the outcome of a command.
//! This module has the keywords that may follow `expect`, and their parsers. Each parser is called
//! with the cursor `c` just after its keyword, and reads the syntax that the keyword's `usage`
//! shows.
//!
//! Most expectations are about a `ClusterState`, and can take two durations. With `within`, the
//! state must be reached in that time. With `for`, it must last for that time.
//!
//! In a keyword's row, `arguments` drives tab completion. It has one space-separated item for each
//! argument, with alternatives separated by `/`. A word in capitals is a placeholder, and `_` means
//! that there is nothing to offer.

use jangada_engine::Servers;
use jangada_invariants::Property;
use jangada_invariants::internal::prelude::*;
use jangada_raft::{Index, Position, Term};

use super::keywords::{Grammar, Keyword};
use super::statement::{Bound, ClusterState, Expectation, Statement};
use super::{files, keywords, locks, machine, parse, value};
use crate::grammar::cursor::{Cursor, Result};
use crate::grammar::error::quoted;

/// The keywords that may follow `expect`.
pub(crate) const EXPECTATIONS: &[Keyword] = &[
    Keyword {
        names: &["leader"],
        usage: "expect leader [SERVER] [within DURATION] [for DURATION]",
        help: "A majority follows a leader (SERVER, if given); with `for`, the leader does not \
               change",
        example: "expect leader within 2s",
        arguments: "NUMBERS/within/for within/for",
        grammar: Grammar::Statement(leader),
    },
    Keyword {
        names: &["no leader"],
        usage: "expect no leader [for DURATION|within DURATION]",
        help: "There is no leader: now, during all of this time, or at some moment within it",
        example: "expect no leader for 3s",
        arguments: "for/within",
        grammar: Grammar::Statement(|c| expected_state(c, ClusterState::NoLeader)),
    },
    Keyword {
        names: &["leaders"],
        usage: "expect leaders COMPARISON [within DURATION]",
        help: "This many servers believe that they lead, stale ones included",
        example: "expect leaders >= 2",
        arguments: "SIGN _ within/for",
        grammar: Grammar::Statement(|c| {
            bound(c).and_then(|it| expected_state(c, ClusterState::Leaders(it)))
        }),
    },
    Keyword {
        names: &["term"],
        usage: "expect term [SERVERS] COMPARISON [within DURATION]",
        help: "The term of these servers, or of all servers, satisfies the comparison",
        example: "expect term all <= 2 for 5s",
        arguments: "SERVERS/SIGN SIGN _ within/for",
        grammar: Grammar::Statement(term),
    },
    Keyword {
        names: &["split"],
        usage: "expect split vote [within DURATION]",
        help: "A term with several candidates has ended without a leader",
        example: "expect split vote within 1s",
        arguments: "vote within",
        grammar: Grammar::Statement(|c| two_word_state(c, "vote", ClusterState::SplitVote)),
    },
    Keyword {
        names: &["tied"],
        usage: "expect tied vote [within DURATION]",
        help: "The votes of a term were split so that no candidate could win it",
        example: "expect tied vote within 1s",
        arguments: "vote within",
        grammar: Grammar::Statement(|c| two_word_state(c, "vote", ClusterState::TiedVote)),
    },
    Keyword {
        names: &["repeated"],
        usage: "expect repeated command [within DURATION]",
        help: "A client has sent a command again, which is in the log twice, and was executed once",
        example: "expect repeated command within 1s",
        arguments: "command within",
        grammar: Grammar::Statement(|c| {
            two_word_state(c, "command", ClusterState::RepeatedCommand)
        }),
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
        usage: "expect snapshot SERVERS [COMPARISON] [within DURATION]",
        help: "Servers have a durable snapshot, whose last index satisfies the comparison",
        example: "expect snapshot 2 >= 100 within 2s",
        arguments: "SERVERS SIGN/within _ within",
        grammar: Grammar::Statement(snapshot),
    },
    Keyword {
        names: &["files"],
        usage: "expect files equal [within DURATION]",
        help: "All servers that are up hold the same files",
        example: "expect files equal within 5s",
        arguments: "equal within",
        grammar: Grammar::Statement(|c| two_word_state(c, "equal", ClusterState::FilesEqual)),
    },
    Keyword {
        names: &["states"],
        usage: "expect states equal [within DURATION]",
        help: "All servers that are up hold the same state, whatever their state machine is",
        example: "expect states equal within 5s",
        arguments: "equal within",
        grammar: Grammar::Statement(|c| two_word_state(c, "equal", ClusterState::StatesEqual)),
    },
    Keyword {
        names: &["logs"],
        usage: "expect logs equal [within DURATION]",
        help: "All servers that are up hold the same log",
        example: "expect logs equal within 5s",
        arguments: "equal within",
        grammar: Grammar::Statement(|c| two_word_state(c, "equal", ClusterState::LogsEqual)),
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
        usage: "expect commit SERVERS COMPARISON [within DURATION]",
        help: "The commit index of these servers satisfies the comparison",
        example: "expect commit all >= 4 within 2s",
        arguments: "SERVERS SIGN _ within",
        grammar: Grammar::Statement(commit),
    },
    Keyword {
        names: &["entry"],
        usage: "expect entry INDEX@TERM in SERVERS|committed|overwritten [within DURATION]",
        help: "These servers have the entry; or some server has committed it, or has overwritten \
               it",
        example: "expect entry 4@1 in 1,2",
        arguments: "_ in/committed/overwritten SERVERS/within within/for",
        grammar: Grammar::Statement(entry),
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
        names: &["holder"],
        usage: "expect holder NAME HOLDER [within DURATION]",
        help: "According to the cluster, HOLDER holds the lock, whatever the clients believe",
        example: "expect holder printer ada for 5s",
        arguments: "FILE HOLDER within/for",
        grammar: Grammar::Statement(|c| {
            let lock = locks::name(c)?;
            let holder = Some(locks::holder(c)?);
            expected_state(c, ClusterState::Holder { lock, holder })
        }),
    },
    Keyword {
        names: &["no holder"],
        usage: "expect no holder NAME [within DURATION]",
        help: "Nobody holds the lock",
        example: "expect no holder printer within 5s",
        arguments: "FILE within/for",
        grammar: Grammar::Statement(|c| {
            let lock = locks::name(c)?;
            expected_state(c, ClusterState::Holder { lock, holder: None })
        }),
    },
    Keyword {
        names: &["lost"],
        usage: "expect lost NAME as HOLDER [within DURATION]",
        help: "The holder knows that it has lost the lock",
        example: "expect lost printer as ada within 5s",
        arguments: "FILE as HOLDER within/for",
        grammar: Grammar::Statement(|c| {
            locks::claim(c).and_then(|claim| expected_state(c, ClusterState::Lost(claim)))
        }),
    },
    Keyword {
        names: &["reply", "answer"],
        usage: "expect reply JSON to [at SERVER] propose|query ...",
        help: "A custom state machine returns this response to the command or query",
        example: "expect reply 5 to query \"ada\"",
        arguments: "_ to propose/query/at",
        grammar: Grammar::Statement(machine::reply),
    },
    Keyword {
        names: &["refused"],
        usage: "expect refused [because TEXT] FILE-COMMAND|ORDER",
        help: "The command is refused, for a reason that contains TEXT",
        example: "expect refused because \"no quorum\" append notes.txt \"x\"",
        arguments: "because/FILE-COMMAND/ORDER/at",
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
        help: "All responses so far are linearizable, except those to stale reads",
        example: "expect linearizable",
        arguments: "",
        grammar: Grammar::Statement(|_| expected(Expectation::Linearizable)),
    },
    Keyword {
        names: &["woken"],
        usage: "expect woken",
        help: "Within 5 s, no alarm of a custom state machine is overdue by the leader's clock",
        example: "expect woken",
        arguments: "",
        grammar: Grammar::Statement(|_| expected(Expectation::Woken)),
    },
    Keyword {
        names: &["stale"],
        usage: "expect stale read [within DURATION]",
        help: "A `cat`, `get` or `query` has missed a change that was acknowledged before it began",
        example: "expect stale read",
        arguments: "read within",
        grammar: Grammar::Statement(|c| two_word_state(c, "read", ClusterState::StaleRead)),
    },
    Keyword {
        names: &["violated"],
        usage: "expect violated [PROPERTY] [within DURATION]",
        help: "This property, or any, was violated; the violation then does not fail the scenario",
        example: "expect violated election_safety within 1s",
        arguments: "PROPERTY/within within",
        grammar: Grammar::Statement(violated),
    },
    Keyword {
        names: &["not"],
        usage: "expect not CONDITION",
        help: "The condition does not hold; if it is about several servers, for none of them",
        example: "expect not role followers candidate for 2s",
        arguments: "EXPECTATION",
        grammar: Grammar::Statement(not),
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

/// Wraps an expectation as the result of a parser.
fn expected(expectation: Expectation) -> Result<Statement> {
    Ok(Statement::Expect(expectation))
}

/// Parses `[within DURATION] [for DURATION]` in either order, and returns the statement that
/// expects `state` with those durations.
fn expected_state(c: &mut Cursor<'_>, state: ClusterState) -> Result<Statement> {
    let mut duration = |keyword| c.optional(keyword, |c| value::duration(c, None));
    let mut within = duration("within")?;
    let time = duration("for")?;
    if within.is_none() {
        // `within` may also come after `for`.
        within = duration("within")?;
    }

    // Without `within`, the time limit is zero, which means that the state must hold now.
    let within = within.unwrap_or_default();
    expected(match time {
        Some(time) => Expectation::Lasting { state, within, time },
        None => state.within(within),
    })
}

/// Returns whether the line ends here, or continues with `within` or `for`. That means that an
/// optional argument was left out.
fn only_times_follow(c: &Cursor<'_>) -> bool {
    let mut ahead = c.clone();
    ahead.at_end() || ahead.eat_keyword("within") || ahead.eat_keyword("for")
}

/// Parses the rest of `expect leader [SERVER]`.
fn leader(c: &mut Cursor<'_>) -> Result<Statement> {
    let server = if only_times_follow(c) {
        None
    } else {
        Some(value::server_number(c, "a server's number, `within` or `for`")?)
    };
    expected_state(c, ClusterState::Leader(server))
}

/// Consumes a comparison operator, if one comes next. `==` is read as `=`.
fn sign(c: &mut Cursor<'_>) -> Option<&'static str> {
    if c.eat_symbol("==") {
        Some("=")
    } else {
        Bound::SIGNS.into_iter().find(|sign| c.eat_symbol(sign))
    }
}

/// Parses a comparison such as `>= 4`.
fn bound(c: &mut Cursor<'_>) -> Result<Bound> {
    let sign = sign(c).ok_or_else(|| c.expected("a comparison: =, !=, <, <=, > or >="))?;
    Ok(Bound { sign, number: value::number(c, "a number to compare with", 0, u64::MAX)? })
}

/// Parses the rest of `expect term [SERVERS] COMPARISON`.
fn term(c: &mut Cursor<'_>) -> Result<Statement> {
    // The servers are optional, so look ahead for the operator.
    let servers = if sign(&mut c.clone()).is_some() { Servers::All } else { value::servers(c)? };
    let term = bound(c)?;
    expected_state(c, ClusterState::Term { servers, term })
}

/// Parses the rest of `expect entry INDEX@TERM in SERVERS|committed|overwritten`.
fn entry(c: &mut Cursor<'_>) -> Result<Statement> {
    let token = c.next_word("an entry, such as 4@1")?;
    let positive = |text| value::plain_number(text).filter(|number| *number > 0);
    let numbers =
        token.text.split_once('@').and_then(|(index, term)| positive(index).zip(positive(term)));
    let Some((index, term)) = numbers else {
        let found = quoted(&token.text);
        return Err(token.error(format!(
            "{found} is not an entry: write INDEX@TERM, such as 4@1 for index 4 and term 1"
        )));
    };
    let entry = Position::new(Term(term), Index(index));

    let state = if c.eat_keyword("in") {
        ClusterState::HasEntry { servers: value::servers(c)?, entry }
    } else if c.eat_keyword("committed") {
        ClusterState::Committed(entry)
    } else if c.eat_keyword("overwritten") {
        ClusterState::Overwritten(entry)
    } else {
        return Err(c.expected("`in` and servers, `committed` or `overwritten`"));
    };
    expected_state(c, state)
}

/// Parses the rest of `expect violated [PROPERTY]`.
fn violated(c: &mut Cursor<'_>) -> Result<Statement> {
    if only_times_follow(c) {
        return expected_state(c, ClusterState::Violated(None));
    }

    let token = c.next_word("a property")?;
    let name = token.text.to_ascii_lowercase().replace('-', "_");
    let Some(property) = Property::ALL.iter().find(|property| property.name() == name) else {
        let names = Property::ALL.iter().map(|property| property.name());
        let advice = match keywords::nearest(&name, names.clone()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("valid are {}", names.collect::<Vec<_>>().join(", ")),
        };
        return Err(token.error(format!("{} is not a property; {advice}", quoted(&token.text))));
    };
    expected_state(c, ClusterState::Violated(Some(*property)))
}

/// Parses the condition after `expect not`. A second `not` is refused before it is parsed, so that
/// a line with many of them cannot overflow the stack.
fn not(c: &mut Cursor<'_>) -> Result<Statement> {
    if let Ok(next) = c.clone().next_word("a condition")
        && next.text.eq_ignore_ascii_case("not")
    {
        return Err(next.error("`not` is given twice"));
    }
    let Statement::Expect(expectation) = parse::expect(c)? else {
        return Err(c.expected("a condition"));
    };

    // For a state, negate the state itself and keep the durations: `not X for 2s` means that X is
    // false throughout those two seconds.
    let negated = |state| ClusterState::Not(Box::new(state));
    expected(match expectation {
        Expectation::State { state, within } => negated(state).within(within),
        Expectation::Lasting { state, within, time } => {
            Expectation::Lasting { state: negated(state), within, time }
        }
        other => Expectation::Not(Box::new(other)),
    })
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
    let index = if only_times_follow(c) { None } else { Some(bound(c)?) };
    expected_state(c, ClusterState::Snapshot { servers, index })
}

/// Parses the rest of a state with two words, such as `split vote`: its second `word`, and the
/// optional durations.
fn two_word_state(c: &mut Cursor<'_>, word: &str, state: ClusterState) -> Result<Statement> {
    c.expect_keyword(word)?;
    expected_state(c, state)
}

fn progress(c: &mut Cursor<'_>) -> Result<Statement> {
    if !c.eat_keyword("within") {
        return Err(c.expected("`within` and a duration"));
    }
    expected(Expectation::Progress { within: value::duration(c, None)? })
}

/// Parses the rest of `expect refused [because TEXT] FILE-COMMAND|ORDER`. A file command is a call
/// to the state machine, such as `append`. An order acts on the cluster itself, such as `crash 2`.
fn refused(c: &mut Cursor<'_>) -> Result<Statement> {
    let because = c.optional("because", |c| Ok(c.next_word("part of the reason")?.text))?;
    if let Some(order) = parse::order(c)? {
        return expected(Expectation::RefusedOrder { because, order: Box::new(order) });
    }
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
    let servers = value::servers(c)?;
    let role = value::role(c)?;
    expected_state(c, ClusterState::Role { servers, role })
}

fn commit(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    let index = bound(c)?;
    expected_state(c, ClusterState::Commit { servers, index })
}

fn caught_up(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    expected_state(c, ClusterState::CaughtUp(servers))
}
