//! `jangada_actors` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_actors = jangada_engine: {
        Client, ClientError, ClientResponse, Clock, ClockKind, ClockSkew, ClusterStatus,
        ClusterView, Condition, Connection, DisturbError, Event, EventKind, Holder, InFlight, Lock,
        LogLine, Loss, Meant, Membership, MetricsSink, NotDone, Observation, Order, OrderError,
        ParseTraceError, PeerTransport, Proposer, Recorder, Replica, ReplicaHandle, ReplicaOptions,
        RequestError, Sandbox, SandboxOptions, Server, ServerStatus, Servers, SnapshotPolicy,
        Source, Staged, StartError, StateMachine, StateMachineActor, StateMachineClient,
        StateMachineFactory, StateRestorer, StateSnapshot, Supervisor, TraceEvent, TraceKind,
        Traffic, block_on, run,
    }
}

variants! {
    OrderError { NotInExercise, OnlyInExercise }
}

open_variants! {
    NotDone::OtherCluster { server: raft::ServerId };
}

functions! { Client:
    async fn begin_upload(it: &Client, name: &str, attributes: files::Attributes)
        -> Result<files::Multipart, ClientError>;
    async fn complete_upload(it: &Client, upload: &files::Multipart,
        completion: files::Completion) -> Result<files::Written, ClientError>;
    async fn abort_upload(it: &Client, upload: &files::Multipart) -> Result<(), ClientError>;
    async fn uploads(it: &Client, selection: files::Selection, after_id: Option<Uuid>)
        -> Result<files::MultipartListing, ClientError>;
    async fn limits(it: &Client) -> Result<files::Usage, ClientError>;
    async fn set_limits(it: &Client, file_bytes: Option<u64>, store_bytes: Option<u64>,
        files: Option<u64>) -> Result<files::Usage, ClientError>;
    async fn create_key(it: &Client, key: files::AccessKey) -> Result<(), ClientError>;
    async fn revoke_key(it: &Client, id: &str) -> Result<(), ClientError>;
    async fn keys(it: &Client) -> Result<Vec<files::AccessKey>, ClientError>;
    async fn bucket_details(it: &Client, bucket: &str) -> Result<files::Bucket, ClientError>;
    async fn configured_buckets(it: &Client) -> Result<Vec<files::Bucket>, ClientError>;
    async fn configure_bucket(it: &Client, bucket: &str, change: files::BucketChange)
        -> Result<(), ClientError>;
    async fn rename_over(it: &Client, from: &str, to: &str) -> Result<(), ClientError>;
    async fn stat(it: &Client, name: &str) -> Result<files::FileInfo, ClientError>;
    async fn set_tags(it: &Client, name: &str, tags: files::Tags) -> Result<(), ClientError>;
    fn with_timeout(it: &Client, timeout: Duration) -> Client;
    async fn propose(it: &Client, command: files::Command)
        -> Result<ClientResponse, ClientError>;
    async fn query_with(it: &Client, query: files::Query, consistency: net::Consistency)
        -> Result<ClientResponse, ClientError>;
}

functions! { PeerTransport:
    fn tell_date[T: PeerTransport](it: &T, date: Duration);
    fn date_of[T: PeerTransport](it: &T, server: raft::ServerId) -> Option<(Duration, Duration)>;
}

functions! { StateMachineClient:
    fn with_timeout(it: &StateMachineClient, timeout: Duration) -> StateMachineClient;
}
