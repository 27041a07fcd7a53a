//! Items of `jangada-lab` for use within the jangada workspace. They are not a stable API, and may
//! change in any release.

pub use crate::explore::report::ExtraBounds;
pub use crate::explore::search::explore_with;
pub use crate::replay::debugger::{Debugger, Submitted, Watcher};
pub use crate::replay::script::passing;
pub use crate::replay::trace_sink::ReplayOutput;
pub use crate::run::flow::Flow;
pub use crate::run::holders::Standing;
pub use crate::run::interventions::ONLY_IN_A_SANDBOX;
pub use crate::run::machine::check_scenario;
pub use crate::run::scenario_file::read_scenario_for;
pub use crate::run::screen::show_remarks;
pub use crate::run::shown_calls::ShownCall;
pub use crate::sim::parallel::run_seeds;
pub use crate::sim::shrink::shrink_scenario;
pub use crate::why::explanation::explain_unless;
pub use crate::why::failure::explain_failure;
pub use crate::why::live::{LiveRun, explain_live};
pub use crate::why::trace::explain_any_trace;

pub mod confinement {
    pub use crate::run::confinement::*;
}

pub mod lesson {
    pub use crate::lesson::*;
}

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    pub use crate::replay::replayer::ReplayerExt as _;
    pub use crate::replay::timeline::{StepExt as _, TimelineExt as _};
    pub use crate::run::RunnerExt as _;
    pub use crate::run::holders::RunnerHoldersExt as _;
    pub use crate::run::machine::RunnerMachineExt as _;
    pub use crate::run::saving::RunnerSavingExt as _;
    pub use crate::sim::custom_machine::SimulationExt as _;
}
