//! `jangada::script` of release 0.1.0. Never edit this file to make it compile.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use jangada::script::{
    Cluster, Failure, Inquiry, LineError, ParseError, Progress, Question, Runner, Scenario,
    ScenarioError, Screen, Snapshots, Step, Table, UnmetExpectation, parse_duration, read_scenario,
};
use jangada::{actors, files, invariants, raft, storage};

use super::{Auto, Local, Value};

constants! {
    Scenario::SERVERS: u64;
    Scenario::SEED: u64;
}

structs! {
    Inquiry { question: Question, at: Option<Duration> };
    LineError { number: usize, text: String, error: ParseError };
    ParseError { message: String, span: Range<usize>, hint: Option<String> };
    Progress { what: String, done: u64, total: u64 };
    Scenario {
        servers: Option<u64>, seed: Option<u64>, disks: Option<storage::DiskKind>,
        snapshots: Option<Snapshots>, fast_failover: bool, steps: Vec<Step>,
    };
    ScenarioError { errors: Vec<LineError>, more: usize };
    Snapshots { every: u64, keep: u64 };
    Step { number: usize, text: String, comment: String };
    UnmetExpectation { expected: String, found: String, events: Vec<actors::Event> };
}

enums! {
    Question {
        NoLeader, LostLeadership(raft::ServerId), NotCommitted(raft::Index),
        RefusedVote(raft::ServerId),
    }
    Table {
        Status(actors::ClusterStatus), Members(actors::ClusterStatus), Files(Vec<files::FileInfo>),
        Logs(raft::Index, Vec<(actors::ServerStatus, Vec<actors::LogLine>)>),
        Events(Vec<actors::Event>),
    }
}

variants! {
    Failure {
        Parse(LineError), Scenario { file: PathBuf, error: ScenarioError },
        Order(actors::OrderError), File(actors::ClientError), Host(String),
        UnmetExpectation(UnmetExpectation), Undecided(invariants::Undecided),
        Violated { violation: invariants::Violation, events: Vec<actors::Event> }, Other(String),
        AtLine { file: PathBuf, line: usize, text: String, cause: Box<Failure> },
    }
}

implements! {
    impl[T: Cluster] for T { 'static }
    for Failure { Debug + Error + Send + Sync + Unpin }
    for Inquiry { Value + Copy + Display }
    for LineError { Value + Error }
    for ParseError { Value + Error }
    for Progress { Value }
    for Question { Value + Copy }
    impl[C] for Runner<C> { Unpin }
    for Scenario { Value + Default + Display }
    for ScenarioError { Value + Default + Error }
    for Snapshots { Value + Copy + Default }
    for Step { Value }
    for Table { Auto + Clone + Debug }
    for UnmetExpectation { Auto + Clone + Debug + Display + PartialEq }
}

functions! {
    fn parse_duration(text: &str) -> Result<Duration, String>;
    fn read_scenario(path: &Path) -> Result<Scenario, Failure>;
}

functions! { Failure:
    fn is_parse_error(it: &Failure) -> bool;
}

functions! { Inquiry:
    fn parse(question: &str) -> Result<Inquiry, ParseError>;
}

functions! { LineError:
    fn report(it: &LineError, file: &str) -> String;
}

functions! { ParseError:
    fn excerpt(it: &ParseError, line: &str) -> String;
}

functions! { Runner:
    fn new[C: Cluster](cluster: C, screen: Rc<dyn Screen>, clock_kind: actors::ClockKind)
        -> Runner<C>;
    fn history[C: Cluster](it: &Runner<C>) -> (invariants::History, Option<String>);
    fn cluster[C: Cluster](it: &Runner<C>) -> &C;
    async fn end[C: Cluster](it: Runner<C>);
    async fn run_scenario[C: Cluster](it: &mut Runner<C>, scenario: &Scenario, path: &Path)
        -> Result<(), Failure>;
}

functions! { Scenario:
    fn sandbox(it: &Scenario) -> actors::SandboxOptions;
    fn parse(file: &[u8]) -> Result<Scenario, ScenarioError>;
}

functions! { ScenarioError:
    fn report(it: &ScenarioError, file: &str) -> String;
}

impl Cluster for Local {
    async fn refresh(&self) {}
    fn resolve(&self, _: &actors::Servers) -> Result<Vec<raft::ServerId>, actors::OrderError> {
        unreachable!()
    }
    async fn order(&self, _: actors::Order) -> Result<actors::Meant, actors::OrderError> {
        unreachable!()
    }
    async fn status(&self) -> Result<actors::ClusterStatus, actors::OrderError> {
        unreachable!()
    }
    async fn log(
        &self,
        _: raft::ServerId,
        _: raft::Index,
        _: raft::Index,
    ) -> Result<Vec<actors::LogLine>, actors::OrderError> {
        unreachable!()
    }
    async fn states(
        &self,
    ) -> Result<Vec<(raft::ServerId, raft::Index, [u8; 32])>, actors::OrderError> {
        unreachable!()
    }
    fn client(&self) -> actors::Client {
        unreachable!()
    }
    fn events(&self) -> &actors::Recorder {
        unreachable!()
    }
    fn seed(&self) -> u64 {
        unreachable!()
    }
    fn snapshots(&self) -> Snapshots {
        unreachable!()
    }
    async fn end(&self) {}
}

functions! { Cluster:
    fn clock[T: Cluster](it: &T) -> actors::Clock;
    fn leader[T: Cluster](it: &T) -> Option<raft::ServerId>;
    fn disks[T: Cluster](it: &T) -> storage::DiskKind;
    fn announces_exits[T: Cluster](it: &T) -> bool;
    fn is_shared[T: Cluster](it: &T) -> bool;
}

impl Screen for Local {}

const _: Option<&dyn Screen> = None;

functions! { Screen:
    fn print[T: Screen](it: &T, arg1: &str);
    fn info[T: Screen](it: &T, arg1: &str);
    fn table[T: Screen](it: &T, arg1: &Table);
    fn content[T: Screen](it: &T, arg1: &[u8]);
    fn progress[T: Screen](it: &T, arg1: Option<&Progress>);
    fn watch[T: Screen](it: &T) -> bool;
    fn step[T: Screen](it: &T, arg1: &Step);
}
