//! Lists the commands under headings in `jangada --help`, which clap cannot do by itself.
//!
//! The summary, `jangada -h`, has one list under `Commands:` like the help of every subcommand, so
//! that a program can walk through all of them in the same way.

use clap::Command;

/// A heading, and the names of the commands below it, separated by spaces.
pub(super) type Group = (&'static str, &'static str);

/// Returns `program` with a help text that lists its commands in these groups.
pub(super) fn with_groups(program: Command, groups: &[Group]) -> Command {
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
    for (heading, names) in groups {
        let lines: String = names.split(' ').filter_map(line).collect();
        sections.push(format!("{header}{heading}:{header:#}{lines}"));
        summary += &lines;
    }
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n\
         {{before-help}}{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    program.help_template(template).before_help(summary).before_long_help(sections.join("\n\n"))
}
