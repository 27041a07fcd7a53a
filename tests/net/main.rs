//! These tests cover the wire protocol: its encoding, and connections over a network with
//! partitions.

mod connections;
mod golden;
mod levels;
mod machines;
mod network_faults;
mod properties;
mod support;
mod tls;
