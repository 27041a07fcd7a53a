//! `jangada_lab` of commit 87e592b3. Never edit this file to make it compile.

use super::machine::Versioned;
use super::prelude::*;

names! {
    jangada_lab::sim = jangada::sim: { Coverage, Exchange, Past, Step }
    jangada_lab: { Simulation }
}

fields! {
    Exchange<Versioned> { command: u8, reply: i8, time: Duration, index: u64 };
    Step<'static, Versioned> {
        command: &'static u8, reply: &'static i8, before: &'static Versioned, after: &'static Versioned,
        time: Duration, index: u64, version: u32,
    };
}

implements! {
    for Coverage { Value + Display }
    impl[M: machine::AnyMachine] for Exchange<M> { Send + Debug }
    impl[M: machine::AnyMachine] for Past<'_, M> { Debug + Unpin }
    impl[M: machine::AnyMachine] for Step<'_, M> { Debug + Unpin }
    for Exchange<Versioned> { Auto }
    for Past<'_, Versioned> { Auto }
    for Step<'_, Versioned> { Auto }
}

functions! { Coverage:
    fn tally(it: &Coverage) -> &lab::sim::Tally;
    fn count(it: &Coverage, command: &str, reply: &str) -> u64;
    fn counts(it: &Coverage) -> impl Iterator<Item = (&str, &str, u64)>;
    fn wakes(it: &Coverage) -> u64;
    fn warnings(it: &Coverage) -> &[String];
}

functions! { Past:
    fn time['a, M: machine::AnyMachine](it: &Past<'a, M>) -> Duration;
    fn calls['a, M: machine::AnyMachine](it: &Past<'a, M>) -> &'a [Exchange<M>];
    fn pick['a, M: machine::AnyMachine, T](it: &Past<'a, M>, rng: &mut lab::Random,
        find: impl FnMut(&'a M::Command, &'a M::Reply) -> Option<T>) -> Option<T>;
}

functions! { Simulation:
    fn with_past[M: machine::AnyMachine](commands: impl Fn(&mut lab::Random,
        &Past<'_, M>) -> M::Command + Send + Sync + 'static) -> Simulation<M>;
    fn queries_with_past[M: machine::AnyMachine](it: Simulation<M>,
        queries: impl Fn(&mut lab::Random, &Past<'_, M>) -> M::Query + Send + Sync + 'static)
        -> Simulation<M>;
    fn property[M: machine::AnyMachine](it: Simulation<M>, name: impl Into<String>,
        holds: impl Fn(&Step<'_, M>) -> bool + Send + Sync + 'static) -> Simulation<M>;
    fn coverage[M: machine::AnyMachine](it: &Simulation<M>)
        -> Result<Coverage, lab::sim::Counterexample>;
}

fn upgrade_from<M: machine::AnyMachine, Old: machine::AnyMachine>(
    it: Simulation<M>,
) -> Simulation<M> {
    it.upgrade_from::<Old>()
}
