//! Parses and formats the permissions of a bearer token. Its *roles* say what the token may do. Its
//! *prefixes*, if it has any, limit it to the files whose names begin with one of them. Both are
//! written as one list, such as `read,write,prefix=app/`.

use std::fmt;

use jangada_client::internal::api::{PREFIX_ROLE, prefix_role};

use crate::http::message::query::percent_decode;

/// What a token allows. `Read` includes `Metrics`; otherwise no role includes another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Role {
    /// See the metrics, and no files.
    Metrics,
    /// Read files, watch them, and see the status of the cluster.
    Read,
    /// Change files.
    Write,
    /// Change the members, transfer leadership, and take snapshots.
    Admin,
    /// Inject faults.
    Chaos,
}

impl Role {
    fn parse(word: &str) -> Option<Self> {
        let all = [Role::Metrics, Role::Read, Role::Write, Role::Admin, Role::Chaos];
        all.into_iter().find(|role| role.to_string().eq_ignore_ascii_case(word))
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Metrics => "metrics",
            Role::Read => "read",
            Role::Write => "write",
            Role::Admin => "admin",
            Role::Chaos => "chaos",
        })
    }
}

/// Parses a list such as `read,write,prefix=app/`. Returns its roles and its decoded prefixes.
pub(super) fn parse_roles(list: &str) -> Result<(Vec<Role>, Vec<String>), String> {
    let mut roles = Vec::new();
    let mut prefixes = Vec::new();
    for word in jangada_text::list(list) {
        match word.split_once('=') {
            Some((key, prefix)) if key.trim().eq_ignore_ascii_case(PREFIX_ROLE) => {
                let invalid = |_| format!("`{word}` is not percent-encoded: write `%` as `%25`");
                prefixes.push(percent_decode(prefix.trim()).map_err(invalid)?);
            }
            _ => roles.push(Role::parse(word).ok_or_else(|| format!("`{word}` is not a role"))?),
        }
    }

    // A token with a prefix must not have a role that applies to the whole cluster.
    let conflicting_role = if prefixes.is_empty() {
        None
    } else {
        roles.iter().find(|role| !matches!(role, Role::Read | Role::Write))
    };
    match conflicting_role {
        Some(role) => Err(format!(
            "the role `{role}` applies to the whole cluster, so a token with a prefix can have only \
             `read` and `write`"
        )),
        None if roles.is_empty() => Err("it has no roles".to_owned()),
        None => Ok((roles, prefixes)),
    }
}

/// Formats roles and prefixes as one list. This is the inverse of [`parse_roles`].
pub(super) fn role_list<'a>(roles: &[Role], prefixes: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(roles.iter().map(Role::to_string).chain(prefixes.map(prefix_role))).join(",")
}
