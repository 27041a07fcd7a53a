//! Items of `jangada-script` for use within the jangada workspace. They are not a stable API, and
//! may change in any release.

pub use crate::complete::{Completion, CompletionContext, complete};
#[cfg(any(test, feature = "fuzzing"))]
pub use crate::fuzzing::check_line;
pub use crate::grammar::cursor::MAX_LINE;
pub use crate::grammar::display::MaybeQuoted;
pub use crate::grammar::files::FileCommand;
pub use crate::grammar::json::Json;
pub use crate::grammar::keywords::{displayed_keyword, nearest};
pub use crate::grammar::locks::{Claim, Manner, Take};
pub use crate::grammar::machine::{EXERCISE, Part, Schema};
pub use crate::grammar::parse::parse;
pub use crate::grammar::remark::{Remark, check_guess, remarks, with_remarks};
pub use crate::grammar::statement::{
    Binding, Bound, Clients, ClusterState, Content, Expectation, FileCall, FileView, Load,
    OneServer, Program, Reference, Role, Setting, Statement, TimeTravel, Value, Variables, Wait,
    WatchFiles, Workload,
};
pub use crate::grammar::value::{DISK_KINDS, MAX_DURATION, NORMAL, Percent, SLOW, Time, pluralize};
pub use crate::grammar::why::{AnyInquiry, AnyQuestion};
pub use crate::help::{help, help_for, usage};
pub use crate::scenario::MAX_BYTES;

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    pub use crate::scenario::{ScenarioExt as _, StepExt as _};
}
