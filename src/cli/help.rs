//! Adds examples to the help of every command, and groups the commands in `jangada --help` by task.
//!
//! The short help, `jangada -h`, has no groups. It has one list under `Commands:`, like the help of
//! every subcommand, so that a script can find all commands by parsing each help text in the same
//! way.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use clap::{Command, Subcommand};

use super::remote::FileCommand;

/// The examples and notes of each command, in sections headed like `[jangada cluster up]`.
const EXAMPLES: &str = include_str!("examples.txt");

/// The commands that are listed first. `--help` also lists each of them under its task.
const COMMON: [&str; 8] = ["web", "cluster", "put", "get", "ls", "status", "doctor", "backup"];

/// Returns the headings, each with the names of the commands below it.
fn groups() -> Vec<(&'static str, Vec<String>)> {
    let named = |names: &str| names.split(' ').map(str::to_owned).collect();
    // Take the names of the file commands from their definition, by adding them to a dummy command.
    let files = FileCommand::augment_subcommands(Command::new("files"));
    vec![
        ("Work with files", files.get_subcommands().map(|it| it.get_name().to_owned()).collect()),
        ("Coordinate applications", named("lock unlock elect announce")),
        ("Set up servers", named("cluster serve init join config cert token")),
        (
            "Operate a cluster",
            named("status doctor ready member transfer snapshot bucket key limits upgrade"),
        ),
        ("Back up and recover", named("archive backup restore log salvage adopt")),
        ("Learn and experiment", named("console web lesson grade exercise run replay why diagram")),
        ("Look for bugs", named("sim explore check-history museum")),
        ("Get help", named("help man completions")),
    ]
}

/// Adds the examples to `command`, whose full name is `path`, and to all of its subcommands. They
/// come before any `after_help` text, such as the exit codes that the client commands share.
pub(super) fn with_examples(mut command: Command, path: &str) -> Command {
    if let Some(examples) = examples_of(path) {
        let rest = command.get_after_help().map(|text| format!("\n\n{text}")).unwrap_or_default();
        command = command.after_help(format!("Examples:\n{examples}{rest}"));
    }
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        with_examples(subcommand, &path)
    })
}

/// Returns the section of `examples.txt` for the command whose full name is `path`.
fn examples_of(path: &str) -> Option<&'static str> {
    // The file is split only once, because this runs for all commands at every start.
    static SECTIONS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
        // Skip the `[` of the first heading, which no newline precedes.
        EXAMPLES[1..].split("\n[").filter_map(|it| it.split_once("]\n")).collect()
    });
    SECTIONS.get(path).copied().map(str::trim_end)
}

/// Returns `program` with a help text that lists its commands in groups.
pub(super) fn with_groups(program: Command) -> Command {
    // These are terminal styles: `{header}` turns a style on, and `{header:#}` turns it off.
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let width = program.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or(0);

    // Formats one command and its description. Returns `None` for a command that this build lacks.
    let line = |name: &str| {
        let about = match name {
            // Clap adds this command only when it parses the arguments.
            "help" => "Print this message, or the help of a command".to_owned(),
            _ => program.find_subcommand(name)?.get_about()?.to_string(),
        };
        Some(format!("\n  {literal}{name:width$}{literal:#}  {about}"))
    };

    // Build the `sections` for `--help`, and the single list `summary` for `-h`.
    let common: String = COMMON.into_iter().filter_map(line).collect();
    let mut sections = vec![format!("{header}Common commands:{header:#}{common}")];
    let mut summary = format!("{header}Commands:{header:#}{common}");
    for (heading, names) in groups() {
        let names = names.iter().map(String::as_str);
        let lines: String = names.clone().filter_map(line).collect();
        sections.push(format!("{header}{heading}:{header:#}{lines}"));
        summary.extend(names.filter(|name| !COMMON.contains(name)).filter_map(line));
    }

    // The template leaves out clap's own list of commands, and puts `{before-help}` in its place.
    // Clap fills that in with the short or the long text, depending on the flag.
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n\
         {{before-help}}{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    program.help_template(template).before_help(summary).before_long_help(sections.join("\n\n"))
}

#[cfg(test)]
mod tests {
    use clap::{ArgMatches, Command};

    use crate::cli::command;

    /// Parses a shell command up to its first redirection, with values for the placeholders.
    fn parse(line: &str) -> ArgMatches {
        let line = line.replace("TOKEN", "7@UUID");
        let line = line.replace("UUID", "67e55044-10b1-426f-9247-bb680e5fe0c8");
        let mut words = Vec::new();
        for (index, part) in line.split(['<', '>']).next().unwrap().split('\'').enumerate() {
            match index % 2 {
                0 => words.extend(part.split_whitespace()),
                _ => words.push(part),
            }
        }
        command().try_get_matches_from(words).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    fn check_examples(command: &Command, path: &str) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(help.starts_with("Examples:\n"), "`{path}` needs a section in examples.txt");
        let lines: Vec<_> = help.lines().skip(1).take_while(|line| !line.is_empty()).collect();
        assert!(lines.iter().any(|line| line.trim_start().starts_with(path)), "{path}: {help}");
        for line in lines {
            assert!(line.starts_with("  jangada"), "{path}: {line}");
            parse(line.trim_start().split("  ").next().unwrap());
        }
        for subcommand in command.get_subcommands() {
            check_examples(subcommand, &format!("{path} {}", subcommand.get_name()));
        }
    }

    #[test]
    fn every_command_has_examples_that_parse() {
        check_examples(&command(), "jangada");
    }

    #[test]
    fn aliases_mean_the_same_as_the_original_spellings() {
        for (line, original, aliases) in [
            ("_", "ls", "list"),
            ("_ a", "put", "upload"),
            ("_ a", "get", "download"),
            ("bucket _", "list", "ls"),
            ("key _", "list", "ls"),
            ("member _", "list", "ls"),
            ("token _", "list", "ls"),
            ("_ a", "rm", "delete remove"),
            ("bucket _ media", "delete", "remove rm"),
            ("key _ ci", "revoke", "delete remove rm"),
            ("member _ 3", "remove", "delete rm"),
            ("token _ ci", "revoke", "delete remove rm"),
            ("exercise _ python a", "new", "create"),
            ("_ http://127.0.0.1:3001", "--connect", "--endpoints"),
            ("console _ http://127.0.0.1:3001", "--connect", "--endpoints"),
            ("web _ http://127.0.0.1:3001", "--connect", "--endpoints"),
            ("init --id 1 --data a _ 1", "--voters", "--founders"),
            ("explore _ 1,2", "--members", "--voters"),
            ("sim _ 7", "--seeds", "--seed"),
            ("run a _ b", "--cluster", "--dir"),
        ] {
            let with = |word: &str| parse(&format!("jangada {}", line.replace('_', word)));
            for alias in aliases.split(' ') {
                assert_eq!(with(alias), with(original), "{line}: {alias}");
            }
        }
    }
}
