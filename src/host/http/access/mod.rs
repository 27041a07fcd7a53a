//! Access control decides who may send which requests. `tokens` reads the file of bearer tokens,
//! and `auth` checks each request against them and against the names of the server.

pub(crate) mod auth;
pub(crate) mod roles;
pub(crate) mod tokens;
