//! Describes the parameters that the rows in `routes.rs` list. The descriptions are the text of the
//! OpenAPI document, which omits the parameters that are marked as `unlisted`.
//!
//! The first argument of `in_path`, `in_query` and `in_header` is the parameter's name in a
//! request. Several constants can have the same name, if routes give that name different meanings.

use jangada_files::{FileName, MAX_PAGE, MAX_PARTS};
use jangada_host::internal::{Kind, Parameter, in_header, in_path, in_query};

pub(crate) const NAME: Parameter = in_path(
    "name",
    "The name of the file, percent-encoded. A `/` need not be encoded. No segment is \
     `.` or `..`, only the last may be empty, and there are no control characters.",
    Kind::Short(FileName::MAX_EXTENDED_BYTES),
);
pub(crate) const ID: Parameter = in_path("id", "The ID of the multipart upload.", Kind::Text);
pub(crate) const MODIFIED: Parameter = in_query(
    "modified",
    "The modification time of the file (RFC 3339). The default is the leader's current time.",
    Kind::Text,
);
pub(crate) const MODE: Parameter =
    in_query("mode", "The Unix permissions of the file, in octal.", Kind::Text);
pub(crate) const TYPE: Parameter = in_query(
    "type",
    "The media type of the file. To set user metadata, add `meta.NAME=VALUE` parameters.",
    Kind::Text,
);
pub(crate) const METADATA: Parameter =
    in_query("meta.*", "An entry of user metadata.", Kind::Text).unlisted();
// The next five parameters are only for jangada's own client. With them, it can reproduce all
// attributes of a file exactly, which a restore needs.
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
    "If the request sets no attributes, the copy gets those of its source (`copied`) or none \
     (`given`).",
    Kind::OneOf(&["copied", "given"]),
);
pub(crate) const SIZE: Parameter = in_query(
    "size",
    "The final size of the file. If it exceeds a limit, the upload is refused immediately.",
    Kind::Number,
);
pub(crate) const MARK: Parameter = in_query(
    "mark",
    "A number below 2^32 that becomes the last eight digits of the upload ID, so that the client \
     can find the upload again.",
    Kind::Number,
);
pub(crate) const PART: Parameter =
    in_query("part", "The number of the part.", Kind::Count(MAX_PARTS));
pub(crate) const OFFSET: Parameter = in_query(
    "at",
    "The offset of the part in the file. The default assumes that all earlier parts have the same \
     size as this one.",
    Kind::Number,
);
pub(crate) const PART_CHECKSUM: Parameter = in_query(
    "s3_checksum",
    "The checksum that the S3 port reports for the part, in the form that `layout` returns.",
    Kind::Text,
);
pub(crate) const LAYOUT: Parameter = in_query(
    "layout",
    "Whether to list the parts of a file that came from a multipart upload.",
    Kind::Flag,
);
pub(crate) const VERIFY: Parameter = in_query(
    "verify",
    "An offset from which the server reads 64 MiB of the content. If it finds corruption that it \
     cannot repair, the response is the error `damaged`.",
    Kind::Number,
);
pub(crate) const BEGINNING: Parameter =
    in_query("prefix", "Return only names that begin with this prefix.", Kind::Text);
pub(crate) const DELIMITER: Parameter = in_query(
    "delimiter",
    "Names that contain this delimiter after the prefix are grouped into folders.",
    Kind::Text,
);
pub(crate) const AFTER_ID: Parameter = in_query(
    "after_id",
    "With `after`, also return the uploads of that name whose ID is higher than this one.",
    Kind::Text,
);
pub(crate) const IF_MODIFIED: Parameter = in_header(
    "If-Modified-Since",
    "Proceed only if the file was modified after this date. Do not combine it with \
     `If-None-Match`.",
    Kind::Text,
);
pub(crate) const IF_UNMODIFIED: Parameter = in_header(
    "If-Unmodified-Since",
    "Proceed only if the file was not modified after this date. Do not combine it with `If-Match`.",
    Kind::Text,
);
pub(crate) const KEY_ID: Parameter =
    Parameter { description: "The ID of the access key.", kind: Kind::Short(128), ..NAME };
pub(crate) const NOT_VERBATIM: Parameter = Parameter {
    description: "Must be false for this operation; otherwise the end of the path is treated as \
                  part of the file name.",
    ..VERBATIM
};
pub(crate) const VERBATIM: Parameter = in_query(
    "verbatim",
    "Whether `/append`, `/rename` or `/stat` at the end of the path is part of the name.",
    Kind::Flag,
);
pub(crate) const BY: Parameter = in_query(
    "by",
    "How to interpret the name in the path. With `any`, it may also be the file's UUID, or a \
     prefix of it with at least 4 digits.",
    Kind::OneOf(&["name", "any"]),
);
pub(crate) const REPLACE: Parameter = in_query(
    "replace",
    "Whether an existing file of this name is replaced; true by default.",
    Kind::Flag,
);
pub(crate) const AT: Parameter =
    in_query("at", "Read the file as it was after the log entry with this index.", Kind::Number);
pub(crate) const AFTER: Parameter = in_query(
    "after",
    "Return only names after this one. Pass `next` from the previous page.",
    Kind::Text,
);
pub(crate) const LIMIT: Parameter = in_query(
    "limit",
    "The maximum number of files, from 1 to 500; 100 by default.",
    Kind::Count(MAX_PAGE),
);
pub(crate) const FROM: Parameter = in_query(
    "from",
    "Send only changes after this log index. By default, only new changes are sent.",
    Kind::Number,
);
pub(crate) const BOOTSTRAP_ID: Parameter = in_query(
    "founding",
    "The bootstrap ID (`X-Jangada-Founding`) that was returned with the index. If the cluster has \
     been bootstrapped again since then, it refuses the watch.",
    Kind::Text,
);
pub(crate) const PREFIX: Parameter = in_query(
    "prefix",
    "Watch only files whose name begins with this prefix, or did before a rename.",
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
    "`wait=SECONDS` sets how long the server retries while the cluster refuses the request, for \
     example because it has no leader. The default and the maximum are 5 s. `hash` asks for the \
     response header `X-Jangada-Body-Hash`.",
    Kind::Text,
);
pub(crate) const IF_NONE_MATCH: Parameter = in_header(
    "If-None-Match",
    "Proceed only if the file has none of these versions (ETags), or does not exist (`*`).",
    Kind::Text,
);
pub(crate) const FENCED: Parameter = in_query(
    "fenced",
    "Must be true if the change has `If-Lock`. An older server that would ignore the header \
     refuses this parameter.",
    Kind::Flag,
);
pub(crate) const TTL: Parameter = in_query(
    "ttl",
    "The TTL of the lock, counted from each renewal: from `1s` to `24h`; `10s` by default.",
    Kind::Text,
);
pub(crate) const WAIT: Parameter = in_query(
    "wait",
    "How long to wait, such as `30s`, up to `24h`. By default, the request does not wait.",
    Kind::Text,
);
pub(crate) const TAKE_OVER: Parameter = in_query(
    "replace",
    "Whether to replace any existing file of this name, for example to announce that a process is \
     alive; false by default.",
    Kind::Flag,
);
pub(crate) const RANGE: Parameter = in_header("Range", "A single range of bytes.", Kind::Text);
pub(crate) const IF_RANGE: Parameter = in_header(
    "If-Range",
    "Apply `Range` only if the file still has this version (ETag) or modification date.",
    Kind::Text,
);
pub(crate) const LAST_EVENT: Parameter = in_header(
    "Last-Event-ID",
    "The ID of the last event received. The watch resumes after this log index. A browser sends \
     `INDEX@FOUNDING`, where `FOUNDING` is the bootstrap ID.",
    Kind::Number,
);
pub(crate) const BUCKET: Parameter = Parameter {
    description: "The name of the bucket, which is a top-level folder.",
    kind: Kind::Short(FileName::MAX_BUCKET_BYTES),
    ..NAME
};
pub(crate) const CREATE: Parameter = in_query(
    "create",
    "Whether to accept a bucket that does not exist yet. The bucket then exists because it has \
     settings.",
    Kind::Flag,
);
pub(crate) const AFTER_TOKEN: Parameter =
    in_query("after", "Return only later locks. Pass `next` from the previous page.", Kind::Number);
pub(crate) const AUTHOR: Parameter =
    in_query("author", "Whether to include the author of the last change.", Kind::Flag);
pub(crate) const TOKEN_NAME: Parameter =
    Parameter { description: "The name of the token.", ..KEY_ID };
