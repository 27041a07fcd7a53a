//! `jangada_museum` of commit 52a9c40a. Never edit this file to make it compile.

use super::prelude::*;

variants! {
    jangada_museum::Bug {
        OneServerPrunesHistory, PointDatedByOwnClock, ServesRemovedServer, RunsWithoutDirectory,
    }
}
