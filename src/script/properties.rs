//! These property tests generate random lines. Valid lines must parse, and no text may make the
//! parser panic.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::tests::all_keywords;
use super::*;
use crate::grammar::value::{CONSISTENCIES, MAX_DURATION, ROLES};
use crate::internal::*;

/// Templates of statements. Each word in capitals is a placeholder for a random argument.
const STATEMENTS: &[&str] = &[
    "crash SERVERS",
    "try remove SERVERS",
    "try for TIME append NAME TEXT",
    "speed SERVERS TIME",
    "apply SERVERS TIME",
    "disk SERVERS TIME",
    "clock-rate SERVERS RATE",
    "clock-jump SERVERS + TIME",
    "clock-jump SERVERS - TIME",
    "election-timeout TIMES",
    "heartbeat TIME",
    "members NUMBERS",
    "add NUMBER learner",
    "priority SERVERS COUNT",
    "transfer NUMBER",
    "salvage NUMBER",
    "partition SERVERS | SERVERS",
    "cut LINK",
    "heal LINK",
    "delay LINK TIME jitter TIME",
    "loss CHANCE LINK",
    "duplicate CHANCE LINK",
    "reorder CHANCE LINK",
    "latency TIME",
    "rate LINK COUNT Mbit queue COUNT KiB",
    "rate LINK NUMBER_OF_BITS",
    "try rate LINK unlimited",
    "timer SERVERS expire",
    "disk-swap SERVERS",
    "entries-per-message COUNT",
    "request SERVERS",
    "request SERVERS client 2 append key [1]",
    "try request SERVERS client 2 retry NUMBER",
    "messages NUMBER",
    "duplicate message NUMBER",
    "drop next KIND LINK",
    "release every entries with NUMBER LINK",
    "clients COUNT for TIME every TIME at NUMBER reading READING",
    "clients COUNT for TIME locking COUNT",
    "clients COUNT for TIME reading READING using all",
    "level 2",
    "machine NAME",
    "install old SERVERS",
    "try for TIME install new SERVERS",
    "raise",
    "expect woken",
    "try propose JSON",
    "& try at NUMBER query JSON READING",
    "expect not reply JSON to at leader propose JSON",
    "expect states equal within TIME",
    "stall NAME",
    "wake NAME",
    "submit NAME",
    "save NAME",
    "history NAME",
    "help NAME",
    "log SERVERS",
    "events COUNT",
    "watch files from NUMBER for TIME",
    "why no-leader at TIME",
    "why NUMBER lost leadership",
    "why NUMBER refused its vote",
    "why NUMBER is not committed",
    "why NUMBER was overwritten",
    "why entry ENTRY is overwritten at TIME",
    "play TIME",
    "pace RATE",
    "step COUNT",
    "rewind TIME",
    "goto TIME",
    "wait TIME",
    "wait leader within TIME",
    "wait members NUMBERS within TIME",
    "let x = load NAME as NAME replace if revision NUMBER",
    "expect leader NUMBER within TIME",
    "expect no leader for TIME",
    "expect role SERVERS ROLE within TIME",
    "expect members NUMBERS within TIME",
    "expect learners NUMBERS",
    "expect snapshot SERVERS >= NUMBER",
    "expect commit SERVERS >= NUMBER",
    "expect commit SERVERS SIGN NUMBER within TIME for TIME",
    "expect not term SERVERS SIGN NUMBER for TIME",
    "expect leaders SIGN COUNT",
    "expect leader for TIME",
    "expect not entry ENTRY in SERVERS",
    "expect entry ENTRY overwritten within TIME",
    "expect not violated for TIME",
    "expect not content NAME TEXT",
    "expect refused because NAME cut LINK",
    "expect not refused drop next KIND",
    "expect caught-up SERVERS",
    "expect progress within TIME",
    "expect content NAME TEXT",
    "expect content NAME @PATH",
    "expect no file NAME",
    "expect holder NAME NAME for TIME",
    "expect no holder NAME within TIME",
    "expect not lost NAME as NAME for TIME",
    "servers COUNT",
    "seed NUMBER",
    "snapshots every NUMBER keep NUMBER",
];

/// Templates of file commands, in the same notation as `STATEMENTS`.
const FILE_COMMANDS: &[&str] = &[
    "load NAME as NAME replace if revision NUMBER",
    "write NAME TEXT if revision NUMBER",
    "list READING",
    "get NAME NAME at NUMBER READING",
    "cat NAME bytes RANGE revision NUMBER READING",
    "append NAME TEXT if revision NUMBER",
    "append NAME @PATH",
    "delete NAME if revision NUMBER",
    "rename NAME NAME replace if revision NUMBER",
    "copy NAME NAME if revision NUMBER",
    "attribute NAME NAME NAME",
    "limits file COUNT KiB store COUNT MiB files NUMBER",
    "stat NAME at NUMBER READING",
    "batch load NAME ; append NAME TEXT ; delete NAME ; rename NAME NAME",
    "lock NAME as NAME wait TIME ttl COUNT",
    "elect NAME as NAME ttl COUNT",
    "announce NAME as NAME",
    "unlock NAME as NAME",
    "if-lock NAME as NAME append NAME TEXT if revision NUMBER",
    "if-lock NAME as NAME batch delete NAME ; write NAME TEXT",
    "locks",
    "propose JSON",
    "query JSON READING",
];

/// Templates of the words that may precede any of the `FILE_COMMANDS`.
const PREFIXES: &[&str] = &[
    "",
    "&",
    "at leader",
    "& at NUMBER",
    "& expect unknown",
    "expect unknown at NUMBER",
    "expect refused because NAME",
];

/// Returns the strategy for one word of a template. It generates random arguments for a placeholder
/// such as `TIME`, and leaves any other word as it is.
fn argument(word: &str) -> BoxedStrategy<String> {
    let max_nanos = MAX_DURATION.as_nanos() as u64;
    match word {
        "NUMBER" => (1..=u64::MAX).prop_map(|number| number.to_string()).boxed(),
        "COUNT" => (1..=32_u64).prop_map(|count| count.to_string()).boxed(),
        "NUMBER_OF_BITS" => (1..=1_u64 << 39).prop_map(|bits| format!("{bits}bit")).boxed(),
        "SIGN" => select(Bound::SIGNS.to_vec()).prop_map(str::to_owned).boxed(),
        "ENTRY" => vec(argument("NUMBER"), 2).prop_map(|numbers| numbers.join("@")).boxed(),
        "KIND" => {
            select(jangada_engine::internal::MESSAGE_KINDS.to_vec()).prop_map(str::to_owned).boxed()
        }
        "CHANCE" => (0.0..=1.0_f64).prop_map(|chance| chance.to_string()).boxed(),
        "RATE" => (0.01..=100.0_f64).prop_map(|rate| rate.to_string()).boxed(),
        "NUMBERS" => vec(argument("NUMBER"), 1..5).prop_map(|list| list.join(",")).boxed(),
        "SERVERS" => {
            let groups = select(vec!["all", "leader", "followers"]).prop_map(str::to_owned);
            prop_oneof![groups, argument("NUMBERS")].boxed()
        }
        "LINK" => (argument("SERVERS"), select(vec!["->", "<->"]), argument("SERVERS"))
            .prop_map(|(from, arrow, to)| format!("{from} {arrow} {to}"))
            .boxed(),
        "TIME" => prop_oneof![
            (1..=max_nanos).prop_map(|time| format!("{time}ns")),
            (1..=max_nanos / 1_000_000).prop_map(|time| format!("{time}ms")),
            (1..=max_nanos / 1_000_000_000).prop_map(|time| format!("{time}s")),
        ]
        .boxed(),
        "TIMES" => (1..=max_nanos, 1..=max_nanos)
            .prop_map(|(a, b)| format!("{}ns..{}ns", a.min(b), a.max(b)))
            .boxed(),
        "RANGE" => {
            any::<(u64, u64)>().prop_map(|(a, b)| format!("{}..{}", a.min(b), a.max(b))).boxed()
        }
        "ROLE" => select(ROLES.to_vec()).prop_map(|(role, _)| role.to_owned()).boxed(),
        "READING" => select(CONSISTENCIES.to_vec()).prop_map(|(word, _)| word.to_owned()).boxed(),
        "NAME" => name().prop_map(|name| escaped(name.as_bytes())).boxed(),
        "JSON" => json().boxed(),
        "@PATH" => name().prop_map(|path| format!("@{}", escaped(path.as_bytes()))).boxed(),
        "TEXT" => prop_oneof![
            vec(any::<u8>(), 0..20).prop_map(|text| escaped(&text)),
            any::<String>().prop_map(|text| escaped(text.as_bytes())),
        ]
        .boxed(),
        word => Just(word.to_owned()).boxed(),
    }
}

/// Generates names and paths: arbitrary characters, and some names that look like keywords.
fn name() -> impl Strategy<Value = String> {
    // A string is a regular expression to generate from. `\PC` is any printable character.
    prop_oneof![
        "\\PC{1,12}",
        "[a-zA-Z0-9@#$&'\"\\\\ \t{}=|<>-]{1,8}",
        any::<String>().prop_filter("a name is not empty", |name| !name.is_empty()),
        select(vec!["within", "as", "at", "if", "stale", "bytes", "a;b"]).prop_map(str::to_owned),
    ]
}

/// Generates JSON, including the Rust-like forms that the language accepts, such as `Variant(1)`.
fn json() -> impl Strategy<Value = String> {
    // A quoted string of up to eight printable characters, symbols of the language or escapes.
    let string = || r#""([^"\\\pC]|[#&$;' \t]|\\["\\n]){0,8}""#;
    let leaf = prop_oneof![string(), "-?[0-9]{1,5}", "true|null", "[A-K][a-z]{0,5}"];

    // Nest up to 4 levels deep, and aim for 20 values in total and 3 in each collection.
    leaf.prop_recursive(4, 20, 3, move |value| {
        let list = vec(value.clone(), 0..3).prop_map(|values| values.join(" , "));
        let member = (prop_oneof![string(), "[a-z]{1,3}"], value.clone());
        let members = vec(member.prop_map(|(key, value)| format!("{key}: {value},")), 0..3);
        prop_oneof![
            list.clone().prop_map(|list| format!("[{list}]")),
            list.prop_map(|list| format!("Variant({list})")),
            value.prop_map(|value| format!("Variant {value}")),
            members.prop_map(|members| format!("{{ {} }}", members.concat())),
        ]
    })
}

/// Quotes a text, and escapes every byte.
fn escaped(text: &[u8]) -> String {
    let bytes: String = text.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    format!("\"{bytes}\"")
}

/// Generates a line by choosing one of these templates and filling in random arguments.
fn filled(lines: &'static [&'static str]) -> impl Strategy<Value = String> {
    select(lines).prop_flat_map(|line| {
        let words: Vec<_> = line.split(' ').map(argument).collect();
        words.prop_map(|words| words.join(" "))
    })
}

/// Generates valid lines with random arguments. The templates need not cover every keyword, because
/// `tests.rs` parses an example of each.
fn valid_line() -> impl Strategy<Value = String> {
    let calls = (filled(PREFIXES), filled(FILE_COMMANDS));
    let calls = calls.prop_map(|(prefix, command)| format!("{prefix} {command}"));
    prop_oneof![filled(STATEMENTS), calls]
}

/// Generates mostly invalid lines, from words and symbols of the language in random order.
fn plausible_line() -> impl Strategy<Value = String> {
    let words: Vec<&'static str> = all_keywords()
        .flat_map(|word| word.example.split(' '))
        .chain([
            "&", "at", "|", "->", "<->", "=", ",", ";", "batch", "\"", "'", "\\", "$", "${",
            "$old", "@", "#", "{", "}", "[", "]", "(", ")", ":",
        ])
        .collect();
    let word = prop_oneof![select(words).prop_map(str::to_owned), "\\PC{0,3}"];
    (vec(word, 0..8), prop_oneof![Just(" "), Just("")]).prop_map(|(words, blank)| words.join(blank))
}

proptest! {
    #[test]
    fn valid_lines_are_parsed(line in valid_line()) {
        prop_assert!(parse(&line, &Variables::new()).is_ok_and(|it| it.is_some()), "{}", line);
        check_line(&line);
    }

    #[test]
    fn any_line_can_be_handled(line in prop_oneof![any::<String>(), plausible_line()]) {
        check_line(&line);
    }

    #[test]
    fn scenario_reader_never_panics(
        bytes in prop_oneof![
            vec(any::<u8>(), 0..200),
            vec(plausible_line(), 0..6).prop_map(|lines| lines.join("\n").into_bytes()),
        ],
    ) {
        if let Err(error) = Scenario::parse(&bytes) {
            prop_assert!(!error.errors.is_empty() && !error.report("a.jangada").is_empty());
        }
    }
}
