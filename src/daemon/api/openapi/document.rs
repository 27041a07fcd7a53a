//! Converts the rows of the route table into an OpenAPI document. It adds the errors and the
//! response headers that follow from the role, the parameters and the body of each route.

use std::collections::BTreeMap;

use actix_web::http::StatusCode;
use jangada_client::internal::api::attributes::AttributeFields;
use jangada_client::internal::api::{
    AccessKey, AccessKeys, Appended, Author, BucketPage, ChangeEvent, ChangeMembers, Checkup,
    ClusterLevel, Credentials, Deleted, Dismissal, File, FilePart, Holder, HolderPage, KeyRequest,
    Link, LinkRequest, MachineVersions, Names, NewLevel, NewLimits, NewTags, NewToken, NewVersion,
    Overview, Page, Parts, Plan, PlanRequest, PointProgress, PointRequest, ProcedureList,
    ProcedureUpdate, Renamed, Restored, Revocations, Status, StoreLimits, TokenList, UploadPage,
};
use jangada_files::{BucketChange, FolderSize};
use jangada_host::internal::{
    CLUSTER_ROUTES, Code, Details, HandOver, Health, Hosts, IF_LOCK, IF_MATCH, Kind, Location,
    Media, Operation, Parameter, REDIRECT, REFUSED_FILE_ROUTES, Version, in_header,
};
use jangada_raft::ServerId;
use utoipa::openapi::path::{OperationBuilder, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::schema::{KnownFormat, SchemaFormat, Type};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    ArrayBuilder, ComponentsBuilder, ContentBuilder, HeaderBuilder, HttpMethod, InfoBuilder,
    LicenseBuilder, ObjectBuilder, OpenApi, OpenApiBuilder, Paths, Ref, RefOr, Required,
    ResponseBuilder, Schema,
};
use utoipa::{PartialSchema, ToSchema};

use crate::api::handlers::writes::NewName;
use crate::api::parameters::PREFER;
use crate::api::routes::{FILE_ROUTES, UNREACHABLE};

/// Errors of operations that have the name of a file in their path.
const NAMES: &[Code] = &[Code::BadName];
/// Errors of operations on a file that has to exist.
const EXISTING: &[Code] = &[Code::NoSuchFile];
/// Errors of operations that change the file store.
const CHANGES: &[Code] =
    &[Code::KeyReused, Code::KeyForgotten, Code::OutcomeUnknown, Code::StoreFull];
/// Errors of operations that take `If-Lock`.
const FENCES: &[Code] = &[Code::LockLost, Code::NeedsUpgrade];
/// Errors of operations that have a request body.
const BODIES: &[Code] = &[
    Code::TooLarge,
    Code::TooSlow,
    Code::Incomplete,
    Code::BadBody,
    Code::BadHeader,
    Code::FormRefused,
];
/// Errors of operations that upload the content of a file.
const UPLOADS: &[Code] = &[Code::LengthRequired, Code::UploadLost];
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
/// Errors of the checks of `Host` and `Origin`, which come before all other checks.
const HOST_CHECKS: &[Code] = &[Code::HostRefused, Code::OriginRefused];

/// The path template of a file. The paths of its actions, such as `/stat`, begin with it.
pub(super) const FILE: &str = "/v1/files/{name}";

/// Returns all operations but the home page, which is for people.
pub(super) fn documented() -> impl Iterator<Item = &'static Operation> {
    let file_operations = FILE_ROUTES.iter().map(|route| &route.operation);
    let cluster_operations = CLUSTER_ROUTES.iter().map(|route| &route.operation);
    file_operations.chain(cluster_operations).filter(|operation| operation.path != "/")
}

/// Returns the whole OpenAPI document as JSON.
pub(super) fn document() -> String {
    let mut paths = Paths::new();
    for operation in documented() {
        let method = vec![match operation.method {
            "PUT" => HttpMethod::Put,
            "POST" => HttpMethod::Post,
            "DELETE" => HttpMethod::Delete,
            "HEAD" => HttpMethod::Head,
            _ => HttpMethod::Get,
        }];
        paths.add_path_operation(operation.path, method, to_openapi(operation));
    }

    // The components are the schemas, the security scheme and the response headers.
    let token = HttpBuilder::new()
        .scheme(HttpAuthScheme::Bearer)
        .description(Some("A token with the role that the operation requires."))
        .build();
    let mut components = ComponentsBuilder::new()
        .schemas_from_iter(named_schemas())
        .security_scheme("token", SecurityScheme::Http(token));
    for header in RESPONSE_HEADERS {
        let built = HeaderBuilder::new()
            .schema(Some(value_schema(header.kind)))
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

/// Returns the schemas that the operations refer to by name.
fn named_schemas() -> Vec<(String, RefOr<Schema>)> {
    let mut schemas = Vec::new();
    schemas.push((File::name().into_owned(), file_with_attributes()));
    add::<Names>(&mut schemas);
    add::<Deleted>(&mut schemas);
    add::<UploadPage>(&mut schemas);
    add::<Parts>(&mut schemas);
    add::<StoreLimits>(&mut schemas);
    add::<NewLimits>(&mut schemas);
    add::<Holder>(&mut schemas);
    add::<Appended>(&mut schemas);
    add::<NewName>(&mut schemas);
    add::<Renamed>(&mut schemas);
    schemas.push((Page::name().into_owned(), Page::schema()));
    schemas.push((ChangeEvent::name().into_owned(), with_author(ChangeEvent::schema())));
    add::<Status>(&mut schemas);
    schemas.push((ChangeMembers::name().into_owned(), change_of_members()));
    ChangeMembers::schemas(&mut schemas);
    add::<HandOver>(&mut schemas);
    add::<ClusterLevel>(&mut schemas);
    add::<NewLevel>(&mut schemas);
    add::<MachineVersions>(&mut schemas);
    add::<NewVersion>(&mut schemas);
    add::<Restored>(&mut schemas);
    add::<KeyRequest>(&mut schemas);
    add::<AccessKey>(&mut schemas);
    add::<AccessKeys>(&mut schemas);
    add::<BucketPage>(&mut schemas);
    add::<BucketChange>(&mut schemas);
    add::<NewTags>(&mut schemas);
    add::<FolderSize>(&mut schemas);
    add::<HolderPage>(&mut schemas);
    add::<Overview>(&mut schemas);
    add::<Author>(&mut schemas);
    add::<Checkup>(&mut schemas);
    add::<PointProgress>(&mut schemas);
    add::<PointRequest>(&mut schemas);
    add::<Credentials>(&mut schemas);
    add::<Revocations>(&mut schemas);
    add::<ProcedureList>(&mut schemas);
    add::<ProcedureUpdate>(&mut schemas);
    add::<PlanRequest>(&mut schemas);
    add::<Plan>(&mut schemas);
    add::<Dismissal>(&mut schemas);
    add::<NewToken>(&mut schemas);
    add::<TokenList>(&mut schemas);
    add::<LinkRequest>(&mut schemas);
    add::<Link>(&mut schemas);
    add::<Health>(&mut schemas);
    add::<Version>(&mut schemas);
    add::<Details>(&mut schemas);
    schemas
}

/// Adds the property `author` to the schema of an object.
fn with_author(mut schema: RefOr<Schema>) -> RefOr<Schema> {
    if let RefOr::T(Schema::Object(object)) = &mut schema {
        object.properties.insert("author".to_owned(), Ref::from_schema_name("Author").into());
    }
    schema
}

/// Returns the schema of a file's metadata: the fields of `File`, and the optional fields that a
/// `stat` response adds to them.
fn file_with_attributes() -> RefOr<Schema> {
    let mut schema = with_author(File::schema());
    if let RefOr::T(Schema::Object(file)) = &mut schema {
        let ttl = ObjectBuilder::new().schema_type(Type::Integer);
        let ttl = ttl.description(Some("The file's TTL in milliseconds, if it has one."));
        file.properties.insert("ttl_ms".to_owned(), ttl.into());

        let parts = ObjectBuilder::new().schema_type(Type::Integer);
        let parts = parts
            .description(Some("The number of parts, if the file came from a multipart upload."));
        file.properties.insert("parts".to_owned(), parts.into());

        let layout = ArrayBuilder::new().items(FilePart::schema());
        let layout = layout
            .description(Some("The parts of the file, returned by `stat` with `layout=true`."));
        file.properties.insert("layout".to_owned(), layout.into());

        if let RefOr::T(Schema::Object(attributes)) = AttributeFields::schema() {
            file.properties.extend(attributes.properties);
        }
    }
    schema
}

/// Returns the schema of a membership change, with the constraints that the server checks but the
/// Rust type cannot express.
fn change_of_members() -> RefOr<Schema> {
    let mut schema = ChangeMembers::schema();
    if let RefOr::T(Schema::Object(change)) = &mut schema
        && let Some(RefOr::T(Schema::Array(voters))) = change.properties.get_mut("voters")
    {
        change.min_properties = Some(1);
        voters.unique_items = true;
        voters.items = value_schema(Kind::Count(ServerId::MAX_NUMBER as usize)).into();
    }
    schema
}

/// Adds the schema of a type, and the schemas of the types that it refers to.
fn add<T: ToSchema>(schemas: &mut Vec<(String, RefOr<Schema>)>) {
    schemas.push((T::name().into_owned(), T::schema()));
    T::schemas(schemas);
}

/// Converts an operation to its form in the document.
fn to_openapi(operation: &Operation) -> OperationBuilder {
    // `GET` and `HEAD` of a file share a name in the route table, but operation IDs must be unique.
    let is_head = operation.method == "HEAD";
    let id = if is_head { "head" } else { operation.name };
    let mut built = OperationBuilder::new().summary(Some(operation.summary)).operation_id(Some(id));

    if let Some(role) = operation.role {
        let scope = if operation.allows_scope { "" } else { ", and a token without a scope" };
        built = built
            .description(Some(format!("Requires the role `{role}`{scope}.")))
            .security(SecurityRequirement::new::<_, [&str; 0], _>("token", []));
    }

    built = with_parameters(operation, built);

    if let Some(media) = operation.body {
        let content = ContentBuilder::new().schema(Some(body_schema(media))).build();
        let required = if operation.is_body_optional { Required::False } else { Required::True };
        let body = RequestBodyBuilder::new()
            .content(media_type(media), content)
            .required(Some(required))
            .build();
        built = built.request_body(Some(body));
    }

    with_responses(operation, built, is_head)
}

/// Adds the parameters of an operation, except those that are marked as `unlisted`.
fn with_parameters(operation: &Operation, mut built: OperationBuilder) -> OperationBuilder {
    for parameter in operation.parameters.iter().filter(|parameter| parameter.is_listed) {
        let location = match parameter.location {
            Location::Path => ParameterIn::Path,
            Location::Query => ParameterIn::Query,
            Location::Header => ParameterIn::Header,
        };
        let required = if parameter.is_required { Required::True } else { Required::False };
        let parameter = ParameterBuilder::new()
            .name(parameter.name)
            .parameter_in(location)
            .required(required)
            .description(Some(parameter.description))
            .schema(Some(value_schema(parameter.kind)));
        built = built.parameter(parameter);
    }
    built
}

/// Adds all responses of an operation, including its errors. Those have no body if `is_head`.
fn with_responses(
    operation: &Operation,
    mut built: OperationBuilder,
    is_head: bool,
) -> OperationBuilder {
    // Add the responses that the route table lists.
    for (status, description, media) in operation.answers {
        let mut answer = ResponseBuilder::new().description(*description);
        if let Some(media) = *media {
            let content = ContentBuilder::new().schema(Some(body_schema(media))).build();
            // Metrics are listed with two media types: plain text and OpenMetrics.
            if matches!(media, Media::Metrics) {
                answer = answer.content(media_type(Media::Text), content.clone());
            }
            answer = answer.content(media_type(media), content);
        }
        built = built.response(*status, with_headers(operation, answer, status));
    }

    // A read that has no ETags can still respond with 304, which the route table does not list.
    if only_reads(operation) && !operation.takes(&IF_MATCH) && !operation.is_monitoring {
        let answer = ResponseBuilder::new().description("Only with `If-None-Match: *`");
        built = built.response("304", answer);
    }

    // Add one response for each error status, with its codes as the description.
    for (status, codes) in problems(operation) {
        let mut answer = ResponseBuilder::new().description(codes.join(", "));
        if !is_head {
            let problem = body_schema(Media::Json("Problem"));
            let content = ContentBuilder::new().schema(Some(problem)).build();
            answer = answer.content("application/problem+json", content);
        }
        let status = status.to_string();
        let answer = with_headers(operation, answer, &status);
        built = built.response(status, answer);
    }
    built
}

fn only_reads(operation: &Operation) -> bool {
    matches!(operation.method, "GET" | "HEAD")
}

/// Adds to `answer` the entries of `RESPONSE_HEADERS` that the operation sends with this status.
fn with_headers(operation: &Operation, answer: ResponseBuilder, status: &str) -> ResponseBuilder {
    // An operation that takes `If-Match` is about one file, and reports its version on success.
    let describes_version =
        operation.takes(&IF_MATCH) && matches!(status, "200" | "201" | "206" | "304");
    let is_sent = |name: &str| match name {
        "ETag" | "X-Jangada-Revision" => describes_version,
        "X-Jangada-Index" => {
            describes_version
                || (status == "200" && operation.name == "list")
                || (status == "204" && operation.path.starts_with(FILE))
        }
        "X-Jangada-Hash" => describes_version && only_reads(operation) && status != "304",
        "X-Jangada-Body-Hash" => {
            operation.name == "get" && operation.method == "GET" && status.starts_with('2')
        }
        "Last-Modified" | "X-Jangada-Modified" | "X-Jangada-Mode" | "X-Jangada-Parts" => {
            operation.name == "get" && status.starts_with('2')
        }
        "Content-Range" => matches!(status, "206" | "416"),
        "Location" => {
            status == "307"
                || (status == "201" && (describes_version || operation.name == "begin_upload"))
                || (status == "200" && operation.path.ends_with("rename"))
        }
        // The remaining header is `Retry-After`.
        _ => matches!(status, "429" | "503" | "504"),
    };
    let names = RESPONSE_HEADERS.iter().map(|header| header.name).filter(|name| is_sent(name));
    names.fold(answer, |answer, name| {
        answer.header_ref(name, Ref::new(format!("#/components/headers/{name}")))
    })
}

/// Returns the error codes that an operation can respond with, grouped by HTTP status.
fn problems(operation: &Operation) -> BTreeMap<u16, Vec<String>> {
    // A server with a custom state machine refuses the routes that need the file store.
    let needs_files = REFUSED_FILE_ROUTES.find(operation.method, operation.path, "").is_some();
    // An operation that takes `Prefer: wait` sends a command or a query to the store.
    let uses_store = operation.takes(&PREFER);
    let is_change = !only_reads(operation);
    let has_file_path = operation.path.starts_with(FILE);
    let none: &[Code] = &[];

    // Each property of the operation contributes a group of error codes.
    let groups = [
        operation.codes,
        if uses_store { UNREACHABLE } else { none },
        if needs_files { &[Code::OtherMachine] } else { none },
        if operation.path.contains("{name}") { NAMES } else { none },
        if has_file_path && operation.method != "PUT" { EXISTING } else { none },
        if is_change && uses_store { CHANGES } else { none },
        if operation.takes(&IF_LOCK) { FENCES } else { none },
        if operation.body.is_some() { BODIES } else { none },
        if uses_store && matches!(operation.body, Some(Media::Bytes)) { UPLOADS } else { none },
        if operation.role.is_some() { AUTHORIZATION } else { none },
        if operation.is_monitoring { none } else { ALWAYS },
        if operation.hosts == Hosts::Any { &[Code::OriginRefused] } else { HOST_CHECKS },
        &[Code::BadRequest],
        // The route that serves the OpenAPI document ignores its parameters.
        if operation.path == "/openapi.json" { none } else { &[Code::BadParameter] },
    ];

    let mut problems: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for code in groups.into_iter().flatten() {
        let names = problems.entry(code.status().as_u16()).or_default();
        let name = format!("`{code}`");
        if !names.contains(&name) {
            names.push(name);
        }
    }

    if operation.takes(&REDIRECT) {
        let status = StatusCode::TEMPORARY_REDIRECT.as_u16();
        problems.insert(status, vec![format!("`{}`", Code::NotLeader)]);
    }
    problems
}

/// Returns the schema for the value of a parameter or a header.
fn value_schema(kind: Kind) -> RefOr<Schema> {
    let schema = match kind {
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

fn media_type(media: Media) -> &'static str {
    match media {
        Media::Bytes => "application/octet-stream",
        Media::Text => "text/plain",
        Media::Metrics => "application/openmetrics-text",
        Media::Events => "text/event-stream",
        Media::Json(_) | Media::OpenApi => "application/json",
    }
}

fn body_schema(media: Media) -> RefOr<Schema> {
    match media {
        Media::Bytes => {
            let bytes = ObjectBuilder::new()
                .schema_type(Type::String)
                .format(Some(SchemaFormat::KnownFormat(KnownFormat::Binary)));
            RefOr::T(Schema::Object(bytes.build()))
        }
        Media::Text | Media::Metrics => value_schema(Kind::Text),
        Media::Events => RefOr::Ref(Ref::from_schema_name("ChangeEvent")),
        Media::Json(name) => RefOr::Ref(Ref::from_schema_name(name)),
        Media::OpenApi => {
            let object = ObjectBuilder::new().schema_type(Type::Object);
            RefOr::T(Schema::Object(object.build()))
        }
    }
}

/// The headers that only some responses have.
const RESPONSE_HEADERS: &[Parameter] = &[
    in_header("ETag", "The version of the file, as `\"UUID.REVISION\"`.", Kind::Text),
    in_header("X-Jangada-Revision", "The revision of the file.", Kind::Number),
    in_header("X-Jangada-Index", "The log index that the response reflects.", Kind::Number),
    in_header(
        "X-Jangada-Hash",
        "The BLAKE3 hash of the whole file, in hexadecimal. Missing for older versions, and for \
         some files from multipart uploads.",
        Kind::Text,
    ),
    in_header(
        "X-Jangada-Body-Hash",
        "The BLAKE3 hash of the body, in hexadecimal. Only with `Prefer: hash`.",
        Kind::Text,
    ),
    in_header("Last-Modified", "The modification time of the file, if it has one.", Kind::Text),
    in_header(
        "X-Jangada-Modified",
        "The modification time at full precision (RFC 3339).",
        Kind::Text,
    ),
    in_header("X-Jangada-Mode", "The Unix permissions of the file, in octal.", Kind::Text),
    in_header(
        "X-Jangada-Parts",
        "The number of parts that the file was uploaded in; 0 if it has neither parts nor a hash.",
        Kind::Number,
    ),
    in_header(
        "Content-Range",
        "The byte range in this response, and the total size of the file.",
        Kind::Text,
    ),
    in_header(
        "Location",
        "The path of the file; with 307, the URL of the same request at the leader.",
        Kind::Text,
    ),
    in_header("Retry-After", "The number of seconds to wait before retrying.", Kind::Number),
];
