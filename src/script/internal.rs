//! Items of `jangada-script` for use within the jangada workspace. They are not a stable API, and
//! may change in any release.

pub use crate::complete::{Completion, CompletionContext, complete};
pub use crate::cursor::MAX_LINE;
pub use crate::display::MaybeQuoted;
pub use crate::files::FileCommand;
#[cfg(any(test, feature = "fuzzing"))]
pub use crate::fuzzing::check_line;
pub use crate::help::{help, help_for, usage};
pub use crate::json::Json;
pub use crate::keywords::{displayed_keyword, nearest};
pub use crate::locks::{Claim, Manner, Take};
pub use crate::machine::EXERCISE;
pub use crate::machine::{Part, Schema};
pub use crate::parse::parse;
pub use crate::remark::{Remark, check_guess, remarks, with_remarks};
pub use crate::scenario::{MAX_BYTES, ScenarioExt, StepExt};
pub use crate::statement::{
    Binding, Bound, Clients, ClusterState, Content, Expectation, FileCall, FileView, Load,
    OneServer, Program, Reference, Role, Setting, Statement, TimeTravel, Value, Variables, Wait,
    WatchFiles, Workload,
};
pub use crate::value::{DISK_KINDS, MAX_DURATION, NORMAL, Percent, SLOW, Time, pluralize};
pub use crate::why::{AnyInquiry, AnyQuestion};
