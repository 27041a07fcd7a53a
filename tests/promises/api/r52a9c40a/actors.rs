//! `jangada_actors` of commit 52a9c40a. Never edit this file to make it compile.

use super::prelude::*;

variants! {
    actors::NotDone { NotMember(raft::ServerId) }
}
