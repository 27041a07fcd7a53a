//! Generates the OpenAPI document from the table of operations and the types of the API.

use std::collections::BTreeMap;

use actix_web::http::{Method, StatusCode};
use jangada_client::api::attributes::AttributeFields;
use jangada_client::api::{
    AccessKey, AccessKeys, Appended, ChangeEvent, ChangeMembers, ClusterLevel, Deleted, File,
    FilePart, Holder, KeyRequest, MachineVersions, Names, NewLevel, NewLimits, NewVersion, Page,
    Parts, Renamed, Restored, Status, StoreLimits, UploadPage,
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
use uuid::Uuid;

use super::operations::{FILE, FILES, Media, OPERATIONS, Operation};
use super::parameters::{
    FENCED, IF_LOCK, IF_MODIFIED, IF_UNMODIFIED, Kind, PREFER, REDIRECT, RESPONSE_HEADERS, VERBATIM,
};
use crate::http::cluster::{HandOver, Health, Version};
use crate::http::files::NewName;
use crate::http::problem::{Code, Details};
use crate::http::route::Route;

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

pub(super) fn document() -> String {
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
    add::<ChangeEvent>(&mut schemas);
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
fn file_with_attributes() -> RefOr<Schema> {
    let mut schema = File::schema();
    if let RefOr::T(Schema::Object(file)) = &mut schema {
        let ttl = ObjectBuilder::new().schema_type(Type::Integer);
        let ttl = ttl.description(Some("Its time to live in milliseconds, if it has one."));
        file.properties.insert("ttl_ms".to_owned(), ttl.into());
        let parts = ObjectBuilder::new().schema_type(Type::Integer);
        let parts = parts.description(Some("The number of parts that it was joined from, if any."));
        file.properties.insert("parts".to_owned(), parts.into());
        let layout = ArrayBuilder::new().items(FilePart::schema());
        let layout = layout.description(Some("Those parts, for `stat` with `layout=true`."));
        file.properties.insert("layout".to_owned(), layout.into());
        if let RefOr::T(Schema::Object(attributes)) = AttributeFields::schema() {
            file.properties.extend(attributes.properties);
        }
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
    let fenced =
        (route.takes_lock() && !operation.path.starts_with("/v1/lock")).then_some(&&FENCED);
    let unmodified = route.has_versions().then_some(&&IF_UNMODIFIED);
    let modified = (route.has_versions() && method(operation).is_safe()).then_some(&&IF_MODIFIED);
    let implied =
        [of_one_file, of_all_files, lock, fenced, unmodified, modified].into_iter().flatten();
    for parameter in operation.parameters.iter().chain(implied) {
        let required = matches!(parameter.location, ParameterIn::Path)
            || matches!((parameter.name, &route), ("q" | "part", _) | ("from", Route::Copy(_)))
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
        let path = self.path.replace("{name}", "name").replace("{id}", &Uuid::nil().to_string());
        let route = Route::parse(&method(self), &path, "");
        route.expect("invariant: every operation has a route")
    }

    fn is_about_files(&self) -> bool {
        [
            "/v1/files",
            "/v1/lock",
            "/v1/copy",
            "/v1/attributes",
            "/v1/delete",
            "/v1/upload",
            "/v1/cluster/limits",
        ]
        .iter()
        .any(|front| self.path.starts_with(front))
    }

    /// Adds the headers that the response with this status has, besides those of all responses.
    fn with_headers(&self, answer: ResponseBuilder, status: &str) -> ResponseBuilder {
        let of_version =
            self.route().has_versions() && matches!(status, "200" | "201" | "206" | "304");
        let has = |name: &str| match name {
            "ETag" | "X-Jangada-Revision" => of_version,
            "X-Jangada-Index" => of_version || (status == "204" && self.path.starts_with(FILE)),
            "X-Jangada-Hash" => of_version && method(self).is_safe() && status != "304",
            "X-Jangada-Body-Hash" => {
                matches!(self.route(), Route::Get(_))
                    && method(self) == Method::GET
                    && status.starts_with('2')
            }
            "Last-Modified" | "X-Jangada-Modified" | "X-Jangada-Mode" | "X-Jangada-Parts" => {
                matches!(self.route(), Route::Get(_)) && status.starts_with('2')
            }
            "Content-Range" => matches!(status, "206" | "416"),
            "Location" => {
                status == "307"
                    || (status == "201" && (of_version || matches!(self.route(), Route::Begin(_))))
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
            if route.suits_any_machine() { none } else { &[Code::OtherMachine] },
            if self.path.contains("{name}") { NAMES } else { none },
            if named && !matches!(self.method, HttpMethod::Put) { EXISTING } else { none },
            if changes && of_file { CHANGES } else { none },
            if route.takes_lock() { FENCES } else { none },
            if self.body.is_some() { BODIES } else { none },
            if of_file && matches!(self.body, Some(Media::Bytes)) { UPLOADS } else { none },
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
