//! Crosses every S3 operation that writes an object with every kind of access key and every kind of
//! bucket rule, and compares each cell with a model. `tests/daemon/write_table.rs` does the same for
//! tokens. A new operation or setting fails a test here until it has a place in the table.

use std::collections::BTreeSet;

use jangada_files::{BucketChange, BucketSettings};
use serde_json::{Value, json};

use super::multipart::{begin, completion};
use super::*;
use crate::gate::operation::OPERATIONS;

const CONTENT: &str = "the content of the object";

/// A way to give an object the [`CONTENT`].
#[derive(Clone, Copy, PartialEq, Debug)]
enum Way {
    Put,
    Presigned,
    Form,
    Append,
    Copy,
    Rename,
    Parts,
    CopiedParts,
}

const WAYS: [Way; 8] = [
    Way::Put,
    Way::Presigned,
    Way::Form,
    Way::Append,
    Way::Copy,
    Way::Rename,
    Way::Parts,
    Way::CopiedParts,
];

/// The beginnings of the names of the operations that give no object new content or a new name.
const OTHER_OPERATIONS: [&str; 11] = [
    "Abort",
    "CreateBucket",
    "Delete",
    "Get",
    "Head",
    "List",
    "Preflight",
    "PutBucket",
    "PutObjectAcl",
    "PutObjectTagging",
    "Unknown",
];

/// The ID of an access key, its one grant, and whether it may write to `box`.
const KEYS: [(&str, (&str, Access), bool); 6] = [
    ("EVERYWHERE", ("*", Access::Write), true),
    ("OWNER", ("box", Access::Admin), true),
    ("WRITER", ("box", Access::Write), true),
    ("READER", ("box", Access::Read), false),
    ("STRANGER", ("other", Access::Admin), false),
    (REVOKED, ("box", Access::Write), false),
];
const REVOKED: &str = "REVOKED";

/// What the settings of the bucket do to an object below `in/`.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Effect {
    None,
    Readable,
    Listed,
    /// The object's ACL counts.
    Acl,
    Expires,
    Full,
}

fn rules() -> [(Value, Effect); 7] {
    let elsewhere = json!({
        "public_read": ["out/"],
        "expiry": [{ "prefix": "out/", "days": 1 }, { "tags": { "old": "yes" }, "days": 1 }],
        "cors": [],
        "tags": { "team": "a" },
        "s3_wording": {},
    });
    [
        (json!({}), Effect::None),
        (elsewhere, Effect::None),
        (json!({ "public_read": ["in/"] }), Effect::Readable),
        (json!({ "public_list": ["in/"] }), Effect::Listed),
        (json!({ "public_acls": true, "has_public_acl": false }), Effect::Acl),
        (json!({ "expiry": [{ "prefix": "in/", "days": 30 }] }), Effect::Expires),
        (json!({ "quota": 1 }), Effect::Full),
    ]
}

/// The ACL that the requests of a cell name.
const ACLS: [&str; 3] = ["", "private", "public-read"];

/// What a write has done, and what its client was told.
#[derive(PartialEq, Debug)]
struct Outcome {
    succeeds: bool,
    is_written: bool,
    is_readable: bool,
    is_listed: bool,
    tells_of_expiry: bool,
}

fn model(way: Way, may_write: bool, effect: Effect, acl: &str) -> Outcome {
    // An append and a rename keep the object's ACL, which is private.
    let keeps_object = matches!(way, Way::Append | Way::Rename);
    let wants_public = acl == "public-read";
    let can_be_public = matches!(effect, Effect::Acl | Effect::Readable);
    let takes_acl = !wants_public || can_be_public && !keeps_object;
    let fits = effect != Effect::Full || way == Way::Rename;

    let succeeds = may_write && takes_acl && fits;
    Outcome {
        succeeds,
        is_written: succeeds,
        is_readable: succeeds && (effect == Effect::Readable || wants_public),
        is_listed: succeeds && effect == Effect::Listed,
        tells_of_expiry: succeeds && effect == Effect::Expires && !keeps_object,
    }
}

/// One write to the object `in/{name}`. The object `old/{name}` has its content, and may be moved.
struct Cell {
    way: Way,
    key: &'static str,
    may_write: bool,
    acl: &'static str,
    name: String,
}

fn cells() -> Vec<Cell> {
    let mut cells = Vec::new();
    for way in WAYS {
        for (key, _, may_write) in KEYS {
            for acl in ACLS {
                cells.push(Cell {
                    way,
                    key,
                    may_write,
                    acl,
                    name: format!("{way:?}-{key}-{acl}."),
                });
            }
        }
    }
    cells
}

impl Cell {
    async fn prepare(&self, rig: &Rig) {
        let (folder, content) = match self.way {
            Way::Append => ("in", &CONTENT[..3]),
            Way::Copy | Way::Rename | Way::CopiedParts => ("old", CONTENT),
            Way::Put | Way::Presigned | Way::Form | Way::Parts => return,
        };
        // The service would remember that the bucket has no rules yet.
        rig.native.load_bytes(&format!("box/{folder}/{}", self.name), content).await.unwrap();
    }

    /// Gives a request the key and the ACL of this cell.
    fn own(&self, request: Request) -> Request {
        let request = request.by(self.key);
        if self.acl.is_empty() { request } else { request.header("x-amz-acl", self.acl) }
    }

    /// Sends the requests of this cell, and returns their replies.
    async fn write(&self, rig: &Rig) -> Vec<Reply> {
        let key = format!("in/{}", self.name);
        let original = format!("/box/old/{}", self.name);
        let put = |query: &str| self.own(Request::new(&format!("PUT /box/{key}{query}")));

        let request = match self.way {
            Way::Put => put("").body(CONTENT),
            Way::Presigned => put("").body(CONTENT).presigned(60),
            Way::Append => put("").header("x-amz-write-offset-bytes", "3").body(&CONTENT[3..]),
            Way::Copy => put("").header("x-amz-copy-source", &original),
            Way::Rename => put("?renameObject").header("x-amz-rename-source", &original),
            Way::Form => {
                let mut fields = vec![("key", &*key), ("acl", self.acl)];
                fields.retain(|(_, value)| !value.is_empty());
                let conditions =
                    fields.iter().map(|(name, value)| format!(r#",{{"{name}":"{value}"}}"#));
                let conditions = r#"{"bucket":"box"}"#.to_owned() + &String::from_iter(conditions);
                Request::new("POST /box").by(self.key).body(CONTENT).in_form(
                    &fields,
                    &conditions,
                    60,
                )
            }
            Way::Parts | Way::CopiedParts => {
                let create = || Request::new(&format!("POST /box/{key}?uploads"));
                let created = rig.send(self.own(create())).await;
                // A key that may not begin an upload may not continue that of another key, either.
                let upload = match created.status {
                    200 => created.one("UploadId"),
                    _ => begin(rig, create()).await,
                };

                let part = put(&format!("?partNumber=1&uploadId={upload}"));
                let part = match self.way {
                    Way::Parts => part.body(CONTENT),
                    _ => part.header("x-amz-copy-source", &original),
                };
                let part = rig.send(part).await;
                let complete = completion(&key, &upload, &[(1, &etag_of(CONTENT))]);
                return vec![created, part, rig.send(self.own(complete)).await];
            }
        };
        vec![rig.send(request).await]
    }

    async fn outcome(&self, rig: &Rig, replies: &[Reply]) -> Outcome {
        let key = format!("in/{}", self.name);
        let is_written = rig.get(&key).await.is_some_and(|content| content == CONTENT);
        let listing = rig.send(Request::new(&format!("GET /box?prefix={key}")).anonymous()).await;
        let last = replies.last().unwrap();
        Outcome {
            succeeds: last.status < 300,
            is_written,
            is_readable: is_written && rig.unsigned(&format!("GET /box/{key}")).await == "200",
            is_listed: is_written && listing.all("Key") == [key],
            tells_of_expiry: !last.header("x-amz-expiration").is_empty(),
        }
    }
}

#[test]
fn every_operation_does_and_says_what_the_model_expects() {
    let mut faults = Vec::new();
    let mut operations = BTreeSet::new();
    for (settings, effect) in rules() {
        with_options(SandboxOptions { servers: 1, ..SandboxOptions::default() }, async |rig| {
            for cell in cells() {
                cell.prepare(rig).await;
            }
            for (id, grant, _) in KEYS {
                rig.add_key(id, &[grant]).await;
            }
            rig.native.revoke_access_key(REVOKED).await.unwrap();
            let change: BucketChange = serde_json::from_value(settings.clone()).unwrap();
            rig.native.configure_bucket("box", change).await.unwrap();

            for cell in cells() {
                let replies = cell.write(rig).await;
                operations.extend(replies.iter().map(|reply| reply.operation));
                let found = cell.outcome(rig, &replies).await;
                if found != model(cell.way, cell.may_write, effect, cell.acl) {
                    let replies = Vec::from_iter(replies.iter().map(Reply::outcome));
                    faults.push(format!("{effect:?} {}: {found:?} {replies:?}", cell.name));
                }
            }
        });
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));

    let writes = |name: &&str| !OTHER_OPERATIONS.iter().any(|other| name.starts_with(other));
    assert_eq!(operations, OPERATIONS.iter().copied().filter(writes).collect());
}

#[test]
fn the_table_has_every_setting() {
    let fields = |settings: Value| Vec::from_iter(settings.as_object().unwrap().keys().cloned());
    let covered = BTreeSet::from_iter(rules().into_iter().flat_map(|(rule, _)| fields(rule)));
    let all = fields(serde_json::to_value(BucketSettings::default()).unwrap());
    assert_eq!(covered, BTreeSet::from_iter(all));
}
