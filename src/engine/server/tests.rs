//! Tests that a server votes, follows and leads through its typed handlers, with the test as its
//! only peer.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Addr, Handler};
use jangada_files::FileStore;
use jangada_net::{Attachment, Audit};
use jangada_raft::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Configuration, ForcedBy, Index, Message,
    Options, PersistentState, Position, RequestVote, RequestVoteReply, RoleKind, Round, ServerId,
    Status, Term,
};
use jangada_storage::internal::ServerDisk;
use jangada_storage::{DiskKind, DiskSpeed, Identity, StorageError};
use uuid::Uuid;

use super::{Launch, Server, SnapshotPolicy, launch};
use crate::messages::links::Links;
use crate::messages::{AdminCall, Campaign, End, Observe, Rpc, SetTiming, TakeSnapshot, Wake};
use crate::observe::record::{Recorder, RecorderExt};
use crate::runtime::clock::{Clock, ClockExt, LocalClock};
use crate::runtime::random::{RngStream, seeded_rng};
use crate::{ClockKind, run};

const S1: ServerId = ServerId(1);
const S2: ServerId = ServerId(2);

/// The design: these have handlers of their own, or this does not compile.
const _: () = {
    const fn handles<M: actix::Message>()
    where
        Server: Handler<M>,
    {
    }
    handles::<Rpc<RequestVote>>();
    handles::<Rpc<RequestVoteReply>>();
    handles::<Rpc<AppendEntries>>();
    handles::<Rpc<AppendEntriesReply>>();
    handles::<Campaign>();
    handles::<SetTiming>();
    handles::<TakeSnapshot>();
    handles::<Wake>();
    handles::<Observe>();
    handles::<AdminCall>();
    handles::<End>();
};

/// The test plays S2, and keeps the last message that S1 has sent.
#[derive(Clone, Default)]
struct Peer(Rc<RefCell<Option<Message>>>);

impl Links for Peer {
    fn send(&self, _: ServerId, _: ServerId, message: Message, _: Attachment) {
        self.0.replace(Some(message));
    }

    fn audit(&self, _: ServerId, _: ServerId, _: Audit) {}

    fn is_busy(&self, _: ServerId, _: ServerId, _: std::time::Duration) -> bool {
        false
    }

    fn update_configuration(&self, _: Index, _: Arc<Configuration>) {}

    fn fail(&self, _: ServerId, error: StorageError) {
        panic!("the disk failed: {error}");
    }
}

/// Starts S1 of a cluster of two.
fn start() -> (Addr<Server>, Peer, ServerDisk) {
    let clock = Clock::start();
    let peer = Peer::default();
    let identity = Identity { cluster: Uuid::nil(), server: S1 };
    let founding = PersistentState::founding(Configuration::new([S1, S2]));
    let rng = || seeded_rng(0, &RngStream::Disk(S1));
    let disk = ServerDisk::new(DiskKind::default(), identity, founding, rng());
    let running = launch(Launch {
        id: S1,
        cluster: identity.cluster,
        options: Options::default(),
        policy: SnapshotPolicy::default(),
        scrub_period: None,
        storage: disk.storage().unwrap(),
        network: Box::new(peer.clone()),
        recorder: Recorder::new(clock, false, None, None),
        clock,
        local: LocalClock::new(),
        rng: rng(),
        machine: Box::new(FileStore::default()),
        seam: crate::files::choose_seam,
        apply_delay: Some(Duration::ZERO),
        black_box: None,
        holds_first_entry: true,
    });
    (running.address, peer, disk)
}

/// Sends a message of S2 as its own type, and returns the status after it.
async fn receive<M: Send + 'static>(server: &Addr<Server>, message: M) -> Status
where
    Server: Handler<Rpc<M>>,
{
    server.do_send(Rpc { from: S2, message, attachment: Attachment::Empty });
    server.send::<Observe>(Observe).await.unwrap().raft
}

#[test]
fn votes_and_follows_by_typed_requests() {
    run(ClockKind::Virtual, async {
        let (server, peer, _) = start();
        let term = Term(7);
        let last_log = Position::default();
        let forced = Some(ForcedBy::Operator);
        let status =
            receive(&server, RequestVote { term, last_log, pre_vote: false, forced }).await;
        assert_eq!((status.term, status.voted_for), (term, Some(S2)));
        let Some(Message::RequestVoteReply(reply)) = peer.0.take() else { panic!("no vote") };
        assert_eq!(reply.vote, Ok(()));

        let last = Index(0);
        let round = Round(1);
        let heartbeat =
            AppendEntries { term, prev_log: last_log, last, leader_commit: last, round };
        assert_eq!(receive(&server, heartbeat).await.leader, Some(S2));
        let Some(Message::AppendEntriesReply(reply)) = peer.0.take() else { panic!("no reply") };
        assert_eq!(reply.outcome, AppendOutcome::Matched(last));
    })
    .unwrap();
}

#[test]
fn campaigns_as_ordered_and_leads_by_typed_replies() {
    run(ClockKind::Virtual, async {
        let (server, peer, _) = start();
        server.send(Campaign).await.unwrap();
        let Some(Message::RequestVote(RequestVote { term, .. })) = peer.0.take() else {
            panic!("no election")
        };
        let vote = RequestVoteReply { term, pre_vote: false, vote: Ok(()), early: false };
        let status = receive(&server, vote).await;
        assert_eq!((status.role, status.commit_index), (RoleKind::Leader, Index(0)));

        let Some(Message::AppendEntries(AppendEntries { round, .. })) = peer.0.take() else {
            panic!("no entries")
        };
        let outcome = AppendOutcome::Matched(Index(1));
        let reply =
            AppendEntriesReply { term, round, outcome, applied: Index(0), recovering: false };
        assert_eq!(receive(&server, reply).await.commit_index, Index(1));
    })
    .unwrap();
}

/// Otherwise the followers could commit the entry, and a crash could leave its leader with an empty
/// log. That leader would then agree that the cluster is new.
#[test]
fn first_entry_is_sent_only_once_it_is_durable() {
    run(ClockKind::Virtual, async {
        let (server, peer, disk) = start();
        server.send(Campaign).await.unwrap();
        peer.0.take();
        disk.set_speed(DiskSpeed::Stalled);
        let vote = RequestVoteReply { term: Term(1), pre_vote: false, vote: Ok(()), early: false };
        assert_eq!(receive(&server, vote).await.role, RoleKind::Leader);
        assert_eq!(peer.0.take(), None);

        disk.set_speed(DiskSpeed::default());
        server.send(Wake).await.unwrap();
        assert!(matches!(peer.0.take(), Some(Message::AppendEntries(_))));
    })
    .unwrap();
}
