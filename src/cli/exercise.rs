//! `jangada exercise` generates a skeleton of Raft for a student to complete, and then checks,
//! shows and runs the student's implementation.
//!
//! The exercise has *stages*, such as `election` and `replication`, which build on each other. To
//! check a stage, jangada runs the student's program in the stage's *situations*, which are fixed
//! scenarios, and in scenarios that are generated from seeds. A *finding* describes the first rule
//! that the program has broken. A check is *relaxed* if it accepts designs beyond figure 2 of the
//! Raft paper.
//!
//! In this file, `Failure` is a failed run of the student's program, whereas `super::Failure` is an
//! error of the command itself.

use std::fs;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, value_parser};
use jangada::script::Scenario;
use jangada_daemon::internal::replace;
use jangada_exercise::internal::{
    Check, Failure, Finding, LANGUAGES, Mode, Node, Program, Stage, install, read_scenario,
    situation, trace, write_skeleton,
};
use jangada_script::internal::{EXERCISE, pluralize};
use jangada_web::internal::exercise_subject;

use super::bootstrap::directory;
use super::cluster::quote_path;
use super::lesson::print_row;
use super::web::{Serving, serve};
use super::{Outcome, failed, invalid, invalid_file, print, print_error};

/// The file in which `check` saves the failed run, for `show`.
const FAILURE: &str = "failure.jangada";
/// The scenario of a *free run*: a healthy cluster without any scripted faults.
const FREE_RUN: &str = "servers 5\nwait 1s\n";
const MAX_SCENARIO_BYTES: u64 = 256 << 10;
/// The most threads for a check. Each thread runs six processes of the student's program, and each
/// process has four open pipes.
const MAX_JOBS: usize = 4;
/// The most bytes of an error message that go into a CSV cell.
const MAX_DETAIL_BYTES: usize = 300;

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Generate a small Raft skeleton with blanks to fill in.
    #[command(visible_alias = "create")]
    New(New),
    /// Test an implementation with classic situations and random faults, and explain its first
    /// mistake.
    Check(CheckArguments),
    /// Show an implementation's last failure in a browser, or a free run if there is none.
    Show(Show),
    /// Run one server in this terminal, on port 3000 + N; Ctrl+C simulates a crash.
    Node(NodeArguments),
}

#[derive(Args)]
struct New {
    /// The language; to use another one, follow PROTOCOL.md in the new directory
    #[arg(ignore_case = true, value_parser = LANGUAGES.map(|(name, _)| name))]
    language: String,
    /// The directory to create
    #[arg(value_parser = directory())]
    dir: PathBuf,
    /// Fill in the blanks of this stage, and of those before it
    #[arg(long, value_name = "STAGE", ignore_case = true, value_parser = stage())]
    solved: Option<Stage>,
}

#[derive(Args)]
struct CheckArguments {
    /// The implementation's directory; with several directories, the output is CSV
    #[arg(value_name = "DIR", required = true, value_parser = directory())]
    dirs: Vec<PathBuf>,
    /// Check these stages, up to the first that fails [default: those in the directory's
    /// exercise.toml]
    #[arg(long, value_name = "NAME", ignore_case = true, value_parser = stage())]
    #[arg(value_delimiter = ',')]
    stage: Vec<Stage>,
    /// The number of runs with random faults, in each stage
    #[arg(long, value_name = "N", default_value_t = 50)]
    #[arg(value_parser = value_parser!(u64).range(..=1_000_000))]
    seeds: u64,
    /// Run this scenario file instead of the built-in situations and seeds
    #[arg(long, value_name = "FILE", value_parser = own_scenario, conflicts_with = "seeds")]
    scenario: Option<OwnScenario>,
    /// Print CSV even for one directory
    #[arg(long)]
    csv: bool,
    #[command(flatten)]
    strictness: Strictness,
}

#[derive(Args, Clone)]
struct Strictness {
    /// Judge only safety, durability and progress, and accept designs beyond figure 2, such as
    /// pre-vote
    #[arg(long)]
    relaxed: bool,
}

/// The scenario file of `--scenario`, as text and in parsed form.
#[derive(Clone)]
struct OwnScenario {
    path: String,
    text: String,
    scenario: Scenario,
}

#[derive(Args, Clone)]
struct Show {
    /// The implementation's directory
    #[arg(value_parser = directory())]
    dir: PathBuf,
    /// `free`, the name of a situation such as `figure-8`, or a scenario file
    run: Option<String>,
    /// Print every line sent to and from the implementation, instead of opening a browser
    #[arg(long, conflicts_with_all = ["port", "no_open"])]
    trace: bool,
    #[command(flatten)]
    serving: Serving,
    #[command(flatten)]
    strictness: Strictness,
}

#[derive(Args)]
struct NodeArguments {
    /// The implementation's directory; servers persist their state in its subdirectory `saved`
    #[arg(value_parser = directory())]
    dir: PathBuf,
    /// The server's ID
    #[arg(value_name = "N")]
    id: u16,
    /// The number of servers
    // The field is not named `servers`, because clap identifies an option by its field name. It
    // would confuse this option with the top-level `--servers`, which sizes the interactive
    // console's cluster.
    #[arg(long = "servers", value_name = "N", default_value_t = 5)]
    #[arg(value_parser = value_parser!(u16).range(3..=9))]
    count: u16,
    /// Server N listens on PORT + N
    #[arg(long, default_value_t = 3000, value_parser = value_parser!(u16).range(1000..=65_000))]
    port: u16,
    #[command(flatten)]
    strictness: Strictness,
}

/// Returns the parser for the name of a stage.
fn stage() -> impl TypedValueParser<Value = Stage> {
    let names = PossibleValuesParser::new(Stage::ALL.map(Stage::name));
    names.try_map(|name| {
        Stage::named(&name).ok_or("there is no such stage: see `jangada exercise --help`")
    })
}

/// Reads and parses the file of `--scenario`.
fn own_scenario(path: &str) -> Result<OwnScenario, String> {
    let text =
        jangada_text::read(path.as_ref(), MAX_SCENARIO_BYTES).map_err(|it| it.to_string())?;
    Ok(OwnScenario { path: path.to_owned(), scenario: read_scenario(path, &text)?, text })
}

pub(crate) fn run(Arguments { verb }: &Arguments) -> Outcome {
    match verb {
        Verb::New(new) => new.run(),
        Verb::Check(check) => match &check.dirs[..] {
            [dir] if !check.csv => check.for_student(dir),
            _ => check.for_class(),
        },
        Verb::Show(show) => show.run(),
        Verb::Node(node) => node.run(),
    }
}

/// Builds the student's program. An invalid directory is a usage error, whereas a failed build is
/// an ordinary failure.
fn build(dir: &Path) -> Result<std::sync::Arc<Program>, super::Failure> {
    // Read the declared stages only to check that the directory's settings are valid.
    Program::stages(dir).map_err(invalid)?;
    Program::build(dir).map_err(failed)
}

fn exit_code(has_passed: bool) -> ExitCode {
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Saves the scenario of a failed run at `path`, for `jangada exercise show`. `heading` is the
/// comment in the file's first line. Only warns if the file cannot be written.
fn save_failure(path: &Path, heading: &str, failure: &Failure) {
    // The scenario's `machine` line makes it run on the student's program. Move that line directly
    // below the heading.
    let machine_line = format!("machine {EXERCISE}\n");
    let other_lines = failure.scenario.to_string().replace(&machine_line, "");
    let text = heading.to_owned() + &machine_line + &other_lines;

    // Remove the file first, so that a symbolic link in its place is not followed.
    let _ = fs::remove_file(path);
    if let Err(why) = replace(path, &text) {
        print_error(&format!(
            "warning: cannot save this failure for `jangada exercise show`: {why}"
        ));
    }
}

impl New {
    fn run(&self) -> Outcome {
        let language = LANGUAGES.iter().find(|(name, _)| name.eq_ignore_ascii_case(&self.language));
        let (_, files) = language.expect("invariant: clap has checked the language");
        write_skeleton(&self.dir, files, self.solved).map_err(|it| invalid_file(&self.dir, it))?;

        let (main_source, _) = files[0];
        let [readme, source] = ["README.md", main_source].map(|it| quote_path(&self.dir.join(it)));
        let dir = quote_path(&self.dir);
        print(format_args!(
            "Read {readme}, and fill in the blanks of {source}. Then run\
             \n  jangada exercise check {dir}\n"
        ));
        Ok(ExitCode::SUCCESS)
    }
}

impl CheckArguments {
    /// Returns the stages in which the program in `dir` is checked, in their order.
    fn stages(&self, dir: &Path) -> Result<Vec<Stage>, super::Failure> {
        let declared = Program::stages(dir).map_err(invalid)?;
        let chosen = if !self.stage.is_empty() {
            self.stage.clone()
        } else if let Some(own) = &self.scenario {
            // A scenario file runs in only one stage. `Mode::of_scenario` takes that stage from the
            // comment in the file's first line, or else infers it. A stage before `figure-8` is
            // raised to `figure-8`, whose rules include those of all earlier stages.
            vec![Mode::of_scenario(&own.text, &declared).stage.max(Stage::Figure8)]
        } else {
            declared
        };
        Ok(Stage::ALL.into_iter().filter(|stage| chosen.contains(stage)).collect())
    }

    /// Returns the label under which the output reports a stage.
    fn name_of(&self, stage: Stage) -> &str {
        if self.scenario.is_some() { "scenario" } else { stage.name() }
    }

    /// Checks the program in `dir` up to its first failure, and saves that failure there for
    /// `show`. Returns the failed stage and its run, or `None` if all stages pass.
    ///
    /// `on_pass` is called after each stage that passes. `on_failure` receives the stage, the name
    /// of the failed run and its finding. It is called immediately, because shrinking the run to a
    /// short scenario takes a while.
    fn check(
        &self,
        dir: &Path,
        mut on_pass: impl FnMut(Stage),
        on_failure: impl Fn(Stage, &str, &Finding),
    ) -> Result<Option<(Stage, Failure)>, super::Failure> {
        let program = build(dir)?;
        let failure_file = dir.join(FAILURE);
        let jobs = std::thread::available_parallelism().map_or(1, NonZero::get).min(MAX_JOBS);
        // The comment in the first line of a scenario file can also ask for a relaxed check.
        let is_scenario_relaxed =
            self.scenario.as_ref().is_some_and(|own| Mode::of_scenario(&own.text, &[]).is_relaxed);
        let is_relaxed = self.strictness.relaxed || is_scenario_relaxed;

        for stage in self.stages(dir)? {
            let mode = Mode { stage, is_relaxed };
            let checked = match &self.scenario {
                Some(OwnScenario { path, scenario, .. }) => {
                    let checked = Check::run_own(&program, mode, path, scenario);
                    if let Ok(Some(failure)) = &checked {
                        on_failure(stage, path, &failure.finding);
                    }
                    checked
                }
                None => Check::run(&program, mode, self.seeds, jobs, |origin, finding| {
                    on_failure(stage, origin, finding);
                }),
            };

            // A saved failure begins with this comment, from which `show` reads the stage and the
            // flag.
            let flag = if is_relaxed { ", with --relaxed" } else { "" };
            let what =
                if self.scenario.is_some() { "a scenario of the stage" } else { "the check" };
            let heading = format!("# This run has failed {what} `{}`{flag}.\n", stage.name());

            // Save a failure as a scenario, unless the program was only too slow to be judged.
            if let Some(failure) = checked.map_err(failed)? {
                if !failure.finding.is_inconclusive() {
                    save_failure(&failure_file, &heading, &failure);
                }
                return Ok(Some((stage, failure)));
            }

            // The stage has passed, so `show` should not present an outdated failure. The saved
            // failure is outdated if its heading names this same check, or if all stages are being
            // checked.
            let checks_all_stages = self.stage.is_empty() && self.scenario.is_none();
            let is_outdated = |text: String| text.starts_with(&heading) || checks_all_stages;
            if failure_file.is_file()
                && jangada_text::read(&failure_file, MAX_SCENARIO_BYTES).is_ok_and(is_outdated)
            {
                let _ = fs::remove_file(&failure_file);
            }
            on_pass(stage);
        }
        Ok(None)
    }

    /// Checks one directory, and explains the first failure in detail.
    fn for_student(&self, dir: &Path) -> Outcome {
        let print_pass = |stage: Stage| {
            let situations = pluralize(stage.situations().len(), "situation");
            let seeds = pluralize(self.seeds as usize, "seed");
            let runs = match &self.scenario {
                Some(own) => own.path.clone(),
                None => format!("{situations} and {seeds}"),
            };
            print(format_args!("{:12} passes {runs}\n", self.name_of(stage)));
        };
        let failure = self.check(dir, print_pass, |stage, origin, finding| {
            let verdict = if finding.is_inconclusive() { "cannot be judged" } else { "FAILS" };
            let stage = self.name_of(stage);
            let rule = &finding.name;
            print(format_args!("{stage:12} {verdict} in {origin}: {rule}\n"));
        })?;

        if let Some((_, Failure { finding, scenario, .. })) = &failure {
            let lines = scenario.to_string().trim_end().replace('\n', "\n  ");
            print(format_args!("\n{finding:#}\n"));
            if finding.can_be_watched() {
                print(format_args!(
                    "\nThe shortest run that was found with this mistake:\n  {lines}\n\n"
                ));
                print(format_args!("To watch it: jangada exercise show {}\n", quote_path(dir)));
            }
        }
        Ok(exit_code(failure.is_none()))
    }

    /// Checks all directories, and prints one CSV row for each.
    fn for_class(&self) -> Outcome {
        print_row(["folder", "result", "stages_passed", "failed_stage", "rule", "detail"])?;
        let mut all_pass = true;
        for dir in &self.dirs {
            let mut passed = 0;
            let checked = self.check(dir, |_| passed += 1, |_, _, _| {});
            let detail = match &checked {
                Ok(None) => String::new(),
                Ok(Some((_, failure))) => failure.finding.summary(),
                Err(error) => {
                    error.why[..error.why.floor_char_boundary(MAX_DETAIL_BYTES)].to_owned()
                }
            };
            // `error` means that the check says nothing about the student's Raft, for example
            // because the program did not build or start.
            let [result, stage, rule] = match &checked {
                Ok(None) => ["pass", "", ""],
                Ok(Some((stage, failure))) if !failure.finding.is_error() => {
                    ["fail", self.name_of(*stage), &failure.finding.name]
                }
                _ => ["error", "", ""],
            };
            print_row([&dir.to_string_lossy(), result, &passed.to_string(), stage, rule, &detail])?;
            all_pass &= result == "pass";
        }
        Ok(exit_code(all_pass))
    }
}

impl Show {
    fn run(&self) -> Outcome {
        let (name, text) = self.scenario()?;
        let scenario = read_scenario(&name, &text).map_err(invalid)?;
        let program = build(&self.dir)?;
        if self.trace {
            let finding = trace(&program, &scenario, self.mode(&text), print).map_err(failed)?;
            if let Some(finding) = &finding {
                print(format_args!("\n{finding:#}\n"));
            }
            return Ok(exit_code(finding.is_none()));
        }

        // Each browser tab calls `prepare`, which reads the scenario and builds the program again.
        // So reloading the page shows the latest code and the latest failure. `install` makes the
        // tab's sandbox run the student's program as its servers.
        let show = self.clone();
        let prepare = move || {
            let (name, text) = show.scenario().unwrap_or_else(|_| (name.clone(), text.clone()));
            install(Program::build(&show.dir), show.mode(&text));
            (name, text)
        };
        serve(exercise_subject(prepare), &self.serving)
    }

    /// Returns the stage and the strictness by which the run is judged, given its scenario's text.
    fn mode(&self, scenario: &str) -> Mode {
        let mode = Mode::of_scenario(scenario, &Program::stages(&self.dir).unwrap_or_default());
        Mode { is_relaxed: mode.is_relaxed || self.strictness.relaxed, ..mode }
    }

    /// Returns the name and the text of the scenario to show. The default is the saved failure, or
    /// else a free run.
    fn scenario(&self) -> Result<(String, String), super::Failure> {
        let path = match self.run.as_deref() {
            None if self.dir.join(FAILURE).exists() => self.dir.join(FAILURE),
            None | Some("free") => return Ok(("a free run".to_owned(), FREE_RUN.to_owned())),
            Some(name) => match situation(name, self.strictness.relaxed) {
                Some(text) => return Ok((name.to_owned(), text)),
                None => name.into(),
            },
        };
        let text = jangada_text::read(&path, MAX_SCENARIO_BYTES).map_err(|error| {
            let names = Stage::ALL.into_iter().flat_map(Stage::situations).map(|(name, _)| *name);
            let names = Vec::from_iter(names).join(", ");
            invalid_file(&path, format!("{error}; the situations are {names}"))
        })?;
        Ok((path.file_name().unwrap_or_default().to_string_lossy().into_owned(), text))
    }
}

impl NodeArguments {
    fn run(&self) -> Outcome {
        let Self { id, count: servers, port: base_port, .. } = *self;
        if !(1..=servers).contains(&id) {
            return Err(invalid(format!(
                "there is no server {id}: they are numbered from 1 to {servers}"
            )));
        }
        let say = |line| print(format_args!("{line}\n"));
        let program = build(&self.dir)?;
        let is_relaxed = self.strictness.relaxed;
        let node = Node { program, id, servers, base_port, is_relaxed, say };

        // The server runs until Ctrl+C ends this process. So `run` returns only if the program
        // fails.
        let reason = node.run().map_err(failed)?;
        Err(failed(reason))
    }
}
