//! Collects `sync --exclude` and `--exclude-from` in the order of the command line.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use jangada_sync::internal::Rules;

#[derive(Args)]
struct Flags {
    /// Ignore paths that match this rsync pattern, on both sides: `*.o`, `target/`, `/at/the/top`;
    /// may be repeated
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<OsString>,
    /// Read exclude patterns from this file, one per line; may be repeated
    #[arg(long, value_name = "FILE")]
    exclude_from: Vec<PathBuf>,
}

/// The values of the [`Flags`], merged in the order of the command line. The order of the rules
/// matters, and clap's derive would keep a separate list for each flag.
pub(super) struct RuleArguments(Vec<Argument>);

enum Argument {
    /// A pattern from `--exclude`.
    Rule(OsString),
    /// A file of patterns from `--exclude-from`.
    File(PathBuf),
}

impl RuleArguments {
    pub(super) fn reads_standard_input(&self) -> bool {
        self.0
            .iter()
            .any(|it| matches!(it, Argument::File(path) if jangada_text::is_standard(path)))
    }

    /// Reads the files, and parses all rules.
    pub(super) fn read(&self) -> Result<Rules, String> {
        let mut rules = Rules::default();
        for argument in &self.0 {
            match argument {
                Argument::Rule(text) => rules.add(text.as_bytes())?,
                Argument::File(path) => rules
                    .add_file(path)
                    .map_err(|why| format!("{}: {why}", jangada_text::name(path)))?,
            }
        }
        Ok(rules)
    }
}

impl FromArgMatches for RuleArguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let Flags { exclude, exclude_from } = Flags::from_arg_matches(matches)?;
        let positions = |flag| matches.indices_of(flag).into_iter().flatten();
        let rules = positions("exclude").zip(exclude.into_iter().map(Argument::Rule));
        let files = positions("exclude_from").zip(exclude_from.into_iter().map(Argument::File));
        let mut all: Vec<_> = rules.chain(files).collect();
        all.sort_by_key(|(position, _)| *position);
        Ok(Self(all.into_iter().map(|(_, argument)| argument).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let more = Self::from_arg_matches(matches)?;
        self.0.extend(more.0);
        Ok(())
    }
}

impl Args for RuleArguments {
    fn augment_args(command: Command) -> Command {
        Flags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args_for_update(command)
    }
}
