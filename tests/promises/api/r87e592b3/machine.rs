//! `jangada_machine` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_machine = jangada::machine = jangada::node = jangada_node: {
        Before, BlockingWatch, Change, ChangeKind, Context, Since, Watch,
    }
    jangada_machine: { AnyMachine, BlockingClient, Client, DiskMachine, Error, Machine }
}

type Kind = ChangeKind<u8, i8>;

fields! {
    Change<u8, i8> {
        index: u64, is_last_of_entry: bool, time: Option<Duration>, kind: ChangeKind<u8, i8>,
    };
}

variants! {
    Kind { Wake }
    Error { Panicked(String) }
}

open_variants! {
    Kind::Command { command: u8, reply: i8, place: usize };
    Kind::Raise { version: u32 };
    Error::Behind { next: u64, oldest: u64 };
}

implements! {
    impl[const VERSION: u32, T: Send] for Before<VERSION, T> { Send }
    impl[const VERSION: u32, T: Sync] for Before<VERSION, T> { Sync }
    impl[const VERSION: u32, T: Unpin] for Before<VERSION, T> { Unpin }
    impl[const VERSION: u32, T: UnwindSafe] for Before<VERSION, T> { UnwindSafe }
    impl[const VERSION: u32, T: RefUnwindSafe] for Before<VERSION, T> { RefUnwindSafe }
    impl[const VERSION: u32, T: Clone] for Before<VERSION, T> { Clone }
    impl[const VERSION: u32, T: Copy] for Before<VERSION, T> { Copy }
    impl[const VERSION: u32, T: Default] for Before<VERSION, T> { Default }
    impl[const VERSION: u32, T: PartialEq] for Before<VERSION, T> { PartialEq }
    impl[const VERSION: u32, T: Eq] for Before<VERSION, T> { Eq }
    impl[const VERSION: u32, T: PartialOrd] for Before<VERSION, T> { PartialOrd }
    impl[const VERSION: u32, T: Ord] for Before<VERSION, T> { Ord }
    impl[const VERSION: u32, T: Hash] for Before<VERSION, T> { Hash }
    impl[const VERSION: u32, T: Debug] for Before<VERSION, T> { Debug }
    impl[const VERSION: u32, T: Serialize] for Before<VERSION, T> { Serialize }
    impl[const VERSION: u32, T: DeserializeOwned + Default] for Before<VERSION, T> {
        DeserializeOwned
    }
    for Before<2, u8> { From<u8> + std::ops::DerefMut<Target = u8> }
    impl[M: AnyMachine] for BlockingWatch<M> { Send + Sync + Unpin + Debug }
    for BlockingWatch<Versioned> { Iterator<Item = Result<Change<u8, i8>, Error>> }
    impl[C: Send, R: Send] for Change<C, R> { Send }
    impl[C: Sync, R: Sync] for Change<C, R> { Sync }
    impl[C: Unpin, R: Unpin] for Change<C, R> { Unpin }
    impl[C: UnwindSafe, R: UnwindSafe] for Change<C, R> { UnwindSafe }
    impl[C: RefUnwindSafe, R: RefUnwindSafe] for Change<C, R> { RefUnwindSafe }
    impl[C: Clone, R: Clone] for Change<C, R> { Clone }
    impl[C: PartialEq, R: PartialEq] for Change<C, R> { PartialEq }
    impl[C: Eq, R: Eq] for Change<C, R> { Eq }
    impl[C: Debug, R: Debug] for Change<C, R> { Debug }
    impl[C: Send, R: Send] for ChangeKind<C, R> { Send }
    impl[C: Sync, R: Sync] for ChangeKind<C, R> { Sync }
    impl[C: Unpin, R: Unpin] for ChangeKind<C, R> { Unpin }
    impl[C: UnwindSafe, R: UnwindSafe] for ChangeKind<C, R> { UnwindSafe }
    impl[C: RefUnwindSafe, R: RefUnwindSafe] for ChangeKind<C, R> { RefUnwindSafe }
    impl[C: Clone, R: Clone] for ChangeKind<C, R> { Clone }
    impl[C: PartialEq, R: PartialEq] for ChangeKind<C, R> { PartialEq }
    impl[C: Eq, R: Eq] for ChangeKind<C, R> { Eq }
    impl[C: Debug, R: Debug] for ChangeKind<C, R> { Debug }
    impl[M] for Context<M> { Auto + Debug }
    impl[const VERSION: u32, T: Send] for Since<VERSION, T> { Send }
    impl[const VERSION: u32, T: Sync] for Since<VERSION, T> { Sync }
    impl[const VERSION: u32, T: Unpin] for Since<VERSION, T> { Unpin }
    impl[const VERSION: u32, T: UnwindSafe] for Since<VERSION, T> { UnwindSafe }
    impl[const VERSION: u32, T: RefUnwindSafe] for Since<VERSION, T> { RefUnwindSafe }
    impl[const VERSION: u32, T: Clone] for Since<VERSION, T> { Clone }
    impl[const VERSION: u32, T: Copy] for Since<VERSION, T> { Copy }
    impl[const VERSION: u32, T: Default] for Since<VERSION, T> { Default }
    impl[const VERSION: u32, T: PartialEq] for Since<VERSION, T> { PartialEq }
    impl[const VERSION: u32, T: Eq] for Since<VERSION, T> { Eq }
    impl[const VERSION: u32, T: PartialOrd] for Since<VERSION, T> { PartialOrd }
    impl[const VERSION: u32, T: Ord] for Since<VERSION, T> { Ord }
    impl[const VERSION: u32, T: Hash] for Since<VERSION, T> { Hash }
    impl[const VERSION: u32, T: Debug] for Since<VERSION, T> { Debug }
    impl[const VERSION: u32, T: Serialize] for Since<VERSION, T> { Serialize }
    impl[const VERSION: u32, T: DeserializeOwned + Default] for Since<VERSION, T> {
        DeserializeOwned
    }
    for Since<2, u8> { From<u8> + std::ops::DerefMut<Target = u8> }
    impl[M: AnyMachine] for Watch<M> { Send + Sync + Unpin + Debug }
    for Watch<Versioned> { futures_core::Stream<Item = Result<Change<u8, i8>, Error>> }
}

functions! { BlockingClient:
    fn query_with_index[M: AnyMachine](it: &BlockingClient<M>, query: M::Query,
        consistency: net::Consistency) -> Result<(M::Answer, u64), Error>;
    fn wait_for[M: AnyMachine](it: &BlockingClient<M>, query: M::Query,
        is_wanted: impl FnMut(&M::Answer) -> bool) -> Result<M::Answer, Error>;
    fn wait_for_timeout[M: AnyMachine](it: &BlockingClient<M>, query: M::Query,
        timeout: Duration, is_wanted: impl FnMut(&M::Answer) -> bool)
        -> Result<Option<M::Answer>, Error>;
    fn watch[M: AnyMachine](it: &BlockingClient<M>, from: u64) -> BlockingWatch<M>;
    fn watch_from_now[M: AnyMachine](it: &BlockingClient<M>)
        -> Result<BlockingWatch<M>, Error>;
    fn with_reads_at[M: AnyMachine](it: &BlockingClient<M>,
        node: impl Into<raft::ServerId>) -> BlockingClient<M>;
}

functions! { BlockingWatch:
    fn recv[M: AnyMachine](it: &mut BlockingWatch<M>)
        -> Result<Change<M::Command, M::Reply>, Error>;
    fn recv_timeout[M: AnyMachine](it: &mut BlockingWatch<M>, timeout: Duration)
        -> Result<Option<Change<M::Command, M::Reply>>, Error>;
}

functions! { Client:
    send async fn query_with_index[M: AnyMachine](it: &Client<M>, query: M::Query,
        consistency: net::Consistency) -> Result<(M::Answer, u64), Error>;
    async fn wait_for[M: AnyMachine](it: &Client<M>, query: M::Query,
        is_wanted: impl FnMut(&M::Answer) -> bool) -> Result<M::Answer, Error>;
    send async fn wait_for[M: AnyMachine](it: &Client<M>, query: M::Query,
        is_wanted: impl FnMut(&M::Answer) -> bool + Send) -> Result<M::Answer, Error>;
    fn watch[M: AnyMachine](it: &Client<M>, from: u64) -> Watch<M>;
    send async fn watch_from_now[M: AnyMachine](it: &Client<M>) -> Result<Watch<M>, Error>;
    fn with_reads_at[M: AnyMachine](it: &Client<M>, node: impl Into<raft::ServerId>)
        -> Client<M>;
}

functions! { Context:
    fn for_test[M: AnyMachine](version: u32, time: Duration) -> Context<M>;
    fn version[M: AnyMachine](it: &Context<M>) -> u32;
    fn index[M: AnyMachine](it: &Context<M>) -> u64;
    fn place[M: AnyMachine](it: &Context<M>) -> usize;
    fn time[M: AnyMachine](it: &Context<M>) -> Duration;
    fn wake_at[M: AnyMachine](it: &mut Context<M>, time: Duration);
    fn alarm[M: AnyMachine](it: &Context<M>) -> Option<Duration>;
}

functions! { DiskMachine:
    fn apply_with[T: DiskMachine](it: &mut T, command: T::Command,
        context: &mut Context<machine::OnDisk<T>>) -> machine::DiskResult<T::Reply>;
    fn wake[T: DiskMachine](it: &mut T, context: &mut Context<machine::OnDisk<T>>)
        -> machine::DiskResult;
    fn migrate[T: DiskMachine](it: &mut T, context: &mut Context<machine::OnDisk<T>>)
        -> machine::DiskResult;
}

functions! { Machine:
    fn apply_with[T: Machine](it: &mut T, command: T::Command, context: &mut Context<T>)
        -> T::Reply;
    fn wake[T: Machine](it: &mut T, context: &mut Context<T>);
    fn migrate[T: Machine](it: &mut T, context: &mut Context<T>);
}

functions! { Watch:
    send async fn recv[M: AnyMachine](it: &mut Watch<M>)
        -> Result<Change<M::Command, M::Reply>, Error>;
}

fn versioned_fields<T>(new: T, old: T) -> (Since<2, T>, Before<2, T>) {
    (Since(new), Before(old))
}

fn constants<A: AnyMachine, M: Machine, D: DiskMachine>() -> [(u32, bool, bool); 3] {
    [
        (A::VERSION, A::USES_TIME, A::CHECKS_TYPES),
        (<M as Machine>::VERSION, <M as Machine>::USES_TIME, <M as Machine>::CHECKS_TYPES),
        (D::VERSION, D::USES_TIME, D::CHECKS_TYPES),
    ]
}

/// A machine may implement `apply_with` instead of `apply`, and override each new item.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Versioned;

impl Machine for Versioned {
    const NAME: &str = "versioned";
    const VERSION: u32 = 2;
    const USES_TIME: bool = true;
    const CHECKS_TYPES: bool = true;
    type Command = u8;
    type Reply = i8;
    type Query = ();
    type Answer = ();

    fn apply_with(&mut self, _: u8, _: &mut Context<Self>) -> i8 {
        unreachable!()
    }
    fn wake(&mut self, _: &mut Context<Self>) {}
    fn migrate(&mut self, _: &mut Context<Self>) {}
    fn query(&self, (): ()) {}
}
