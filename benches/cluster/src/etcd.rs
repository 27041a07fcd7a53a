//! The benchmark's client of etcd. It defines the few gRPC messages that it needs by hand, so that
//! building it takes no compiler for protocol buffers.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Streaming};
use tonic_prost::ProstCodec;

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Ignored {}

#[derive(Clone, PartialEq, Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bool, tag = "7")]
    serializable: bool,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Clone, PartialEq, Message)]
struct GrantRequest {
    #[prost(int64, tag = "1")]
    ttl: i64,
}

/// The request to renew a lease, or to revoke it.
#[derive(Clone, PartialEq, Message)]
struct LeaseRequest {
    #[prost(int64, tag = "1")]
    id: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaseResponse {
    #[prost(int64, tag = "2")]
    id: i64,
    #[prost(int64, tag = "3")]
    ttl: i64,
}

#[derive(Clone, PartialEq, Message)]
struct LockRequest {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(int64, tag = "2")]
    lease: i64,
}

#[derive(Clone, PartialEq, Message)]
struct LockResponse {
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct UnlockRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

/// A stream of renewals, and of their answers.
pub(crate) type KeepAlive = (mpsc::UnboundedSender<i64>, Streaming<LeaseResponse>);

/// A client. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Etcd {
    grpc: Grpc<Channel>,
}

impl Etcd {
    pub(crate) async fn connect(address: &str) -> Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true);
        Ok(Self { grpc: Grpc::new(endpoint.connect().await?) })
    }

    async fn call<Q, A>(&mut self, path: &'static str, request: Q) -> Result<A>
    where
        Q: Message + Default + 'static,
        A: Message + Default + 'static,
    {
        self.grpc.ready().await?;
        let path = PathAndQuery::from_static(path);
        let codec = ProstCodec::<Q, A>::default();
        let answer = self.grpc.unary(Request::new(request), path, codec).await;
        answer.map(Response::into_inner).context("etcd")
    }

    pub(crate) async fn put(&mut self, key: &str, value: Bytes) -> Result<()> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let _: Ignored = self.call("/etcdserverpb.KV/Put", PutRequest { key, value }).await?;
        Ok(())
    }

    /// Reads a value: linearizably, or from the state of the contacted server if `serializable`.
    pub(crate) async fn get(&mut self, key: &str, serializable: bool) -> Result<Option<Bytes>> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let range = RangeRequest { key, serializable };
        let RangeResponse { kvs } = self.call("/etcdserverpb.KV/Range", range).await?;
        Ok(kvs.into_iter().next().map(|found| found.value))
    }

    /// Returns a new lease.
    pub(crate) async fn grant(&mut self, ttl: Duration) -> Result<i64> {
        let request = GrantRequest { ttl: ttl.as_secs() as i64 };
        let lease: LeaseResponse = self.call("/etcdserverpb.Lease/LeaseGrant", request).await?;
        ensure!(lease.ttl == ttl.as_secs() as i64, "etcd has granted {} s", lease.ttl);
        Ok(lease.id)
    }

    /// Ends a lease, and so its locks.
    pub(crate) async fn revoke(&mut self, id: i64) -> Result<()> {
        let _: Ignored = self.call("/etcdserverpb.Lease/LeaseRevoke", LeaseRequest { id }).await?;
        Ok(())
    }

    /// Renews a lease on this stream, which is opened if there is none.
    pub(crate) async fn keep_alive(
        &mut self,
        stream: &mut Option<KeepAlive>,
        id: i64,
    ) -> Result<()> {
        let (_, answers) = match stream {
            Some(open) => {
                open.0.send(id)?;
                open
            }
            None => {
                // The server sends no headers before its first answer.
                let (sender, ids) = mpsc::unbounded_channel();
                sender.send(id)?;
                let requests = UnboundedReceiverStream::new(ids).map(|id| LeaseRequest { id });
                let path = PathAndQuery::from_static("/etcdserverpb.Lease/LeaseKeepAlive");
                let codec = ProstCodec::<LeaseRequest, LeaseResponse>::default();
                self.grpc.ready().await?;
                let answers = self.grpc.streaming(Request::new(requests), path, codec).await?;
                stream.insert((sender, answers.into_inner()))
            }
        };
        ensure!(answers.message().await?.is_some_and(|lease| lease.ttl > 0), "a lease has expired");
        Ok(())
    }

    /// Waits for a lock, and returns the key that holds it.
    pub(crate) async fn lock(&mut self, name: &str, lease: i64) -> Result<Bytes> {
        let request = LockRequest { name: name.to_owned(), lease };
        let LockResponse { key } = self.call("/v3lockpb.Lock/Lock", request).await?;
        Ok(key)
    }

    pub(crate) async fn unlock(&mut self, key: Bytes) -> Result<()> {
        let _: Ignored = self.call("/v3lockpb.Lock/Unlock", UnlockRequest { key }).await?;
        Ok(())
    }

    /// Whether the server is the leader.
    pub(crate) async fn leads(&mut self) -> Result<bool> {
        let path = "/etcdserverpb.Maintenance/Status";
        let status: StatusResponse = self.call(path, StatusRequest {}).await?;
        Ok(status.header.is_some_and(|own| own.member_id == status.leader))
    }
}
