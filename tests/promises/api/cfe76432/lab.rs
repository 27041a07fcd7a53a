//! `jangada_lab` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_lab = jangada_lab::sim = jangada::sim: { Random, Simulation }
}

implements! {
    for Random { Auto + Debug + rand::TryRng<Error = Infallible> }
    impl[M: machine::AnyMachine] for Simulation<M> { Debug + Send + Sync + Unpin }
}

functions! { Random:
    fn new(seed: u64) -> Random;
    fn range[T: rand::distr::uniform::SampleUniform](it: &mut Random,
        range: impl rand::distr::uniform::SampleRange<T>) -> T;
    fn choose[T: Clone](it: &mut Random, among: &[T]) -> T;
    fn chance(it: &mut Random, probability: f64) -> bool;
}

functions! { Simulation:
    fn new[M: machine::AnyMachine](commands: impl Fn(&mut Random) -> M::Command + Send + Sync
        + 'static) -> Simulation<M>;
    fn queries[M: machine::AnyMachine](it: Simulation<M>, queries: impl Fn(&mut Random) -> M::Query
        + Send + Sync + 'static) -> Simulation<M>;
    fn invariant[M: machine::AnyMachine](it: Simulation<M>, name: impl Into<String>,
        holds: impl Fn(&M::State) -> bool + Send + Sync + 'static) -> Simulation<M>;
    fn seeds[M: machine::AnyMachine](it: Simulation<M>, seeds: Range<u64>) -> Simulation<M>;
    fn profile[M: machine::AnyMachine](it: Simulation<M>, profile: lab::sim::Profile)
        -> Simulation<M>;
    fn servers[M: machine::AnyMachine](it: Simulation<M>, servers: u64) -> Simulation<M>;
    fn duration[M: machine::AnyMachine](it: Simulation<M>, duration: Duration) -> Simulation<M>;
    fn scenario[M: machine::AnyMachine](it: Simulation<M>, file: impl Into<PathBuf>)
        -> Simulation<M>;
    fn run[M: machine::AnyMachine](it: &Simulation<M>);
    fn check[M: machine::AnyMachine](it: &Simulation<M>)
        -> Result<lab::sim::Tally, lab::sim::Counterexample>;
}

mod diagram {
    names! {
        jangada_lab::diagram = jangada::diagram: { Diagram, View, draw }
    }
}

mod explore {
    names! {
        jangada_lab::explore = jangada::explore: { Bounds, Progress, Report, Verdict, explore }
    }
}

mod replay {
    names! {
        jangada_lab::replay = jangada::replay: {
            Fingerprint, Replayer, Step, StopReason, Timeline, Until, header,
        }
    }
}

mod run {
    use super::super::prelude::*;

    names! {
        jangada_lab::run = jangada::script: {
            Cluster, Failure, Progress, Runner, Screen, Table, UnmetExpectation, read_scenario,
        }
    }

    variants! {
        Failure { Machine(machine::Error), Holder(String) }
    }

    open_variants! {
        Failure::Twin { error: actors::ClientError, twin: String };
    }
}

mod sim {
    use super::super::prelude::*;

    names! {
        jangada_lab::sim = jangada::sim: {
            Batch, Counterexample, FailedWorld, Fault, Outcome, PassesWithoutBug, Profile, Report,
            Shrunk, Tally, Violation, World, WorldOptions, run, run_scenario, shrink,
        }
    }

    fields! {
        Report {
            locks: BTreeMap<&'static str, u64>, commands: BTreeMap<&'static str, u64>,
            commands_done: BTreeMap<&'static str, u64>,
        };
    }

    variants! {
        Fault { NarrowLink, SingleMessage }
    }

    implements! {
        for Counterexample { Send + StdError + Sync + Unpin }
    }

    functions! { Counterexample:
        fn seed(it: &Counterexample) -> Option<u64>;
        fn violation(it: &Counterexample) -> &Violation;
        fn scenario(it: &Counterexample) -> &script::Scenario;
        fn orders(it: &Counterexample) -> usize;
        fn file(it: &Counterexample) -> Option<&Path>;
    }
}

mod why {
    names! {
        jangada_lab::why = jangada::why: { explain, explain_trace }
    }
}
