//! This table lists the routes that every server has, whatever its state machine: those that
//! administer and monitor the cluster. The file server continues the table in its `api/routes.rs`.
//! To add a route, add one row and its handler.
//!
//! `Operation` documents the fields of a row. For example, `allows_scope` admits tokens that are
//! limited to certain files, and `is_monitoring` exempts a route from the limits on requests.
//! `summary`, `answers` and `codes` describe the route in the OpenAPI document.

pub(crate) mod cluster;
pub(crate) mod file_paths;
pub(crate) mod file_router;
mod machine;
pub(crate) mod operation;
mod pages;
pub(crate) mod parameters;

use super::access::roles::Role;
use super::problem::{Code, Problem};
use super::worker::Worker;
use cluster::{health, version};
use operation::{Call, Hosts, Media, Operation, Reply, Route, choose_by_method};
use pages::{home, openapi};
use parameters::{ANY, CONSISTENCY, QUESTION, REDIRECT, REPLACE_STATE};

type Handler = for<'a> fn(&'a Worker, Call<'a>) -> Reply<'a>;

/// The error codes of any route whose operation only the leader can carry out.
pub const LEADING: &[Code] =
    &[Code::Unavailable, Code::NotLeader, Code::NoLeader, Code::Refused, Code::OutcomeUnknown];

/// The routes that every server has.
#[rustfmt::skip]
pub static CLUSTER_ROUTES: &[Route<Handler>] = &[
    Route {
        operation: Operation {
            name: "cluster",
            method: "GET",
            path: "/v1/cluster",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Returns the status of this server and its view of the cluster",
            answers: &[("200", "The status", Some(Media::Json("Status")))],
            codes: &[Code::Unavailable],
            ..Operation::DEFAULT
        },
        handler: |worker, _| Box::pin(worker.status()),
    },
    Route {
        operation: Operation {
            name: "members",
            method: "POST",
            path: "/v1/cluster/members",
            role: Some(Role::Admin),
            summary: "Changes the cluster's membership",
            parameters: &[REDIRECT],
            body: Some(Media::Json("ChangeMembers")),
            answers: &[("202", "The operation has begun", None)],
            codes: LEADING,
            ..Operation::DEFAULT
        },
        handler: |worker, call| Box::pin(worker.members(call.request, call.payload)),
    },
    Route {
        operation: Operation {
            name: "transfer",
            method: "POST",
            path: "/v1/cluster/transfer",
            role: Some(Role::Admin),
            summary: "Starts a leadership transfer",
            parameters: &[REDIRECT],
            body: Some(Media::Json("HandOver")),
            is_body_optional: true,
            answers: &[("202", "The operation has begun", None)],
            codes: LEADING,
            ..Operation::DEFAULT
        },
        handler: |worker, call| Box::pin(worker.transfer(call.request, call.payload)),
    },
    Route {
        operation: Operation {
            name: "snapshot",
            method: "POST",
            path: "/v1/cluster/snapshot",
            role: Some(Role::Admin),
            summary: "Makes this server take a snapshot",
            answers: &[("202", "The operation has begun", None)],
            ..Operation::DEFAULT
        },
        handler: |worker, _| Box::pin(worker.snapshot()),
    },
    Route {
        operation: Operation {
            name: "archive",
            method: "POST",
            path: "/v1/cluster/archive",
            role: Some(Role::Admin),
            summary: "Asks the leader to create a restore point, and waits up to two seconds for \
                      it",
            body: Some(Media::Json("PointRequest")),
            is_body_optional: true,
            answers: &[("200", "The progress so far", Some(Media::Json("PointProgress")))],
            codes: LEADING,
            ..Operation::DEFAULT
        },
        handler: |worker, call| Box::pin(worker.archive(call.request, call.payload)),
    },
    Route {
        operation: Operation {
            name: "level",
            method: "GET",
            path: "/v1/cluster/level",
            role: Some(Role::Read),
            allows_scope: true,
            summary: "Returns the feature level of the cluster, and the level that each member \
                      supports",
            answers: &[("200", "The level", Some(Media::Json("ClusterLevel")))],
            codes: &[Code::Unavailable],
            ..Operation::DEFAULT
        },
        handler: |worker, _| Box::pin(worker.level()),
    },
    Route {
        operation: Operation {
            name: "checkup", method: "GET", path: "/v1/cluster/checkup", role: Some(Role::Read),
            summary: "Returns this server's health report, which `jangada doctor` uses",
            answers: &[("200", "The health report", Some(Media::Json("Checkup")))],
            codes: &[Code::Unavailable],
            ..Operation::DEFAULT
        },
        handler: |worker, _| Box::pin(worker.checkup()),
    },
    Route {
        operation: Operation {
            name: "dismiss", method: "POST", path: "/v1/cluster/dismiss", role: Some(Role::Admin),
            summary: "Removes an incident from this server's health report",
            body: Some(Media::Json("Dismissal")),
            answers: &[("204", "The server no longer has an incident with this name", None)],
            codes: &[Code::Refused],
            ..Operation::DEFAULT
        },
        handler: |worker, call| Box::pin(worker.dismiss(call.request, call.payload)),
    },
    Route {
        operation: Operation {
            name: "machine",
            method: "GET",
            path: "/v1/machine",
            role: Some(Role::Read),
            summary: "Returns the active version of a custom state machine, and the versions that \
                      the members support",
            answers: &[("200", "The versions", Some(Media::Json("MachineVersions")))],
            codes: &[Code::Refused, Code::Unavailable],
            ..Operation::DEFAULT
        },
        handler: |worker, _| Box::pin(worker.machine_versions()),
    },
    Route {
        operation: Operation {
            name: "upgrade_machine",
            method: "POST",
            path: "/v1/machine/upgrade",
            role: Some(Role::Admin),
            summary: "Raises the version of a custom state machine permanently, if every member \
                      supports the new version",
            body: Some(Media::Json("NewVersion")),
            answers: &[("204", "The version is active", None)],
            codes: &[Code::Refused, Code::OutcomeUnknown],
            ..Operation::DEFAULT
        },
        handler: |worker, call| Box::pin(worker.raise_machine(call.request, call.payload)),
    },
    Route {
        operation: Operation {
            name: "backup_machine",
            method: "GET",
            path: "/v1/machine/backup",
            role: Some(Role::Read),
            summary: "Returns a backup of a custom state machine",
            parameters: &[CONSISTENCY],
            answers: &[("200", "The backup", Some(Media::Bytes))],
            codes: &[Code::Refused, Code::Unavailable],
            ..Operation::DEFAULT
        },
        handler: |worker, call| Box::pin(worker.backup_machine(call.request)),
    },
    Route {
        operation: Operation {
            name: "restore_machine",
            method: "POST",
            path: "/v1/machine/restore",
            role: Some(Role::Admin),
            summary: "Restores a custom state machine from a backup, atomically at one log index",
            parameters: &[REPLACE_STATE],
            body: Some(Media::Bytes),
            answers: &[("200", "The backup was restored", Some(Media::Json("Restored")))],
            codes: &[Code::Refused, Code::OutcomeUnknown],
            ..Operation::DEFAULT
        },
        handler: |worker, call| Box::pin(worker.restore_machine(call.request, call.payload)),
    },
    Route {
        operation: Operation {
            name: "why",
            method: "GET",
            path: "/v1/cluster/why",
            role: Some(Role::Read),
            summary: "Answers a `why` question about the cluster",
            parameters: &[QUESTION.required()],
            answers: &[("200", "The explanation", Some(Media::Text))],
            codes: &[Code::Refused, Code::Unavailable],
            ..Operation::DEFAULT
        },
        handler: |worker, call| Box::pin(worker.why(call.request)),
    },
    Route {
        operation: Operation {
            name: "chaos",
            method: "POST",
            path: "/v1/chaos",
            role: Some(Role::Chaos),
            summary: "Injects a fault, if the server was started with `chaos`. The body is a \
                      console command, as text",
            body: Some(Media::Text),
            answers: &[("202", "The fault was injected", None)],
            codes: &[Code::Refused, Code::OutcomeUnknown],
            ..Operation::DEFAULT
        },
        handler: |worker, call| Box::pin(worker.chaos(call.request, call.payload)),
    },
    Route {
        operation: Operation {
            name: "livez",
            method: "GET",
            path: "/livez",
            role: None,
            is_monitoring: true,
            hosts: Hosts::Any,
            summary: "Liveness check: reports whether the process is healthy",
            answers: &[("200", "The process is healthy", Some(Media::Json("Health")))],
            codes: &[Code::NotReady],
            ..Operation::DEFAULT
        },
        handler: |worker, _| Box::pin(async { health(worker.shared.admin.live()) }),
    },
    Route {
        operation: Operation {
            name: "readyz",
            method: "GET",
            path: "/readyz",
            role: None,
            is_monitoring: true,
            hosts: Hosts::Any,
            summary: "Readiness check: reports whether the server is ready for clients",
            answers: &[("200", "The server is ready", Some(Media::Json("Health")))],
            codes: &[Code::NotReady],
            ..Operation::DEFAULT
        },
        handler: |worker, _| Box::pin(async { health(worker.shared.admin.ready()) }),
    },
    Route {
        operation: Operation {
            name: "metrics",
            method: "GET",
            path: "/metrics",
            role: Some(Role::Metrics),
            is_monitoring: true,
            hosts: Hosts::AnyWithToken,
            summary: "Returns the metrics, as OpenMetrics or in the text format of Prometheus",
            answers: &[("200", "The metrics", Some(Media::Metrics))],
            ..Operation::DEFAULT
        },
        handler: |worker, call| Box::pin(worker.metrics(call.request)),
    },
    Route {
        operation: Operation {
            name: "version",
            method: "GET",
            path: "/version",
            role: None,
            is_monitoring: true,
            summary: "Returns the server's version",
            answers: &[("200", "The version", Some(Media::Json("Version")))],
            ..Operation::DEFAULT
        },
        handler: |_, _| Box::pin(version()),
    },
    Route {
        operation: Operation {
            name: "openapi",
            method: "GET",
            path: "/openapi.json",
            role: None,
            summary: "Returns the OpenAPI document",
            parameters: &[ANY],
            answers: &[("200", "The document", Some(Media::OpenApi))],
            ..Operation::DEFAULT
        },
        handler: |_, _| Box::pin(async { Ok(openapi()) }),
    },
    Route {
        operation: Operation {
            name: "home",
            method: "GET",
            path: "/",
            role: None,
            summary: "Returns an HTML page that describes this server",
            parameters: &[ANY],
            ..Operation::DEFAULT
        },
        handler: |_, _| Box::pin(async { Ok(home()) }),
    },
];

/// Finds the route of a request in [`CLUSTER_ROUTES`].
///
/// # Errors
/// If no route has this path, or the path does not accept this method.
pub fn find_cluster_route(method: &str, path: &str) -> Result<&'static Route<Handler>, Problem> {
    let routes: Vec<_> =
        CLUSTER_ROUTES.iter().filter(|route| route.operation.path == path).collect();
    if routes.is_empty() {
        let detail = "there is nothing at this path; /openapi.json lists the paths";
        return Err(Problem::new(Code::NoSuchRoute, detail));
    }
    choose_by_method(&routes, method).map_err(|allowed| Problem::method_not_allowed(&allowed))
}
