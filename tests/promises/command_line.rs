//! These tests pin every command, argument and flag, as the help describes it: with its short form,
//! its variable, its default and its possible values; and the exit codes of each command. No
//! command or flag is hidden.

use crate::facts::Facts;
use crate::process::{Cluster, jangada, output_of, run};

#[test]
fn commands_and_flags_stay() {
    let mut facts = Facts::default();
    describe(&[], &mut facts);
    let museum = facts.split_off(|it| !it.starts_with("jangada museum") && !it.ends_with("--bug"));
    facts.assert_kept("command-line.txt");
    if cfg!(feature = "museum") {
        museum.assert_kept("command-line-museum.txt");
    }
}

/// The one variable that stands for no flag.
#[test]
fn the_token_is_taken_from_its_variable() {
    let mut cluster = Cluster::insecure(1);
    let file = cluster.path("tokens");
    let file = file.to_str().unwrap();
    let token = output_of(jangada(&["token", "reader", "read", "--file", file]));
    cluster.kill(1);
    cluster.serve(1, &["--tokens", file]);
    let ls = ["ls", "--endpoints", &format!("http://{}", cluster.http(1))];
    assert_eq!(run(&ls).0, 1);
    let output = jangada(&ls).env("JANGADA_TOKEN", token.trim()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Adds the facts about a command, and about the commands below it.
fn describe(command: &[&str], facts: &mut Facts) {
    let (code, help, error) = run(&[command, &["-h"]].concat());
    assert_eq!(code, 0, "{error}");
    let name = [&["jangada"], command].concat().join(" ");
    facts.add(&name, [format!("requires={}", required(&help))]);
    facts.add(&name, exit_codes(&help).map(|code| format!("exit={code}")));
    let mut arguments = 0;
    for (heading, entry) in entries(&help) {
        let (syntax, text) = entry.split_once("  ").unwrap_or((&entry, ""));
        if heading == "Commands:" {
            if syntax != "help" {
                describe(&[command, &[syntax]].concat(), facts);
            }
        } else if heading == "Arguments:" {
            arguments += 1;
            let repeats = syntax.ends_with("...").then(|| "repeats".to_owned());
            facts.add(&format!("{name} #{arguments}"), notes(text).chain(repeats));
        } else if let Some(long) = syntax.split(' ').find(|word| word.starts_with("--")) {
            let short = syntax.split_once(", --").map(|(short, _)| short.to_owned());
            let takes = match syntax.split_once('<') {
                Some((front, _)) if front.ends_with('[') => "optional-value",
                Some(_) => "value",
                None => "switch",
            };
            let all = notes(text).chain(short).chain([takes.to_owned()]);
            facts.add(&format!("{name} {}", long.trim_end_matches('.')), all);
        }
    }
}

/// What the usage line demands, since scripts break if that grows: flags by name, arguments as `#`.
fn required(help: &str) -> String {
    let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap();
    let (mut words, mut required) = (usage.split(' '), Vec::new());
    while let Some(word) = words.next() {
        if word.starts_with("--") {
            required.push(word);
            words.next();
        } else if word.starts_with('<') {
            required.push("#");
        }
    }
    required.sort_unstable();
    required.join(",")
}

/// The numbers in the paragraph `Exit codes: 0 done; 1 failed`.
fn exit_codes(help: &str) -> impl Iterator<Item = u8> {
    let rest = help.split_once("Exit codes:").map_or("", |(_, rest)| rest);
    let entries = rest.split("\n\n").take(1).flat_map(|paragraph| paragraph.split(';'));
    entries.filter_map(|entry| entry.split_whitespace().next()?.parse().ok())
}

/// The indented entries of a help text, each in one line and with the heading above it.
fn entries(help: &str) -> Vec<(&str, String)> {
    let (mut heading, mut entries) = ("", Vec::<(_, String)>::new());
    for line in help.lines().filter(|line| !line.is_empty()) {
        match (line.len() - line.trim_start().len(), entries.last_mut()) {
            (0, _) => heading = line,
            _ if heading == "Examples:" => {}
            (7.., Some((_, entry))) => *entry += line,
            _ => entries.push((heading, line.trim_start().to_owned())),
        }
    }
    entries
}

/// The facts in notes such as `[default: 30s]`. A default in prose may be reworded, and is left out.
fn notes(text: &str) -> impl Iterator<Item = String> {
    let notes = text.split('[').filter_map(|note| note.split_once(']')?.0.split_once(": "));
    notes.flat_map(|(kind, note)| match kind {
        "default" if !note.contains(' ') => vec![format!("default={note}")],
        "env" => vec![format!("env={}", note.trim_end_matches('='))],
        "possible values" => note.split(", ").map(|it| format!("value={it}")).collect(),
        "alias" | "aliases" => note.split(", ").map(|it| format!("alias={it}")).collect(),
        _ => Vec::new(),
    })
}
