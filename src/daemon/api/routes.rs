//! This table lists the routes of the file API, and continues the table of the cluster's routes in
//! `jangada-host`. Routing, authorization, the check for unknown parameters, dispatch and the
//! OpenAPI document all come from it. A new route is one row here and its handler in `handlers/`.
//!
//! These fields of a row need an explanation:
//!
//! - `name` identifies the route in the metrics and in the OpenAPI document.
//! - `allows_scope` admits tokens that have a *scope*, which restricts them to certain name
//!   prefixes. The handler must then apply that scope when it accesses files.
//! - `parameters` lists constants, most of them from `parameters.rs`. A request with any other
//!   query parameter is refused. `KEY` is the header `Idempotency-Key`, not an access key.
//! - `codes` lists error codes for the OpenAPI document. The codes that follow from the route's
//!   role, parameters and body are added automatically.

use std::rc::Rc;

use jangada_host::internal::{
    CONSISTENCY, Call, Code, IF_LOCK, IF_MATCH, LEADING, Media, Operation, REDIRECT, Reply, Role,
    Route, Subject,
};

use super::FileApi;
use super::parameters::*;

/// The function that serves a route. `Call` has the request, its body and its authorization.
/// `Subject` is what the path names, such as a file or an upload.
pub(super) type Handler = for<'a> fn(&'a Rc<FileApi>, Call<'a>, &'a Subject) -> Reply<'a>;

/// Errors of every operation that must reach the file store.
pub(crate) const UNREACHABLE: &[Code] =
    &[Code::NotLeader, Code::NoLeader, Code::NoQuorum, Code::Unavailable];

/// Errors of changes to access keys and tokens. The routes that create links, or that record
/// procedures and revocations, list the same errors.
const KEY_CHANGES: &[Code] = &[
    Code::BadName,
    Code::NoSuchFile,
    Code::NameExists,
    Code::NeedsUpgrade,
    Code::Refused,
    Code::NoLeader,
    Code::NoQuorum,
    Code::Unavailable,
    Code::OutcomeUnknown,
    Code::StoreFull,
];

/// The responses of an operation that makes a new file, each as its status, its description and the
/// type of its body.
const CREATED: &[(&str, &str, Option<Media>)] = &[
    ("201", "The file was created", Some(Media::Json("FileMetadata"))),
    ("200", "An existing file was replaced", Some(Media::Json("FileMetadata"))),
];

#[rustfmt::skip]
pub(super) static FILE_ROUTES: &[Route<Handler>] = &[
    Route {
        operation: Operation {
            name: "put",
            method: "PUT",
            path: "/v1/files/{name}",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Stores the body as a file, atomically",
            parameters: &[
                NAME, REPLACE, MODIFIED, MODE, TYPE, METADATA, RAW_TYPE, PACKED, S3_ETAG,
                S3_CHECKSUM, S3_HEADERS, REDIRECT, KEY, IF_MATCH, IF_NONE_MATCH, VERBATIM, PREFER,
                IF_LOCK, FENCED, IF_UNMODIFIED,
            ],
            body: Some(Media::Bytes),
            answers: CREATED,
            codes: &[Code::NameExists],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| {
            Box::pin(api.put(call.request, call.payload, call.auth, path.file()))
        },
    },
    Route {
        operation: Operation {
            name: "get",
            method: "GET",
            path: "/v1/files/{name}",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Returns the content of a file, or a part of it",
            parameters: &[
                NAME, AT, CONSISTENCY, BY, REDIRECT, RANGE, IF_RANGE, IF_MATCH, IF_NONE_MATCH,
                VERBATIM, PREFER, IF_UNMODIFIED, IF_MODIFIED,
            ],
            answers: &[
                ("200", "The whole content", Some(Media::Bytes)),
                ("206", "The requested range", Some(Media::Bytes)),
                ("304", "Not modified: the client has this version", None),
            ],
            codes: &[Code::RangeNotSatisfiable, Code::HistoryGone, Code::NotYet],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.get(call.request, call.token(), path.file())),
    },
    Route {
        operation: Operation {
            name: "get",
            method: "HEAD",
            path: "/v1/files/{name}",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Returns the headers of a file",
            parameters: &[
                NAME, AT, CONSISTENCY, BY, REDIRECT, IF_MATCH, IF_NONE_MATCH, VERBATIM, PREFER,
                IF_UNMODIFIED, IF_MODIFIED,
            ],
            answers: &[
                ("200", "The file exists", None),
                ("304", "Not modified: the client has this version", None),
            ],
            codes: &[Code::HistoryGone, Code::NotYet],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.get(call.request, call.token(), path.file())),
    },
    Route {
        operation: Operation {
            name: "delete",
            method: "DELETE",
            path: "/v1/files/{name}",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Deletes a file",
            parameters: &[
                NAME, BY, REDIRECT, KEY, IF_MATCH, IF_NONE_MATCH, VERBATIM, PREFER, IF_LOCK, FENCED,
                IF_UNMODIFIED,
            ],
            answers: &[("204", "The file was deleted", None)],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.delete(call.request, call.auth, path.file())),
    },
    Route {
        operation: Operation {
            name: "append",
            method: "POST",
            path: "/v1/files/{name}/append",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Appends the body to a file, atomically",
            parameters: &[
                NAME, BY, REDIRECT, KEY, IF_MATCH, IF_NONE_MATCH, PREFER, IF_LOCK, FENCED,
                IF_UNMODIFIED, NOT_VERBATIM,
            ],
            body: Some(Media::Bytes),
            answers: &[("200", "The body was appended", Some(Media::Json("Appended")))],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| {
            Box::pin(api.append(call.request, call.payload, call.auth, path.file()))
        },
    },
    Route {
        operation: Operation {
            name: "rename",
            method: "POST",
            path: "/v1/files/{name}/rename",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Renames a file or a folder",
            parameters: &[
                NAME, BY, REDIRECT, KEY, IF_MATCH, IF_NONE_MATCH, PREFER, IF_LOCK, FENCED,
                IF_UNMODIFIED, NOT_VERBATIM,
            ],
            body: Some(Media::Json("NewName")),
            answers: &[
                ("200", "The file was renamed", Some(Media::Json("Renamed"))),
                ("204", "The folder was renamed", None),
            ],
            codes: &[Code::NameExists],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| {
            Box::pin(api.rename(call.request, call.payload, call.auth, path.file()))
        },
    },
    Route {
        operation: Operation {
            name: "stat",
            method: "GET",
            path: "/v1/files/{name}/stat",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Returns the metadata of a file",
            parameters: &[
                NAME, AT, CONSISTENCY, BY, LAYOUT, REDIRECT, IF_MATCH, IF_NONE_MATCH, PREFER,
                IF_UNMODIFIED, IF_MODIFIED, NOT_VERBATIM, AUTHOR, VERIFY,
            ],
            answers: &[
                ("200", "The file exists", Some(Media::Json("FileMetadata"))),
                ("304", "Not modified: the client has this version", None),
            ],
            codes: &[Code::HistoryGone, Code::NotYet],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.stat(call.request, call.token(), path.file())),
    },
    Route {
        operation: Operation {
            name: "list",
            method: "GET",
            path: "/v1/files",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Lists the files by name, in pages",
            parameters: &[BEGINNING, DELIMITER, AFTER, LIMIT, CONSISTENCY, REDIRECT, PREFER],
            answers: &[("200", "A page of files", Some(Media::Json("Page")))],
            codes: &[Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.list(call.request, call.token())),
    },
    Route {
        operation: Operation {
            name: "copy",
            method: "POST",
            path: "/v1/copy/{name}",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Copies a file to this name, without transferring its content",
            parameters: &[
                NAME, SOURCE.required(), SOURCE_VERSION, WHOSE, REPLACE, MODIFIED, MODE, TYPE,
                METADATA, RAW_TYPE, PACKED, S3_ETAG, S3_CHECKSUM, S3_HEADERS, KEY, IF_MATCH,
                IF_NONE_MATCH, PREFER, IF_LOCK, FENCED, IF_UNMODIFIED,
            ],
            answers: CREATED,
            codes: &[Code::NoSuchFile, Code::NameExists, Code::TooLarge],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.copy(call.request, call.auth, path.file())),
    },
    Route {
        operation: Operation {
            name: "set_attributes",
            method: "PUT",
            path: "/v1/attributes/{name}",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Replaces all attributes of a file",
            parameters: &[
                NAME, MODIFIED, MODE, TYPE, METADATA, RAW_TYPE, PACKED, S3_ETAG, S3_CHECKSUM,
                S3_HEADERS, KEY, IF_MATCH, IF_NONE_MATCH, PREFER, IF_LOCK, FENCED, IF_UNMODIFIED,
            ],
            answers: &[("200", "The attributes were replaced", Some(Media::Json("FileMetadata")))],
            codes: &[Code::NoSuchFile],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| {
            Box::pin(api.set_attributes(call.request, call.auth, path.file()))
        },
    },
    Route {
        operation: Operation {
            name: "delete_each",
            method: "POST",
            path: "/v1/delete",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Deletes up to 1,000 files in one step",
            parameters: &[KEY, PREFER, IF_LOCK, FENCED],
            body: Some(Media::Json("Names")),
            answers: &[("200", "The files no longer exist", Some(Media::Json("Deleted")))],
            codes: &[Code::BadName, Code::PreconditionFailed],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.delete_each(call.request, call.payload, call.auth)),
    },
    Route {
        operation: Operation {
            name: "begin_upload",
            method: "POST",
            path: "/v1/uploads/{name}",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Starts a multipart upload",
            parameters: &[
                NAME, SIZE, MARK, MODIFIED, MODE, TYPE, METADATA, RAW_TYPE, PACKED, S3_ETAG,
                S3_CHECKSUM, S3_HEADERS, KEY, PREFER, IF_LOCK, FENCED,
            ],
            answers: &[("201", "The upload was started", Some(Media::Json("Upload")))],
            codes: &[Code::TooLarge],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| {
            Box::pin(api.begin_upload(call.request, call.auth, path.file()))
        },
    },
    Route {
        operation: Operation {
            name: "uploads",
            method: "GET",
            path: "/v1/uploads",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Lists the unfinished multipart uploads, in pages",
            parameters: &[BEGINNING, AFTER, AFTER_ID, LIMIT, PREFER],
            answers: &[("200", "A page of uploads", Some(Media::Json("UploadPage")))],
            codes: &[Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.uploads(call.request, call.token())),
    },
    Route {
        operation: Operation {
            name: "put_part",
            method: "PUT",
            path: "/v1/upload/{id}/{name}",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Stores the body as a part, replacing any part with the same number",
            parameters: &[
                ID, NAME, PART.required(), OFFSET, PART_CHECKSUM, KEY, PREFER, IF_LOCK, FENCED,
            ],
            body: Some(Media::Bytes),
            answers: &[("200", "The part was stored", Some(Media::Json("Part")))],
            codes: &[Code::NoSuchUpload],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| {
            Box::pin(api.put_part(call.request, call.payload, call.auth, path.upload()))
        },
    },
    Route {
        operation: Operation {
            name: "parts",
            method: "GET",
            path: "/v1/upload/{id}/{name}",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Lists the parts of a multipart upload",
            parameters: &[ID, NAME, PREFER],
            answers: &[("200", "All parts", Some(Media::Json("Parts")))],
            codes: &[Code::NoSuchUpload, Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.parts(call.request, call.token(), path.upload())),
    },
    Route {
        operation: Operation {
            name: "complete_upload",
            method: "POST",
            path: "/v1/upload/{id}/{name}",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Completes a multipart upload, creating the file from the listed parts \
                      atomically",
            parameters: &[
                ID, NAME, REPLACE, KEY, IF_MATCH, IF_NONE_MATCH, PREFER, IF_LOCK, FENCED,
                IF_UNMODIFIED,
            ],
            body: Some(Media::Json("Parts")),
            answers: CREATED,
            codes: &[Code::NoSuchUpload, Code::NoSuchPart, Code::NameExists],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| {
            Box::pin(api.complete_upload(call.request, call.payload, call.auth, path.upload()))
        },
    },
    Route {
        operation: Operation {
            name: "abort_upload",
            method: "DELETE",
            path: "/v1/upload/{id}/{name}",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Aborts a multipart upload",
            parameters: &[ID, NAME, KEY, PREFER, IF_LOCK, FENCED],
            answers: &[("204", "The upload and its parts were deleted", None)],
            codes: &[Code::NoSuchUpload],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| {
            Box::pin(api.abort_upload(call.request, call.auth, path.upload()))
        },
    },
    Route {
        operation: Operation {
            name: "limits",
            method: "GET",
            path: "/v1/cluster/limits",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Returns the limits of the file store and its current usage",
            parameters: &[PREFER],
            answers: &[("200", "The limits", Some(Media::Json("StoreLimits")))],
            codes: &[Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.limits(call.request)),
    },
    Route {
        operation: Operation {
            name: "set_limits",
            method: "POST",
            path: "/v1/cluster/limits",
            role: Some(Role::Admin),
            summary: "Changes the limits of the file store on all servers",
            parameters: &[KEY, PREFER],
            body: Some(Media::Json("NewLimits")),
            answers: &[("200", "The new limits", Some(Media::Json("StoreLimits")))],
            codes: &[Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.set_limits(call.request, call.payload, call.auth)),
    },
    Route {
        operation: Operation {
            name: "lock",
            method: "PUT",
            path: "/v1/locks/{name}",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Acquires a lock, which is a file with a TTL. The body (up to 4 KiB) is its \
                      value",
            parameters: &[NAME, TTL, WAIT, TAKE_OVER, KEY, PREFER, IF_LOCK],
            body: Some(Media::Text),
            is_body_optional: true,
            answers: &[("201", "The lock was acquired", Some(Media::Json("Holder")))],
            codes: &[Code::LockHeld, Code::NameExists],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| {
            Box::pin(api.lock(call.request, call.payload, call.auth, path.file()))
        },
    },
    Route {
        operation: Operation {
            name: "holder",
            method: "GET",
            path: "/v1/locks/{name}",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Returns the holder of a lock. With `wait`, waits until the lock is held; \
                      with `wait` and `If-Lock`, waits until that holder no longer has it",
            parameters: &[NAME, WAIT, PREFER, IF_LOCK],
            answers: &[("200", "The lock is held", Some(Media::Json("Holder")))],
            codes: &[Code::NoSuchFile, Code::Incomplete],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.holder(call.request, path.file())),
    },
    Route {
        operation: Operation {
            name: "renew",
            method: "POST",
            path: "/v1/lock/renew",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Renews a lock for another TTL",
            parameters: &[PREFER, IF_LOCK.required()],
            answers: &[("204", "The lock was renewed", None)],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.renew(call.request)),
    },
    Route {
        operation: Operation {
            name: "release",
            method: "POST",
            path: "/v1/lock/release",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Releases a lock",
            parameters: &[KEY, PREFER, IF_LOCK.required()],
            answers: &[("204", "The lock was released", None)],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.release(call.request, call.auth)),
    },
    Route {
        operation: Operation {
            name: "watch",
            method: "GET",
            path: "/v1/watch",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Streams file changes as server-sent events, whose IDs are log indexes",
            parameters: &[FROM, BOOTSTRAP_ID, PREFIX, LAST_EVENT],
            answers: &[(
                "200",
                "Changes are unnamed events, and `progress` events have an ID and empty data. The \
                 stream ends when the server stops, falls behind the leader, or no longer has the \
                 next changes (event `gone`)",
                Some(Media::Events),
            )],
            codes: &[Code::HistoryGone, Code::NotYet, Code::Unavailable, Code::NoLeader],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.watch(call.request, call.auth)),
    },
    Route {
        operation: Operation {
            name: "upgrade",
            method: "POST",
            path: "/v1/cluster/upgrade",
            role: Some(Role::Admin),
            summary: "Raises the feature level permanently, if every member supports the new level",
            parameters: &[REDIRECT],
            body: Some(Media::Json("NewLevel")),
            answers: &[("202", "The level is active; other servers are learning of it", None)],
            codes: LEADING,
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.worker.upgrade(call.request, call.payload)),
    },
    Route {
        operation: Operation {
            name: "keys",
            method: "GET",
            path: "/v1/keys",
            role: Some(Role::Admin),
            summary: "Lists the access keys for S3, without their secrets",
            answers: &[("200", "The keys", Some(Media::Json("AccessKeys")))],
            codes: UNREACHABLE,
            ..Operation::DEFAULT
        },
        handler: |api, _, _| Box::pin(api.keys()),
    },
    Route {
        operation: Operation {
            name: "create_key",
            method: "POST",
            path: "/v1/keys",
            role: Some(Role::Admin),
            summary: "Creates an access key for S3",
            parameters: &[KEY],
            body: Some(Media::Json("KeyRequest")),
            answers: &[("201", "The key, with its secret", Some(Media::Json("AccessKey")))],
            codes: KEY_CHANGES,
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.create_key(call.request, call.payload, call.auth)),
    },
    Route {
        operation: Operation {
            name: "revoke_key",
            method: "DELETE",
            path: "/v1/keys/{name}",
            role: Some(Role::Admin),
            summary: "Revokes an access key",
            parameters: &[KEY_ID, KEY],
            answers: &[("204", "The key was revoked", None)],
            codes: KEY_CHANGES,
            ..Operation::DEFAULT
        },
        handler: |api, call, path| {
            Box::pin(api.revoke_key(call.request, call.auth, path.key_id()))
        },
    },
    Route {
        operation: Operation {
            name: "tokens", method: "GET", path: "/v1/tokens", role: Some(Role::Admin),
            summary: "Lists the tokens that this server accepts",
            answers: &[("200", "The tokens", Some(Media::Json("TokenList")))],
            codes: &[Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, _, _| Box::pin(api.tokens()),
    },
    Route {
        operation: Operation {
            name: "create_token", method: "POST", path: "/v1/tokens", role: Some(Role::Admin),
            summary: "Adds a token, given by its hash",
            body: Some(Media::Json("NewToken")),
            answers: &[("204", "The token was added", None)],
            codes: KEY_CHANGES,
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.create_token(call)),
    },
    Route {
        operation: Operation {
            name: "revoke_token", method: "DELETE", path: "/v1/tokens/{name}",
            role: Some(Role::Admin),
            summary: "Revokes a token, even one that is listed in a token file",
            parameters: &[TOKEN_NAME],
            answers: &[("204", "The token is revoked", None)],
            codes: KEY_CHANGES,
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.revoke_token(call.request, path.key_id())),
    },
    Route {
        operation: Operation {
            name: "credentials", method: "GET", path: "/v1/credentials", role: Some(Role::Admin),
            summary: "Returns all access keys and tokens without their secrets, for a backup",
            answers: &[("200", "The credentials", Some(Media::Json("Credentials")))],
            codes: &[Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.credentials(call.token())),
    },
    Route {
        operation: Operation {
            name: "restore_credentials", method: "POST", path: "/v1/credentials",
            role: Some(Role::Admin),
            summary: "Restores access keys and tokens from a backup, one at a time",
            body: Some(Media::Json("Credentials")),
            answers: &[("204", "The credentials were restored", None)],
            codes: KEY_CHANGES,
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.restore_credentials(call)),
    },
    Route {
        operation: Operation {
            name: "buckets", method: "GET", path: "/v1/buckets", role: Some(Role::Read),
            allows_scope: true,
            summary: "Lists the buckets that have settings, in pages",
            parameters: &[AFTER, CONSISTENCY, PREFER],
            answers: &[("200", "A page of buckets", Some(Media::Json("BucketPage")))],
            codes: &[Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.buckets(call.request, call.token())),
    },
    Route {
        operation: Operation {
            name: "bucket", method: "GET", path: "/v1/buckets/{name}", role: Some(Role::Read),
            allows_scope: true,
            summary: "Returns the size and the settings of a bucket",
            parameters: &[BUCKET, PREFER],
            answers: &[("200", "The bucket", Some(Media::Json("Bucket")))],
            codes: &[Code::NoSuchFile, Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.bucket(call.request, path.file())),
    },
    Route {
        operation: Operation {
            name: "configure_bucket", method: "POST", path: "/v1/buckets/{name}",
            role: Some(Role::Admin),
            summary: "Changes the given settings of a bucket",
            parameters: &[BUCKET, CREATE, KEY, PREFER, IF_LOCK, FENCED],
            body: Some(Media::Json("BucketChange")),
            answers: &[("204", "The settings were changed", None)],
            codes: &[Code::NoSuchFile],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.configure_bucket(call, path.file())),
    },
    Route {
        operation: Operation {
            name: "delete_bucket", method: "DELETE", path: "/v1/buckets/{name}",
            role: Some(Role::Admin),
            summary: "Deletes an empty bucket, with its settings and unfinished uploads",
            parameters: &[BUCKET, KEY, PREFER, IF_LOCK, FENCED],
            answers: &[("204", "The bucket was deleted", None)],
            codes: &[Code::NoSuchFile, Code::Refused],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.delete_bucket(call, path.file())),
    },
    Route {
        operation: Operation {
            name: "set_tags", method: "PUT", path: "/v1/tags/{name}", role: Some(Role::Write),
            allows_scope: true,
            summary: "Replaces the tags of a file, and keeps its modification time",
            parameters: &[NAME, KEY, PREFER, IF_LOCK, FENCED],
            body: Some(Media::Json("NewTags")),
            answers: &[("204", "The tags were replaced", None)],
            codes: &[Code::NoSuchFile],
            ..Operation::DEFAULT
        },
        handler: |api, call, path| Box::pin(api.set_tags(call, path.file())),
    },
    Route {
        operation: Operation {
            name: "folder_size", method: "GET", path: "/v1/size", role: Some(Role::Read),
            allows_scope: true,
            summary: "Returns the number and size of the files with a prefix; with `after`, also \
                      of the next folders below it",
            parameters: &[BEGINNING, AFTER, CONSISTENCY, PREFER],
            answers: &[("200", "The number and size of the files", Some(Media::Json("FolderSize")))],
            codes: &[Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.folder_size(call.request)),
    },
    Route {
        operation: Operation {
            name: "holders", method: "GET", path: "/v1/locks", role: Some(Role::Read),
            allows_scope: true,
            summary: "Lists the locks that are held, the oldest first, in pages",
            parameters: &[AFTER_TOKEN, PREFER],
            answers: &[("200", "A page of locks", Some(Media::Json("HolderPage")))],
            codes: &[Code::NeedsUpgrade],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.holders(call.request, call.token())),
    },
    Route {
        operation: Operation {
            name: "overview", method: "GET", path: "/v1/overview", role: Some(Role::Read),
            allows_scope: true,
            summary: "Returns the roles of the token, the free space, and this server's S3 port",
            answers: &[("200", "The overview", Some(Media::Json("Overview")))],
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.overview(call.auth)),
    },
    Route {
        operation: Operation {
            name: "link", method: "POST", path: "/v1/links", role: Some(Role::Admin),
            summary: "Creates a presigned URL with which anybody can read a file until the URL \
                      expires",
            body: Some(Media::Json("LinkRequest")),
            answers: &[("200", "The link", Some(Media::Json("Link")))],
            codes: KEY_CHANGES,
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.link(call.request, call.payload)),
    },
    Route {
        operation: Operation {
            name: "plan", method: "POST", path: "/v1/plan",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Tells what some writes would do, and changes nothing",
            body: Some(Media::Json("PlanRequest")),
            answers: &[("200", "The plan", Some(Media::Json("Plan")))],
            codes: UNREACHABLE,
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.plan(call)),
    },
    Route {
        operation: Operation {
            name: "procedures", method: "GET", path: "/v1/procedures",
            role: Some(Role::Read),
            summary: "Lists the unfinished procedures, which `jangada doctor` reports",
            answers: &[("200", "The procedures", Some(Media::Json("ProcedureList")))],
            codes: UNREACHABLE,
            ..Operation::DEFAULT
        },
        handler: |api, _, _| Box::pin(api.procedures()),
    },
    Route {
        operation: Operation {
            name: "update_procedure", method: "POST", path: "/v1/procedures",
            role: Some(Role::Admin),
            summary: "Records that a procedure is unfinished, or removes its record",
            body: Some(Media::Json("ProcedureUpdate")),
            answers: &[("204", "The record was changed", None)],
            codes: KEY_CHANGES,
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.update_procedure(call)),
    },
    Route {
        operation: Operation {
            name: "update_restore", method: "POST", path: "/v1/restores",
            role: Some(Role::Write),
            allows_scope: true,
            summary: "Records that a restore is unfinished, or removes its record",
            body: Some(Media::Json("ProcedureUpdate")),
            answers: &[("204", "The record was changed", None)],
            codes: KEY_CHANGES,
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.update_restore(call)),
    },
    Route {
        operation: Operation {
            name: "revocations", method: "GET", path: "/v1/revocations",
            role: Some(Role::Admin),
            summary: "Returns the revoked access keys and public access, for a backup",
            answers: &[("200", "The revocations", Some(Media::Json("Revocations")))],
            codes: UNREACHABLE,
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.revocations(call.token())),
    },
    Route {
        operation: Operation {
            name: "restore_revocations", method: "POST", path: "/v1/revocations",
            role: Some(Role::Admin),
            summary: "Records the revocations of a backup, without removing any present access",
            body: Some(Media::Json("Revocations")),
            answers: &[("204", "The revocations were recorded", None)],
            codes: KEY_CHANGES,
            ..Operation::DEFAULT
        },
        handler: |api, call, _| Box::pin(api.restore_revocations(call)),
    },
];
