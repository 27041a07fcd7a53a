//! `jangada_machine` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_machine = jangada_node = jangada::machine = jangada::node: {
        AnyMachine, BlockingClient, Client, DiskMachine, DiskResult, Error, MAX_VALUE_BYTES,
        Machine, OnDisk, StateHash,
    }
    jangada_machine: { Consistency }
    jangada_machine = jangada::machine: { state_machine }
}

constants! {
    MAX_VALUE_BYTES: usize;
}

aliases! {
    DiskResult<u8> = Result<u8, Box<dyn StdError + Send + Sync>>;
    DiskResult = DiskResult<()>;
}

variants! {
    Error {
        NotDone(actors::NotDone), Unknown, ResultLost(String), Stopped, Unsupported(String),
        NotUnderstood, WouldDeadlock,
    }
}

open_variants! {
    Error::TooLarge { bytes: usize };
    Error::WrongMachine { expected: &'static str };
}

implements! {
    impl[M: AnyMachine] for BlockingClient<M> { Auto + Clone + Debug }
    impl[M: AnyMachine] for Client<M> { Auto + Clone + Debug }
    for Error { Value + StdError }
    impl[D: DiskMachine] for OnDisk<D> { Debug }
    impl[D] for OnDisk<D> { Auto }
    for StateHash { Value + Copy + From<u64> }
}

functions! { BlockingClient:
    fn propose[M: AnyMachine](it: &BlockingClient<M>, command: M::Command)
        -> Result<M::Reply, Error>;
    fn query[M: AnyMachine](it: &BlockingClient<M>, query: M::Query) -> Result<M::Answer, Error>;
    fn query_with[M: AnyMachine](it: &BlockingClient<M>, query: M::Query, consistency: Consistency)
        -> Result<M::Answer, Error>;
    fn with_timeout[M: AnyMachine](it: &BlockingClient<M>, timeout: Duration) -> BlockingClient<M>;
}

functions! { Client:
    fn of_sandbox[M: AnyMachine](sandbox: &actors::Sandbox) -> Client<M>;
    fn of_replica[M: AnyMachine](replica: &actors::ReplicaHandle) -> Client<M>;
    fn connect[M: AnyMachine](config: net::PeersConfig) -> io::Result<Client<M>>;
    send async fn propose[M: AnyMachine](it: &Client<M>, command: M::Command)
        -> Result<M::Reply, Error>;
    send async fn query[M: AnyMachine](it: &Client<M>, query: M::Query) -> Result<M::Answer, Error>;
    send async fn query_with[M: AnyMachine](it: &Client<M>, query: M::Query,
        consistency: Consistency) -> Result<M::Answer, Error>;
    fn with_timeout[M: AnyMachine](it: &Client<M>, timeout: Duration) -> Client<M>;
    fn blocking[M: AnyMachine](it: &Client<M>) -> BlockingClient<M>;
}

functions! { Error:
    fn may_have_applied(it: &Error) -> bool;
}

functions! { Machine:
    fn snapshot[T: Machine](it: &T) -> Result<Vec<u8>, Box<dyn StdError>>;
    fn restore[T: Machine](snapshot: &[u8]) -> Result<T, Box<dyn StdError>>;
    fn state_hash[T: Machine](it: &T) -> StateHash;
}

functions! { StateHash:
    fn of[T: Serialize + ?Sized](value: &T) -> StateHash;
}

fn state_machine_of<M: Machine>() -> impl actors::StateMachine {
    state_machine::<M>()
}

fn state_machine_on_disk<D: DiskMachine>() -> impl actors::StateMachine {
    OnDisk::<D>::state_machine()
}

/// What a generic program may assume about a machine, and about what it sends to one.
fn assumptions<A: AnyMachine, M: Machine, D: DiskMachine>() -> [&'static str; 3] {
    fn lasts<T: 'static>() {}
    fn is_stored<T: Serde + 'static>() {}
    fn is_sent<T: Serde + Send + 'static>() {}
    fn is_made<T: Default>() {}
    fn is_machine<T, S, C, R, Q, A>()
    where
        T: AnyMachine<State = S, Command = C, Reply = R, Query = Q, Answer = A>,
    {
    }
    lasts::<(A, A::State, D)>();
    is_made::<M>();
    is_stored::<(M, D::Record)>();
    is_sent::<(A::Command, A::Reply, A::Query, A::Answer)>();
    is_machine::<M, M, M::Command, M::Reply, M::Query, M::Answer>();
    is_machine::<OnDisk<D>, D, D::Command, D::Reply, D::Query, D::Answer>();
    [A::NAME, <M as Machine>::NAME, D::NAME]
}

// Machines with the required items only, and of the weakest types that the traits accept.

#[derive(Default, Serialize, Deserialize)]
struct Stored(Rc<()>);

#[derive(Serialize, Deserialize)]
struct Sent(std::cell::Cell<()>);

impl Machine for Stored {
    const NAME: &str = "stored";
    type Command = Sent;
    type Reply = Sent;
    type Query = Sent;
    type Answer = Sent;

    fn apply(&mut self, _: Sent) -> Sent {
        unreachable!()
    }
    fn query(&self, _: Sent) -> Sent {
        unreachable!()
    }
}

#[derive(Serialize, Deserialize)]
struct Record(Rc<()>);

struct Database(Rc<()>);

impl DiskMachine for Database {
    const NAME: &str = "on-disk";
    type Command = Sent;
    type Reply = Sent;
    type Query = Sent;
    type Answer = Sent;
    type Record = Record;

    fn open(_: &Path) -> DiskResult<Self> {
        unreachable!()
    }
    fn apply(&mut self, _: Sent) -> DiskResult<Sent> {
        unreachable!()
    }
    fn query(&self, _: Sent) -> DiskResult<Sent> {
        unreachable!()
    }
    fn commit(&mut self, _: &[u8]) -> DiskResult {
        unreachable!()
    }
    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        unreachable!()
    }
    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<Record>> + 'static> {
        let local = Rc::new(());
        Ok(std::iter::from_fn(move || Some(Ok(Record(Rc::clone(&local))))))
    }
    fn import(&mut self, _: Record) -> DiskResult {
        unreachable!()
    }
}
