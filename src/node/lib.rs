//! A durable node of jangada for a state machine of your own.

#![forbid(unsafe_code)]
