//! Connects the crate `raft` of TiKV to the exercise protocol. That library has pre-vote, leader
//! stickiness, check-quorum and its own message types, so it passes only the relaxed check.

use std::error::Error;
use std::io;

use protobuf::Message as _;
use raft::eraftpb::{Entry, HardState, Message};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};
use serde_json::{Value, from_value, json};

type Result<T> = std::result::Result<T, Box<dyn Error>>;
type Node = RawNode<MemStorage>;

const ELECTION_TICKS: usize = 10;

fn main() -> Result<()> {
    let mut node = None;
    for line in io::stdin().lines() {
        let event: Value = serde_json::from_str(&line?)?;
        if event["event"] == "start" {
            node = Some(start(&event)?);
        }
        let node = node.as_mut().ok_or("the first event is not `start`")?;
        handle(node, &event)?;
        println!("{}", answer(node, &event)?);
    }
    Ok(())
}

fn start(event: &Value) -> Result<Node> {
    let (id, mut voters): (u64, Vec<u64>) = from_value(json!([event["id"], event["peers"]]))?;
    voters.push(id);
    let storage = MemStorage::new_with_conf_state((voters, vec![]));
    let saved: Option<(Vec<u8>, Vec<Vec<u8>>)> = from_value(event["saved"].clone())?;
    if let Some((hard_state, log)) = saved {
        storage.wl().set_hardstate(HardState::parse_from_bytes(&hard_state)?);
        for entry in log {
            storage.wl().append(&[Entry::parse_from_bytes(&entry)?])?;
        }
    }
    let config = Config {
        heartbeat_tick: 1,
        election_tick: ELECTION_TICKS,
        // The laboratory randomizes the timeouts, so the library gets a range of one value.
        max_election_tick: ELECTION_TICKS + 1,
        max_size_per_msg: 1 << 20,
        pre_vote: true,
        check_quorum: true,
        ..Config::new(id)
    };
    Ok(RawNode::new(&config, storage, &slog::Logger::root(slog::Discard, slog::o!()))?)
}

fn handle(node: &mut Node, event: &Value) -> Result<()> {
    // The library refuses some messages and proposals, which are then lost like any others.
    match event["event"].as_str() {
        Some("message") => {
            let body: Vec<u8> = from_value(event["message"]["body"].clone())?;
            let _ = node.step(Message::parse_from_bytes(&body)?);
        }
        Some("command") => {
            let _ = node.propose(vec![], event["command"].as_str().unwrap_or_default().into());
        }
        Some("timeout") => while !node.tick() {},
        Some("heartbeat") => _ = node.tick(),
        _ => {}
    }
    Ok(())
}

fn answer(node: &mut Node, event: &Value) -> Result<Value> {
    let mut messages = Vec::new();
    let mut committed = Vec::new();
    while node.has_ready() {
        let mut ready = node.ready();
        node.store().wl().append(ready.entries())?;
        messages.extend([ready.take_messages(), ready.take_persisted_messages()].concat());
        committed.extend(ready.take_committed_entries());
        let mut rest = node.advance(ready);
        messages.extend(rest.take_messages());
        committed.extend(rest.take_committed_entries());
    }
    let raft = &node.raft;
    let log = node.raft.raft_log.all_entries();
    let role = match raft.state {
        StateRole::Follower => "follower",
        StateRole::PreCandidate => "pre-candidate",
        StateRole::Candidate => "candidate",
        StateRole::Leader => "leader",
    };
    let command =
        |it: &Entry| (!it.data.is_empty()).then(|| String::from_utf8_lossy(&it.data).into_owned());
    let mut send = Vec::new();
    let mut saved_log = Vec::new();
    for it in messages {
        let kind = format!("{:?}", it.msg_type);
        let body = it.write_to_bytes()?;
        send.push(
            json!({ "to": it.to, "message": { "type": kind, "term": it.term, "body": body } }),
        );
    }
    for entry in &log {
        saved_log.push(entry.write_to_bytes()?);
    }
    Ok(json!({
        "state": {
            "role": role,
            "current_term": raft.term,
            "voted_for": (raft.vote != 0).then_some(raft.vote),
            "commit_index": raft.raft_log.committed,
            "log": Vec::from_iter(log.iter().map(|it| json!({ "term": it.term, "command": command(it) }))),
        },
        "send": send,
        "reset_timer": event["from"] == raft.leader_id || event["from"] == raft.vote,
        "save": [raft.hard_state().write_to_bytes()?, saved_log],
        "apply": Vec::from_iter(committed.iter().map(command)),
    }))
}
