//! These tests confront a server with peers and clients of another state machine, named or unnamed.

use jangada::actors::{ClientError, Connection, Consistency, NotDone, RequestError};
use jangada::net::{PeersConfig, Role, Security};
use jangada::raft::{Change, ChangeRequest, MachineName, ServerId};
use jangada_machine::{Client, Machine};
use jangada_net::internal::prelude::*;

use super::directories::founded;
use super::program::{Kind, Program};
use crate::levels::released;
use crate::load::with_runtime;
use crate::process::{Cluster, PATIENCE, until};

const S1: ServerId = ServerId(1);
const S2: ServerId = ServerId(2);

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Shop;

impl Machine for Shop {
    const NAME: &str = "shop";
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, (): ()) {}

    fn query(&self, (): ()) {}
}

/// Starts a bank of one server with a deposit, and has `jangada serve` join it as a learner.
fn joined(kind: Kind, prepare: impl FnOnce(&mut Cluster, &Program)) -> (Cluster, Program) {
    let (mut cluster, data) = founded("1");
    let bank = Program::start(&data, kind).unwrap();
    bank.deposit();
    prepare(&mut cluster, &bank);
    cluster.make("join", 2, &[]);
    cluster.serve(2, &["--peers", &format!("1={}", bank.address())]);
    let add = ChangeRequest { change: Change::AddLearner(S2), expected: None };
    with_runtime(bank.handle.change(add)).unwrap();
    (cluster, bank)
}

/// Waits until the log and the health of S2 give this reason. It must have got no command.
fn assert_stays_out(cluster: &Cluster, why: &str) {
    until("it says why", || {
        cluster.get(2, "/readyz").filter(|it| it.0 == 503 && it.1.contains(why))
    });
    until("it logs why", || cluster.log(2).contains(why).then_some(()));
    assert!(cluster.status(2).unwrap()["last_log_index"].as_u64().unwrap() < 2);
}

/// Once it led, it would answer deposits with refusals of the file store.
#[test]
fn a_file_store_cannot_join_a_bank() {
    for (kind, name) in [(Kind::Named("bank"), "`bank`"), (Kind::Unnamed, "(`unnamed`)")] {
        let (cluster, bank) = joined(kind, |_, _| {});
        assert_stays_out(&cluster, &format!("{name}, but this server runs the file store"));
        let why = bank.peers.refusal(S2).expect("it knows why");
        assert!(why.starts_with("it is for the file store") && why.contains(name), "{why}");
    }
}

#[test]
fn a_file_store_takes_no_commands_from_an_old_bank() {
    let (cluster, _bank) = joined(Kind::Old, |_, _| {});
    assert_stays_out(&cluster, "the commands of its cluster are not for the file store");
    assert_eq!(cluster.log(2).matches("S1 names no state machine").count(), 1);
}

#[test]
fn a_file_store_stops_at_the_snapshot_of_an_old_bank() {
    let (mut cluster, bank) = joined(Kind::Old, |_, bank| {
        bank.take_snapshot();
        until("it has compacted", || (bank.seen().raft.log_base.0 > 1).then_some(()));
    });
    assert_eq!(cluster.wait(2).0.code(), Some(3));
    assert!(cluster.log(2).contains("It was taken by another state machine"));
    assert_eq!(bank.deposits(), 1);
}

/// Before the first command, nothing tells them apart.
#[test]
fn a_file_store_that_leads_an_old_bank_answers_no_deposit() {
    let (cluster, data) = founded("1");
    cluster.make("join", 2, &[]);
    let files = Program::start(&data, Kind::Files).unwrap();
    let bank = Program::start(&cluster.data(2), Kind::Old).unwrap();
    bank.peers.set_address(S1, files.address());
    until("it leads", || {
        files.handle.cluster_view().leader.filter(|_| files.peers.is_connected(S2))
    });
    let answer = with_runtime(files.handle.proposer(S1).propose("deposit 100".into()));
    assert!(answer.is_err(), "{answer:?}");
    assert!(files.peers.refusal(S2).unwrap().contains("are not for the file store"));
    files.write("notes.txt");
    assert_eq!(files.peers.refusal(S2), None);
}

/// That is a rolling upgrade of such a program.
#[test]
fn an_unnamed_bank_joins_an_old_one_but_no_old_file_store() {
    for is_bank in [true, false] {
        let (cluster, data) = founded("1");
        cluster.make("join", 2, &[]);
        let old = Program::start(&data, if is_bank { Kind::Old } else { Kind::Wrapped(false) });
        let old = old.unwrap();
        let new = Program::start(&cluster.data(2), Kind::Unnamed).unwrap();
        new.peers.set_address(S1, old.address());
        until("it leads", || old.handle.cluster_view().leader);
        if is_bank {
            old.deposit();
        } else {
            old.write("notes.txt");
        }
        let last = old.seen().raft.last_log.index;
        let add = ChangeRequest { change: Change::AddLearner(S2), expected: None };
        with_runtime(old.handle.change(add)).unwrap();
        let is_refused = || new.peers.machines().mismatch(S1).is_some();
        until("it has decided", || (new.seen().applied >= last || is_refused()).then_some(()));
        assert_eq!((new.seen().raft.last_log.index >= last, is_refused()), (is_bank, !is_bank));
    }
}

#[test]
fn clients_of_another_machine_are_told_so_and_send_nothing() {
    for (kind, name) in [(Kind::Named("bank"), "bank"), (Kind::Unnamed, "unnamed")] {
        let (cluster, data) = founded("1");
        let bank = Program::start(&data, kind).unwrap();
        let role = Role::Client(String::new());
        let mut config = PeersConfig::new(cluster.uuid.parse().unwrap(), role, Security::Insecure);
        config.peers.insert(S1, bank.address());
        with_runtime(async {
            let any = Connection::open(config.clone()).await.unwrap();
            for files in [any.client(), bank.handle.client()] {
                files.set_timeout(PATIENCE);
                let error = files.load_bytes("notes.txt", "set sail").await.unwrap_err();
                assert!(matches!(error, ClientError::NotDone(NotDone::OtherMachine { .. })));
                let why = error.to_string();
                assert!(why.contains(name) && why.contains("is for the file store"), "{why}");
            }
            let query = async |connection: Connection| {
                let client = connection.state_machine_client();
                client.set_timeout(PATIENCE);
                client.query("".into(), Consistency::Linearizable).await.map(|it| it.answer[0])
            };
            let open = async |name: &str| {
                Connection::open_for(MachineName::new(name).unwrap(), config.clone()).await.unwrap()
            };
            let shop = query(open("shop").await).await;
            assert!(matches!(shop, Err(RequestError::NotDone(NotDone::OtherMachine { .. }))));
            let typed = [
                Client::<Shop>::connect(config.clone()).unwrap(),
                Client::of_replica(&bank.handle),
            ];
            for shop in typed {
                let why = shop.with_timeout(PATIENCE).propose(()).await.unwrap_err().to_string();
                assert!(why.contains(name) && why.contains("`shop`"), "{why}");
            }
            assert_eq!([query(any).await, query(open(name).await).await], [Ok(0), Ok(0)]);
        });
    }
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn the_released_program_is_told_why_it_cannot_join_a_bank() {
    let (cluster, bank) =
        joined(Kind::Named("bank"), |cluster, _| cluster.install(2, Some(released())));
    let why = "the state machine \"bank\", which the other end runs";
    until("it logs why", || cluster.log(2).replace('\\', "").contains(why).then_some(()));
    assert_eq!(cluster.status(2).unwrap()["last_log_index"], 0);
    assert!(bank.peers.refusal(S2).unwrap().starts_with("it names no state machine"));
}
