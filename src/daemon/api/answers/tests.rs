//! Repeats every kind of write under one idempotency key, with every kind of obstacle arising or
//! vanishing between the attempts. Both attempts must get the same answer.

use std::cell::Cell;

use actix_web::body::to_bytes;
use actix_web::http::Method;
use actix_web::test::TestRequest;
use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_engine::{
    Client, ClientError, ClockKind, Order, Sandbox, SandboxOptions, Servers, run,
};
use jangada_files::{Attributes, CHUNK_BYTES, FeatureLevel, FileStore, Selection};
use jangada_host::Limits;
use jangada_storage::{DiskFault, DiskKind};
use serde_json::{Value, json};

use crate::api::testing;

/// The request line, and the body. `UPLOAD` is the path of an upload with one part, `LARGE` is
/// uploaded in chunks, and `STREAM` is such a body whose length is not announced.
const WRITES: [(&str, &str); 21] = [
    ("PUT /v1/files/new?replace=false", "small"),
    ("PUT /v1/files/new?replace=false", "LARGE"),
    ("PUT /v1/files/new?replace=false", "STREAM"),
    ("PUT /v1/files/new?replace=false&type=text/csv", "small"),
    ("PUT /v1/files/new?fenced=true", "LARGE"),
    ("POST /v1/files/file/append", "small"),
    ("POST /v1/files/file/append", "LARGE"),
    ("POST /v1/files/file/append?by=any", "STREAM"),
    ("POST /v1/files/file/rename", r#"{"to": "new"}"#),
    ("DELETE /v1/files/file?fenced=true", ""),
    ("POST /v1/copy/new?from=file&replace=false", ""),
    ("PUT /v1/attributes/file?type=text/csv", ""),
    ("POST /v1/delete", r#"{"names": ["file"]}"#),
    ("POST /v1/uploads/new?size=1000000", ""),
    ("PUT UPLOAD?part=2", "small"),
    ("PUT UPLOAD?part=2", "LARGE"),
    ("POST UPLOAD", "PARTS"),
    ("DELETE UPLOAD", ""),
    ("POST /v1/cluster/limits", r#"{"files": 77}"#),
    ("POST /v1/lock/release", ""),
    ("PUT /v1/locks/free?ttl=1h", "me"),
];

const OBSTACLES: [&str; 10] = [
    "file limit",
    "store limit",
    "count limit",
    "file renamed",
    "upload aborted",
    "lock released",
    "full disks",
    "lower http-body",
    "server behind",
    "nothing",
];

/// A cluster with a file, a lock, and an upload that has one part.
struct World {
    sandbox: Sandbox,
    other: Client,
    /// The setting `http-body` and the feature level of the server that is asked next.
    body_limit: Cell<u64>,
    level: Cell<FeatureLevel>,
    token: String,
    upload: String,
    parts: String,
}

fn with_world(level: FeatureLevel, test: impl AsyncFnOnce(&World)) {
    let main = async {
        let options =
            SandboxOptions { servers: 1, disks: DiskKind::Simulated, ..Default::default() };
        let store = move || FileStore::default().with_level(level);
        let sandbox = Sandbox::start(options.with_state_machine(store)).unwrap();
        let other = sandbox.client();
        let body_limit = Limits::default().body.into();
        let (token, upload, parts) = Default::default();
        let mut world =
            World { sandbox, other, body_limit, level: level.into(), token, upload, parts };
        world.other.load_bytes("file", "content").await.unwrap();
        let (_, lock) = world.send("PUT /v1/locks/lock?ttl=1h", "", None).await;
        world.token = lock["token"].as_str().unwrap().into();
        if level >= FeatureLevel::ATTRIBUTES {
            let upload = world.other.begin_multipart("parts", Attributes::default()).await.unwrap();
            world.upload = format!("/v1/upload/{}/parts", upload.id);
            let (_, part) = world.send("PUT UPLOAD?part=1", "part", None).await;
            world.parts = json!({ "parts": [part] }).to_string();
        }
        test(&world).await;
    };
    run(ClockKind::Virtual, main).unwrap();
}

impl World {
    /// Sends a request to a new server. Returns the status, and the body without its index.
    async fn send(&self, line: &str, body: &str, key: Option<&str>) -> (u16, Value) {
        let (method, target) = line.split_once(' ').unwrap();
        let request = TestRequest::with_uri(&target.replace("UPLOAD", &self.upload));
        let mut request = request.method(Method::from_bytes(method.as_bytes()).unwrap());
        let content = match body {
            "LARGE" | "STREAM" => Bytes::from(vec![7; CHUNK_BYTES + 1]),
            "PARTS" => self.parts.clone().into(),
            _ => body.to_owned().into(),
        };
        request = request.insert_header(match body {
            "STREAM" => ("transfer-encoding", "chunked".to_owned()),
            _ => ("content-length", content.len().to_string()),
        });
        if target.contains("fenced") || target.ends_with("release") {
            request = request.insert_header(("if-lock", &*self.token));
        }
        if let Some(key) = key {
            request = request.insert_header(("idempotency-key", key));
        }
        let limits = Limits { body: self.body_limit.get(), ..Limits::default() };
        let api = testing::api_at(self.sandbox.client(), limits, self.level.get());
        let response = api.answer(request.to_http_request(), content.into()).await;
        let status = response.status();
        let body = to_bytes(response.into_body()).await.unwrap();
        let mut body: Value = serde_json::from_slice(&body).unwrap_or_default();
        body.as_object_mut().map(|body| body.remove("index"));
        (status.as_u16(), body)
    }

    /// Puts an obstacle in the way, or removes it as far as that is possible. A write may have
    /// taken away what the obstacle is about.
    async fn set(&self, obstacle: &str, is_there: bool) {
        let other = &self.other;
        let limit = Some(if is_there { 1 } else { 1 << 30 });
        match obstacle {
            "file limit" => drop(other.set_capacity(limit, None, None).await.unwrap()),
            "store limit" => drop(other.set_capacity(None, limit, None).await.unwrap()),
            "count limit" => drop(other.set_capacity(None, None, limit).await.unwrap()),
            "file renamed" if is_there => drop(other.rename("file", "away").await),
            "file renamed" => drop(other.rename("away", "file").await),
            "upload aborted" => drop(self.send("DELETE UPLOAD", "", None).await),
            "lock released" => drop(self.send("POST /v1/lock/release", "", None).await),
            "full disks" => {
                let fault = if is_there { DiskFault::Low } else { DiskFault::Free };
                self.sandbox
                    .order(Order::DiskFault { servers: Servers::All, fault })
                    .await
                    .unwrap();
                let nothing = || other.append_bytes("nothing", vec![0; 500]);
                while is_there && matches!(nothing().await, Err(ClientError::Refused(_))) {}
            }
            "lower http-body" => self.body_limit.set(if is_there { 1 } else { 1 << 30 }),
            "server behind" if is_there => self.level.set(FeatureLevel::LOCKS),
            "server behind" => self.level.set(FeatureLevel::NEWEST),
            _ => {}
        }
    }

    async fn state(&self) -> String {
        let uploads = self.other.multiparts(Selection::new(""), None).await.unwrap();
        format!("{:?} {uploads:?}", self.other.list().await.unwrap())
    }
}

fn for_each_case(test: impl AsyncFn(&World, (&str, &str), &str) + Copy) {
    for (write, obstacle) in WRITES.into_iter().flat_map(|it| OBSTACLES.map(|other| (it, other))) {
        println!("{write:?}, {obstacle}");
        with_world(FeatureLevel::NEWEST, async |world| test(world, write, obstacle).await);
    }
}

#[test]
fn a_write_that_was_made_is_not_refused_later() {
    for_each_case(async |world, (line, body), obstacle| {
        let first = world.send(line, body, Some("key")).await;
        assert!(first.0 < 300, "{first:?}");
        world.set(obstacle, true).await;
        let state = world.state().await;
        let again = world.send(line, body, Some("key")).await;
        // A lock is only handed out with all of its time, and these disks may take no renewal.
        if line.contains("/locks/") && obstacle == "full disks" && again.0 >= 300 {
            assert_eq!(again.1["code"], "outcome_unknown");
        } else {
            assert_eq!(again, first);
        }
        assert_eq!(world.state().await, state);
    });
}

#[test]
fn a_write_that_was_refused_is_not_made_later_unless_the_disks_were_full() {
    for_each_case(async |world, (line, body), obstacle| {
        world.set(obstacle, true).await;
        let first = world.send(line, body, Some("key")).await;
        world.set(obstacle, false).await;
        let state = world.state().await;
        let again = world.send(line, body, Some("key")).await;
        if obstacle == "full disks" && first.0 == 507 {
            assert!(again.0 < 300, "{again:?}");
        } else {
            assert_eq!(again, first);
            assert_eq!(world.state().await, state);
        }
    });
}

#[test]
fn another_content_never_gets_the_answer_of_its_key() {
    for obstacle in OBSTACLES {
        with_world(FeatureLevel::NEWEST, async |world| {
            let other = "x".repeat(CHUNK_BYTES + 1);
            assert_eq!(world.send("PUT /v1/files/new", "LARGE", Some("key")).await.0, 201);
            world.set(obstacle, true).await;
            assert_eq!(world.send("PUT /v1/files/new", &other, Some("key")).await.0, 422);
        });
    }
}

#[test]
fn an_answer_outlasts_a_raise_of_the_feature_level() {
    for (line, body) in WRITES.into_iter().filter(|(line, _)| !line.contains("UPLOAD")) {
        with_world(FeatureLevel::LOCKS, async |world| {
            let first = world.send(line, body, Some("key")).await;
            world.other.raise_level(FeatureLevel::NEWEST).await.unwrap();
            world.level.set(FeatureLevel::NEWEST);
            assert_eq!(world.send(line, body, Some("key")).await, first, "{line}");
        });
    }
}

#[test]
fn a_server_that_has_missed_a_raise_of_the_feature_level_refuses_nothing() {
    for (line, body) in WRITES {
        with_world(FeatureLevel::NEWEST, async |world| {
            world.set("server behind", true).await;
            let (status, answer) = world.send(line, body, None).await;
            assert!(status < 300, "{line}: {answer}");
        });
    }
}

#[test]
fn a_request_that_was_told_that_a_lock_is_held_never_takes_it() {
    for line in ["PUT /v1/locks/lock?ttl=1h", "PUT /v1/locks/lock?ttl=1h&wait=2s"] {
        with_world(FeatureLevel::NEWEST, async |world| {
            let first = world.send(line, "me", Some("key")).await;
            assert_eq!(first.1["code"], "lock_held");
            world.set("lock released", true).await;
            assert_eq!(world.send(line, "me", Some("key")).await, first);
            assert_eq!(world.send(line, "me", Some("another")).await.0, 201);
        });
    }
}
