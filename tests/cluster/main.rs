//! These tests run the actors in virtual time, and try what a person would try by hand. Random
//! faults are left to `jangada sim`.
//!
//! | module | tests |
//! |---|---|
//! | `orders` | elections by order, timings that change at run time, orders that are refused |
//! | `crashes` | what survives a crash, a stop, and a restart of all servers |
//! | `pauses` | paused servers, and slow ones |
//! | `links` | partitions, one-way cuts, loss, duplication, reordering, delay |
//! | `rates` | uploads, large entries and snapshots on narrow links and on long ones |
//! | `mixed_load` | small requests beside uploads |
//! | `clocks` | servers whose clocks run at a wrong rate, or jump |
//! | `disks` | slow, stalled and failing disks, and stalled state machines |
//! | `clients` | exactly-once changes, unknown outcomes, refusals, sessions, full queues |
//! | `answers` | a retry gets the first answer, whatever has changed since |
//! | `objects` | attributes, buckets and uploads in parts; deletions on full disks |
//! | `guards` | holders of locks that pause, are cut off, reconnect or die |
//! | `reads` | linearizable reads from every server |
//! | `expiry` | files with a time to live, under elections, restarts and wrong clocks |
//! | `lifecycle` | the expiry rules of buckets, under wrong clocks |
//! | `turns` | clients that wait for a lock |
//! | `load` | 100,000 proposals at once, 64 MiB at once |
//! | `members` | members that hand over the leadership, or rejoin without their disk |
//! | `snapshots` | compacted logs, restarts from snapshots, snapshots that are sent |
//! | `audit` | a server whose state differs from the others' is taken out of service |
//! | `monitor` | a violation, and a panic of an actor, are reported |
//! | `lifetime` | nothing keeps running after a sandbox has ended |

#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]

mod answers;
mod audit;
mod clients;
mod clocks;
mod crashes;
mod disks;
mod expiry;
mod guards;
mod lifecycle;
mod lifetime;
mod links;
mod load;
mod members;
mod mixed_load;
mod monitor;
mod objects;
mod orders;
mod pauses;
mod rates;
mod reads;
mod size;
mod snapshots;
mod support;
mod turns;
