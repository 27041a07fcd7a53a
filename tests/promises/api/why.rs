//! `jangada::why` of release 0.1.0. Never edit this file to make it compile.

use std::fmt::Display;
use std::io;

use jangada::why::{Answer, Cause, ChainLink, Verdict, explain, explain_trace};
use jangada::{raft, replay, script};

use super::Value;

structs! {
    Cause { at: raft::Time, step: usize, text: String, line: Option<usize>, alone: bool };
    ChainLink { at: raft::Time, text: String };
}

fields! {
    Answer { verdict: Verdict, chain: Vec<ChainLink>, replays: usize };
}

enums! {
    Verdict {
        NotTrue, Because(Cause), EachNecessary(Vec<Cause>), EachSufficient(Vec<Cause>),
        JointlyNecessary(Vec<Cause>), NoOrder, Unconfirmed,
    }
}

implements! {
    for Answer { Value + Default + Display }
    for Cause { Value }
    for ChainLink { Value }
    for Verdict { Value + Default }
}

functions! {
    fn explain(timeline: &replay::Timeline, inquiry: &script::Inquiry, now: raft::Time)
        -> io::Result<Answer>;
    fn explain_trace(trace: impl io::BufRead, inquiry: &script::Inquiry) -> io::Result<Answer>;
}

functions! { Verdict:
    fn causes(it: &Verdict) -> &[Cause];
}
