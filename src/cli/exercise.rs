//! `jangada exercise` generates a skeleton of Raft for a student to complete, and then checks,
//! shows and runs the student's implementation.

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
    // Under the name `servers`, clap would take it for the option of the prompt.
    #[arg(long = "servers", value_name = "N", default_value_t = 5)]
    #[arg(value_parser = value_parser!(u16).range(3..=9))]
    count: u16,
    /// Server N listens on PORT + N
    #[arg(long, default_value_t = 3000, value_parser = value_parser!(u16).range(1000..=65_000))]
    port: u16,
    #[command(flatten)]
    strictness: Strictness,
}

fn stage() -> impl TypedValueParser<Value = Stage> {
    let names = PossibleValuesParser::new(Stage::ALL.map(Stage::name));
    names.try_map(|name| {
        Stage::named(&name).ok_or("there is no such stage: see `jangada exercise --help`")
    })
}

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
    Program::stages(dir).map_err(invalid)?;
    Program::build(dir).map_err(failed)
}

fn exit_code(has_passed: bool) -> ExitCode {
    ExitCode::from(u8::from(!has_passed))
}

impl New {
    fn run(&self) -> Outcome {
        let known = LANGUAGES.iter().find(|(name, _)| name.eq_ignore_ascii_case(&self.language));
        let (_, files) = known.expect("invariant: clap has checked the language");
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
        let chosen = match &self.scenario {
            _ if !self.stage.is_empty() => self.stage.clone(),
            Some(own) => vec![Mode::of_scenario(&own.text, &declared).stage.max(Stage::Figure8)],
            None => declared,
        };
        Ok(Stage::ALL.into_iter().filter(|stage| chosen.contains(stage)).collect())
    }

    fn name_of(&self, stage: Stage) -> &str {
        if self.scenario.is_some() { "scenario" } else { stage.name() }
    }

    /// Checks the program in `dir` up to its first failure, and saves that failure there for
    /// `show`. `passed` is called after each stage that passes. `found` receives the failed run and
    /// its finding immediately, because shrinking the run takes a while.
    fn check(
        &self,
        dir: &Path,
        mut passed: impl FnMut(Stage),
        found: impl Fn(Stage, &str, &Finding),
    ) -> Result<Option<(Stage, Failure)>, super::Failure> {
        let program = build(dir)?;
        let path = dir.join(FAILURE);
        let jobs = std::thread::available_parallelism().map_or(1, NonZero::get).min(MAX_JOBS);
        let is_relaxed = self.strictness.relaxed
            || self
                .scenario
                .as_ref()
                .is_some_and(|own| Mode::of_scenario(&own.text, &[]).is_relaxed);

        for stage in self.stages(dir)? {
            let mode = Mode { stage, is_relaxed };
            let checked = match &self.scenario {
                Some(OwnScenario { path, scenario, .. }) => {
                    Check::run_own(&program, mode, path, scenario).inspect(|failure| {
                        if let Some(failure) = failure {
                            found(stage, path, &failure.finding);
                        }
                    })
                }
                None => Check::run(&program, mode, self.seeds, jobs, |origin, it| {
                    found(stage, origin, it);
                }),
            };

            // Save a failure as a scenario, unless the program was only too slow to be judged.
            let flag = if is_relaxed { ", with --relaxed" } else { "" };
            let what =
                if self.scenario.is_some() { "a scenario of the stage" } else { "the check" };
            let heading = format!("# This run has failed {what} `{}`{flag}.\n", stage.name());
            if let Some(failure) = checked.map_err(failed)? {
                if failure.finding.is_inconclusive() {
                    return Ok(Some((stage, failure)));
                }
                let mark = format!("machine {EXERCISE}\n");
                let lines = failure.scenario.to_string().replace(&mark, "");
                // Remove the file first, so that a symbolic link in its place is not followed.
                let _ = fs::remove_file(&path);
                if let Err(why) = replace(&path, &(heading + &mark + &lines)) {
                    print_error(&format!(
                        "warning: cannot save this failure for `jangada exercise show`: {why}"
                    ));
                }
                return Ok(Some((stage, failure)));
            }

            // The stage has passed. Remove the saved failure if it came from this same check, or if
            // all stages are being checked.
            let is_whole = self.stage.is_empty() && self.scenario.is_none();
            let is_outdated = |text: String| text.starts_with(&heading) || is_whole;
            if path.is_file()
                && jangada_text::read(&path, MAX_SCENARIO_BYTES).is_ok_and(is_outdated)
            {
                let _ = fs::remove_file(&path);
            }
            passed(stage);
        }
        Ok(None)
    }

    /// Checks one directory, and explains the first failure in detail.
    fn for_student(&self, dir: &Path) -> Outcome {
        let passed = |stage: Stage| {
            let situations = pluralize(stage.situations().len(), "situation");
            let seeds = pluralize(self.seeds as usize, "seed");
            let runs = self
                .scenario
                .as_ref()
                .map_or(format!("{situations} and {seeds}"), |own| own.path.clone());
            print(format_args!("{:12} passes {runs}\n", self.name_of(stage)));
        };
        let failure = self.check(dir, passed, |stage, origin, finding| {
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
                Ok(failure) => {
                    failure.as_ref().map(|(_, it)| it.finding.summary()).unwrap_or_default()
                }
                Err(error) => error.why[..error.why.floor_char_boundary(300)].to_owned(),
            };
            let [result, stage, rule] = match &checked {
                Ok(None) => ["pass", "", ""],
                Ok(Some((stage, it))) if !it.finding.is_error() => {
                    ["fail", self.name_of(*stage), &it.finding.name]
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
        // Each browser tab prepares the run again, so reloading the page shows the latest code and
        // the latest failure.
        let show = self.clone();
        let prepare = move || {
            let (name, text) = show.scenario().unwrap_or_else(|_| (name.clone(), text.clone()));
            install(Program::build(&show.dir), show.mode(&text));
            (name, text)
        };
        serve(exercise_subject(prepare), &self.serving)
    }

    fn mode(&self, scenario: &str) -> Mode {
        let mode = Mode::of_scenario(scenario, &Program::stages(&self.dir).unwrap_or_default());
        Mode { is_relaxed: mode.is_relaxed || self.strictness.relaxed, ..mode }
    }

    /// Returns the name and the text of the run.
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
        Err(failed(node.run().map_err(failed)?))
    }
}
