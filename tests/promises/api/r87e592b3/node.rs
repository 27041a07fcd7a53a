//! `jangada_node` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_node: { Builder, Node }
    jangada_node = jangada::node: { Versions }
}

fields! {
    Versions { in_force: u32, members: BTreeMap<raft::ServerId, Option<u32>> };
}

implements! {
    for Versions { Value }
}

functions! { Builder:
    fn setup[M: machine::AnyMachine](it: Builder<M>,
        setup: impl Fn(&mut M::State) + Send + Sync + 'static) -> Builder<M>;
    fn advertise[M: machine::AnyMachine](it: Builder<M>, address: impl Display) -> Builder<M>;
    fn election_timeout[M: machine::AnyMachine](it: Builder<M>, range: Range<Duration>)
        -> Builder<M>;
    fn heartbeat[M: machine::AnyMachine](it: Builder<M>, interval: Duration) -> Builder<M>;
    fn leases[M: machine::AnyMachine](it: Builder<M>, are_on: bool) -> Builder<M>;
    fn snapshot_after[M: machine::AnyMachine](it: Builder<M>, entries: u64, bytes: u64)
        -> Builder<M>;
    fn black_box[M: machine::AnyMachine](it: Builder<M>, bytes: Option<u64>) -> Builder<M>;
    fn archive[M: machine::AnyMachine](it: Builder<M>, url: impl Display, key: impl AsRef<Path>)
        -> Builder<M>;
    fn shutdown_timeout[M: machine::AnyMachine](it: Builder<M>, timeout: Duration) -> Builder<M>;
    fn initial_state[M: machine::Machine](it: Builder<M>,
        make: impl Fn() -> M + Send + Sync + 'static) -> Builder<M>;
    fn clone_for_snapshots[M: machine::Machine + Clone + Send](it: Builder<M>) -> Builder<M>;
    fn open_with[D: machine::DiskMachine](it: Builder<machine::OnDisk<D>>,
        open: impl Fn(&Path) -> machine::DiskResult<D> + Send + Sync + 'static)
        -> Builder<machine::OnDisk<D>>;
}

functions! { Node:
    send async fn snapshot[M: machine::AnyMachine](it: &Node<M>)
        -> Result<u64, jangada_node::NodeError>;
    async fn export[M: machine::AnyMachine](it: &Node<M>, file: impl AsRef<Path>)
        -> Result<client::MachineBackup, jangada_node::NodeError>;
    send async fn export[M: machine::AnyMachine](it: &Node<M>, file: impl AsRef<Path> + Send)
        -> Result<client::MachineBackup, jangada_node::NodeError>;
    async fn import[M: machine::AnyMachine](it: &Node<M>, backup: impl AsRef<Path>)
        -> Result<client::Restored, jangada_node::NodeError>;
    send async fn import[M: machine::AnyMachine](it: &Node<M>, backup: impl AsRef<Path> + Send)
        -> Result<client::Restored, jangada_node::NodeError>;
    async fn import_replacing[M: machine::AnyMachine](it: &Node<M>, backup: impl AsRef<Path>)
        -> Result<client::Restored, jangada_node::NodeError>;
    send async fn import_replacing[M: machine::AnyMachine](it: &Node<M>,
        backup: impl AsRef<Path> + Send) -> Result<client::Restored, jangada_node::NodeError>;
    send async fn versions[M: machine::AnyMachine](it: &Node<M>)
        -> Result<Versions, jangada_node::NodeError>;
    send async fn raise_version[M: machine::AnyMachine](it: &Node<M>)
        -> Result<(), jangada_node::NodeError>;
}
