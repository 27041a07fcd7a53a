//! Generates the OpenAPI document from a table of operations and the types of the API.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;

use actix_web::body::MessageBody;
use actix_web::http::{Method, StatusCode};
use jangada_client::api::{AccessKey, AccessKeys, ChangeEvent, KEYS, KeyRequest};
use jangada_client::api::{Appended, File, Holder, Page, Renamed};
use jangada_client::api::{ChangeMembers, ClusterLevel, NewLevel, RELEASE, RENEW, Status};
use jangada_files::MAX_PAGE;
use jangada_raft::ServerId;
use utoipa::openapi::path::{OperationBuilder, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::schema::{KnownFormat, SchemaFormat, Type};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    ComponentsBuilder, ContentBuilder, HeaderBuilder, HttpMethod, InfoBuilder, LicenseBuilder,
    ObjectBuilder, OpenApi, OpenApiBuilder, Paths, Ref, RefOr, Required, ResponseBuilder, Schema,
};
use utoipa::{PartialSchema, ToSchema};

use super::super::cluster::{HandOver, Health, Version};
use super::super::files::NewName;
use super::super::problem::{Code, Details};
use super::super::route::Route;

struct Operation {
    method: HttpMethod,
    path: &'static str,
    summary: &'static str,
    parameters: &'static [&'static Parameter],
    body: Option<Media>,
    /// The successful responses: status, description and body.
    answers: &'static [(&'static str, &'static str, Option<Media>)],
    /// Possible errors, besides those that [`Operation::problems`] adds.
    codes: &'static [Code],
}

/// A parameter of the query, a header, or the name in the path.
struct Parameter {
    location: ParameterIn,
    name: &'static str,
    description: &'static str,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Text,
    /// Text that is not empty, with at most this many characters.
    Short(usize),
    Number,
    /// A number from 1 to this.
    Count(usize),
    Flag,
    OneOf(&'static [&'static str]),
}

/// The type of a body.
#[derive(Clone, Copy)]
enum Media {
    /// The bytes of a file.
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

const fn query(name: &'static str, description: &'static str, kind: Kind) -> Parameter {
    Parameter { location: ParameterIn::Query, name, description, kind }
}

const fn header(name: &'static str, description: &'static str, kind: Kind) -> Parameter {
    Parameter { location: ParameterIn::Header, name, description, kind }
}

const NAME: Parameter = Parameter {
    location: ParameterIn::Path,
    name: "name",
    description: "The name of the file, percent-encoded. A `/` need not be encoded. No segment is \
                  empty, `.` or `..`, and there are no control characters.",
    kind: Kind::Short(1024),
};
const KEY_ID: Parameter =
    Parameter { description: "The id of the access key.", kind: Kind::Short(128), ..NAME };
const VERBATIM: Parameter = query(
    "verbatim",
    "Whether `/append`, `/rename` or `/stat` at the end of the path is part of the name.",
    Kind::Flag,
);
const BY: Parameter = query(
    "by",
    "How to read the name in the path. With `any`, it may also be a uuid, or at least \
     its first 4 digits.",
    Kind::OneOf(&["name", "any"]),
);
const REDIRECT: Parameter = query(
    "redirect",
    "Whether a server that does not lead redirects to the leader (307), instead of \
     forwarding the request.",
    Kind::Flag,
);
const REPLACE: Parameter = query(
    "replace",
    "Whether an existing file of this name is replaced; true by default.",
    Kind::Flag,
);
const AT: Parameter =
    query("at", "The file as it was after the log entry with this index.", Kind::Number);
const CONSISTENCY: Parameter = query(
    "consistency",
    "What the answer may miss: nothing (`linearizable`); nothing as long as clocks \
     are steady (`lease`); what this server has not applied yet (`stale`).",
    Kind::OneOf(&["linearizable", "lease", "stale"]),
);
const AFTER: Parameter =
    query("after", "Only names after this one: `next` of the previous page.", Kind::Text);
const LIMIT: Parameter = query(
    "limit",
    "The maximum number of files, from 1 to 500; 100 by default.",
    Kind::Count(MAX_PAGE),
);
const FROM: Parameter =
    query("from", "Only changes after this log index; by default, new changes.", Kind::Number);
const PREFIX: Parameter =
    query("prefix", "Only files whose name begins with this, or did before a rename.", Kind::Text);
const QUESTION: Parameter =
    query("q", "The question, as at the console, such as `why no-leader`.", Kind::Text);
const KEY: Parameter = header(
    "Idempotency-Key",
    "Retries with the same key make the change only once. `CLIENT-UUID:NUMBER`, or \
     any text that is unique to this request, in visible ASCII.",
    Kind::Short(256),
);
const PREFER: Parameter = header(
    "Prefer",
    "`wait=SECONDS`: how long the server retries while the cluster refuses the request, for \
     example because it has no leader; 5 s by default, and at most. `hash`: a content is to come \
     with `X-Jangada-Body-Hash`.",
    Kind::Text,
);
const IF_MATCH: Parameter = header(
    "If-Match",
    "Only if the file is one of these versions (ETags), or exists at all (`*`).",
    Kind::Text,
);
const IF_NONE_MATCH: Parameter = header(
    "If-None-Match",
    "Only if the file is none of these versions (ETags), or does not exist (`*`).",
    Kind::Text,
);
const IF_LOCK: Parameter = header(
    "If-Lock",
    "The token of a lock, which must be held. A change of a file needs `fenced=true`, too.",
    Kind::Text,
);
const FENCED: Parameter = query(
    "fenced",
    "Whether the change depends on `If-Lock`. A server that would ignore that header refuses this.",
    Kind::Flag,
);
const TTL: Parameter = query(
    "ttl",
    "How long the lock lives after each renewal, from `1s` to `24h`; `10s` by default.",
    Kind::Text,
);
const WAIT: Parameter = query(
    "wait",
    "How long to wait, such as `30s`, up to `24h`; not at all by default.",
    Kind::Text,
);
const TAKE_OVER: Parameter = query(
    "replace",
    "Whether any file of this name is replaced, as for presence; false by default.",
    Kind::Flag,
);
const RANGE: Parameter = header("Range", "A single range of bytes.", Kind::Text);
const IF_RANGE: Parameter =
    header("If-Range", "`Range` applies only to this version (ETag).", Kind::Text);
const LAST_EVENT: Parameter = header(
    "Last-Event-ID",
    "The id of the last event received: only changes after this log index.",
    Kind::Number,
);

/// The headers of responses, besides those that all have.
const RESPONSE_HEADERS: &[Parameter] = &[
    header("ETag", "The version of the file, as `\"UUID.REVISION\"`.", Kind::Text),
    header("X-Jangada-Revision", "The revision of the file.", Kind::Number),
    header("X-Jangada-Index", "The log index that the response reflects.", Kind::Number),
    header(
        "X-Jangada-Hash",
        "The BLAKE3 hash of the whole file, in hexadecimal. Missing for older versions.",
        Kind::Text,
    ),
    header(
        "X-Jangada-Body-Hash",
        "The BLAKE3 hash of the body, in hexadecimal. Only with `Prefer: hash`.",
        Kind::Text,
    ),
    header("Content-Range", "Which bytes of the file these are, and its size.", Kind::Text),
    header(
        "Location",
        "The path of the file; with 307, the URL of the same request at the leader.",
        Kind::Text,
    ),
    header("Retry-After", "After how many seconds a retry may succeed.", Kind::Number),
];

/// Errors of all operations on files.
const FILES: &[Code] = &[Code::NotLeader, Code::NoLeader, Code::NoQuorum, Code::Unavailable];
/// Errors of operations that have the name of a file in their path.
const NAMES: &[Code] = &[Code::BadName];
/// Errors of operations on a file that has to exist.
const EXISTING: &[Code] = &[Code::NoSuchFile];
const CHANGES: &[Code] =
    &[Code::KeyReused, Code::KeyForgotten, Code::OutcomeUnknown, Code::StoreFull];
/// Errors of operations that take `If-Lock`.
const FENCES: &[Code] = &[Code::LockLost, Code::NeedsUpgrade];
const BODIES: &[Code] = &[
    Code::TooLarge,
    Code::TooSlow,
    Code::Incomplete,
    Code::BadBody,
    Code::BadHeader,
    Code::FormRefused,
];
const UPLOADS: &[Code] = &[Code::LengthRequired, Code::UploadLost];
/// Errors of operations that the leader alone can carry out.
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
const LEADING: &[Code] =
    &[Code::Unavailable, Code::NotLeader, Code::NoLeader, Code::Refused, Code::OutcomeUnknown];
/// Errors of operations that require a role.
const AUTHORIZATION: &[Code] = &[Code::Unauthorized, Code::Forbidden];
/// Errors of all operations except those for monitoring.
const ALWAYS: &[Code] = &[
    Code::TooManyRequests,
    Code::Overloaded,
    Code::Internal,
    Code::PreconditionFailed,
    Code::BadHeader,
];
/// Errors of all operations: these checks come first.
const HOST_CHECKS: &[Code] = &[Code::HostRefused, Code::OriginRefused];

const FILE: &str = "/v1/files/{name}";
const LOCK: &str = "/v1/locks/{name}";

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

const OPERATIONS: &[Operation] = &[
    Operation {
        method: HttpMethod::Put,
        path: FILE,
        summary: "Stores the body as a file, atomically",
        parameters: &[&NAME, &REPLACE, &REDIRECT, &KEY, &IF_MATCH, &IF_NONE_MATCH],
        body: Some(Media::Bytes),
        answers: &[
            ("201", "The file was created", Some(Media::Json("FileMetadata"))),
            ("200", "An existing file was replaced", Some(Media::Json("FileMetadata"))),
        ],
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
        parameters: &[&NAME, &AT, &CONSISTENCY, &BY, &REDIRECT, &IF_MATCH, &IF_NONE_MATCH],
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
        parameters: &[&AFTER, &LIMIT, &CONSISTENCY, &REDIRECT],
        answers: &[("200", "A page of files", Some(Media::Json("Page")))],
        ..DEFAULT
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
        parameters: &[&FROM, &PREFIX, &LAST_EVENT],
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

fn document() -> String {
    let mut paths = Paths::new();
    for operation in OPERATIONS {
        let method = vec![operation.method.clone()];
        paths.add_path_operation(operation.path, method, to_openapi(operation));
    }
    let token = HttpBuilder::new()
        .scheme(HttpAuthScheme::Bearer)
        .description(Some("A token with the role that the operation requires."))
        .build();
    let mut schemas = Vec::new();
    schemas.push((File::name().into_owned(), file_with_ttl()));
    add::<Holder>(&mut schemas);
    add::<Appended>(&mut schemas);
    add::<NewName>(&mut schemas);
    add::<Renamed>(&mut schemas);
    schemas.push((Page::name().into_owned(), Page::schema()));
    add::<ChangeEvent>(&mut schemas);
    add::<Status>(&mut schemas);
    schemas.push((ChangeMembers::name().into_owned(), change_of_members()));
    ChangeMembers::schemas(&mut schemas);
    add::<HandOver>(&mut schemas);
    add::<ClusterLevel>(&mut schemas);
    add::<NewLevel>(&mut schemas);
    add::<KeyRequest>(&mut schemas);
    add::<AccessKey>(&mut schemas);
    add::<AccessKeys>(&mut schemas);
    add::<Health>(&mut schemas);
    add::<Version>(&mut schemas);
    add::<Details>(&mut schemas);
    let mut components = ComponentsBuilder::new()
        .schemas_from_iter(schemas)
        .security_scheme("token", SecurityScheme::Http(token));
    for header in RESPONSE_HEADERS {
        let built = HeaderBuilder::new()
            .schema(Some(header.kind.schema()))
            .description(Some(header.description));
        components = components.header(header.name, built.build());
    }
    let license = "MIT OR Apache-2.0";
    let license = LicenseBuilder::new().name(license).identifier(Some(license)).build();
    let info = InfoBuilder::new()
        .title("jangada")
        .version("v1")
        .description(Some("A replicated file store; docs/http.md has the details."))
        .license(Some(license))
        .build();
    let document: OpenApi =
        OpenApiBuilder::new().info(info).paths(paths).components(Some(components.build())).build();
    let mut text = document.to_pretty_json().expect("invariant: the document serializes");
    text.push('\n');
    text
}

/// The schema of a file's metadata, with what `Stat` adds to it.
fn file_with_ttl() -> RefOr<Schema> {
    let mut schema = File::schema();
    if let RefOr::T(Schema::Object(file)) = &mut schema {
        let ttl = ObjectBuilder::new().schema_type(Type::Integer);
        let ttl = ttl.description(Some("Its time to live in milliseconds, if it has one."));
        file.properties.insert("ttl_ms".to_owned(), ttl.into());
    }
    schema
}

/// The schema of a change of members, with what the server demands and its type cannot express.
fn change_of_members() -> RefOr<Schema> {
    let mut schema = ChangeMembers::schema();
    if let RefOr::T(Schema::Object(change)) = &mut schema
        && let Some(RefOr::T(Schema::Array(voters))) = change.properties.get_mut("voters")
    {
        change.min_properties = Some(1);
        voters.unique_items = true;
        voters.items = Kind::Count(ServerId::MAX_NUMBER as usize).schema().into();
    }
    schema
}

/// Adds the schema of a type, and those it refers to.
fn add<T: ToSchema>(schemas: &mut Vec<(String, RefOr<Schema>)>) {
    schemas.push((T::name().into_owned(), T::schema()));
    T::schemas(schemas);
}

fn method(operation: &Operation) -> Method {
    match operation.method {
        HttpMethod::Put => Method::PUT,
        HttpMethod::Post => Method::POST,
        HttpMethod::Delete => Method::DELETE,
        HttpMethod::Head => Method::HEAD,
        _ => Method::GET,
    }
}

/// Converts an operation to its form in the document.
fn to_openapi(operation: &Operation) -> OperationBuilder {
    let (route, is_head) = (operation.route(), method(operation) == Method::HEAD);
    let id = if is_head { "head" } else { route.label() };
    let mut built = OperationBuilder::new().summary(Some(operation.summary)).operation_id(Some(id));
    if let Some(role) = route.role() {
        built = built
            .description(Some(format!("Requires the role `{role}`.")))
            .security(SecurityRequirement::new::<_, [&str; 0], _>("token", []));
    }
    let of_all_files = operation.is_about_files().then_some(&&PREFER);
    let of_one_file = (operation.path == FILE).then_some(&&VERBATIM);
    let lock = route.takes_lock().then_some(&&IF_LOCK);
    let fenced = (route.takes_lock() && route.has_versions()).then_some(&&FENCED);
    let implied = [of_one_file, of_all_files, lock, fenced].into_iter().flatten();
    for parameter in operation.parameters.iter().chain(implied) {
        let required = matches!(parameter.location, ParameterIn::Path)
            || parameter.name == "q"
            || (parameter.name == IF_LOCK.name && matches!(route, Route::Renew | Route::Release));
        let required = if required { Required::True } else { Required::False };
        let parameter = ParameterBuilder::new()
            .name(parameter.name)
            .parameter_in(parameter.location.clone())
            .required(required)
            .description(Some(parameter.description))
            .schema(Some(parameter.kind.schema()));
        built = built.parameter(parameter);
    }
    if let Some(media) = operation.body {
        let content = ContentBuilder::new().schema(Some(media.schema())).build();
        let is_optional = matches!(route, Route::Transfer | Route::Lock(_));
        let required = if is_optional { Required::False } else { Required::True };
        let body = RequestBodyBuilder::new()
            .content(media.kind(), content)
            .required(Some(required))
            .build();
        built = built.request_body(Some(body));
    }
    for (status, description, media) in operation.answers {
        let mut answer = ResponseBuilder::new().description(*description);
        if let Some(media) = media {
            let content = ContentBuilder::new().schema(Some(media.schema())).build();
            if matches!(media, Media::Metrics) {
                answer = answer.content(Media::Text.kind(), content.clone());
            }
            answer = answer.content(media.kind(), content);
        }
        built = built.response(*status, operation.with_headers(answer, status));
    }
    if method(operation).is_safe() && !route.has_versions() && !route.is_monitoring() {
        let answer = ResponseBuilder::new().description("Only with `If-None-Match: *`");
        built = built.response("304", answer);
    }
    for (status, codes) in operation.problems() {
        let mut answer = ResponseBuilder::new().description(codes.join(", "));
        if !is_head {
            let problem = Media::Json("Problem").schema();
            let content = ContentBuilder::new().schema(Some(problem)).build();
            answer = answer.content("application/problem+json", content);
        }
        let status = status.to_string();
        let answer = operation.with_headers(answer, &status);
        built = built.response(status, answer);
    }
    built
}

impl Operation {
    fn route(&self) -> Route {
        let route = Route::parse(&method(self), &self.path.replace("{name}", "name"), "");
        route.expect("invariant: every operation has a route")
    }

    fn is_about_files(&self) -> bool {
        ["/v1/files", "/v1/lock"].iter().any(|front| self.path.starts_with(front))
    }

    /// Adds the headers that the response with this status has, besides those of all responses.
    fn with_headers(&self, answer: ResponseBuilder, status: &str) -> ResponseBuilder {
        let of_version =
            self.path.starts_with(FILE) && matches!(status, "200" | "201" | "206" | "304");
        let has = |name: &str| match name {
            "ETag" | "X-Jangada-Revision" => of_version,
            "X-Jangada-Index" => of_version || (status == "204" && self.path.starts_with(FILE)),
            "X-Jangada-Hash" => of_version && method(self).is_safe() && status != "304",
            "X-Jangada-Body-Hash" => {
                matches!(self.route(), Route::Get(_))
                    && method(self) == Method::GET
                    && status.starts_with('2')
            }
            "Content-Range" => matches!(status, "206" | "416"),
            "Location" => {
                status == "307"
                    || (status == "201" && of_version)
                    || (status == "200" && self.path.ends_with("rename"))
            }
            _ => matches!(status, "429" | "503" | "504"),
        };
        let names = RESPONSE_HEADERS.iter().map(|header| header.name).filter(|name| has(name));
        names.fold(answer, |answer, name| {
            answer.header_ref(name, Ref::new(format!("#/components/headers/{name}")))
        })
    }

    /// All possible errors, by status.
    fn problems(&self) -> BTreeMap<u16, Vec<String>> {
        let route = self.route();
        let of_file = self.is_about_files();
        let changes =
            matches!(self.method, HttpMethod::Put | HttpMethod::Post | HttpMethod::Delete);
        let (none, named): (&[Code], _) = (&[], self.path.starts_with(FILE));
        let all = [
            self.codes,
            if of_file { FILES } else { none },
            if named || self.path == LOCK { NAMES } else { none },
            if named && !matches!(self.method, HttpMethod::Put) { EXISTING } else { none },
            if changes && of_file { CHANGES } else { none },
            if route.takes_lock() { FENCES } else { none },
            if self.body.is_some() { BODIES } else { none },
            if matches!(self.body, Some(Media::Bytes)) { UPLOADS } else { none },
            if route.role().is_some() { AUTHORIZATION } else { none },
            if route.is_monitoring() { none } else { ALWAYS },
            if matches!(route, Route::Live | Route::Ready) {
                &[Code::OriginRefused]
            } else {
                HOST_CHECKS
            },
            &[Code::BadRequest],
            // This document is returned whatever the parameters are.
            if self.path == "/openapi.json" { none } else { &[Code::BadParameter] },
        ];
        let mut problems: BTreeMap<u16, Vec<String>> = BTreeMap::new();
        for code in all.into_iter().flatten() {
            let names = problems.entry(code.status().as_u16()).or_default();
            let name = format!("`{code}`");
            if !names.contains(&name) {
                names.push(name);
            }
        }
        if self.parameters.iter().any(|parameter| parameter.name == REDIRECT.name) {
            let status = StatusCode::TEMPORARY_REDIRECT.as_u16();
            problems.insert(status, vec![format!("`{}`", Code::NotLeader)]);
        }
        problems
    }
}

impl Kind {
    fn schema(self) -> RefOr<Schema> {
        let schema = match self {
            Kind::Text => ObjectBuilder::new().schema_type(Type::String),
            Kind::Short(most) => ObjectBuilder::new()
                .schema_type(Type::String)
                .min_length(Some(1))
                .max_length(Some(most)),
            Kind::Count(most) => {
                ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(1)).maximum(Some(most))
            }
            Kind::Number => ObjectBuilder::new()
                .schema_type(Type::Integer)
                .format(Some(SchemaFormat::KnownFormat(KnownFormat::Int64)))
                .minimum(Some(0)),
            Kind::Flag => ObjectBuilder::new().schema_type(Type::Boolean),
            Kind::OneOf(words) => {
                ObjectBuilder::new().schema_type(Type::String).enum_values(Some(words.to_vec()))
            }
        };
        RefOr::T(Schema::Object(schema.build()))
    }
}

impl Media {
    fn kind(self) -> &'static str {
        match self {
            Media::Bytes => "application/octet-stream",
            Media::Text => "text/plain",
            Media::Metrics => "application/openmetrics-text",
            Media::Events => "text/event-stream",
            Media::Json(_) | Media::OpenApi => "application/json",
        }
    }

    fn schema(self) -> RefOr<Schema> {
        match self {
            Media::Bytes => {
                let bytes = ObjectBuilder::new()
                    .schema_type(Type::String)
                    .format(Some(SchemaFormat::KnownFormat(KnownFormat::Binary)));
                RefOr::T(Schema::Object(bytes.build()))
            }
            Media::Text | Media::Metrics => Kind::Text.schema(),
            Media::Events => RefOr::Ref(Ref::from_schema_name("ChangeEvent")),
            Media::Json(name) => RefOr::Ref(Ref::from_schema_name(name)),
            Media::OpenApi => {
                let object = ObjectBuilder::new().schema_type(Type::Object);
                RefOr::T(Schema::Object(object.build()))
            }
        }
    }
}

/// `JANGADA_BLESS=1 cargo test --lib http::openapi` updates it.
#[test]
fn committed_document_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/openapi.json");
    if std::env::var_os("JANGADA_BLESS").is_some() {
        std::fs::write(path, document()).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(committed == document(), "docs/openapi.json is old: bless it (see this test)");
}

/// Otherwise a thousand clients that do not read it would take 100 MB.
#[tokio::test]
async fn document_is_passed_on_in_pieces() {
    let (mut body, mut whole) = (super::response().into_body(), Vec::new());
    while let Some(piece) = poll_fn(|context| Pin::new(&mut body).poll_next(context)).await {
        let piece = piece.unwrap();
        assert!(piece.len() <= super::PIECE_BYTES);
        whole.extend_from_slice(&piece);
    }
    assert!(whole == include_bytes!("../../../../docs/openapi.json"));
}

/// openapi-generator refuses a licence without an identifier. Clients from openapi-python-client
/// failed where a schema was named `File`, as their own type for bodies is, and when they parsed the
/// body of an error that `HEAD` does not have.
#[test]
fn client_generators_accept_the_document() {
    let document: serde_json::Value = serde_json::from_str(&document()).unwrap();
    assert!(document["info"]["license"]["identifier"].is_string());
    assert!(document["components"]["schemas"].get("File").is_none());
    let of_head = document["paths"][FILE]["head"]["responses"].as_object().unwrap();
    assert!(of_head.values().all(|answer| answer.get("content").is_none()));
    let operations = document["paths"].as_object().unwrap().values();
    let operations = operations.flat_map(|path| path.as_object().unwrap().values());
    let ids: BTreeSet<_> = operations.filter_map(|it| it["operationId"].as_str()).collect();
    assert_eq!(ids.len(), OPERATIONS.len());
}

#[test]
fn every_reference_resolves() {
    let document: serde_json::Value = serde_json::from_str(&document()).unwrap();
    let text = document.to_string();
    for (at, mark) in text.match_indices("\"$ref\":\"#") {
        let rest = &text[at + mark.len()..];
        let place = &rest[..rest.find('"').unwrap()];
        assert!(document.pointer(place).is_some(), "{place}");
    }
}
