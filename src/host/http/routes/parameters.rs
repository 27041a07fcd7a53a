//! Describes the parameters that a row of the route table can list. The parameters of the cluster's
//! routes are defined here, and the file server defines more.

/// A value that a request carries in its path, its query or a header.
#[derive(Clone, Copy)]
pub struct Parameter {
    /// The part of the request that carries the parameter.
    pub location: Location,
    /// The parameter's name. A `*` at the end is a wildcard, which matches any text.
    pub name: &'static str,
    /// The description for the OpenAPI document.
    pub description: &'static str,
    /// The values that the parameter can have.
    pub kind: Kind,
    /// Whether the handler refuses a request without this parameter.
    pub is_required: bool,
    /// Whether the OpenAPI document lists this parameter.
    pub is_listed: bool,
}

/// The part of a request that has a parameter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// A placeholder in the path.
    Path,
    /// The query, behind the `?`.
    Query,
    /// A header.
    Header,
}

/// The values that a parameter can have.
#[derive(Clone, Copy)]
pub enum Kind {
    /// Any text.
    Text,
    /// Text that is not empty, with at most this many characters.
    Short(usize),
    /// A whole number that is not negative.
    Number,
    /// A number from 1 to this maximum.
    Count(usize),
    /// `true` or `false`.
    Flag,
    /// One of these words.
    OneOf(&'static [&'static str]),
}

/// Describes an optional parameter of the query.
pub const fn in_query(name: &'static str, description: &'static str, kind: Kind) -> Parameter {
    Parameter {
        location: Location::Query,
        name,
        description,
        kind,
        is_required: false,
        is_listed: true,
    }
}

/// Describes an optional header.
pub const fn in_header(name: &'static str, description: &'static str, kind: Kind) -> Parameter {
    Parameter { location: Location::Header, ..in_query(name, description, kind) }
}

/// Describes a placeholder in the path.
pub const fn in_path(name: &'static str, description: &'static str, kind: Kind) -> Parameter {
    Parameter { location: Location::Path, ..in_query(name, description, kind) }.required()
}

impl Parameter {
    /// Marks the parameter as one that a request must have.
    pub const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// Leaves the parameter out of the OpenAPI document.
    pub const fn unlisted(self) -> Self {
        Self { is_listed: false, ..self }
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        match self.name.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => self.name == name,
        }
    }
}

/// A wildcard: a route that lists it accepts any query.
pub(super) const ANY: Parameter = in_query("*", "The query is ignored.", Kind::Text).unlisted();

pub(crate) const QUESTION: Parameter =
    in_query("q", "The question, in the console's syntax, such as `why no-leader`.", Kind::Text);

pub(crate) const REPLACE_STATE: Parameter = in_query(
    "replace",
    "Whether to replace the state of a state machine that has already applied commands; false by \
     default.",
    Kind::Flag,
);

/// Asks a follower for a redirection to the leader.
pub const REDIRECT: Parameter = in_query(
    "redirect",
    "Whether a follower redirects to the leader (307), instead of forwarding the request.",
    Kind::Flag,
);

/// Chooses how current the answer to a read must be.
pub const CONSISTENCY: Parameter = in_query(
    "consistency",
    "The read consistency. `linearizable` sees all acknowledged writes. `lease` does too, as long \
     as clocks run steadily. `stale` may miss writes that this server has not applied yet.",
    Kind::OneOf(&["linearizable", "lease", "stale"]),
);

/// The header `If-Match`. If a route lists it, the route's handler evaluates the conditional
/// headers. For any other route, the worker evaluates them before it calls the handler.
pub const IF_MATCH: Parameter = in_header(
    "If-Match",
    "Proceed only if the file has one of these versions (ETags), or exists at all (`*`).",
    Kind::Text,
);

/// The header `If-Lock`. A request that has it is refused unless its route lists it.
pub const IF_LOCK: Parameter = in_header(
    "If-Lock",
    "The fencing token of a lock. The request succeeds only while that lock is held. A change to \
     a file also needs `fenced=true`.",
    Kind::Text,
);
