//! `jangada_node` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_node: { AnyMachine, BlockingClient, Client, Member, ServerId, Status }
    jangada_node = jangada::node: { Builder, Connect, Node, NodeError, connect }
}

variants! {
    NodeError {
        Invalid(String), Start(String), Failed(String), Unreachable(String), Stopped,
        Refused(String), Unfinished(String),
    }
}

implements! {
    impl[M] for Builder<M> { Auto + Clone + Debug }
    impl[M] for Connect<M> { Auto + Debug }
    impl[M: AnyMachine] for Node<M> { Debug + Send + Sync + Unpin }
    for NodeError { Value + StdError }
}

functions! {
    fn connect[M: AnyMachine](cluster: impl Display,
        nodes: impl IntoIterator<Item = (impl Into<ServerId>, impl Display)>) -> Connect<M>;
}

functions! { Builder:
    fn cluster[M: AnyMachine](it: Builder<M>, name: impl Display) -> Builder<M>;
    fn members[M: AnyMachine](it: Builder<M>,
        founders: impl IntoIterator<Item = (impl Into<ServerId>, impl Display)>) -> Builder<M>;
    fn join[M: AnyMachine](it: Builder<M>,
        nodes: impl IntoIterator<Item = (impl Into<ServerId>, impl Display)>) -> Builder<M>;
    fn listen[M: AnyMachine](it: Builder<M>, address: impl Display) -> Builder<M>;
    fn admin[M: AnyMachine](it: Builder<M>, address: impl Display) -> Builder<M>;
    fn tls[M: AnyMachine](it: Builder<M>, folder: impl AsRef<Path>) -> Builder<M>;
    fn insecure[M: AnyMachine](it: Builder<M>) -> Builder<M>;
    fn tokens[M: AnyMachine](it: Builder<M>, file: impl AsRef<Path>) -> Builder<M>;
    fn setting[M: AnyMachine](it: Builder<M>, name: &str, value: impl Display) -> Builder<M>;
    fn settings_file[M: AnyMachine](it: Builder<M>, file: impl Into<PathBuf>) -> Builder<M>;
    send async fn start[M: AnyMachine](it: Builder<M>) -> Result<Node<M>, NodeError>;
    fn start_blocking[M: AnyMachine](it: Builder<M>) -> Result<Node<M>, NodeError>;
}

functions! { Connect:
    fn tls[M: AnyMachine](it: Connect<M>, folder: impl Into<PathBuf>) -> Connect<M>;
    fn name[M: AnyMachine](it: Connect<M>, name: impl Into<String>) -> Connect<M>;
    fn token[M: AnyMachine](it: Connect<M>, token: impl Into<String>) -> Connect<M>;
    fn insecure[M: AnyMachine](it: Connect<M>) -> Connect<M>;
    fn blocking[M: AnyMachine](it: Connect<M>) -> Result<BlockingClient<M>, NodeError>;
}

functions! { Node:
    fn builder[M: AnyMachine](id: impl Into<ServerId>, data: impl Into<PathBuf>) -> Builder<M>;
    fn id[M: AnyMachine](it: &Node<M>) -> ServerId;
    fn address[M: AnyMachine](it: &Node<M>) -> &str;
    fn admin_address[M: AnyMachine](it: &Node<M>) -> &str;
    fn client[M: AnyMachine](it: &Node<M>) -> Client<M>;
    fn leader[M: AnyMachine](it: &Node<M>) -> Option<ServerId>;
    send async fn wait_for_leader[M: AnyMachine](it: &Node<M>) -> Result<ServerId, NodeError>;
    send async fn leader_changed[M: AnyMachine](it: &Node<M>, known: Option<ServerId>)
        -> Result<Option<ServerId>, NodeError>;
    send async fn status[M: AnyMachine](it: &Node<M>) -> Result<Status, NodeError>;
    send async fn members[M: AnyMachine](it: &Node<M>) -> Result<Vec<Member>, NodeError>;
    async fn add_member[M: AnyMachine](it: &Node<M>, id: impl Into<ServerId>, address: impl Display)
        -> Result<(), NodeError>;
    send async fn add_member[M: AnyMachine](it: &Node<M>, id: impl Into<ServerId> + Send,
        address: impl Display + Send) -> Result<(), NodeError>;
    async fn remove_member[M: AnyMachine](it: &Node<M>, id: impl Into<ServerId>)
        -> Result<(), NodeError>;
    send async fn remove_member[M: AnyMachine](it: &Node<M>, id: impl Into<ServerId> + Send)
        -> Result<(), NodeError>;
    async fn transfer_leadership[M: AnyMachine](it: &Node<M>, to: impl Into<ServerId>)
        -> Result<(), NodeError>;
    send async fn transfer_leadership[M: AnyMachine](it: &Node<M>, to: impl Into<ServerId> + Send)
        -> Result<(), NodeError>;
    send async fn failed[M: AnyMachine](it: &Node<M>) -> NodeError;
    send async fn stop[M: AnyMachine](it: &Node<M>) -> Result<(), NodeError>;
    fn stop_blocking[M: AnyMachine](it: &Node<M>) -> Result<(), NodeError>;
}

fn connected<M: AnyMachine>(
    it: Connect<M>,
) -> Pin<Box<dyn Future<Output = Result<Client<M>, NodeError>> + Send>> {
    it.into_future()
}
