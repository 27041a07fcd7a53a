//! Lists the commands under headings in `jangada --help`, which clap cannot do by itself.
//!
//! The summary, `jangada -h`, has one list under `Commands:` like the help of every subcommand, so
//! that a program can walk through all of them in the same way.

use clap::{Command, Subcommand};

use super::remote::FileCommand;

/// Returns the headings, each with the names of the commands below it.
fn groups() -> Vec<(&'static str, Vec<String>)> {
    let named = |names: &str| names.split(' ').map(str::to_owned).collect();
    let files = FileCommand::augment_subcommands(Command::new("files"));
    vec![
        ("Learn and experiment", named("console web lesson grade exercise run replay why diagram")),
        ("Work with files", files.get_subcommands().map(|it| it.get_name().to_owned()).collect()),
        ("Coordinate programs", named("lock unlock elect announce")),
        ("Set up servers", named("cluster serve init join config cert token")),
        (
            "Operate a cluster",
            named("status doctor member transfer snapshot bucket key limits upgrade"),
        ),
        ("Back up and recover", named("archive backup restore log salvage adopt")),
        ("Look for bugs", named("sim explore check-history museum")),
        ("Get help", named("help man completions")),
    ]
}

/// Returns `program` with a help text that lists its commands in groups.
pub(super) fn with_groups(program: Command) -> Command {
    let (header, literal) = (program.get_styles().get_header(), program.get_styles().get_literal());
    let width = program.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or(0);
    let line = |name: &str| {
        let about = match name {
            // Clap adds this command only when it parses the arguments.
            "help" => "Print this message, or the help of a command".to_owned(),
            _ => program.find_subcommand(name)?.get_about()?.to_string(),
        };
        Some(format!("\n  {literal}{name:width$}{literal:#}  {about}"))
    };
    let (mut sections, mut summary) = (Vec::new(), format!("{header}Commands:{header:#}"));
    for (heading, names) in groups() {
        let lines: String = names.iter().map(String::as_str).filter_map(line).collect();
        sections.push(format!("{header}{heading}:{header:#}{lines}"));
        summary += &lines;
    }
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n\
         {{before-help}}{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    program.help_template(template).before_help(summary).before_long_help(sections.join("\n\n"))
}
