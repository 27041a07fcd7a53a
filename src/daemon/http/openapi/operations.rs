//! The table of the operations.

use jangada_client::api::{
    DELETE, KEYS, LIMITS, MACHINE, MACHINE_BACKUP, MACHINE_RESTORE, MACHINE_UPGRADE, RELEASE,
    RENEW, UPLOADS,
};
use utoipa::openapi::HttpMethod;

use super::parameters::*;
use crate::http::problem::Code;

pub(super) struct Operation {
    pub(super) method: HttpMethod,
    pub(super) path: &'static str,
    pub(super) summary: &'static str,
    pub(super) parameters: &'static [&'static Parameter],
    pub(super) body: Option<Media>,
    /// The successful responses: status, description and body.
    pub(super) answers: &'static [(&'static str, &'static str, Option<Media>)],
    /// Possible errors, besides those that [`Operation::problems`] adds.
    pub(super) codes: &'static [Code],
}

/// The type of a body.
#[derive(Clone, Copy)]
pub(super) enum Media {
    /// The bytes of a file or a backup.
    Bytes,
    Text,
    Metrics,
    /// Changes, as server-sent events.
    Events,
    /// This schema, in JSON.
    Json(&'static str),
    /// A document like this one.
    OpenApi,
}

/// Errors of all operations on files.
pub(super) const FILES: &[Code] =
    &[Code::NotLeader, Code::NoLeader, Code::NoQuorum, Code::Unavailable];
/// Errors of changes to access keys.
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
/// Errors of operations that the leader alone can carry out.
const LEADING: &[Code] =
    &[Code::Unavailable, Code::NotLeader, Code::NoLeader, Code::Refused, Code::OutcomeUnknown];

pub(super) const FILE: &str = "/v1/files/{name}";
const LOCK: &str = "/v1/locks/{name}";
const UPLOAD: &str = "/v1/upload/{id}/{name}";

/// The answers of an operation that makes a new file.
const CREATED: &[(&str, &str, Option<Media>)] = &[
    ("201", "The file was created", Some(Media::Json("FileMetadata"))),
    ("200", "An existing file was replaced", Some(Media::Json("FileMetadata"))),
];

/// What an operation is, unless it says otherwise.
const DEFAULT: Operation = Operation {
    method: HttpMethod::Get,
    path: "",
    summary: "",
    parameters: &[],
    body: None,
    answers: &[],
    codes: &[],
};

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        method: HttpMethod::Put,
        path: FILE,
        summary: "Stores the body as a file, atomically",
        parameters: &[
            &NAME,
            &REPLACE,
            &MODIFIED,
            &MODE,
            &TYPE,
            &REDIRECT,
            &KEY,
            &IF_MATCH,
            &IF_NONE_MATCH,
        ],
        body: Some(Media::Bytes),
        answers: CREATED,
        codes: &[Code::NameExists],
    },
    Operation {
        path: FILE,
        summary: "Returns the content of a file, or a part of it",
        parameters: &[
            &NAME,
            &AT,
            &CONSISTENCY,
            &BY,
            &REDIRECT,
            &RANGE,
            &IF_RANGE,
            &IF_MATCH,
            &IF_NONE_MATCH,
        ],
        answers: &[
            ("200", "The whole content", Some(Media::Bytes)),
            ("206", "The requested range", Some(Media::Bytes)),
            ("304", "Not modified: the client has this version", None),
        ],
        codes: &[Code::RangeNotSatisfiable, Code::HistoryGone, Code::NotYet],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Head,
        path: FILE,
        summary: "Returns the headers of a file",
        parameters: &[&NAME, &AT, &CONSISTENCY, &BY, &REDIRECT, &IF_MATCH, &IF_NONE_MATCH],
        answers: &[
            ("200", "The file exists", None),
            ("304", "Not modified: the client has this version", None),
        ],
        codes: &[Code::HistoryGone, Code::NotYet],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Delete,
        path: FILE,
        summary: "Deletes a file",
        parameters: &[&NAME, &BY, &REDIRECT, &KEY, &IF_MATCH, &IF_NONE_MATCH],
        answers: &[("204", "The file was deleted", None)],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: "/v1/files/{name}/append",
        summary: "Appends the body to a file, atomically",
        parameters: &[&NAME, &BY, &REDIRECT, &KEY, &IF_MATCH, &IF_NONE_MATCH],
        body: Some(Media::Bytes),
        answers: &[("200", "The body was appended", Some(Media::Json("Appended")))],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: "/v1/files/{name}/rename",
        summary: "Renames a file or a folder",
        parameters: &[&NAME, &BY, &REDIRECT, &KEY, &IF_MATCH, &IF_NONE_MATCH],
        body: Some(Media::Json("NewName")),
        answers: &[
            ("200", "The file was renamed", Some(Media::Json("Renamed"))),
            ("204", "The folder was renamed", None),
        ],
        codes: &[Code::NameExists],
    },
    Operation {
        path: "/v1/files/{name}/stat",
        summary: "Returns the metadata of a file",
        parameters: &[&NAME, &AT, &CONSISTENCY, &BY, &LAYOUT, &REDIRECT, &IF_MATCH, &IF_NONE_MATCH],
        answers: &[
            ("200", "The file exists", Some(Media::Json("FileMetadata"))),
            ("304", "Not modified: the client has this version", None),
        ],
        codes: &[Code::HistoryGone, Code::NotYet],
        ..DEFAULT
    },
    Operation {
        path: "/v1/files",
        summary: "Lists the files by name, in pages",
        parameters: &[&BEGINNING, &DELIMITER, &AFTER, &LIMIT, &CONSISTENCY, &REDIRECT],
        answers: &[("200", "A page of files", Some(Media::Json("Page")))],
        codes: &[Code::NeedsUpgrade],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: "/v1/copy/{name}",
        summary: "Copies a file to this name, without moving its bytes",
        parameters: &[
            &NAME,
            &SOURCE,
            &WHOSE,
            &REPLACE,
            &MODIFIED,
            &MODE,
            &TYPE,
            &KEY,
            &IF_MATCH,
            &IF_NONE_MATCH,
        ],
        answers: CREATED,
        codes: &[Code::NoSuchFile, Code::NameExists, Code::TooLarge],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Put,
        path: "/v1/attributes/{name}",
        summary: "Replaces all attributes of a file",
        parameters: &[&NAME, &MODIFIED, &MODE, &TYPE, &KEY, &IF_MATCH, &IF_NONE_MATCH],
        answers: &[("200", "The file has them", Some(Media::Json("FileMetadata")))],
        codes: &[Code::NoSuchFile],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: DELETE,
        summary: "Deletes up to 1,000 files in one step",
        parameters: &[&KEY],
        body: Some(Media::Json("Names")),
        answers: &[("200", "No file has these names any more", Some(Media::Json("Deleted")))],
        codes: &[Code::BadName, Code::PreconditionFailed],
    },
    Operation {
        method: HttpMethod::Post,
        path: "/v1/uploads/{name}",
        summary: "Begins an upload in parts",
        parameters: &[&NAME, &SIZE, &MARK, &MODIFIED, &MODE, &TYPE, &KEY],
        answers: &[("201", "The upload has begun", Some(Media::Json("Upload")))],
        codes: &[Code::TooLarge],
        ..DEFAULT
    },
    Operation {
        path: UPLOADS,
        summary: "Lists the unfinished uploads, in pages",
        parameters: &[&BEGINNING, &AFTER, &AFTER_ID, &LIMIT],
        answers: &[("200", "A page of uploads", Some(Media::Json("UploadPage")))],
        codes: &[Code::NeedsUpgrade],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Put,
        path: UPLOAD,
        summary: "Stores the body as a part, in place of one that has its number",
        parameters: &[&ID, &NAME, &PART, &OFFSET, &PART_CHECKSUM, &KEY],
        body: Some(Media::Bytes),
        answers: &[("200", "The part was stored", Some(Media::Json("Part")))],
        codes: &[Code::NoSuchUpload],
    },
    Operation {
        path: UPLOAD,
        summary: "Lists the parts of an upload",
        parameters: &[&ID, &NAME],
        answers: &[("200", "All parts", Some(Media::Json("Parts")))],
        codes: &[Code::NoSuchUpload, Code::NeedsUpgrade],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: UPLOAD,
        summary: "Makes a file of these parts, atomically",
        parameters: &[&ID, &NAME, &REPLACE, &KEY, &IF_MATCH, &IF_NONE_MATCH],
        body: Some(Media::Json("Parts")),
        answers: CREATED,
        codes: &[Code::NoSuchUpload, Code::NoSuchPart, Code::NameExists],
    },
    Operation {
        method: HttpMethod::Delete,
        path: UPLOAD,
        summary: "Aborts an upload",
        parameters: &[&ID, &NAME, &KEY],
        answers: &[("204", "The upload and its parts are gone", None)],
        codes: &[Code::NoSuchUpload],
        ..DEFAULT
    },
    Operation {
        path: LIMITS,
        summary: "Returns the limits of the store, and what is used of them",
        answers: &[("200", "The limits", Some(Media::Json("StoreLimits")))],
        codes: &[Code::NeedsUpgrade],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: LIMITS,
        summary: "Changes limits of the store, for all servers",
        parameters: &[&KEY],
        body: Some(Media::Json("NewLimits")),
        answers: &[("200", "The limits from now on", Some(Media::Json("StoreLimits")))],
        codes: &[Code::NeedsUpgrade],
    },
    Operation {
        method: HttpMethod::Put,
        path: LOCK,
        summary: "Takes a lock: a file with a time to live, and the body (up to 4 KiB) as its value",
        parameters: &[&NAME, &TTL, &WAIT, &TAKE_OVER, &KEY],
        body: Some(Media::Text),
        answers: &[("201", "The lock was taken", Some(Media::Json("Holder")))],
        codes: &[Code::LockHeld, Code::NameExists],
    },
    Operation {
        path: LOCK,
        summary: "Returns who holds a lock. With `wait`, waits for a holder; with `If-Lock`, too, \
                  for the end of that one",
        parameters: &[&NAME, &WAIT],
        answers: &[("200", "The lock is held", Some(Media::Json("Holder")))],
        codes: &[Code::NoSuchFile, Code::Incomplete],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: RENEW,
        summary: "Renews a lock, for its time to live",
        answers: &[("204", "The lock was renewed", None)],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: RELEASE,
        summary: "Releases a lock",
        parameters: &[&KEY],
        answers: &[("204", "The lock was released", None)],
        ..DEFAULT
    },
    Operation {
        path: "/v1/watch",
        summary: "Sends changes of files as server-sent events, whose ids are log indexes",
        parameters: &[&FROM, &FOUNDING, &PREFIX, &LAST_EVENT],
        answers: &[(
            "200",
            "Changes as unnamed events, and `progress` events with an id and empty data, until the \
             server stops, is no longer current, or forgets the next changes (event `gone`)",
            Some(Media::Events),
        )],
        codes: &[Code::HistoryGone, Code::NotYet, Code::Unavailable, Code::NoLeader],
        ..DEFAULT
    },
    Operation {
        path: "/v1/cluster",
        summary: "Returns the state of the server, and of the cluster as it knows it",
        answers: &[("200", "The state", Some(Media::Json("Status")))],
        codes: &[Code::Unavailable],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: "/v1/cluster/members",
        summary: "Changes the members",
        parameters: &[&REDIRECT],
        body: Some(Media::Json("ChangeMembers")),
        answers: &[("202", "The operation has begun", None)],
        codes: LEADING,
    },
    Operation {
        method: HttpMethod::Post,
        path: "/v1/cluster/transfer",
        summary: "Transfers the leadership",
        parameters: &[&REDIRECT],
        body: Some(Media::Json("HandOver")),
        answers: &[("202", "The operation has begun", None)],
        codes: LEADING,
    },
    Operation {
        method: HttpMethod::Post,
        path: "/v1/cluster/snapshot",
        summary: "Makes this server take a snapshot",
        answers: &[("202", "The operation has begun", None)],
        ..DEFAULT
    },
    Operation {
        path: "/v1/cluster/level",
        summary: "Returns the feature level of the cluster, and what its members understand",
        answers: &[("200", "The level", Some(Media::Json("ClusterLevel")))],
        codes: &[Code::Unavailable],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: "/v1/cluster/upgrade",
        summary: "Raises the feature level for good, if every member understands it",
        parameters: &[&REDIRECT],
        body: Some(Media::Json("NewLevel")),
        answers: &[("202", "The level is in force, and other servers are learning it", None)],
        codes: LEADING,
    },
    Operation {
        path: MACHINE,
        summary: "Returns the version of a node's state machine that is in force, and those of the members",
        answers: &[("200", "The versions", Some(Media::Json("MachineVersions")))],
        codes: &[Code::Refused, Code::Unavailable],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: MACHINE_UPGRADE,
        summary: "Raises the version of a node's state machine for good, if every member knows it",
        body: Some(Media::Json("NewVersion")),
        answers: &[("204", "The version is in force", None)],
        codes: &[Code::Refused, Code::OutcomeUnknown],
        ..DEFAULT
    },
    Operation {
        path: MACHINE_BACKUP,
        summary: "Returns a backup of a node's state machine",
        parameters: &[&CONSISTENCY],
        answers: &[("200", "The backup", Some(Media::Bytes))],
        codes: &[Code::Refused, Code::Unavailable],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: MACHINE_RESTORE,
        summary: "Makes a backup the state of a node's state machine, at one place in the log",
        parameters: &[&REPLACE_STATE],
        body: Some(Media::Bytes),
        answers: &[("200", "The backup has taken effect", Some(Media::Json("Restored")))],
        codes: &[Code::Refused, Code::OutcomeUnknown],
    },
    Operation {
        path: KEYS,
        summary: "Lists the access keys for S3, without their secrets",
        answers: &[("200", "The keys", Some(Media::Json("AccessKeys")))],
        codes: FILES,
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: KEYS,
        summary: "Makes an access key for S3",
        parameters: &[&KEY],
        body: Some(Media::Json("KeyRequest")),
        answers: &[("201", "The key, with its secret", Some(Media::Json("AccessKey")))],
        codes: KEY_CHANGES,
    },
    Operation {
        method: HttpMethod::Delete,
        path: "/v1/keys/{name}",
        summary: "Revokes an access key",
        parameters: &[&KEY_ID, &KEY],
        answers: &[("204", "The key was revoked", None)],
        codes: KEY_CHANGES,
        ..DEFAULT
    },
    Operation {
        path: "/v1/cluster/why",
        summary: "Explains a state of the cluster",
        parameters: &[&QUESTION],
        answers: &[("200", "The explanation", Some(Media::Text))],
        codes: &[Code::Refused, Code::Unavailable],
        ..DEFAULT
    },
    Operation {
        method: HttpMethod::Post,
        path: "/v1/chaos",
        summary: "Injects a fault, if the server was started with `chaos`: a command of the \
                  console, as text",
        body: Some(Media::Text),
        answers: &[("202", "The fault was injected", None)],
        codes: &[Code::Refused, Code::OutcomeUnknown],
        ..DEFAULT
    },
    Operation {
        path: "/livez",
        summary: "Whether the process is healthy",
        answers: &[("200", "The process is healthy", Some(Media::Json("Health")))],
        codes: &[Code::NotReady],
        ..DEFAULT
    },
    Operation {
        path: "/readyz",
        summary: "Whether the server is ready for clients",
        answers: &[("200", "The server is ready", Some(Media::Json("Health")))],
        codes: &[Code::NotReady],
        ..DEFAULT
    },
    Operation {
        path: "/metrics",
        summary: "Returns the metrics, as OpenMetrics or in the text format of Prometheus",
        answers: &[("200", "The metrics", Some(Media::Metrics))],
        ..DEFAULT
    },
    Operation {
        path: "/version",
        summary: "Returns the version",
        answers: &[("200", "The version", Some(Media::Json("Version")))],
        ..DEFAULT
    },
    Operation {
        path: "/openapi.json",
        summary: "Returns this document",
        answers: &[("200", "The document", Some(Media::OpenApi))],
        ..DEFAULT
    },
];
