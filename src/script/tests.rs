//! These tests use the language as a person does: they type lines, make mistakes, and ask for help
//! and completions.

use jangada_engine::{Order, Servers};
use jangada_raft::ServerId;
use uuid::Uuid;

use super::*;
use crate::grammar::expect::EXPECTATIONS;
use crate::grammar::keywords;
use crate::grammar::keywords::{Keyword, SECTIONS, nearest};
use crate::internal::*;
use crate::scenario::StepExt;

fn variables() -> Variables {
    let file = Value::File(Uuid::from_u128(0xf00d));
    [("f", file), ("old", Value::Server(ServerId(3))), ("mate", Value::Server(ServerId(5)))]
        .map(|(name, value)| (name.to_owned(), value))
        .into()
}

#[track_caller]
pub(super) fn parsed(line: &str) -> Statement {
    match parse(line, &variables()) {
        Ok(Some(statement)) => statement,
        other => panic!("{line}: {other:?}"),
    }
}

/// The canonical text of a line.
#[track_caller]
pub(super) fn canonical(line: &str) -> String {
    parsed(line).to_string()
}

#[track_caller]
pub(super) fn error(line: &str) -> ParseError {
    match parse(line, &variables()) {
        Err(error) => error,
        other => panic!("{line}: {other:?}"),
    }
}

/// The message, and the part of the line that it is about.
#[track_caller]
pub(super) fn message_and_span(line: &str) -> (String, &str) {
    let ParseError { message, span, .. } = error(line);
    (message, &line[span])
}

#[track_caller]
fn text_of(line: &str) -> Vec<u8> {
    match parsed(line) {
        Statement::File { call, .. } => match call.command {
            FileCommand::Append { content: Content::Text(text), revision: None, .. } => text,
            other => panic!("{line}: {other:?}"),
        },
        other => panic!("{line}: {other:?}"),
    }
}

pub(super) fn all_keywords() -> impl Iterator<Item = &'static Keyword> {
    keywords::all().chain(EXPECTATIONS)
}

#[test]
fn every_keyword_has_help_and_a_valid_example() {
    for word in all_keywords() {
        let statement = parsed(word.example);
        assert_eq!(parsed(&statement.to_string()), statement, "{}", word.example);
        assert!(word.usage.contains(word.name()), "{}", word.usage);
        assert!(!word.help.is_empty() && !word.help.ends_with('.'), "{}", word.name());
        assert!(word.help.len() <= 100 && word.usage.len() <= 100, "{}", word.name());
        // Words in capitals in `arguments` are placeholders, which nobody types.
        let offered = |cursor| complete(word.example, cursor, &known()).candidates;
        let mut offered = (0..word.example.len()).flat_map(offered);
        assert_eq!(
            offered.find(|it| it.starts_with(char::is_uppercase) && *it == it.to_uppercase()),
            None,
            "{}",
            word.example
        );
    }
    for word in keywords::all() {
        for name in word.names {
            assert!(help_for(&name.to_uppercase()).unwrap().contains(word.example));
        }
        assert!(help().contains(word.name()));
        assert!(help_for("all").unwrap().contains(word.usage));
    }
    assert!(help().lines().count() < 24 && help().lines().all(|line| line.len() < 80));
    for word in EXPECTATIONS {
        assert!(help_for("expect").unwrap().contains(word.usage));
        assert!(help_for(&format!("expect {}", word.name())).unwrap().contains(word.example));
    }
    assert!(SECTIONS.iter().all(|(title, _)| help().contains(*title)));
    assert_eq!(help_for("log all"), help_for("log"));
    let kept = format!("the last {} log entries", Snapshots::default().keep);
    assert!(help_for("snapshot").unwrap().contains(&kept));
    assert_eq!(
        help_for("crahs").unwrap_err(),
        "there is no command `crahs`; did you mean `help crash`?"
    );
    assert_eq!(
        help_for("bicycle").unwrap_err(),
        "there is no command `bicycle`; `help` lists the commands"
    );
}

#[test]
fn natural_words_and_lists_with_blanks_mean_the_usual_commands() {
    let parsed = |line| crate::grammar::parse::parse(line, &Variables::new()).unwrap();
    for (natural, usual) in [
        ("create 6", "add 6"),
        ("spawn server 6", "add 6"),
        ("spawn server", "create"),
        ("create servers 6 7", "create 6,7"),
        ("throttle 2", "speed 2 slow"),
        ("throttle 2 3 off", "speed 2,3 fast"),
        ("slow 1 2 200 ms", "speed 1,2 200ms"),
        ("throttle 2 3", "speed 2,3 slow"),
        ("throttle 2 200", "speed 2 200ms"),
        ("throttle leader fast", "speed leader fast"),
        ("kill 1 2", "crash 1,2"),
        ("kill servers S1 S2, S3", "crash 1,2,3"),
        ("revive 3", "recover 3"),
        ("isolate 2", "partition 2"),
        ("partition 1 2 | 3 4", "partition 1,2 | 3,4"),
        ("cut 1 2 -> 3 4", "cut 1,2 -> 3,4"),
        ("members 1 2 3", "members 1,2,3"),
        ("clock-rate 1 2 0.5", "clock-rate 1,2 0.5"),
        // A line that has a meaning without a list keeps that.
        ("speed 3 2", "speed 3 2ms"),
    ] {
        assert_eq!(parsed(natural), parsed(usual), "{natural}");
    }
    for line in ["create", "create learner", "create 6,7"] {
        assert_eq!(parsed(line).unwrap().to_string(), line);
    }
    assert!(crate::grammar::parse::parse("partition 1,2 3,4", &Variables::new()).is_err());
    assert!(help().starts_with("Servers\n  create, throttle, kill, "));
}

#[test]
fn help_explains_the_words_of_raft() {
    for name in glossary::names() {
        let text = help_for(name).unwrap();
        let definition = glossary::find(name).unwrap();
        assert!(definition.names.contains(&name), "`{name}` leads to another word");
        assert!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(definition.text));
    }
    for (topic, same) in [("nextIndex", "next_index"), ("17@3", "4@1"), ("Pre Vote", "pre-vote")] {
        assert_eq!(help_for(topic), help_for(same));
    }
    assert_eq!(help_for("violated"), help_for("expect violated"));
    assert!(help_for("qourum").unwrap_err().ends_with("did you mean `help quorum`?"));
    assert!(help_for("words").unwrap().contains("no-op"));
    assert!(help_for("bugs").unwrap().contains("votes-twice\n  A server votes"));
    assert!(help_for("bugs").unwrap().contains("with 416.\n  Only `jangada sim --whole` shows"));
}

#[test]
fn mistakes_in_staging_and_goals_are_explained() {
    for (line, part) in [
        ("drop 2", "expected `message` and its number"),
        ("drop message #17", "without #"),
        ("hold next RequestVotes", "did you mean `RequestVote`?"),
        ("hold every heartbeat with 4", "a heartbeat carries none"),
        ("rate 1 -> 2 3", "`3` is not a rate"),
        ("rate 1 -> 2 3MB", "`3MB` is not a rate"),
        ("rate 1 -> 2 0Mbit", "is not a rate"),
        ("rate 1 -> 2 3Mbit queue 1GiB", "at most 24MiB"),
        ("timer 1", "hold, run or expire"),
        ("bug vote-twice", "did you mean `votes-twice`?"),
        ("entries-per-message 0", "from 1 to 4096"),
        ("request 1 commands 0", "from 1 to 100"),
        ("expect term 3", "expected a comparison"),
        ("expect entry 4 committed", "`4` is not an entry"),
        ("expect violated safety", "valid are election_safety,"),
        ("expect refused members", "never refused"),
        (&format!("expect {}", "not ".repeat(16_000)), "`not` is given twice"),
    ] {
        assert!(error(line).message.contains(part), "{line}: {}", error(line).message);
    }
    assert_eq!(
        canonical("rate 1<->2 1.5 mbit/s queue 64 KiB"),
        "rate 1 <-> 2 1500kbit queue 64KiB"
    );
    assert_eq!(
        canonical("expect term == 2 for 1s within 2s"),
        "expect term all = 2 within 2s for 1s"
    );
}

#[test]
fn bounds_compare() {
    let admitted =
        Bound::SIGNS.map(|sign| [1, 2, 3].map(|it| u8::from(Bound { sign, number: 2 }.admits(it))));
    assert_eq!(admitted, [[0, 1, 1], [1, 1, 0], [1, 0, 1], [0, 0, 1], [1, 0, 0], [0, 1, 0]]);
}

#[test]
fn keyword_names_are_unique() {
    for words in [Vec::from_iter(keywords::all()), Vec::from_iter(EXPECTATIONS)] {
        let mut names: Vec<&str> = keywords::names(words).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        assert!(names.iter().all(|name| name.to_lowercase() == *name));
    }
}

#[test]
fn accepts_classroom_commands() {
    for (classroom, ours) in [
        ("START", "start all"),
        ("START 2", "start 2"),
        ("CRASH 3", "crash 3"),
        ("KILL S3", "crash 3"),
        ("RECOVERY 3", "recover 3"),
        ("SPEED 3 LOW", "speed 3 slow"),
        ("SPEED low 3", "speed 3 slow"),
        ("Speed Medium s1,S2", "speed 1,2 normal"),
        ("SPEED high ALL", "speed all fast"),
        ("SPEED 3 200", "speed 3 200ms"),
        ("STATUS", "status"),
        ("TIMEOUT 4", "timeout 4"),
        ("PRINT_LOG 1", "log 1"),
        ("PRINT_LOG", "log all"),
        ("logs", "log all"),
        ("WAIT 2", "wait 2s"),
        ("SLEEP 0.5", "wait 500ms"),
        ("SLEEP 86400", "wait 86400s"),
        ("SUBMIT a.txt", "submit a.txt"),
        ("LOAD a.txt AS b REPLACE", "load a.txt as b replace"),
        ("LIST", "list"),
        ("GET a b", "get a b"),
        ("APPEND a Hello There", "append a \"Hello There\""),
        ("DELETE a", "delete a"),
        ("EXIT", "quit"),
    ] {
        assert_eq!(canonical(classroom), ours, "{classroom}");
    }
}

#[test]
fn accepts_command_line_aliases() {
    for (client, ours) in [
        ("put a.txt", "load a.txt"),
        ("ls stale", "list stale"),
        ("& rm a", "& delete a"),
        ("batch mv a b; rm c", "batch rename a b; delete c"),
        ("member", "members"),
        ("member list", "members"),
        ("member set 1,2", "members 1,2"),
        ("member add 6 learner", "add 6 learner"),
        ("try member remove leader", "try remove leader"),
    ] {
        assert_eq!(canonical(client), ours, "{client}");
    }
}

#[test]
fn lines_have_one_canonical_form() {
    for (line, text) in [
        ("  crash   1 , s2,1 # both", "crash 1,2"),
        ("crash $old,2", "crash 3,2"),
        ("at $old cat $f", "at 3 cat 00000000-0000-0000-0000-00000000f00d"),
        ("speed 2 0.25s", "speed 2 250ms"),
        ("speed 200ms leader", "speed leader 200ms"),
        ("speed 1 0", "speed 1 fast"),
        ("partition 1,2|3,4 ,5", "partition 1,2 | 3,4,5"),
        ("partition ${old},$mate", "partition 3,5"),
        ("partition Leader|1", "partition leader | 1"),
        ("cut 1->3", "cut 1 -> 3"),
        ("cut leader<->followers", "cut leader <-> followers"),
        ("delay 1 -> 3 1.5ms jitter 2m", "delay 1 -> 3 1500us jitter 120s"),
        ("delay 1 <-> 3 0ms", "delay 1 <-> 3 0s"),
        ("loss 7%", "loss 7% all -> all"),
        ("LOSS 0.07 1->2", "loss 7% 1 -> 2"),
        ("duplicate 100% 2 <-> 3", "duplicate 100% 2 <-> 3"),
        ("reorder .5", "reorder 50% all -> all"),
        ("disk all 0ms", "disk all fast"),
        ("apply followers STALL", "apply followers stall"),
        ("clock-rate 2,3 1.20", "clock-rate 2,3 1.2"),
        ("CLOCK-JUMP all + 1500ms", "clock-jump all +1500ms"),
        ("clock-jump leader -0.5s", "clock-jump leader -500ms"),
        ("wait leader WITHIN 5s", "wait leader within 5s"),
        ("& at leader append a x", "& at leader append a \"x\""),
        ("at 2 & list", "& at 2 list"),
        ("&expect UNKNOWN at 2 append a x", "& expect unknown at 2 append a \"x\""),
        ("&files", "& list"),
        ("let old=leader", "let old = leader"),
        ("let f = load 'a b' as c", "let f = load \"a b\" as c"),
        ("expect leader $old within 1s", "expect leader 3 within 1s"),
        ("expect leader within 0s", "expect leader"),
        ("EXPECT NO LEADER FOR 3s", "expect no leader for 3s"),
        ("expect no leader", "expect no leader"),
        ("expect role $old crashed", "expect role 3 dead"),
        ("expect commit 1 >=5", "expect commit 1 >= 5"),
        (
            "expect refused because 'no quorum' at 2 append a b",
            "expect refused because \"no quorum\" at 2 append a \"b\"",
        ),
        ("cat don't.txt", "cat don't.txt"),
        ("cat a#b", "cat a#b"),
        ("cat '#b'", "cat \"#b\""),
        ("cat '$f'", "cat \"\\$f\""),
        ("cat costs$5", "cat \"costs\\$5\""),
        ("get a C:\\new\\table", "get a C:\\new\\table"),
        ("load as as as", "load as as as"),
        ("rename a \"\\xc3\\xa9\"", "rename a é"),
        ("cat a\u{202e}gnp.exe", "cat \"a\\xe2\\x80\\xaegnp.exe\""),
        ("\u{feff}status\r\n", "status"),
        ("help print_log", "help print_log"),
        ("snapshot s2, 3", "snapshot 2,3"),
        ("HEAL", "heal"),
        ("heal all", "heal"),
        ("heal all -> 1", "heal all -> 1"),
        ("heal S1->leader", "heal 1 -> leader"),
        ("heal 1 <-> 2,3", "heal 1 <-> 2,3"),
        ("ADD S6 Learner", "add 6 learner"),
        ("add $mate", "add 5"),
        ("remove leader", "remove leader"),
        ("MEMBERS 3,1 ,3", "members 3,1"),
        ("members", "members"),
        ("priority leader 0", "priority leader 0"),
        ("transfer", "transfer"),
        ("transfer $old", "transfer 3"),
        ("rejoin all", "rejoin all"),
        ("salvage 1", "salvage 1"),
        ("try remove leader", "try remove leader"),
        ("expect voters 1,2", "expect members 1,2"),
        ("EXPECT ROLE 4 Pre-Candidate", "expect role 4 pre-candidate"),
        ("expect members 1,2 within 5s", "expect members 1,2 within 5s"),
        ("EXPECT NO LEARNERS", "expect no learners"),
        ("expect learners 4,5", "expect learners 4,5"),
        ("expect snapshot all", "expect snapshot all"),
        ("expect snapshot 2 >=7 within 1s", "expect snapshot 2 >= 7 within 1s"),
        ("wait members 1,2", "wait members 1,2"),
        ("sleep members 1 within 2s", "wait members 1 within 2s"),
        ("cat a STALE", "cat a stale"),
        ("cat a linearizable", "cat a"),
        ("cat stale stale", "cat stale stale"),
        ("list lease", "list lease"),
        ("at 3 cat a at 17 stale", "at 3 cat a at 17 stale"),
        ("get a b bytes 0..10 revision 2", "get a b bytes 0..10 revision 2"),
        ("stat a at 3", "stat a at 3"),
        ("mv a b REPLACE", "rename a b replace"),
        ("batch cp a b; rm a", "batch copy a b; delete a"),
        ("attribute a Author ''", "attribute a author \"\""),
        ("limits store 1 KiB files 3", "limits store 1024B files 3"),
        ("clients 2 for 5s using all", "clients 2 for 5s every 50ms using all"),
        ("append a \"x\" IF revision 3 # why", "append a \"x\" if revision 3"),
        ("append a @p if revision 0", "append a @p if revision 0"),
        ("append a x if revision 3 helps", "append a \"x if revision 3 helps\""),
        ("delete a if revision 3", "delete a if revision 3"),
        ("rename a b if revision 3", "rename a b if revision 3"),
        ("load p as a replace if revision 3", "load p as a replace if revision 3"),
        ("batch append a \"x;\";delete b ;", "batch append a \"x;\"; delete b"),
        ("BATCH rename a 'b;c'", "batch rename a \"b;c\""),
        ("& at 2 batch delete a; delete b", "& at 2 batch delete a; delete b"),
        ("why no leader at 3", "why no-leader at 3s"),
        ("why S2 lost leadership", "why 2 lost leadership"),
        ("why entry 4 is overwritten", "why 4 was overwritten"),
        ("Why was entry 4@1 overwritten?", "why 4@1 was overwritten"),
        ("why 4@1 overwritten at 2", "why 4@1 was overwritten at 2s"),
        ("why is entry 4 not committed", "why 4 is not committed"),
        ("why no leader? ", "why no-leader"),
        ("watch", "watch"),
        ("watch files", "watch files"),
        ("watch from 3 for 5", "watch files from 3 for 5s"),
        ("clients 2 for 5s locking 2", "clients 2 for 5s every 50ms locking 2s"),
        ("clients 2 for 5s reading stale", "clients 2 for 5s every 50ms reading stale"),
        ("clients 2 for 5s every 9ms reading linearizable", "clients 2 for 5s every 9ms"),
    ] {
        assert_eq!(canonical(line), text, "{line}");
        assert_eq!(canonical(text), text, "{line}");
    }
}

#[test]
fn a_link_both_ways_is_two_orders() {
    let one = Servers::Only(vec![ServerId(1)]);
    let two = Servers::Only(vec![ServerId(2)]);
    let there = Order::Cut { from: one.clone(), to: two.clone() };
    let back = Order::Cut { from: two, to: one };
    assert_eq!(parsed("cut 1 <-> 2"), Statement::BothWays { there, back });
}

#[test]
fn append_takes_rest_of_line_verbatim() {
    assert_eq!(text_of("append a hello  world  "), b"hello  world  ");
    assert_eq!(text_of("append a\t  x"), b"x");
    assert_eq!(text_of("append a costs $old # no comment"), b"costs $old # no comment");
    assert_eq!(text_of("append a # no comment"), b"# no comment");
    assert_eq!(text_of("append a 'tis \"so\" \\n"), b"'tis \"so\" \\n");
    assert_eq!(text_of("append a mail@example.org"), b"mail@example.org");
    assert_eq!(text_of("append a x\r\n"), b"x");
}

#[test]
fn quoted_text_expands_escapes_and_variables() {
    assert_eq!(text_of(r#"append a "a\n\t\r\\\"\x00\xfF\$old" # why"#), b"a\n\t\r\\\"\x00\xff$old");
    assert_eq!(text_of(r#"append a "old is $old, ${mate}!""#), b"old is S3, S5!");
    assert_eq!(text_of(r#"append a """#), b"");
    let content = Content::Path("a b".into());
    let append = FileCommand::Append { file: "a".into(), content, revision: None };
    let call = FileCall { at: None, command: append };
    assert_eq!(parsed(r#"append a @"a b""#), Statement::File { call, background: false });
}

#[test]
fn batches_do_not_nest() {
    let line = "batch ".repeat(10_000);
    assert!(error(&line).message.ends_with(", but not `batch`"));
    let line = format!("batch {}", "delete a; ".repeat(65));
    assert_eq!(error(&line).message, "a batch has at most 64 changes");
}

#[test]
fn blank_lines_and_comments_are_ignored() {
    for line in ["", "  \t", "\n", "\r\n", "# crash all", "   # x", "\u{feff}"] {
        assert_eq!(parse(line, &variables()), Ok(None), "{line:?}");
    }
}

#[test]
fn unknown_words_suggest_nearest_match() {
    for (line, message, at) in [
        ("crahs 3", "unknown word `crahs`; did you mean `crash`?", "crahs"),
        ("  PARTITON 1", "unknown word `PARTITON`; did you mean `partition`?", "PARTITON"),
        ("bicycle", "unknown word `bicycle`; `help` lists the valid ones", "bicycle"),
        ("expect leadr", "unknown word `leadr`; did you mean `leader`?", "leadr"),
        ("expect no fiel x", "unknown word `no fiel`; did you mean `no file`?", "no fiel"),
        ("expect peace", "unknown word `peace`; `help expect` lists the valid ones", "peace"),
        ("expect unknown apend a x", "unknown word `apend`; did you mean `append`?", "apend"),
        ("cat $fx", "there is no variable `fx`; did you mean `$f`?", "$fx"),
        (
            "crash ${none}",
            "there is no variable `none`; give it a value first, as in `let none = leader`",
            "${none}",
        ),
    ] {
        assert_eq!(message_and_span(line), (message.to_owned(), at), "{line}");
    }
    assert_eq!(nearest("x", ["at", "&"].into_iter()), None);
    assert_eq!(nearest(&"x".repeat(60_000), keywords::names(keywords::all())), None);
}

/// Otherwise, a scenario with many variables and many mistakes would take hours to parse.
#[test]
fn nearest_match_search_is_bounded() {
    let mut compared = 0;
    let known = std::iter::repeat_n("variable", 100_000).inspect(|_| compared += 1);
    assert_eq!(nearest("bicycle", known), None);
    assert!(compared < 1000, "{compared}");
    let long = "x".repeat(60_000);
    assert_eq!(nearest("x", [&*long, "y"].into_iter()), None);
}

#[test]
fn wrong_arguments_report_what_was_expected() {
    let servers = "servers: a number, a list such as 1,2, `all`, `leader` or `followers`";
    let numbers = "server numbers, such as 1,2, or `$x` after `let x = leader`";
    for (line, message, at) in [
        ("crash", format!("expected {servers}"), ""),
        ("crash bob", format!("expected {servers}, found `bob`"), "bob"),
        ("crash -1", format!("expected {servers}, found `-1`"), "-1"),
        (
            "crash $f",
            format!("expected {servers}, found `00000000-0000-0000-0000-00000000f00d`"),
            "$f",
        ),
        ("crash 0", "servers are numbered from 1".into(), "0"),
        ("crash 1,", "expected another server number after the comma".into(), ""),
        (
            "crash 1,all",
            "expected another server number after the comma, found `all`".into(),
            "all",
        ),
        (
            "crash leader,1",
            "`leader` is not allowed in a list; use the numbers of servers".into(),
            "leader",
        ),
        ("crash 1 2s", "expected the end of the line, found `2s`".into(), "2s"),
        (
            "crash 99999999999999999999",
            "the number of the server is too large".into(),
            "99999999999999999999",
        ),
        ("speed 1", "expected fast, normal, slow or a duration".into(), ""),
        ("speed 1 fsat", "expected fast, normal, slow or a duration, found `fsat`".into(), "fsat"),
        ("disk 1", "expected fast, stall or a duration".into(), ""),
        ("delay 1 -> 2 5", "5 needs a unit, as in 5ms or 5s".into(), "5"),
        (
            "delay 1 -> 2 5moons",
            "`moons` is not a unit of time; valid are d, h, m, s, ms, us and ns".into(),
            "5moons",
        ),
        ("wait 25h", "a duration can be at most 24h".into(), "25h"),
        ("wait 0.0000000001", "`0.0000000001` is finer than a nanosecond".into(), "0.0000000001"),
        ("wait 1.2.3", "`1.2.3` is not a number".into(), "1.2.3"),
        ("wait soon", "`soon` is not a duration; write it like 200ms or 2s".into(), "soon"),
        ("loss 10", "`10` is not a probability; write 10% or 0.1, from 0% to 100%".into(), "10"),
        ("loss nan", "`nan` is not a probability; write 10% or 0.1, from 0% to 100%".into(), "nan"),
        ("cut 1 3", "expected `->`, or `<->` for both ways, found `3`".into(), "3"),
        ("partition 1,2 | 3,2", "S2 is in two groups".into(), "3,2"),
        (
            "election-timeout 300ms..150ms",
            "the range must begin above zero, and must not end below its beginning".into(),
            "300ms..150ms",
        ),
        ("heartbeat 0ms", "the interval between heartbeats must be above zero".into(), "0ms"),
        (
            "clock-jump 2 500ms",
            "expected a jump forward or back, such as +2s or -500ms, found `500ms`".into(),
            "500ms",
        ),
        (
            "clock-rate 2 0",
            "`0` is not a clock rate: expected a number from 0.01 to 100, where 1 is accurate"
                .into(),
            "0",
        ),
        ("append a", "expected a text, or @ and a path".into(), ""),
        (
            "append a @ b",
            "expected a path right after `@` (a text that begins so needs quotes), found `b`"
                .into(),
            "b",
        ),
        ("append a \"x\" y", "expected the end of the line, found `y`".into(), "y"),
        ("cat \"a\"b", "a space must follow the closing quote".into(), "b"),
        ("cat 'a'b", "a space must follow the closing quote".into(), "b"),
        ("cat \"a", "the closing \" is missing".into(), "\"a"),
        ("cat 'a", "the closing ' is missing".into(), "'a"),
        ("cat ''", "a file's name cannot be empty".into(), "''"),
        (
            "cat \"\\q\"",
            "`\\q` is not an escape; valid are \\n \\r \\t \\\\ \\\" \\$ and \\xNN with two \
             hexadecimal digits"
                .into(),
            "\\q",
        ),
        (
            "cat \"\\xff\"",
            "a file: its name, its uuid or the beginning of it must be text, and this is not UTF-8"
                .into(),
            "\"\\xff\"",
        ),
        (
            "at 3 crash 1",
            "`at` can only precede a file command, and `crash` is not one".into(),
            "at",
        ),
        ("& status", "`&` can only precede a file command, and `status` is not one".into(), "&"),
        ("& & list", "`&` is given twice".into(), "&"),
        (
            "& expect leader",
            "`&` can only precede a file command, and `expect` is not one".into(),
            "&",
        ),
        ("expect refused status", "`status` is not a file command".into(), "status"),
        (
            "let 2x = leader",
            "expected a name: a letter or _, then letters, digits and _, found `2x`".into(),
            "2x",
        ),
        (
            "let $old = leader",
            "expected a name: a letter or _, then letters, digits and _, found `$old`".into(),
            "$old",
        ),
        ("let x leader", "expected `=`, found `leader`".into(), "leader"),
        ("let x = 3", "expected `load PATH`, `leader` or `follower`, found `3`".into(), "3"),
        ("servers 65", "`65` is not a number of servers: a whole number from 1 to 64".into(), "65"),
        ("seed -1", "`-1` is not a seed: a whole number from 0".into(), "-1"),
        ("add 1,2", "expected the end of the line, found `,2`".into(), ",2"),
        ("add all", "expected the number of one server, found `all`".into(), "all"),
        ("members leader", format!("expected {numbers}, found `leader`"), "leader"),
        (
            "priority 1 256",
            "`256` is not a priority: expected a whole number from 0 (never leads) to 255; the \
             default is 1"
                .into(),
            "256",
        ),
        (
            "cat a bytes 9..3",
            "`9..3` is not a range of bytes: 0..100 are the first hundred, 100..200 the next ones"
                .into(),
            "9..3",
        ),
        (
            "cat a bytes +1..3",
            "`+1..3` is not a range of bytes: 0..100 are the first hundred, 100..200 the next ones"
                .into(),
            "+1..3",
        ),
        ("cat a at", "expected an index".into(), ""),
        ("cat a stle", "expected the end of the line, found `stle`".into(), "stle"),
        ("delete a if 3", "expected `revision` and a number, found `3`".into(), "3"),
        (
            "batch cat a",
            "a batch can have `load`, `write`, `append`, `copy`, `delete` and `rename`, but not `cat`"
                .into(),
            "cat",
        ),
        (
            "batch delete a; batch delete b",
            "a batch can have `load`, `write`, `append`, `copy`, `delete` and `rename`, but not `batch`"
                .into(),
            "batch",
        ),
        (
            "batch append a x; delete b",
            "expected a text between double quotes, or @ and a path, as in any batch, found `x`"
                .into(),
            "x",
        ),
        (
            "batch ; delete b",
            "expected a change of a file, such as `append notes.txt \"x\"`, found `;`".into(),
            ";",
        ),
        (
            "batch delete ; delete b",
            "expected a file: its name, its uuid or the beginning of it, \
             found `;`"
                .into(),
            ";",
        ),
        (
            "clients 2 for 5s reading fast",
            "expected linearizable, lease or stale, found `fast`".into(),
            "fast",
        ),
        (
            "expect role 1 boss",
            "expected a role: follower, pre-candidate, candidate, leader, stale or dead, \
             found `boss`"
                .into(),
            "boss",
        ),
    ] {
        let (found, place) = message_and_span(line);
        assert_eq!((found, place), (message, at), "{line}");
    }
}

#[test]
fn try_accepts_only_orders() {
    let advice = "`try` can only precede a command on the cluster, such as `crash leader`";
    for line in ["try list", "try try crash 1", "try cut 1 <-> 2", "try wait 1s"] {
        assert_eq!(error(line).message, advice, "{line}");
    }
    assert_eq!(error(&"try ".repeat(16_000)).message, advice);
    for line in ["try for 1s quit", "try for 1s let a = leader", &"try for 1s ".repeat(5000)] {
        assert!(error(line).message.starts_with("`try for` can only precede"), "{line}");
    }
    assert!(error("try crahs 1").message.contains("did you mean `crash`?"));
}

#[test]
fn errors_show_line_span_and_usage() {
    let line = "crash 1 bob";
    assert_eq!(
        error(line).excerpt(line),
        "    crash 1 bob\n            ^^^\n    usage: crash SERVERS   for example: crash leader\n"
    );
    let nested = error("expect refused append a").hint.unwrap_or_default();
    assert!(nested.starts_with("usage: append FILE TEXT|@PATH "), "{nested}");
    let line = format!("cat {} \"é", "x".repeat(500));
    let excerpt = error(&line).excerpt(&line);
    let lines: Vec<&str> = excerpt.lines().collect();
    assert!(lines[0].ends_with("xxx \"é") && lines[0].chars().count() < 100);
    assert!(lines[1].ends_with("^^") && lines[1].len() == lines[0].chars().count());
    // The console would escape this mark for the direction of text, which would shift the carets.
    assert_eq!(error("a\u{202e}b").excerpt("a\u{202e}b"), "    a\u{fffd}b\n    ^^^\n");
}

#[test]
fn rejects_control_characters_and_overlong_lines() {
    let (message, at) = message_and_span("status\0");
    assert!(message.starts_with("the control character U+0000 is not allowed"), "{message}");
    assert_eq!(at, "\0");
    assert_eq!(message_and_span("append a \u{1b}[2J").1, "\u{1b}");
    let long = format!("append a {}", "x".repeat(MAX_LINE));
    assert!(error(&long).message.contains("the limit is 65536"), "{}", error(&long));
    assert_eq!(text_of(&long[..MAX_LINE]).len(), MAX_LINE - "append a ".len());
}

#[test]
fn a_scenario_has_settings_and_numbered_steps() {
    let file = "\u{feff}# Retry.\r\nservers 3\r\nseed 7\r\n\r\nlet old = leader\r\n\
                let mate = follower\r\npartition $old | $mate\r\ncrash $old";
    let scenario = Scenario::parse(file.as_bytes()).unwrap();
    assert_eq!((scenario.servers, scenario.seed), (Some(3), Some(7)));
    let numbers: Vec<usize> = scenario.steps.iter().map(|step| step.number).collect();
    assert_eq!(numbers, [5, 6, 7, 8]);
    assert_eq!(scenario.steps[1].text, "let mate = follower");
    let statement = scenario.steps[2].statement(&variables()).unwrap();
    assert_eq!(statement.to_string(), "partition 3 | 5");
    let unbound = scenario.steps[3].statement(&Variables::new()).unwrap_err();
    assert!(unbound.report("a.jangada").starts_with("a.jangada:8: there is no variable `old`"));
}

#[test]
fn scenario_reports_all_errors() {
    let file =
        b"crahs 3\nseed 1\nstatus\nservers 3\nwait\ncat \xff\ncat $late\nlet late = leader\n";
    let error = Scenario::parse(file).unwrap_err();
    let lines: Vec<String> = error.to_string().lines().map(str::to_owned).collect();
    assert_eq!(
        lines,
        [
            "line 1: unknown word `crahs`; did you mean `crash`?",
            "line 4: `servers`, `seed`, `disks`, `snapshots` and `failover` must be at the top of \
             a scenario, before all other lines",
            "line 5: expected a duration, such as 200ms or 2s",
            "line 6: this line is not UTF-8, so its characters may be misread: save the file as \
             UTF-8, or write bytes as \\xNN inside double quotes",
            "line 7: there is no variable `late`; give it a value first, as in `let late = leader`",
        ]
    );
    let report = error.report("a.jangada");
    assert!(report.starts_with(
        "a.jangada:1: unknown word `crahs`; did you mean `crash`?\n    crahs 3\n    ^^^^^\n"
    ));
    let many = Scenario::parse("bicycle\n".repeat(30).as_bytes()).unwrap_err();
    assert_eq!((many.errors.len(), many.more), (20, 10));
    assert!(many.report("a").ends_with("a: 10 more mistakes\n"));
    let twice = Scenario::parse(b"seed 1\nseed 1").unwrap_err();
    assert_eq!(twice.to_string(), "line 2: this setting is given twice");
}

pub(super) fn completions(line: &str) -> Vec<String> {
    complete(line, line.len(), &known()).candidates
}

fn known() -> CompletionContext {
    CompletionContext {
        servers: (1..=3).map(ServerId).collect(),
        files: vec!["notes.txt".into(), "my notes".into()],
        holders: vec!["ada".into()],
        variables: vec!["old".into(), "f".into()],
    }
}

#[test]
fn completion_offers_matching_candidates() {
    for (line, expected) in [
        ("cra", &["crash"][..]),
        ("PRINT", &["print_log"]),
        ("crash ", &["all", "leader", "followers", "1", "2", "3"]),
        ("crash l", &["leader"]),
        ("crash 1,", &["1,2", "1,3"]),
        ("cut 1 ", &["->", "<->"]),
        ("heal 1 ", &["->", "<->"]),
        ("speed 1 f", &["fast"]),
        ("cat n", &["notes.txt"]),
        ("cat my", &["\"my notes\""]),
        ("cat \"my n", &["\"my notes\""]),
        ("& at 3 ap", &["append"]),
        ("cat $o", &["$old"]),
        ("let x = ", &["load", "leader", "follower"]),
        ("expect no ", &["leader", "file", "learners", "holder"]),
        ("members 1,", &["1,2", "1,3"]),
        ("add 6 ", &["learner"]),
        ("expect members ", &["1", "2", "3"]),
        ("cat notes.txt ", &["at", "bytes", "lease", "stale"]),
        ("delete notes.txt ", &["if"]),
        ("watch ", &["files", "from", "for"]),
        ("why 4 ", &["lost", "refused", "is", "was"]),
        ("why entry 4@1 was ", &["overwritten"]),
        ("try rem", &["remove"]),
        ("expect no leader ", &["for", "within"]),
        ("expect refused because \"no quorum\" app", &["append", "apply"]),
        ("expect refused append n", &["notes.txt"]),
        ("expect unknown de", &["delete"]),
        ("expect role 1 st", &["stale"]),
        ("expect role 1 pre", &["pre-candidate"]),
        ("remove ", &["leader", "1", "2", "3"]),
        ("priority l", &["leader"]),
        ("try cra", &["crash"]),
        ("try disk-te", &["disk-tear"]),
        ("try app", &["apply"]),
        ("try drop next requestv", &["RequestVote", "RequestVoteReply"]),
        ("duplicate every hea", &["heartbeat"]),
        ("bug votes-tw", &["votes-twice"]),
        ("expect not violated elec", &["election_safety"]),
        ("expect refused cra", &["crash"]),
        ("help quo", &["quorum"]),
        ("bicycle ", &[]),
        ("append notes.txt te", &[]),
    ] {
        assert_eq!(completions(line), expected, "{line}");
    }
    assert!(complete("load ", 5, &known()).paths);
    let path = complete("append notes.txt @a", 19, &known());
    assert_eq!((path.start, path.paths), (18, true));
    assert_eq!(complete("crash l 2", 7, &known()).candidates, ["leader"]);
    assert_eq!(complete("é", 1, &known()).start, 0);
}

#[test]
fn completion_candidates_parse() {
    for (before, after) in [
        ("crash ", ""),
        ("speed ", " fast"),
        ("speed 1 ", ""),
        ("disk 1 ", ""),
        ("partition ", ""),
        ("cut 1 ", " 3"),
        ("cut 1 -> ", ""),
        ("heal 1 -> ", ""),
        ("at ", " list"),
        ("list ", ""),
        ("remove ", ""),
        ("expect role 1 ", ""),
    ] {
        let candidates = completions(before);
        assert!(!candidates.is_empty(), "{before}");
        for word in &candidates {
            drop(parsed(&format!("{before}{word}{after}")));
        }
    }
}
