//! The entry point for the target `exercise` in `tests/fuzz/`.

use std::time::Duration;

use jangada_raft::ServerId;
use serde_json::Value;

use crate::protocol::{Answer, Event};
use crate::referee::Referee;
use crate::stage::{Mode, Stage};

/// Has the referee judge `text` as the output of a student's program, in strict and in relaxed
/// mode.
///
/// Each line is an answer. A line before it may choose the event that it answers: `timeout`,
/// `heartbeat`, `command`, `snapshot`, or `<` and a message from a peer. By default, the server
/// starts.
///
/// # Panics
/// If the parser or the referee does, which no program may cause.
pub fn answers(text: &str) {
    for is_relaxed in [false, true] {
        judge(text, Mode { stage: Stage::Snapshots, is_relaxed });
    }
}

/// Judges answers up to the first one that breaks a rule.
fn judge(text: &str, mode: Mode) -> Option<()> {
    let id = ServerId(1);
    let peers = [ServerId(2), ServerId(3)];
    let start = || Event::Start { id, peers: peers.to_vec(), saved: Value::Null, service: false };
    let mut referee = Referee::new(id, peers.to_vec(), mode);

    let mut event = start();
    for line in text.lines() {
        event = match line {
            "timeout" => Event::Timeout,
            "heartbeat" => Event::Heartbeat,
            "command" => Event::Command { command: "x".to_owned() },
            "snapshot" => Event::Snapshot { index: referee.applied, data: Some(String::new()) },
            _ if line.starts_with('<') => {
                Event::Message { from: peers[0], message: serde_json::from_str(&line[1..]).ok()? }
            }
            _ => {
                let answer = Answer::parse(line, &peers).ok()?;
                let is_start = matches!(event, Event::Start { .. });
                let after = referee.complete(&answer.state, is_start, &[]).ok()?;
                referee.judge(Duration::ZERO, &event, &answer, after).ok()?;
                start()
            }
        };
    }
    Some(())
}
