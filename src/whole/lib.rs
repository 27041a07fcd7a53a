//! This crate simulates all of jangada under one seed: the processes of `jangada serve`, the real
//! clients and tools, and an operator. Everything runs on one thread in virtual time, over a
//! simulated network and on simulated drives. Only TLS, signals and the kernel are left out.
//!
//! A seed generates a *plan*: a list of steps, each of which starts an *activity* at some time.
//! An activity is a workload, a fault or an administrative task. When the faults are over, the
//! cluster must become healthy again. Some plans continue with a disaster, such as the loss of all
//! disks, after which the operator creates a new cluster. The life of each cluster is an *era*.
//!
//! The modules share a few more terms:
//!
//! - A *user* is an activity that acts as a client, and checks the responses that it gets.
//! - The *operator* is the simulated administrator, who performs the administrative tasks.
//! - A *machine* is a simulated host, which runs one server.
//! - A *property* is a named guarantee, such as `nothing_leaks`. A failed check is a *violation* of
//!   a property, and ends the run.
//! - A cluster is *healed* once the faults of its era have ended and it is healthy again.
//!
//! | module | contents |
//! |---|---|
//! | `plan`, `run`, `journal` | the plan of a seed, how it runs and is shrunk, and its trace |
//! | `activities` | the table of all activities |
//! | `users`, `tools` | activities of HTTP, S3, locks and watches, and of `backup`, `restore` and `sync` |
//! | `faults`, `operator` | fault injection and administration |
//! | `corruption` | a cluster of its own, in which all copies of some data are corrupted |
//! | `nodes` | a second cluster, whose nodes replicate a custom state machine |
//! | `history`, `idle`, `heap` | the checks of every response, and of an idle cluster |
//! | `cluster`, `setup` | the servers of an era with their processes, and their settings |
//! | `environment`, `network`, `drive` | what stands in for the operating system |
//!
//! The crate implements `jangada sim --whole`, and has no stable API.

#![forbid(unsafe_code)]

mod activities;
mod archive;
mod cluster;
mod corruption;
mod drive;
mod environment;
mod faults;
mod heap;
mod history;
mod idle;
#[doc(hidden)]
pub mod internal;
mod journal;
mod network;
mod nodes;
mod operator;
mod plan;
mod random;
mod run;
mod setup;
mod tools;
mod users;
mod violation;
