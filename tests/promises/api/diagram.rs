//! `jangada::diagram` of release 0.1.0. Never edit this file to make it compile.

use std::io;
use std::time::Duration;

use jangada::diagram::{Diagram, View, draw};
use jangada::raft;

use super::Value;

structs! {
    Diagram { svg: String, cut: Option<Duration> };
    View { title: String, from: Duration, to: Option<Duration>, servers: Vec<raft::ServerId> };
}

implements! {
    for Diagram { Value }
    for View { Value + Default }
}

functions! {
    fn draw(trace: impl io::BufRead, view: &View) -> io::Result<Diagram>;
}
