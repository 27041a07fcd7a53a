//! Access control decides who may send which requests. `tokens` reads the file of bearer tokens,
//! `roles` defines what a token may do, and `auth` checks each request against the tokens and
//! against the host names of the server.

pub(crate) mod auth;
pub(crate) mod roles;
pub(crate) mod tokens;
