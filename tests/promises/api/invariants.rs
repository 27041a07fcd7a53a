//! `jangada::invariants` of release 0.1.0. Never edit this file to make it compile.

use std::char::TryFromCharError;
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;

use bytes::Bytes;
use jangada::invariants::{
    Answer, AnsweredBeforeInvoked, Call, Content, History, LinearizabilityError, NotLinearizable,
    Operation, Outcome, PendingCall, Property, Summary, Undecided, Violation, check_linearizable,
};

use super::{Auto, Serde, Value};

structs! {
    Answer { at: u64, outcome: Outcome };
    AnsweredBeforeInvoked(Box<Call>);
    Call { client: u64, operation: Operation, invoked: u64, answer: Option<Answer> };
    Content(Bytes);
    NotLinearizable {
        placed: Vec<Call>, unplaced: Vec<Call>, files: BTreeMap<String, Content>, answered: usize,
    };
    Summary { calls: usize, unknown: usize, files: usize };
    Undecided { files: Vec<String>, calls: usize, unknown: usize, configurations: usize };
    Violation { property: Property, text: String };
}

enums! {
    LinearizabilityError { Violated(NotLinearizable), Undecided(Undecided) }
    Operation {
        Create { name: String, content: Content, replace: bool },
        Append { name: String, content: Content },
        AppendIf { name: String, holds: Content, content: Content },
        AppendBoth { names: [String; 2], content: Content }, Read { name: String },
        Delete { name: String }, Rename { from: String, to: String },
    }
    Outcome { Done, Observed(Content), NoSuchFile, NameExists, NotDone, Unknown }
}

variants! {
    Property {
        ElectionSafety, LeaderAppendOnly, LogMatching, LeaderCompleteness, StateMachineSafety,
        OneVoteATerm, Monotonic, StableStorage, AcknowledgedIsKept, Configuration, CommittedIsFixed,
        SessionsApplyOnce, FreshReads, StateHash, MemoryBounds, Assertion,
    }
}

implements! {
    for Answer { Value + Serde }
    for AnsweredBeforeInvoked { Value + Error }
    for Call { Value + Display + Serde }
    for Content { Value + Default + Display + From<&'static str> + From<Vec<u8>> + Ord + Serde
        + TryFrom<String, Error = TryFromCharError> }
    for String { From<Content> }
    for History { Value + Default }
    for LinearizabilityError { Value + Error + From<NotLinearizable> + From<Undecided> }
    for NotLinearizable { Value + Error }
    for Operation { Value + Display + Serde }
    for Outcome { Value + Display + Serde }
    for PendingCall { Auto + Debug + Eq }
    for Property { Value + Copy + Display + Hash + Ord }
    for Summary { Value + Copy + Default + Display }
    for Undecided { Value + Error }
    for Violation { Value + Error + Hash }
}

functions! {
    fn check_linearizable(history: &History) -> Result<Summary, LinearizabilityError>;
}

functions! { Call:
    fn outcome(it: &Call) -> &Outcome;
}

functions! { History:
    fn new() -> History;
    fn from_calls(calls: Vec<Call>) -> Result<History, AnsweredBeforeInvoked>;
    fn invoke(it: &mut History, client: u64, operation: Operation, now: u64) -> PendingCall;
    fn answer(it: &mut History, call: PendingCall, outcome: Outcome, now: u64);
    fn calls(it: &History) -> &[Call];
    fn write_lines(it: &History, out: impl io::Write) -> io::Result<()>;
    fn read_lines(input: impl io::BufRead) -> io::Result<History>;
}

functions! { Operation:
    fn name(it: &Operation) -> &str;
}

functions! { Property:
    fn name(it: Property) -> &'static str;
}
