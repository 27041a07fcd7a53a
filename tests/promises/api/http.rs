//! `jangada::http` of release 0.1.0. Never edit this file to make it compile.

use std::fmt::Debug;
use std::time::Duration;

use jangada::http::{
    Appended, ChangeEvent, ChangeMembers, File, Limits, Member, Membership, NewMember, Priority,
    Progress, Renamed, Status, Tokens, hash_token,
};
use uuid::Uuid;

use super::{Auto, Serde, Value};

structs! {
    Appended { uuid: Uuid, name: String, size: u64, revision: u64, added: u64, index: u64 };
    ChangeEvent {
        index: u64, kind: String, uuid: Uuid, name: String, revision: u64, size: Option<u64>,
        added: Option<u64>, from: Option<String>, replaced: Option<Uuid>,
    };
    ChangeMembers {
        voters: Option<Vec<u64>>, add: Option<NewMember>, remove: Option<u64>,
        priority: Option<Priority>, expected: Option<u64>,
    };
    File {
        uuid: Uuid, name: String, size: u64, hash: Option<String>, revision: u64, index: u64,
        replaced: Option<Uuid>,
    };
    Limits {
        connections: usize, requests: usize, watches: usize, body_memory: usize, body: u64,
        rate: Option<u32>, header_timeout: Duration, silence: Duration, min_bytes_per_second: u64,
        keep_alive: Duration, request_timeout: Duration, heartbeat: Duration,
    };
    Member {
        id: u64, membership: Membership, priority: u8, http: Option<String>, peer: Option<String>,
        connected: bool, refusal: Option<String>, round_trip_micros: Option<u64>,
        progress: Option<Progress>,
    };
    NewMember { id: u64, learner: bool };
    Priority { id: u64, priority: u8 };
    Progress { match_index: u64, alive: bool, snapshot: bool };
    Renamed { uuid: Uuid, from: String, name: String, revision: u64, index: u64 };
    Status {
        id: u64, cluster: String, role: String, term: u64, leader: Option<u64>,
        leader_address: Option<String>, last_log_index: u64, last_log_term: u64,
        log_base_index: u64, commit_index: u64, last_applied: u64, snapshot_index: u64,
        recovering: bool, disk_full: bool, configuration_index: u64, changing: bool,
        members: Vec<Member>, version: String, uptime_seconds: u64,
    };
}

enums! {
    Membership { Voter, Joining, Leaving, Learner }
}

implements! {
    for Appended { Value + Serde }
    for ChangeEvent { Value + Serde }
    for ChangeMembers { Value + Default + Serde }
    for File { Value + Serde }
    for Limits { Value + Default }
    for Member { Value + Serde }
    for Membership { Value + Copy + Serde }
    for NewMember { Value + Serde }
    for Priority { Value + Serde }
    for Progress { Value + Copy + Serde }
    for Renamed { Value + Serde }
    for Status { Value + Default + Serde }
    for Tokens { Auto + Debug + Default }
}

functions! {
    fn hash_token(token: &str) -> String;
}

functions! { File:
    fn version(it: &File) -> String;
}

functions! { Tokens:
    fn parse(text: &str) -> Result<Tokens, String>;
}
