//! These tests parse the statements for a user's own state machine, and check them against its
//! types.

use super::{Part, Schema};
use crate::Scenario;
use crate::grammar::json::Json;
use crate::help::help_for;
use crate::scenario::ScenarioExt;
use crate::tests::{canonical, completions, error, message_and_span, parsed};

/// A machine that finds fault with the number 13, as `serde_json` would.
struct Superstitious;

impl Schema for Superstitious {
    fn name(&self) -> &str {
        "lucky"
    }

    fn check(&self, _: Part, json: &str) -> Result<(), String> {
        json.find("13").map_or(Ok(()), |at| Err(format!("unlucky at line 1 column {}", at + 2)))
    }
}

#[test]
fn json_may_be_typed_in_many_ways() {
    for (line, text) in [
        (r#"propose { "Put" : [ "a b", -1.5e3 ] } # why"#, r#"propose {"Put":["a b",-1.5e3]}"#),
        (r##"& propose "# & $old \" ;""##, r##"& propose "# & $old \" ;""##),
        ("PROPOSE Reset", r#"propose "Reset""#),
        ("propose Add 5", r#"propose {"Add":5}"#),
        ("propose Deposit(ada, 5)", r#"propose {"Deposit":["ada",5]}"#),
        ("propose Open { name: ada, 7: true, }", r#"propose {"Open":{"name":"ada","7":true}}"#),
        ("propose \"a\tb\u{202e}\"", r#"propose "a\u0009b\u202e""#),
        ("query", "query null"),
        ("query stale", "query null stale"),
        ("query \"stale\"", "query \"stale\""),
        ("at 2 query Balance ada LEASE", r#"at 2 query {"Balance":"ada"} lease"#),
        ("try at leader propose []", "try at leader propose []"),
        ("&try query 1", "& try query 1"),
        ("& expect unknown propose 1", "& expect unknown propose 1"),
        ("expect reply Ok(()) to propose 1", r#"expect reply {"Ok":null} to propose 1"#),
        (
            "expect answer Err Shut to at 1 query",
            r#"expect reply {"Err":"Shut"} to at 1 query null"#,
        ),
        ("WHY ?", "why"),
    ] {
        assert_eq!(canonical(line), text, "{line}");
        assert_eq!(canonical(text), text, "{line}");
    }
    assert_eq!(Json::parse(" [\"\u{7f}\"] ").unwrap().as_str(), r#"["\u007f"]"#);
    assert!(Json::parse("1 2").is_err());
    assert_eq!(completions("expect reply Ok 5 to q"), ["query"]);
    assert!(help_for("propose").unwrap().contains("`Deposit(ada, 5)`"));
}

#[test]
fn mistakes_in_json_are_pointed_at() {
    for (line, part, at) in [
        ("propose", "expected a JSON value", ""),
        ("propose {\"a\": 1", "expected `,` or `}`", ""),
        ("propose {\"a\" 1}", "expected `:`, found `1`", "1"),
        ("propose [1 2]", "expected `,` or `]`, found `2`", "2"),
        ("propose [1,,]", "expected a JSON value, found `,`", ","),
        ("propose '{\"a\": 1}'", "JSON needs no quotes around it", "'"),
        ("propose [“a”]", "expected a JSON value", "“"),
        ("propose \"a", "the closing \" is missing", "\"a"),
        ("propose \"a\\x00\"", "`\\x` is not an escape of JSON", "\\x"),
        ("propose 1 stale", "expected the end of the line", "stale"),
        ("expect reply 1 query", "expected `to`", "query"),
        ("expect reply 1 to cat a", "only `propose` and `query` have a reply", "cat a"),
    ] {
        let (message, place) = message_and_span(line);
        assert!(message.contains(part) && place == at, "{line}: {message}, at {place}");
    }
    for deep in ["[", "(", "a ", "{a:"] {
        let line = format!("propose {}", deep.repeat(20_000));
        assert!(error(&line).message.contains("levels of nesting"), "{deep}");
    }
    assert!(error(&"& try for 1s ".repeat(5000)).message.starts_with("`try for` can only"));
}

#[test]
fn a_line_must_fit_the_machine() {
    let misfit = |machine: Option<&dyn Schema>, line: &'static str| {
        let error = parsed(line).check_for(machine, line).err()?;
        Some((error.message, &line[error.span]))
    };
    let own = Some(&Superstitious as &dyn Schema);
    for (line, part) in [
        ("propose  Add( 1,  13 )", "a command"),
        ("try for 1s query {a: 13}", "a query"),
        ("expect not reply Ok 13 to propose 1", "a reply"),
        ("expect reply 13 to query 1", "an answer"),
    ] {
        let message = format!("this is not {part} of `lucky`: unlucky");
        assert_eq!(misfit(own, line), Some((message, "13")));
        assert!(misfit(None, line).unwrap().0.contains("this cluster has the file store"));
    }
    for line in ["& cat a", "clients 1 for 1s", "expect not no holder a", "let f = load a"] {
        assert!(misfit(own, line).unwrap().0.contains("use `propose` and `query`"), "{line}");
        assert_eq!(misfit(None, line), None);
    }
    for line in ["crash 1", "expect states equal", "expect linearizable"] {
        assert_eq!((misfit(own, line), misfit(None, line)), (None, None));
    }
}

#[test]
fn a_scenario_names_its_machine_among_its_settings() {
    let scenario = |text: &str| Scenario::parse(text.as_bytes());
    let lucky = scenario("servers 3\nmachine lucky\nseed 7\npropose 13\nlist\n").unwrap();
    assert_eq!(lucky.to_string(), "servers 3\nseed 7\nmachine lucky\npropose 13\nlist\n");
    let lines = |machine: Option<&dyn Schema>| {
        let mistakes = Scenario::check_statements(&lucky.statements(), machine).unwrap_err().errors;
        mistakes.iter().map(|mistake| mistake.number).collect::<Vec<_>>()
    };
    assert_eq!((lines(Some(&Superstitious)), lines(None)), (vec![4, 5], vec![2]));
    let files = scenario("machine files\nlist").unwrap();
    assert_eq!(Scenario::check_statements(&files.statements(), None), Ok(()));
    let refusal = Scenario::check_statements(&files.statements(), Some(&Superstitious))
        .unwrap_err()
        .to_string();
    assert!(refusal.ends_with("this program has `lucky`; run it with `jangada`"), "{refusal}");
    for text in ["status\nmachine a", "machine a\nmachine a", "machine a\nstatus\nseed 1", "why"] {
        assert_eq!(scenario(text).unwrap_err().errors.len(), 1, "{text}");
    }
}
