//! Describes the parameters that the rows in `routes.rs` list. The descriptions are the text of the
//! OpenAPI document.

use jangada_files::{FileName, MAX_PAGE, MAX_PARTS};
use jangada_host::internal::{Kind, Parameter, in_header, in_path, in_query};

pub(crate) const NAME: Parameter = in_path(
    "name",
    "The name of the file, percent-encoded. A `/` need not be encoded. No segment is \
     `.` or `..`, only the last may be empty, and there are no control characters.",
    Kind::Short(FileName::MAX_EXTENDED_BYTES),
);
pub(crate) const ID: Parameter = in_path("id", "The id of the upload.", Kind::Text);
pub(crate) const MODIFIED: Parameter = in_query(
    "modified",
    "The time of the file (RFC 3339); that of the leader by default.",
    Kind::Text,
);
pub(crate) const MODE: Parameter =
    in_query("mode", "The Unix permissions of the file, in octal.", Kind::Text);
pub(crate) const TYPE: Parameter = in_query(
    "type",
    "The media type of the file. Beside it, each `meta.NAME=VALUE` gives user metadata.",
    Kind::Text,
);
pub(crate) const METADATA: Parameter =
    in_query("meta.*", "An entry of user metadata.", Kind::Text).unlisted();
// jangada's client sends these five to keep all attributes of a file, as a restore must.
pub(crate) const RAW_TYPE: Parameter =
    in_query("raw_type", "A media type that is stored unchecked.", Kind::Text).unlisted();
pub(crate) const PACKED: Parameter =
    in_query("packed", "All attributes, in postcard and Base64.", Kind::Text).unlisted();
pub(crate) const S3_ETAG: Parameter =
    in_query("s3_etag", "The ETag that the S3 port reports.", Kind::Text).unlisted();
pub(crate) const S3_CHECKSUM: Parameter =
    in_query("s3_checksum", "The checksum that the S3 port reports.", Kind::Text).unlisted();
pub(crate) const S3_HEADERS: Parameter =
    in_query("s3_header.*", "A header that the S3 port returns.", Kind::Text).unlisted();
pub(crate) const SOURCE: Parameter =
    in_query("from", "The name of the file to be copied.", Kind::Text);
pub(crate) const SOURCE_VERSION: Parameter = in_query(
    "from_version",
    "The version, as UUID.REVISION, that the file to be copied must have.",
    Kind::Text,
);
pub(crate) const WHOSE: Parameter = in_query(
    "attributes",
    "Whether a copy for which none are given has those of its source, or none.",
    Kind::OneOf(&["copied", "given"]),
);
pub(crate) const SIZE: Parameter = in_query(
    "size",
    "The size of the file, to be refused at once if it is beyond a limit.",
    Kind::Number,
);
pub(crate) const MARK: Parameter = in_query(
    "mark",
    "A number below 2^32 that becomes the last eight digits of the id, to know the upload by.",
    Kind::Number,
);
pub(crate) const PART: Parameter =
    in_query("part", "The number of the part.", Kind::Count(MAX_PARTS));
pub(crate) const OFFSET: Parameter = in_query(
    "at",
    "Where the part will begin; by default, as if all before it had its size.",
    Kind::Number,
);
pub(crate) const PART_CHECKSUM: Parameter = in_query(
    "s3_checksum",
    "The checksum that the S3 port is to report for the part, as `layout` has it.",
    Kind::Text,
);
pub(crate) const LAYOUT: Parameter =
    in_query("layout", "Whether to list the parts that the file was joined from.", Kind::Flag);
pub(crate) const BEGINNING: Parameter =
    in_query("prefix", "Only names that begin with this.", Kind::Text);
pub(crate) const DELIMITER: Parameter = in_query(
    "delimiter",
    "Names that have this behind the prefix are summed up as folders.",
    Kind::Text,
);
pub(crate) const AFTER_ID: Parameter =
    in_query("after_id", "With `after`: also uploads of that name with a higher id.", Kind::Text);
pub(crate) const IF_MODIFIED: Parameter = in_header(
    "If-Modified-Since",
    "Only if the time of the file is later. Not with `If-None-Match`.",
    Kind::Text,
);
pub(crate) const IF_UNMODIFIED: Parameter = in_header(
    "If-Unmodified-Since",
    "Only if the time of the file is not later. Not with `If-Match`.",
    Kind::Text,
);
pub(crate) const KEY_ID: Parameter =
    Parameter { description: "The id of the access key.", kind: Kind::Short(128), ..NAME };
pub(crate) const NOT_VERBATIM: Parameter = Parameter {
    description: "It must be false here; otherwise the end of the path is part of the name.",
    ..VERBATIM
};
pub(crate) const VERBATIM: Parameter = in_query(
    "verbatim",
    "Whether `/append`, `/rename` or `/stat` at the end of the path is part of the name.",
    Kind::Flag,
);
pub(crate) const BY: Parameter = in_query(
    "by",
    "How to read the name in the path. With `any`, it may also be a uuid, or at least \
     its first 4 digits.",
    Kind::OneOf(&["name", "any"]),
);
pub(crate) const REPLACE: Parameter = in_query(
    "replace",
    "Whether an existing file of this name is replaced; true by default.",
    Kind::Flag,
);
pub(crate) const AT: Parameter =
    in_query("at", "The file as it was after the log entry with this index.", Kind::Number);
pub(crate) const AFTER: Parameter =
    in_query("after", "Only names after this one: `next` of the previous page.", Kind::Text);
pub(crate) const LIMIT: Parameter = in_query(
    "limit",
    "The maximum number of files, from 1 to 500; 100 by default.",
    Kind::Count(MAX_PAGE),
);
pub(crate) const FROM: Parameter =
    in_query("from", "Only changes after this log index; by default, new changes.", Kind::Number);
pub(crate) const FOUNDING: Parameter = in_query(
    "founding",
    "The `X-Jangada-Founding` that came with the index. A cluster that has been founded again \
     since then refuses the watch.",
    Kind::Text,
);
pub(crate) const PREFIX: Parameter = in_query(
    "prefix",
    "Only files whose name begins with this, or did before a rename.",
    Kind::Text,
);
pub(crate) const KEY: Parameter = in_header(
    "Idempotency-Key",
    "Retries with the same key make the change only once. `CLIENT-UUID:NUMBER`, or \
     any text that is unique to this request, in visible ASCII.",
    Kind::Short(256),
);
pub(crate) const PREFER: Parameter = in_header(
    "Prefer",
    "`wait=SECONDS`: how long the server retries while the cluster refuses the request, for \
     example because it has no leader; 5 s by default, and at most. `hash`: a content is to come \
     with `X-Jangada-Body-Hash`.",
    Kind::Text,
);
pub(crate) const IF_NONE_MATCH: Parameter = in_header(
    "If-None-Match",
    "Only if the file is none of these versions (ETags), or does not exist (`*`).",
    Kind::Text,
);
pub(crate) const FENCED: Parameter = in_query(
    "fenced",
    "Whether the change depends on `If-Lock`. A server that would ignore that header refuses this.",
    Kind::Flag,
);
pub(crate) const TTL: Parameter = in_query(
    "ttl",
    "How long the lock lives after each renewal, from `1s` to `24h`; `10s` by default.",
    Kind::Text,
);
pub(crate) const WAIT: Parameter = in_query(
    "wait",
    "How long to wait, such as `30s`, up to `24h`; not at all by default.",
    Kind::Text,
);
pub(crate) const TAKE_OVER: Parameter = in_query(
    "replace",
    "Whether any file of this name is replaced, as for presence; false by default.",
    Kind::Flag,
);
pub(crate) const RANGE: Parameter = in_header("Range", "A single range of bytes.", Kind::Text);
pub(crate) const IF_RANGE: Parameter =
    in_header("If-Range", "`Range` applies only to this version (ETag), or this date.", Kind::Text);
pub(crate) const LAST_EVENT: Parameter = in_header(
    "Last-Event-ID",
    "The id of the last event received: only changes after this log index. A browser sends \
     `INDEX@FOUNDING`.",
    Kind::Number,
);
pub(crate) const BUCKET: Parameter = Parameter {
    description: "The name of the bucket, which is a top folder.",
    kind: Kind::Short(FileName::MAX_BUCKET_BYTES),
    ..NAME
};
pub(crate) const CREATE: Parameter = in_query(
    "create",
    "Whether the bucket need not exist yet. Its settings keep it then.",
    Kind::Flag,
);
pub(crate) const AFTER_TOKEN: Parameter =
    in_query("after", "Only later locks: `next` of the previous page.", Kind::Number);
pub(crate) const AUTHOR: Parameter =
    in_query("author", "Whether to say who has made the last change.", Kind::Flag);
pub(crate) const TOKEN_NAME: Parameter =
    Parameter { description: "The name of the token.", ..KEY_ID };
