//! These tests cover the rules that jangada adds to the Raft paper, one module for each part of the
//! core. Where a rule has a limit, a test tries both sides of it. Unless a test says otherwise,
//! heartbeats are 50 ms apart, and election timeouts range from 150 to 350 ms.

#[path = "../support/mod.rs"]
mod support;

mod busy_links;
mod elections;
mod failover;
mod handover;
mod inspection;
mod leases;
mod manual_control;
mod membership;
mod recovery;
mod replication;
mod snapshots;

use jangada_raft::internal::prelude::*;
use jangada_raft::{Configuration, Options, PersistentState};

use support::node::{S2, Server};

/// Returns a leader in term 1, whose no-op all `members` have acknowledged.
fn leader_with(members: &str, options: Options) -> Server {
    let configuration = Configuration::parse(members).expect("a configuration");
    let mut leader = Server::member(configuration, options, PersistentState::default());
    leader.establish();
    leader
}

fn leader_of(members: &str) -> Server {
    leader_with(members, Options::default())
}

/// Returns one of three voters, which has just heard from S2, the leader of term 1.
fn follower_with(options: Options) -> Server {
    let mut follower = Server::with(3, options, PersistentState::default());
    follower.heartbeat(S2, 1);
    follower
}

fn follower() -> Server {
    follower_with(Options::default())
}

fn without_leases() -> Options {
    Options { leases: false, ..Options::default() }
}

const THREE_VOTERS: &str = "voters S1 S2 S3";
