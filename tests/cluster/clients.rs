//! These tests cover what clients see of a cluster: exactly-once changes, unknown outcomes,
//! refusals, sessions and full queues.

use std::time::Duration;

use bytes::Bytes;
use jangada::actors::{
    Client, ClientError, Consistency, NotDone, Order, RequestError, Sandbox, SandboxOptions,
    Servers, StateMachine, StateMachineClient,
};
use jangada::files::{
    self, Answer, CHUNK_BYTES, Command, FileStore, HistoryLimits, IdempotencyKey, Limits,
};
use jangada::raft::{Index, Refusal, ServerId};

use crate::support::*;

/// Returns how many entries of a server's log append to a file.
async fn appends_logged(sandbox: &Sandbox, id: ServerId) -> usize {
    let log = sandbox.log(id, Index(0), Index(u64::MAX)).await.unwrap();
    log.iter().filter(|line| line.command.starts_with("append")).count()
}

/// TRAPS 64: the leader has committed an append and crashes before it answers. The retry is logged
/// again, and applied once.
#[test]
fn trap_64_retry_after_leader_crash_is_applied_once() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::ApplyStall(only(first))).await;
        let write = begin_append(&client, "once");
        sleep(ms(100)).await;
        let other = others(5, &[first])[0];
        assert_eq!(lines(&client.at(other)).await.unwrap(), ["once"], "committed and applied");
        assert!(!write.is_finished(), "and not answered");
        order(sandbox, Order::Crash(only(first))).await;
        let done = write.await.unwrap().unwrap();
        assert!(matches!(done.answer, Answer::Appended { size: 5, .. }), "{done:?}");
        assert_eq!(appends_logged(sandbox, leader(sandbox).await).await, 2, "it was retried");
        assert_eq!(lines(&client).await.unwrap(), ["once"]);
    });
}

/// A committed write is answered, even if the leader is deposed before it has applied it.
#[test]
fn deposed_leader_still_answers_committed_write() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::ApplyLatency { servers: only(first), latency: ms(100) }).await;
        let write = begin_append(&client.at(first), "once");
        sleep(ms(20)).await;
        order(sandbox, Order::Timeout(only(others(5, &[first])[0]))).await;
        assert_ne!(leader_after(sandbox, first).await, first);
        assert!(!write.is_finished());
        let done = write.await.unwrap().unwrap();
        assert!(matches!(done.answer, Answer::Appended { size: 5, .. }), "{done:?}");
    });
}

/// TRAPS 65: if a leader is lost, the outcome of what it had accepted is unknown, whether it is
/// applied...
#[test]
fn trap_65_lost_command_is_unknown_and_may_be_applied() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::ApplyStall(only(first))).await;
        let write = begin_append(&client.at(first), "happens");
        sleep(ms(10)).await;
        order(sandbox, Order::Crash(only(first))).await;
        assert!(matches!(write.await.unwrap(), Err(ClientError::Unknown)));
        assert_eq!(lines(&client).await.unwrap(), ["happens"]);
    });
}

/// ... or not.
#[test]
fn trap_65_lost_command_is_unknown_and_may_be_dropped() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::Partition(vec![Servers::Leader])).await;
        let taken = append(&client.at(first), "does not").await;
        assert!(matches!(taken, Err(ClientError::Unknown)), "{taken:?}");
        let message = taken.unwrap_err().to_string();
        assert!(message.contains("did not respond"), "its server is there all the time: {message}");
        append(&client, "does").await.unwrap();
        order(sandbox, Order::Heal).await;
        assert_converges(sandbox, 5).await;
        assert_eq!(lines(&client).await.unwrap(), ["does"]);
    });
}

/// A leader that steps down answers at once; nobody has to wait for a timeout.
#[test]
fn trap_65_stepping_down_answers_pending_calls() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::Cut { from: only(first), to: Servers::All }).await;
        let write = begin_append(&client.at(first), "taken");
        sleep(ms(10)).await;
        order(sandbox, Order::Timeout(only(others(5, &[first])[0]))).await;
        sleep(ms(10)).await;
        assert!(write.is_finished(), "the old leader keeps its caller waiting");
        assert!(matches!(write.await.unwrap(), Err(ClientError::Unknown)));
    });
}

#[test]
fn refused_writes_are_not_applied() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        for follower in others(5, &[first]) {
            let refused = append(&client.at(follower), "never").await.unwrap_err();
            let ClientError::NotDone(NotDone::Refused { server, refusal }) = refused else {
                panic!("{refused:?}")
            };
            assert_eq!((server, refusal), (follower, Refusal::NotLeader(first)));
        }
        order(sandbox, Order::Crash(only(first))).await;
        let down = append(&client.at(first), "never").await.unwrap_err();
        assert!(matches!(down, ClientError::NotDone(NotDone::Down(id)) if id == first));
        append(&client, "once").await.unwrap();
        assert_eq!(lines(&client).await.unwrap(), ["once"]);
    });
}

#[test]
fn no_quorum_error_counts_running_servers() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let down = Servers::Only(vec![ServerId(1), ServerId(3), ServerId(5)]);
        order(sandbox, Order::Crash(down.clone())).await;
        sleep(ms(1000)).await;
        let asked = sandbox.clock().now();
        let refused = append(&client, "refused").await.unwrap_err();
        let NotDone::NoQuorum { up: 2, servers: 5 } = not_done(&refused) else {
            panic!("{refused:?}")
        };
        assert!(refused.to_string().contains("2 of 5 servers are up, 3 are needed"), "{refused}");
        let waited = sandbox.clock().now().since(asked);
        assert!(waited < ms(1600), "hopeless, and yet it went on for {waited:?}");
        order(sandbox, Order::Recover(only(ServerId(3)))).await;
        append(&client, "taken").await.unwrap();
        assert_eq!(lines(&client).await.unwrap(), ["taken"]);
    });
}

/// Learners are no quorum, and no part of one, however many are up.
#[test]
fn learners_do_not_count_for_quorum() {
    let options = SandboxOptions { servers: 3, ..SandboxOptions::default() };
    cluster_of(options, async |sandbox| {
        let client = client_with_file(sandbox).await;
        for learner in 4..=7 {
            order(sandbox, Order::Add { server: ServerId(learner), learner: true }).await;
        }
        append(&client, "taken").await.unwrap();
        assert_converges(sandbox, 7).await;
        order(sandbox, Order::Crash(Servers::Only(vec![ServerId(1), ServerId(2)]))).await;
        sleep(ms(1000)).await;
        let refused = not_done(&append(&client, "refused").await.unwrap_err());
        assert_eq!(refused, NotDone::NoQuorum { up: 1, servers: 3 });
        // Two of seven are up, which are a majority of the voters.
        order(sandbox, Order::Recover(only(ServerId(1)))).await;
        let learners = (4..=7).map(ServerId).collect();
        order(sandbox, Order::Crash(Servers::Only(learners))).await;
        append(&client, "taken, too").await.unwrap();
    });
}

fn not_done(error: &ClientError) -> NotDone {
    match error {
        ClientError::NotDone(reason) => *reason,
        error => panic!("not done was expected: {error:?}"),
    }
}

/// A client finds the leader from any server, whoever leads.
#[test]
fn clients_find_every_new_leader() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        for id in 1..=5 {
            order(sandbox, Order::Timeout(only(ServerId(id)))).await;
            sleep(ms(5)).await;
            assert_eq!(sandbox.leader(), Some(ServerId(id)));
            append(&client, &format!("known to lead: {id}")).await.unwrap();
            // Another client does not know the leader yet.
            append(&sandbox.client(), &format!("found: {id}")).await.unwrap();
        }
        assert_eq!(lines(&client).await.unwrap().len(), 10);
    });
}

/// Returns how many commands a [`Tally`] has applied.
async fn tally(client: &StateMachineClient) -> u64 {
    let answered = client.query(Bytes::new(), Consistency::Linearizable).await.unwrap();
    match Answer::decode(&answered.answer) {
        Ok(Answer::SessionOpened { session: applied }) => applied,
        other => panic!("{other:?}"),
    }
}

/// The client finds the next leader, and waits for one until its timeout.
#[test]
fn state_machine_client_follows_the_leader() {
    cluster_of(SandboxOptions::default().with_state_machine(Tally::default), async |sandbox| {
        let client = sandbox.state_machine_client();
        for applied in 1..=2 {
            client.propose("any".into()).await.unwrap();
            assert_eq!(tally(&client).await, applied);
            order(sandbox, Order::Crash(Servers::Leader)).await;
        }
        client.propose("any".into()).await.unwrap();
        let alone = others(5, &[]).into_iter().map(only).collect();
        order(sandbox, Order::Partition(alone)).await;
        sleep(ms(1000)).await;
        client.set_timeout(ms(700));
        let asked = sandbox.clock().now();
        let refused = client.propose("any".into()).await;
        assert!(matches!(refused, Err(RequestError::NotDone(_))), "{refused:?}");
        let waited = sandbox.clock().now().since(asked);
        assert!((ms(700)..ms(800)).contains(&waited), "{waited:?}");
        order(sandbox, Order::Heal).await;
        client.set_timeout(ms(5000));
        client.propose("any".into()).await.unwrap();
        assert_eq!(tally(&client).await, 4);
    });
}

/// Without a session, the state machine could not recognise the retry.
#[test]
fn state_machine_client_does_not_retry_unknown_outcomes() {
    cluster_of(SandboxOptions::default().with_state_machine(Tally::default), async |sandbox| {
        let client = sandbox.state_machine_client();
        client.propose("any".into()).await.unwrap();
        // The others log the next command, but the leader does not learn of that before it steps
        // down.
        order(sandbox, Order::Cut { from: Servers::Followers, to: Servers::Leader }).await;
        assert_eq!(client.propose("any".into()).await, Err(RequestError::Unknown));
        assert_eq!(tally(&client).await, 2);
    });
}

/// A state machine that answers with a MiB for each byte of the query.
struct Verbose;

impl StateMachine for Verbose {
    fn apply(&mut self, _: Index, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn query(&self, query: &Bytes) -> Bytes {
        Bytes::from(vec![0; query.len() << 20])
    }

    fn digest(&self) -> [u8; 32] {
        [0; 32]
    }
}

/// No connection can carry it, so the client would ask for it again and again.
#[test]
fn too_large_answer_to_a_query_is_refused() {
    cluster_of(SandboxOptions::default().with_state_machine(|| Verbose), async |sandbox| {
        let client = sandbox.state_machine_client();
        let ask = async |mebibytes: usize| {
            let query = Bytes::from(vec![0; mebibytes]);
            let answered = client.query(query, Consistency::Linearizable).await;
            answered.map(|response| response.answer.len())
        };
        assert_eq!(ask(6).await, Ok(6 << 20));
        let refused = ask(7).await;
        let Err(RequestError::NotDone(NotDone::Refused { refusal, .. })) = refused else {
            panic!("{refused:?}")
        };
        assert_eq!(refusal, Refusal::TooLarge);
    });
}

/// A command for which no session could be opened was never sent, so it is not done.
#[test]
fn command_without_open_session_is_not_done() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::Partition(vec![only(first)])).await;
        let fresh = sandbox.client().at(first);
        let outcome = append(&fresh, "never sent").await;
        assert!(matches!(outcome, Err(ClientError::NotDone(_))), "{outcome:?}");
        order(sandbox, Order::Heal).await;
        assert_converges(sandbox, 5).await;
        assert!(lines(&client).await.unwrap().is_empty());
    });
}

#[test]
fn command_after_expiry_opens_a_new_session() {
    let store = || FileStore::new(Limits { sessions: 2, ..Limits::default() });
    cluster_of(SandboxOptions::default().with_state_machine(store), async |sandbox| {
        let first = client_with_file(sandbox).await;
        for line in ["of the second", "of the third"] {
            append(&sandbox.client(), line).await.unwrap();
        }
        let expired = append(&first, "refused").await;
        let Err(ClientError::Refused(files::Refusal::SessionExpired { .. })) = expired else {
            panic!("{expired:?}")
        };
        append(&first, "of the first").await.unwrap();
        let expected = ["of the second", "of the third", "of the first"];
        assert_eq!(lines(&first).await.unwrap(), expected);
    });
}

/// The paused server may still log the first attempt, and the session may have space by then.
#[test]
fn lost_attempt_is_unknown_if_the_session_is_full() {
    let store = || FileStore::new(Limits { unacknowledged: 2, ..Limits::default() });
    cluster_of(SandboxOptions::default().with_state_machine(store), async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::Pause(only(first))).await;
        let write = begin_append(&client, "lost");
        let next = leader_after(sandbox, first).await;
        for _ in 0..2 {
            append(&client.at(next), "answered").await.unwrap();
        }
        assert!(!write.is_finished());
        let outcome = write.await.unwrap();
        assert!(matches!(outcome, Err(ClientError::Unknown)), "{outcome:?}");
    });
}

/// While one request waits for its answer, those after it fill the session: it has no space for the
/// rest of an upload, nor for the command that discards it.
#[test]
fn upload_is_discarded_although_the_session_was_full() {
    let store = || FileStore::new(Limits { unacknowledged: 2, ..Limits::default() });
    cluster_of(SandboxOptions::default().with_state_machine(store), async |sandbox| {
        let client = client_with_file(sandbox).await;
        let paused = others(5, &[leader(sandbox).await])[0];
        order(sandbox, Order::Pause(only(paused))).await;
        let waiting = begin_append(&client.at(paused), "lost");
        sleep(ms(10)).await;
        let full = client.load_bytes("large", vec![7; 4 * CHUNK_BYTES]).await;
        let Err(ClientError::Refused(files::Refusal::TooManyUnacknowledged { .. })) = full else {
            panic!("{full:?}")
        };
        assert!(!waiting.is_finished());
        sleep(Duration::from_secs(62)).await;
        let left = client.query(files::Query::Uploads).await.unwrap().answer;
        assert_eq!(left, Answer::Uploads(vec![]));
    });
}

/// The answer to a change can be fetched even when the file is gone, whatever the size.
#[test]
fn repeated_key_returns_first_answer_after_deletion() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let append_both = async |client: &Client| {
            let mut answers = Vec::new();
            for (serial, bytes) in [(1, 1), (2, 2 * CHUNK_BYTES)] {
                let key = IdempotencyKey { client: 7, serial, fingerprint: 0 };
                let done = client.with_key(key).append_bytes(FILE, vec![7; bytes]).await;
                answers.push(done.unwrap().answer);
            }
            answers
        };
        let first = append_both(&client).await;
        client.change(Command::Delete { file: FILE.to_owned() }, &[]).await.unwrap();
        assert_eq!(append_both(&sandbox.client()).await, first);
    });
}

/// Some programs check every second whether the cluster accepts writes.
#[test]
fn write_check_is_logged_and_opens_no_session() {
    let store = || FileStore::new(Limits { sessions: 1, ..Limits::default() });
    cluster_of(SandboxOptions::default().with_state_machine(store), async |sandbox| {
        let client = client_with_file(sandbox).await;
        let index = async || client.query(files::Query::Checksum).await.unwrap().index;
        let before = index().await;
        sandbox.client().check_writable().await.unwrap();
        assert_eq!(index().await, before.next());
        append(&client, "in the same session").await.unwrap();
    });
}

/// A busy cluster forgets an old version of a file within seconds.
#[test]
fn read_completes_after_version_leaves_history() {
    let store = || {
        let limits = HistoryLimits { changes: 1, ..HistoryLimits::default() };
        FileStore::default().with_history(limits)
    };
    cluster_of(SandboxOptions::default().with_state_machine(store), async |sandbox| {
        let client = client_with_file(sandbox).await;
        append(&client, &"x".repeat(16 * CHUNK_BYTES)).await.unwrap();
        for by_index in [true, false] {
            let mut before = Vec::new();
            let mut received = Vec::new();
            let mut writer = None;
            let keep = |bytes: &[u8]| {
                before.extend_from_slice(bytes);
                Ok(())
            };
            let now = client.read(FILE, keep).await.unwrap().index;
            let sink = |bytes: &[u8]| {
                writer.get_or_insert_with(|| {
                    let client = client.clone();
                    tokio::task::spawn_local(async move {
                        for _ in 0..3 {
                            append(&client, "more").await.unwrap();
                        }
                    })
                });
                received.extend_from_slice(bytes);
                Ok(())
            };
            let done = if by_index {
                client.read_at(FILE, now, sink).await
            } else {
                client.read_range(FILE, 0..u64::MAX, None, sink).await
            };
            done.unwrap();
            assert!(writer.is_some_and(|writer| writer.is_finished()), "it grew meanwhile");
            assert!(received == before, "{} bytes of {}", received.len(), before.len());
        }
    });
}

/// Two requests of one client may find out at the same time that its session is gone.
#[test]
fn concurrent_requests_survive_session_expiry() {
    let store = || FileStore::new(Limits { sessions: 2, ..Limits::default() });
    cluster_of(SandboxOptions::default().with_state_machine(store), async |sandbox| {
        let client = client_with_file(sandbox).await;
        for round in 0..20 {
            for _ in 0..2 {
                append(&sandbox.client(), "of another session").await.unwrap();
            }
            let before = lines(&client).await.unwrap().len();
            let several: Vec<_> = (0..6)
                .map(|number| {
                    let client = client.clone();
                    tokio::task::spawn_local(async move {
                        sleep(ms(number)).await;
                        append(&client, "of this one").await
                    })
                })
                .collect();
            let mut done = 0;
            for one in several {
                match one.await.unwrap() {
                    Ok(_) => done += 1,
                    Err(ClientError::Refused(files::Refusal::SessionExpired { .. })) => {}
                    Err(error) => panic!("round {round}: {error:?}"),
                }
            }
            assert_eq!(lines(&client).await.unwrap().len(), before + done, "round {round}");
        }
    });
}

/// A caller that gives up (its future is dropped) takes up no space in its session.
#[test]
fn cancelled_requests_do_not_exhaust_the_session() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        append(&client, "before").await.unwrap();
        order(sandbox, Order::Speed { servers: Servers::Leader, latency: ms(20) }).await;
        for _ in 0..300 {
            let impatient = tokio::time::timeout(ms(2), append(&client, "given up"));
            assert!(impatient.await.is_err());
        }
        order(sandbox, Order::Speed { servers: Servers::All, latency: ms(0) }).await;
        for _ in 0..300 {
            append(&client, "after").await.unwrap();
        }
    });
}

/// TRAPS 68: the uncommitted tail is bounded. More writes are refused, until it is committed.
#[test]
fn trap_68_uncommitted_entries_are_bounded_and_drain() {
    let mut options = SandboxOptions::default();
    options.raft.limits.uncommitted_entries = 4;
    cluster_of(options, async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        let tail = server(sandbox, first).await.last_log.index;
        for round in 0..3 {
            order(sandbox, Order::DiskStall(Servers::All)).await;
            let calls: Vec<_> = (0..10)
                .map(|number| begin_append(&client.at(first), &format!("{round}.{number}")))
                .collect();
            sleep(ms(1000)).await;
            order(sandbox, Order::DiskLatency { servers: Servers::All, latency: ms(0) }).await;
            let mut done = 0;
            let mut busy = 0;
            for call in calls {
                match call.await.unwrap() {
                    Ok(_) => done += 1,
                    Err(error) => {
                        let reason = not_done(&error);
                        let refusal = Refusal::Busy;
                        assert_eq!(reason, NotDone::Refused { server: first, refusal });
                        busy += 1;
                    }
                }
            }
            assert_eq!((done, busy), (4, 6), "round {round}");
        }
        assert_eq!(server(sandbox, first).await.last_log.index - tail, 12);
        assert_eq!(lines(&client).await.unwrap().len(), 12);
    });
}

/// TRAPS 69: the queue of one server holds 64 MiB. After that, callers are told that it is busy.
#[test]
fn trap_69_full_call_queue_answers_busy() {
    let mut options = SandboxOptions::default();
    // The log would accept all of them.
    options.raft.limits.uncommitted_bytes = u64::MAX;
    cluster_of(options, async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        let data = Bytes::from(vec![0u8; 1 << 20]);
        let calls = at_once(100, || {
            let client = client.at(first);
            let data = data.clone();
            let file = FILE.to_owned();
            async move { client.change(Command::Append { file }, &data).await }
        });
        let mut done = 0;
        let mut busy = 0;
        for call in calls.await {
            match call.await.unwrap() {
                Ok(_) => done += 1,
                Err(error) => {
                    let refusal = Refusal::Busy;
                    assert_eq!(not_done(&error), NotDone::Refused { server: first, refusal });
                    busy += 1;
                }
            }
        }
        assert!(busy >= 30, "{done} were taken, {busy} refused");
        assert_eq!(client.read_bytes(FILE).await.unwrap().len(), done << 20);
    });
}

/// TRAPS 69: the callers that wait for a stalled state machine are bounded, too.
#[test]
fn trap_69_unapplied_writes_are_bounded() {
    const AT_ONCE: usize = 50_000;
    const MOST: u64 = 1 << 17;
    let options = SandboxOptions { record_commands: false, ..SandboxOptions::default() };
    cluster_of(options.with_state_machine(Tally::default), async |sandbox| {
        let client = sandbox.client();
        client.change(any_command(), &[]).await.unwrap();
        let first = leader(sandbox).await;
        order(sandbox, Order::ApplyStall(only(first))).await;
        let before = server(sandbox, first).await.last_log.index;
        let pinned = client.at(first);
        for _ in 0..3 {
            let writer = pinned.clone();
            at_once(AT_ONCE, || {
                let writer = writer.clone();
                async move { writer.change(any_command(), &[]).await }
            })
            .await;
            sleep(ms(10)).await;
        }
        let taken = server(sandbox, first).await.last_log.index - before;
        assert!(taken <= MOST, "{taken} writes were taken while none could be answered");
        let refused = pinned.change(any_command(), &[]).await.unwrap_err();
        let refusal = Refusal::Busy;
        assert_eq!(not_done(&refused), NotDone::Refused { server: first, refusal });
        order(sandbox, Order::ApplyLatency { servers: Servers::All, latency: ms(0) }).await;
        sleep(ms(100)).await;
        pinned.change(any_command(), &[]).await.unwrap();
    });
}

/// TRAPS 69: a state machine is given a few large entries at a time. The monitor checks that.
#[test]
fn trap_69_unapplied_bytes_are_bounded() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let slow = others(5, &[leader(sandbox).await])[0];
        order(sandbox, Order::ApplyStall(only(slow))).await;
        let data = Bytes::from(vec![0u8; 1 << 20]);
        for _ in 0..20 {
            client.change(Command::Append { file: FILE.to_owned() }, &data).await.unwrap();
        }
        order(sandbox, Order::ApplyLatency { servers: only(slow), latency: ms(0) }).await;
        assert_converges(sandbox, 5).await;
    });
}

/// TRAPS 69: the calls on their way to a slow or a paused server are bounded, too.
#[test]
fn trap_69_calls_in_flight_are_bounded() {
    cluster_of(SandboxOptions::default().with_state_machine(Tally::default), async |sandbox| {
        let client = sandbox.client();
        client.change(any_command(), &[]).await.unwrap();
        let first = leader(sandbox).await;
        for (trouble, most) in [
            (Order::Pause(only(first)), 1 << 12),
            (Order::Speed { servers: only(first), latency: ms(100_000) }, 1 << 18),
        ] {
            order(sandbox, trouble).await;
            let calls = at_once(most + 1000, || {
                let client = client.at(first);
                async move { client.query(files::Query::Checksum).await }
            });
            let mut busy = 0;
            for call in calls.await {
                let refused = call.await.unwrap().unwrap_err();
                let refusal = Refusal::Busy;
                let expected = NotDone::Refused { server: first, refusal };
                busy += usize::from(not_done(&refused) == expected);
            }
            assert!((1000..1100).contains(&busy), "{busy} were turned away");
            order(sandbox, Order::Resume(Servers::All)).await;
        }
    });
}

/// TRAPS 30: however a call is lost with its server, the caller learns of it at once.
#[test]
fn trap_30_call_to_crashed_server_never_hangs() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let query = || files::Query::Checksum;
        let ways = ["in flight", "held while paused", "waiting for the disk", "for the state"];
        for way in ways {
            let first = leader(sandbox).await;
            append(&client, way).await.unwrap();
            let trouble = match way {
                "in flight" => Order::Speed { servers: only(first), latency: ms(50) },
                "held while paused" => Order::Pause(only(first)),
                "waiting for the disk" => Order::DiskStall(Servers::All),
                _ => Order::ApplyStall(Servers::All),
            };
            order(sandbox, trouble).await;
            let reader = client.at(first);
            let write = begin_append(&reader, "lost");
            sleep(ms(1)).await;
            let read = tokio::task::spawn_local(async move { reader.query(query()).await });
            sleep(ms(10)).await;
            assert!(!write.is_finished(), "{way}");
            order(sandbox, Order::Crash(only(first))).await;
            sleep(ms(1)).await;
            assert!(write.is_finished() && read.is_finished(), "{way}: the caller still waits");
            assert!(matches!(write.await.unwrap(), Err(ClientError::Unknown)), "{way}");
            if let Err(error) = read.await.unwrap() {
                not_done(&error);
            }
            order(sandbox, Order::Speed { servers: Servers::All, latency: ms(0) }).await;
            order(sandbox, Order::DiskLatency { servers: Servers::All, latency: ms(0) }).await;
            order(sandbox, Order::ApplyLatency { servers: Servers::All, latency: ms(0) }).await;
            order(sandbox, Order::Recover(only(first))).await;
        }
    });
}

/// A client that asks one server only is told how long it has really waited.
#[test]
fn timeout_error_reports_elapsed_time() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::Pause(only(first))).await;
        client.set_timeout(ms(700));
        let asked = sandbox.clock().now();
        let silence = client.at(first).query(files::Query::Checksum).await.unwrap_err();
        let waited = sandbox.clock().now().since(asked);
        assert_eq!(not_done(&silence), NotDone::Timeout(waited));
        assert_eq!(waited, ms(700));
    });
    let late = NotDone::Timeout(Duration::from_nanos(5_002_282_403));
    assert_eq!(late.to_string(), "no answer in 5.0 s");
}

/// The change that needed the lost chunk was never requested, so the load did not happen. The
/// caller learns that within the timeout, although the upload has yet to be discarded.
#[test]
fn upload_with_lost_chunks_is_not_done() {
    cluster(async |sandbox| {
        leader(sandbox).await;
        let client = sandbox.client();
        client.load_bytes("small", "x").await.unwrap();
        client.set_timeout(ms(300));
        order(sandbox, Order::ApplyStall(Servers::All)).await;
        let began = sandbox.clock().now();
        let lost = client.load_bytes("large", vec![7; 1 << 20]).await;
        assert!(matches!(lost, Err(ClientError::NotDone(NotDone::UploadLost))), "{lost:?}");
        let waited = sandbox.clock().now().since(began);
        assert!(waited < ms(500), "{waited:?}");
        order(sandbox, Order::ApplyLatency { servers: Servers::All, latency: ms(0) }).await;
        let names = client.list().await.unwrap();
        assert_eq!(names.len(), 1, "{names:?}");
    });
}

/// Many chunks at a time would wait for each other until they time out.
#[test]
fn large_upload_works_in_a_slow_cluster() {
    cluster(async |sandbox| {
        leader(sandbox).await;
        order(sandbox, Order::ApplyLatency { servers: Servers::All, latency: ms(200) }).await;
        sandbox.client().load_bytes("large", vec![7; 8 << 20]).await.unwrap();
    });
}

/// If the caller cannot use the content, that is not an error of the cluster.
#[test]
fn sink_errors_are_returned_to_the_caller() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        append(&client, "a line").await.unwrap();
        let sink = |_: &[u8]| -> std::io::Result<()> { Err(std::io::Error::other("full")) };
        let whole = client.read(FILE, sink).await;
        for read in [whole, client.read_range(FILE, 0..4, None, sink).await] {
            let error = read.unwrap_err();
            assert!(matches!(error, ClientError::Sink(_)), "{error:?}");
            assert_eq!(error.to_string(), "cannot write the content: full");
            assert!(std::error::Error::source(&error).is_none());
        }
    });
}
