//! A typed state machine of your own for jangada, with sessions and clients.

#![forbid(unsafe_code)]
