//! `jangada_machine` of commit 52a9c40a. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_machine: {
        AnyMachine, BlockingClient, Client, Context, DiskMachine, DiskResult, Error, Machine,
    }
}

variants! {
    Error { QueryFailed(String) }
}

functions! { BlockingClient:
    fn long_query[M: AnyMachine](it: &BlockingClient<M>, query: M::Query)
        -> Result<M::Answer, Error>;
}

functions! { Client:
    send async fn long_query[M: AnyMachine](it: &Client<M>, query: M::Query)
        -> Result<M::Answer, Error>;
}

functions! { Context:
    fn refuse_migration[M: AnyMachine](it: &mut Context<M>, reason: impl Display);
}

fn long_query_in_memory<M: Machine>(it: &M, query: M::Query) -> M::Answer {
    let job = it.long_query(query);
    let _: &dyn Send = &job;
    job()
}

fn long_query_on_disk<D: DiskMachine>(it: &D, query: D::Query) -> DiskResult<D::Answer> {
    let job = it.long_query(query)?;
    let _: &dyn Send = &job;
    job()
}

fn normalize<D: DiskMachine>(record: D::Record) -> D::Record {
    D::normalize(record)
}

/// A machine may override each new item.
#[derive(Default, Serialize, Deserialize)]
struct Detached;

impl Machine for Detached {
    const NAME: &str = "detached";
    type Command = ();
    type Reply = ();
    type Query = u8;
    type Answer = i8;

    fn apply(&mut self, (): ()) {}
    fn query(&self, _: u8) -> i8 {
        unreachable!()
    }
    fn long_query(&self, _: u8) -> impl FnOnce() -> i8 + Send + 'static {
        || 0
    }
}

struct DetachedOnDisk;

impl DiskMachine for DetachedOnDisk {
    const NAME: &str = "detached-on-disk";
    type Command = ();
    type Reply = ();
    type Query = u8;
    type Answer = i8;
    type Record = u16;

    fn open(_: &Path) -> DiskResult<Self> {
        unreachable!()
    }
    fn apply(&mut self, (): ()) -> DiskResult {
        unreachable!()
    }
    fn query(&self, _: u8) -> DiskResult<i8> {
        unreachable!()
    }
    fn long_query(&self, _: u8) -> DiskResult<impl FnOnce() -> DiskResult<i8> + Send + 'static> {
        Ok(|| Ok(0))
    }
    fn commit(&mut self, _: &[u8]) -> DiskResult {
        unreachable!()
    }
    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        unreachable!()
    }
    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<u16>> + 'static> {
        Ok(std::iter::empty())
    }
    fn import(&mut self, _: u16) -> DiskResult {
        unreachable!()
    }
    fn normalize(record: u16) -> u16 {
        record
    }
}
