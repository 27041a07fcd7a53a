//! The parameters of the operations, and the headers of their responses.

use jangada_files::{FileName, MAX_PAGE, MAX_PARTS};
use utoipa::openapi::path::ParameterIn;

/// A parameter of the query, a header, or the name in the path.
pub(super) struct Parameter {
    pub(super) location: ParameterIn,
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Text,
    /// Text that is not empty, with at most this many characters.
    Short(usize),
    Number,
    /// A number from 1 to this.
    Count(usize),
    Flag,
    OneOf(&'static [&'static str]),
}

const fn query(name: &'static str, description: &'static str, kind: Kind) -> Parameter {
    Parameter { location: ParameterIn::Query, name, description, kind }
}

const fn header(name: &'static str, description: &'static str, kind: Kind) -> Parameter {
    Parameter { location: ParameterIn::Header, name, description, kind }
}

pub(super) const NAME: Parameter = Parameter {
    location: ParameterIn::Path,
    name: "name",
    description: "The name of the file, percent-encoded. A `/` need not be encoded. No segment is \
                  `.` or `..`, only the last may be empty, and there are no control characters.",
    kind: Kind::Short(FileName::MAX_EXTENDED_BYTES),
};
pub(super) const ID: Parameter = Parameter {
    location: ParameterIn::Path,
    name: "id",
    description: "The id of the upload.",
    kind: Kind::Text,
};
pub(super) const MODIFIED: Parameter = query(
    "modified",
    "The time of the file (RFC 3339); that of the leader by default.",
    Kind::Text,
);
pub(super) const MODE: Parameter =
    query("mode", "The Unix permissions of the file, in octal.", Kind::Text);
pub(super) const TYPE: Parameter = query(
    "type",
    "The media type of the file. Beside it, each `meta.NAME=VALUE` gives user metadata.",
    Kind::Text,
);
pub(super) const SOURCE: Parameter =
    query("from", "The name of the file to be copied.", Kind::Text);
pub(super) const WHOSE: Parameter = query(
    "attributes",
    "Whether a copy for which none are given has those of its source, or none.",
    Kind::OneOf(&["copied", "given"]),
);
pub(super) const SIZE: Parameter = query(
    "size",
    "The size of the file, to be refused at once if it is beyond a limit.",
    Kind::Number,
);
pub(super) const MARK: Parameter = query(
    "mark",
    "A number below 2^32 that becomes the last eight digits of the id, to know the upload by.",
    Kind::Number,
);
pub(super) const PART: Parameter = query("part", "The number of the part.", Kind::Count(MAX_PARTS));
pub(super) const OFFSET: Parameter = query(
    "at",
    "Where the part will begin; by default, as if all before it had its size.",
    Kind::Number,
);
pub(super) const PART_CHECKSUM: Parameter = query(
    "s3_checksum",
    "The checksum that the S3 port is to report for the part, as `layout` has it.",
    Kind::Text,
);
pub(super) const LAYOUT: Parameter =
    query("layout", "Whether to list the parts that the file was joined from.", Kind::Flag);
pub(super) const BEGINNING: Parameter =
    query("prefix", "Only names that begin with this.", Kind::Text);
pub(super) const DELIMITER: Parameter = query(
    "delimiter",
    "Names that have this behind the prefix are summed up as folders.",
    Kind::Text,
);
pub(super) const AFTER_ID: Parameter =
    query("after_id", "With `after`: also uploads of that name with a higher id.", Kind::Text);
pub(super) const IF_MODIFIED: Parameter = header(
    "If-Modified-Since",
    "Only if the time of the file is later. Not with `If-None-Match`.",
    Kind::Text,
);
pub(super) const IF_UNMODIFIED: Parameter = header(
    "If-Unmodified-Since",
    "Only if the time of the file is not later. Not with `If-Match`.",
    Kind::Text,
);
pub(super) const KEY_ID: Parameter =
    Parameter { description: "The id of the access key.", kind: Kind::Short(128), ..NAME };
pub(super) const VERBATIM: Parameter = query(
    "verbatim",
    "Whether `/append`, `/rename` or `/stat` at the end of the path is part of the name.",
    Kind::Flag,
);
pub(super) const BY: Parameter = query(
    "by",
    "How to read the name in the path. With `any`, it may also be a uuid, or at least \
     its first 4 digits.",
    Kind::OneOf(&["name", "any"]),
);
pub(super) const REDIRECT: Parameter = query(
    "redirect",
    "Whether a server that does not lead redirects to the leader (307), instead of \
     forwarding the request.",
    Kind::Flag,
);
pub(super) const REPLACE: Parameter = query(
    "replace",
    "Whether an existing file of this name is replaced; true by default.",
    Kind::Flag,
);
pub(super) const REPLACE_STATE: Parameter = query(
    "replace",
    "Whether a machine that has been given commands is replaced; false by default.",
    Kind::Flag,
);
pub(super) const AT: Parameter =
    query("at", "The file as it was after the log entry with this index.", Kind::Number);
pub(super) const CONSISTENCY: Parameter = query(
    "consistency",
    "What the answer may miss: nothing (`linearizable`); nothing as long as clocks \
     are steady (`lease`); what this server has not applied yet (`stale`).",
    Kind::OneOf(&["linearizable", "lease", "stale"]),
);
pub(super) const AFTER: Parameter =
    query("after", "Only names after this one: `next` of the previous page.", Kind::Text);
pub(super) const LIMIT: Parameter = query(
    "limit",
    "The maximum number of files, from 1 to 500; 100 by default.",
    Kind::Count(MAX_PAGE),
);
pub(super) const FROM: Parameter =
    query("from", "Only changes after this log index; by default, new changes.", Kind::Number);
pub(super) const FOUNDING: Parameter = query(
    "founding",
    "The `X-Jangada-Founding` that came with the index. A cluster that has been founded again \
     since then refuses the watch.",
    Kind::Text,
);
pub(super) const PREFIX: Parameter =
    query("prefix", "Only files whose name begins with this, or did before a rename.", Kind::Text);
pub(super) const QUESTION: Parameter =
    query("q", "The question, as at the console, such as `why no-leader`.", Kind::Text);
pub(super) const KEY: Parameter = header(
    "Idempotency-Key",
    "Retries with the same key make the change only once. `CLIENT-UUID:NUMBER`, or \
     any text that is unique to this request, in visible ASCII.",
    Kind::Short(256),
);
pub(super) const PREFER: Parameter = header(
    "Prefer",
    "`wait=SECONDS`: how long the server retries while the cluster refuses the request, for \
     example because it has no leader; 5 s by default, and at most. `hash`: a content is to come \
     with `X-Jangada-Body-Hash`.",
    Kind::Text,
);
pub(super) const IF_MATCH: Parameter = header(
    "If-Match",
    "Only if the file is one of these versions (ETags), or exists at all (`*`).",
    Kind::Text,
);
pub(super) const IF_NONE_MATCH: Parameter = header(
    "If-None-Match",
    "Only if the file is none of these versions (ETags), or does not exist (`*`).",
    Kind::Text,
);
pub(super) const IF_LOCK: Parameter = header(
    "If-Lock",
    "The token of a lock, which must be held. A change of a file needs `fenced=true`, too.",
    Kind::Text,
);
pub(super) const FENCED: Parameter = query(
    "fenced",
    "Whether the change depends on `If-Lock`. A server that would ignore that header refuses this.",
    Kind::Flag,
);
pub(super) const TTL: Parameter = query(
    "ttl",
    "How long the lock lives after each renewal, from `1s` to `24h`; `10s` by default.",
    Kind::Text,
);
pub(super) const WAIT: Parameter = query(
    "wait",
    "How long to wait, such as `30s`, up to `24h`; not at all by default.",
    Kind::Text,
);
pub(super) const TAKE_OVER: Parameter = query(
    "replace",
    "Whether any file of this name is replaced, as for presence; false by default.",
    Kind::Flag,
);
pub(super) const RANGE: Parameter = header("Range", "A single range of bytes.", Kind::Text);
pub(super) const IF_RANGE: Parameter =
    header("If-Range", "`Range` applies only to this version (ETag), or this date.", Kind::Text);
pub(super) const LAST_EVENT: Parameter = header(
    "Last-Event-ID",
    "The id of the last event received: only changes after this log index. A browser sends \
     `INDEX@FOUNDING`.",
    Kind::Number,
);

/// The headers of responses, besides those that all have.
pub(super) const RESPONSE_HEADERS: &[Parameter] = &[
    header("ETag", "The version of the file, as `\"UUID.REVISION\"`.", Kind::Text),
    header("X-Jangada-Revision", "The revision of the file.", Kind::Number),
    header("X-Jangada-Index", "The log index that the response reflects.", Kind::Number),
    header(
        "X-Jangada-Hash",
        "The BLAKE3 hash of the whole file, in hexadecimal. Missing for older versions, and for \
         some files from parts.",
        Kind::Text,
    ),
    header(
        "X-Jangada-Body-Hash",
        "The BLAKE3 hash of the body, in hexadecimal. Only with `Prefer: hash`.",
        Kind::Text,
    ),
    header("Last-Modified", "The time of the file, if it has one.", Kind::Text),
    header("X-Jangada-Modified", "The same in full (RFC 3339).", Kind::Text),
    header("X-Jangada-Mode", "The Unix permissions of the file, in octal.", Kind::Text),
    header(
        "X-Jangada-Parts",
        "The number of parts that the file was uploaded in; 0 if it has neither parts nor a hash.",
        Kind::Number,
    ),
    header("Content-Range", "Which bytes of the file these are, and its size.", Kind::Text),
    header(
        "Location",
        "The path of the file; with 307, the URL of the same request at the leader.",
        Kind::Text,
    ),
    header("Retry-After", "After how many seconds a retry may succeed.", Kind::Number),
];
