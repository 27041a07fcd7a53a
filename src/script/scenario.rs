//! A scenario is a file of settings and statements. It is checked as a whole before its first
//! statement runs, and all mistakes are reported with their line numbers.
//!
//! The *settings* at the top, such as `servers 3`, configure the cluster. Every other statement is
//! a *step*. A step is stored as text, because its variables get their values only when the
//! scenario runs. To check a step before that, this module parses it with *placeholders* for those
//! values.

use std::fmt::{self, Display, Formatter};
use std::rc::Rc;

use easy_ext::ext;
use jangada_engine::SandboxOptions;
use jangada_files::FileStore;
use jangada_raft::ServerId;
use jangada_storage::DiskKind;
use jangada_text::{Limits, Line, Lines, trim};
use uuid::Uuid;

use super::{ParseError, Snapshots};
use crate::grammar::machine::Schema;
use crate::grammar::parse::parse;
use crate::grammar::remark::check_guess;
use crate::grammar::statement::{Binding, Setting, Statement, Value, Variables};
use crate::grammar::value::pluralize;

/// The longest scenario, in bytes.
pub const MAX_BYTES: usize = 4 * 1024 * 1024;

/// The maximum number of mistakes that a `ScenarioError` stores. Further mistakes are only counted.
const MAX_ERRORS: usize = 20;

/// A scenario whose lines all parse.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Scenario {
    /// `servers N`: the number of servers, if it is set.
    pub servers: Option<u64>,
    /// `seed N`: the seed, if it is set.
    pub seed: Option<u64>,
    /// `disks KIND`: the kind of disks, if it is set.
    pub disks: Option<DiskKind>,
    /// `snapshots every N`: when servers take snapshots on their own, if it is set.
    pub snapshots: Option<Snapshots>,
    /// `failover fast`: whether servers are notified when another server's process ends.
    pub fast_failover: bool,
    /// The statements to execute, in order.
    pub steps: Vec<Step>,
}

/// A line of a scenario to execute.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The line's number in its file, from 1.
    pub number: usize,
    /// The text of the line.
    pub text: String,
    /// The comment lines between the previous step and this line.
    pub comment: String,
}

/// A mistake in a scenario.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LineError {
    /// The line's number in the file, from 1.
    pub number: usize,
    /// The text of the line.
    pub text: String,
    /// What is wrong with the line.
    pub error: ParseError,
}

/// Why a scenario cannot run: its mistakes, in the order of the lines.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScenarioError {
    /// The first 20 mistakes.
    pub errors: Vec<LineError>,
    /// The number of further mistakes, which are not in `errors`.
    pub more: usize,
}

impl Scenario {
    /// The number of servers, unless a scenario sets it.
    pub const SERVERS: u64 = 5;
    /// The seed, unless a scenario sets it.
    pub const SEED: u64 = 1;

    /// Returns the options of the sandbox for this scenario. A *sandbox* is a whole cluster in one
    /// process, with a simulated network and simulated disks.
    pub fn sandbox(&self) -> SandboxOptions {
        let mut options = SandboxOptions {
            servers: self.servers.unwrap_or(Self::SERVERS),
            seed: self.seed.unwrap_or(Self::SEED),
            disks: self.disks.unwrap_or_default(),
            ..SandboxOptions::default()
        };
        if let Some(Snapshots { every, keep }) = self.snapshots {
            options.snapshots.entries = every;
            options.raft.limits.kept_entries = keep;
        }
        if self.fast_failover {
            options.announces_exits = true;
            options.raft.leases = false;
        }

        // A scenario may begin with `level N`, to start the file store at that feature level. That
        // line acts like a setting, but is stored as a step, because a new field in the public
        // `Scenario` would break the programs that construct it. It must be the first step, apart
        // from a `machine NAME` line, which names the scenario's state machine.
        let mut statements = self.steps.iter().map(|step| step.statement(&Variables::new()));
        let first = statements.find(|statement| !matches!(statement, Ok(Statement::Machine(_))));
        if let Some(Ok(Statement::Level(level))) = first {
            options.machine = Rc::new(move || Box::new(FileStore::default().with_level(level)));
        }
        options
    }

    /// Applies a setting. Returns whether that setting had been given already.
    fn set(&mut self, setting: Setting) -> bool {
        match setting {
            Setting::Servers(count) => self.servers.replace(count).is_some(),
            Setting::Seed(seed) => self.seed.replace(seed).is_some(),
            Setting::Disks(kind) => self.disks.replace(kind).is_some(),
            Setting::Snapshots(snapshots) => self.snapshots.replace(snapshots).is_some(),
            Setting::FastFailover => std::mem::replace(&mut self.fast_failover, true),
        }
    }

    /// Parses a whole file: UTF-8 or UTF-16, with any line ending.
    ///
    /// # Errors
    ///
    /// All mistakes, not only the first one.
    pub fn parse(file: &[u8]) -> Result<Self, ScenarioError> {
        let mut reader = Reader::default();
        if file.len() > MAX_BYTES {
            let message = format!(
                "the scenario has more than {MAX_BYTES} bytes, which is the limit. Split it, and \
                 use `submit`"
            );
            reader.error.push(1, String::new(), ParseError::new(0..0, message));
            return Err(reader.error);
        }

        // Do not limit the length of a line here. The parser does that, with a better message.
        for line in Lines::new(file, Limits { bytes: u64::MAX, line: usize::MAX }) {
            match line {
                Ok(line) => reader.line(&line),
                Err(error) => {
                    let mistake = ParseError::new(0..0, error.to_string());
                    reader.error.push(error.line().unwrap_or(1), String::new(), mistake);
                }
            }
        }
        if reader.error.errors.is_empty() { Ok(reader.scenario) } else { Err(reader.error) }
    }
}

/// The methods of [`Scenario`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(ScenarioExt)]
pub impl Scenario {
    /// Creates a scenario of these settings and statements, one per line.
    fn new(settings: &[Setting], statements: &[Statement]) -> Self {
        let mut scenario = Self::default();
        for setting in settings {
            // If a setting is given twice, the later value wins.
            scenario.set(*setting);
        }

        // In the file, each setting takes one line, and the steps follow the settings.
        let line_numbers = scenario.settings().len() + 1..;
        let step = |(number, statement): (usize, &Statement)| Step {
            number,
            text: statement.to_string(),
            comment: String::new(),
        };
        scenario.steps = line_numbers.zip(statements).map(step).collect();
        scenario
    }

    /// Parses the steps, and returns each with its statement. Variables get placeholder values,
    /// because their real values are known only at run time. Steps that do not parse are left out.
    fn statements(&self) -> Vec<(&Step, Statement)> {
        let mut variables = Variables::new();
        let mut statements = Vec::new();
        for step in &self.steps {
            if let Ok(statement) = step.statement(&variables) {
                bind_placeholder(&mut variables, &statement, step.number);
                statements.push((step, statement));
            }
        }
        statements
    }

    /// Checks that every line can run on the given custom state machine or, without one, on the
    /// file store.
    ///
    /// # Errors
    /// The lines that cannot run. If the scenario names another machine, only its `machine` line is
    /// reported.
    fn check_statements(
        statements: &[(&Step, Statement)],
        machine: Option<&dyn Schema>,
    ) -> Result<(), ScenarioError> {
        let mut mistakes = ScenarioError::default();
        for (step, statement) in statements {
            if let Err(error) = statement.check_for(machine, &step.text) {
                mistakes.push(step.number, step.text.clone(), error);
                if let Statement::Machine(_) = statement {
                    break;
                }
            }
        }
        if mistakes.errors.is_empty() { Ok(()) } else { Err(mistakes) }
    }

    /// Returns the settings that are set, in the order in which `Display` writes them.
    fn settings(&self) -> Vec<Setting> {
        let servers = self.servers.map(Setting::Servers);
        let seed = self.seed.map(Setting::Seed);
        let disks = self.disks.map(Setting::Disks);
        let snapshots = self.snapshots.map(Setting::Snapshots);
        let failover = self.fast_failover.then_some(Setting::FastFailover);
        [servers, seed, disks, snapshots, failover].into_iter().flatten().collect()
    }
}

impl Display for Scenario {
    /// Writes the scenario as a file. Blank lines and comment lines of the original are left out.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for setting in self.settings() {
            writeln!(f, "{setting}")?;
        }
        for step in &self.steps {
            writeln!(f, "{}", step.text)?;
        }
        Ok(())
    }
}

impl Default for Snapshots {
    /// Returns the snapshot settings of a default sandbox.
    fn default() -> Self {
        let SandboxOptions { snapshots, raft, .. } = SandboxOptions::default();
        Self { every: snapshots.entries, keep: raft.limits.kept_entries }
    }
}

/// The methods of [`Step`] that only jangada's own crates use. They are not part of the public API.
#[ext(StepExt)]
pub impl Step {
    /// Parses the step with the current values of the variables.
    ///
    /// This can fail even though the scenario was checked beforehand. For example, `partition $a |
    /// $b` is an error if both variables turn out to be the same server.
    fn statement(&self, variables: &Variables) -> Result<Statement, LineError> {
        let line_error = |error| LineError { number: self.number, text: self.text.clone(), error };
        match parse(&self.text, variables) {
            Ok(Some(statement)) => Ok(statement),
            Ok(None) => {
                Err(line_error(ParseError::new(0..0, "there is no statement on this line")))
            }
            Err(error) => Err(line_error(error)),
        }
    }
}

/// If `statement` is a `let`, binds its variable to a placeholder value, so that the later lines
/// that use the variable can be parsed before the scenario runs.
fn bind_placeholder(variables: &mut Variables, statement: &Statement, line_number: usize) {
    if let Statement::Let { name, binding } = statement {
        let value = match binding {
            Binding::Load(_) => Value::File(Uuid::nil()),
            // Use a different server for each line. If two variables had the same placeholder,
            // `partition $a | $b` would be rejected for naming a server twice. The IDs count down
            // from `u64::MAX`, so that they also differ from a real ID, as in `partition $a | 2`.
            Binding::Leader | Binding::Follower => {
                Value::Server(ServerId(u64::MAX - line_number as u64))
            }
        };
        variables.insert(name.clone(), value);
    }
}

/// Builds a [`Scenario`] line by line, and collects the mistakes.
#[derive(Default)]
struct Reader {
    scenario: Scenario,
    /// The comment lines since the last step.
    comment: String,
    /// Placeholders for the values that the variables will have.
    variables: Variables,
    /// Whether a `machine` line has been read. It becomes the first step, but settings may still
    /// follow it.
    names_machine: bool,
    /// The mistakes so far.
    error: ScenarioError,
}

impl Reader {
    /// Parses a line, and records it as a comment, a setting, a step or a mistake.
    fn line(&mut self, line: &Line) {
        let number = line.number;
        let text = line.text.as_str();

        // A line that is not UTF-8 was decoded with a guessed encoding. Accept it only if the guess
        // does not affect its meaning.
        let encoding_check = if line.guessed { check_guess(text) } else { Ok(()) };
        match encoding_check.and_then(|()| parse(text, &self.variables)) {
            Ok(None) if trim(text).is_empty() => {}
            Ok(None) => self.comment.push_str(&format!("{}\n", trim(text))),
            Ok(Some(statement)) => {
                if let Err(message) = self.accept(number, &statement) {
                    let error = ParseError::new(0..text.trim_end().len(), message);
                    self.error.push(number, text.to_owned(), error);
                } else if !matches!(statement, Statement::Setting(_)) {
                    let comment = std::mem::take(&mut self.comment);
                    self.scenario.steps.push(Step { number, text: text.to_owned(), comment });
                }
            }
            Err(error) => self.error.push(number, text.to_owned(), error),
        }
    }

    /// Checks that a statement is allowed at this place in a scenario. Applies it if it is a
    /// setting, and binds its variable if it is a `let`.
    fn accept(&mut self, number: usize, statement: &Statement) -> Result<(), &'static str> {
        // The settings end at the first step. A `machine` line is stored as a step, but counts as a
        // setting, so it does not end them.
        let machine_steps = usize::from(self.names_machine);
        let is_past_settings = self.scenario.steps.len() > machine_steps;
        match statement {
            Statement::Machine(_) if is_past_settings => {
                Err("`machine` must be at the top of a scenario, among the settings")
            }
            Statement::Machine(_) if self.names_machine => Err("this setting is given twice"),
            Statement::Machine(_) => {
                self.names_machine = true;
                Ok(())
            }
            Statement::Setting(_) if is_past_settings => {
                Err("`servers`, `seed`, `disks`, `snapshots` and `failover` must be at the top of \
                     a scenario, before all other lines")
            }
            Statement::Setting(setting) => {
                let is_repeated = self.scenario.set(*setting);
                if is_repeated { Err("this setting is given twice") } else { Ok(()) }
            }
            Statement::Why(_) | Statement::WhyFailed => Err(
                "`why` is not allowed in a scenario: use it at the prompt of `jangada replay`, or \
                 run `jangada why`",
            ),
            Statement::TimeTravel(_) => {
                Err("time travel is not allowed in a scenario: use `wait 2s`, or step through the \
                     scenario with `jangada replay`")
            }
            statement => {
                bind_placeholder(&mut self.variables, statement, number);
                Ok(())
            }
        }
    }
}

impl LineError {
    /// Formats the mistake as `FILE:LINE: message`, followed by the line with carets under the
    /// mistake, and a hint. Ends with a newline.
    pub fn report(&self, file: &str) -> String {
        format!("{file}:{}: {}\n{}", self.number, self.error, self.error.excerpt(&self.text))
    }
}

impl ScenarioError {
    fn push(&mut self, number: usize, text: String, error: ParseError) {
        if self.errors.len() < MAX_ERRORS {
            self.errors.push(LineError { number, text, error });
        } else {
            self.more += 1;
        }
    }

    /// Formats each stored mistake as `LineError::report` does, followed by the number of further
    /// mistakes. `file` is the name of the scenario's file.
    pub fn report(&self, file: &str) -> String {
        let mut text: String =
            self.errors.iter().map(|line_error| line_error.report(file)).collect();
        if self.more > 0 {
            text.push_str(&format!("{file}: {}\n", pluralize(self.more, "more mistake")));
        }
        text
    }
}

impl Display for LineError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.number, self.error)
    }
}

impl Display for ScenarioError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for (position, line_error) in self.errors.iter().enumerate() {
            let separator = if position == 0 { "" } else { "\n" };
            write!(f, "{separator}{line_error}")?;
        }
        match self.more {
            0 => Ok(()),
            more => write!(f, "\nand {}", pluralize(more, "more mistake")),
        }
    }
}

impl std::error::Error for LineError {}
impl std::error::Error for ScenarioError {}
