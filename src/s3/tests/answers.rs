//! Tests that a retried write gets its first answer, for every kind of write and every kind of
//! change between the attempts.

use jangada_engine::{ClientError, Order, Servers};
use jangada_files::{CHUNK_BYTES, Selection};
use jangada_storage::{DiskFault, DiskKind};

use super::multipart::{begin, completion};
use super::*;

/// Those that are `large` are uploaded in chunks before their command is sent.
const WRITES: [&str; 20] = [
    "put",
    "large put",
    "append",
    "large append",
    "append at 0",
    "large append at 0",
    "copy",
    "copy with a checksum",
    "copy onto itself",
    "rename",
    "delete",
    "delete many",
    "begin",
    "part",
    "large part",
    "part copy",
    "complete",
    "abort",
    "create a bucket",
    "delete a bucket",
];

const OBSTACLES: [&str; 9] = [
    "file limit",
    "store limit",
    "object renamed",
    "object replaced",
    "part replaced",
    "upload aborted",
    "bucket gone",
    "key revoked",
    "full disks",
];

/// The object `box/a`, the empty bucket `empty`, and an upload with one part.
struct World<'a> {
    rig: &'a Rig,
    upload: String,
    began: String,
}

impl<'a> World<'a> {
    async fn new(rig: &'a Rig) -> Self {
        rig.add_key("USER", &[("*", Access::Admin)]).await;
        rig.put("a", "content").await;
        rig.ok("PUT /empty").await;
        let upload = begin(rig, "POST /box/parts?uploads").await;
        let part = Request::new(&format!("PUT /box/parts?partNumber=1&uploadId={upload}"));
        rig.ok(part.body("part")).await;
        let began = rig.ok("GET /box?uploads").await.one("Initiated");
        Self { rig, upload, began }
    }

    fn request(&self, write: &str) -> Request {
        let body = noise(if write.starts_with("large") { CHUNK_BYTES + 1 } else { 3 });
        let of_upload = |line: &str| Request::new(&format!("{line}uploadId={}", self.upload));
        let create = || Request::new("PUT /box/new").header("if-none-match", "*");
        let copy = |request: Request| request.header("x-amz-copy-source", "box/a");
        let with_checksum = |request| copy(request).header("x-amz-checksum-algorithm", "CRC32");
        let existing = |line| Request::new(line).header("if-match", etag_of("content"));
        let request = match write.trim_start_matches("large ") {
            "put" => create().body(body),
            "append" => {
                Request::new("PUT /box/a").header("x-amz-write-offset-bytes", "7").body(body)
            }
            "append at 0" => create().header("x-amz-write-offset-bytes", "0").body(body),
            "copy" => copy(create()),
            "copy with a checksum" => with_checksum(create()),
            "copy onto itself" => with_checksum(existing("PUT /box/a")),
            "rename" => Request::new("PUT /box/new?renameObject")
                .header("x-amz-rename-source", "a")
                .header("x-amz-client-token", "token"),
            "delete" => existing("DELETE /box/a"),
            "delete many" => Request::new("POST /box?delete")
                .body("<Delete><Object><Key>a</Key><ETag>*</ETag></Object></Delete>"),
            "begin" => Request::new("POST /box/new?uploads"),
            "part" => of_upload("PUT /box/parts?partNumber=1&").body(body),
            "part copy" => copy(of_upload("PUT /box/parts?partNumber=1&")),
            "complete" => completion("parts", &self.upload, &[(1, &etag_of("part"))]),
            "abort" => {
                of_upload("DELETE /box/parts?").header("x-amz-if-match-initiated-time", &self.began)
            }
            "create a bucket" => Request::new("PUT /new"),
            "delete a bucket" => Request::new("DELETE /empty"),
            _ => unreachable!("{write}"),
        };
        request.by("USER").header("amz-sdk-invocation-id", "invocation")
    }

    /// Makes an attempt at a new server. Returns its outcome, and what it says of the object.
    async fn attempt(&self, write: &str) -> [String; 7] {
        let reply = Reply::of(&serve(self.rig.sandbox.client()).1, self.request(write)).await;
        let [etag, size] = ["etag", "x-amz-object-size"].map(|name| reply.header(name).to_owned());
        let [code, copied, time, id] =
            ["Code", "ETag", "LastModified", "UploadId"].map(|name| reply.one(name));
        [reply.status.to_string(), code, etag, size, copied, time, id]
    }

    /// Puts an obstacle in the way, or removes it as far as that is possible. A write may have
    /// taken away what the obstacle is about.
    async fn set(&self, obstacle: &str, is_there: bool) {
        let rig = self.rig;
        let limit = Some(if is_there { 1 } else { 1 << 30 });
        let native = &rig.native;
        let upload = &self.upload;
        let [from, to] = if is_there { ["box", "away"] } else { ["away", "box"] };
        match obstacle {
            "file limit" => drop(native.set_capacity(limit, None, None).await.unwrap()),
            "store limit" => drop(native.set_capacity(None, limit, None).await.unwrap()),
            "object renamed" => drop(native.rename(&format!("{from}/a"), &format!("{to}/a")).await),
            "object replaced" => {
                rig.put("a", if is_there { "other" } else { "content" }).await;
            }
            "part replaced" => {
                let part = Request::new(&format!("PUT /box/parts?partNumber=1&uploadId={upload}"));
                rig.send(part.body(if is_there { "other" } else { "part" })).await;
            }
            "upload aborted" => {
                rig.send(format!("DELETE /box/parts?uploadId={upload}")).await;
            }
            "bucket gone" => {
                let folder = from.to_owned();
                let name = to.to_owned();
                let rename = jangada_files::Command::RenameFolder { folder, name };
                native.change(rename, &[]).await.unwrap();
            }
            "key revoked" if is_there => native.revoke_access_key("USER").await.unwrap(),
            "key revoked" => rig.add_key("USER", &[("*", Access::Admin)]).await,
            "full disks" => {
                let fault = if is_there { DiskFault::Low } else { DiskFault::Free };
                rig.sandbox.order(Order::DiskFault { servers: Servers::All, fault }).await.unwrap();
                let nothing = || native.append_bytes("nothing", vec![0; 500]);
                while is_there && matches!(nothing().await, Err(ClientError::Refused(_))) {}
            }
            _ => unreachable!("{obstacle}"),
        }
    }

    async fn state(&self) -> String {
        let uploads = self.rig.native.multiparts(Selection::new(""), None).await.unwrap();
        format!("{:?} {uploads:?}", self.rig.native.list().await.unwrap())
    }
}

fn for_each_case(test: impl AsyncFn(&World<'_>, &str, &str) + Copy) {
    for (write, obstacle) in WRITES.into_iter().flat_map(|it| OBSTACLES.map(|other| (it, other))) {
        println!("{write}, {obstacle}");
        let options =
            SandboxOptions { servers: 1, disks: DiskKind::Simulated, ..Default::default() };
        with_options(options, async |rig| test(&World::new(rig).await, write, obstacle).await);
    }
}

#[test]
fn a_write_that_was_made_is_not_refused_later() {
    for_each_case(async |world, write, obstacle| {
        let first = world.attempt(write).await;
        assert!(first[0].starts_with('2'), "{first:?}");
        world.set(obstacle, true).await;
        let state = world.state().await;
        assert_eq!(world.attempt(write).await, first);
        assert_eq!(world.state().await, state);
    });
}

#[test]
fn a_write_that_was_refused_is_not_made_later_unless_the_disks_were_full() {
    for_each_case(async |world, write, obstacle| {
        world.set(obstacle, true).await;
        let first = world.attempt(write).await;
        world.set(obstacle, false).await;
        let state = world.state().await;
        let again = world.attempt(write).await;
        if obstacle == "full disks" && first[0] == "507" {
            assert!(again[0].starts_with('2'), "{again:?}");
        } else {
            assert_eq!(again, first);
            assert_eq!(world.state().await, state);
        }
    });
}

#[test]
fn a_copy_whose_original_changes_while_it_is_hashed_is_made_by_one_retry() {
    with_rig(async |rig| {
        let world = World::new(rig).await;
        // The copy waits for memory after it has found its original.
        rig.host.wait.set(Some(Duration::from_secs(2)));
        let appending = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            rig.native.append_bytes("box/a", ", and more").await.unwrap();
        };
        let disturbed = rig.error(world.request("copy with a checksum"));
        assert_eq!(tokio::join!(disturbed, appending).0, "503 ServiceUnavailable");
        let made = world.attempt("copy with a checksum").await;
        assert_eq!(made[4], etag_of("content, and more"));
        for obstacle in ["object replaced", "object renamed"] {
            world.set(obstacle, true).await;
            assert_eq!(world.attempt("copy with a checksum").await, made);
        }
    });
}

#[test]
fn a_large_content_is_refused_before_it_is_read() {
    with_rig(async |rig| {
        let world = World::new(rig).await;
        world.set("file limit", true).await;
        for _ in 0..2 {
            let mut request = world.request("large put").signed();
            request.body = Vec::new();
            request.failure = Some(std::io::ErrorKind::TimedOut);
            assert_eq!(rig.error(request).await, "400 EntityTooLarge");
        }
    });
}

#[test]
fn an_append_at_0_whose_object_comes_or_goes_meanwhile_is_made_by_one_retry() {
    for (exists, size) in [(false, 3), (true, 3), (false, CHUNK_BYTES + 1), (true, CHUNK_BYTES + 1)]
    {
        with_rig(async |rig| {
            if exists {
                rig.put("log", "").await;
            }
            let append = Request::new("PUT /box/log").header("x-amz-write-offset-bytes", "0");
            let append = append.header("amz-sdk-invocation-id", "invocation").body(noise(size));
            // The append waits for memory after it has looked for its object.
            rig.host.wait.set(Some(Duration::from_secs(2)));
            let overtaking = async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                rig.ok(if exists { "DELETE /box/log" } else { "PUT /box/log" }).await;
            };
            let overtaken = rig.error(append.clone());
            assert_eq!(tokio::join!(overtaken, overtaking).0, "503 ServiceUnavailable");
            let made = rig.ok(append.clone()).await;
            assert!(rig.ok("GET /box/log").await.body == noise(size));
            rig.ok("DELETE /box/log").await;
            assert_eq!(rig.ok(append).await.header("etag"), made.header("etag"));
            assert_eq!(rig.get("log").await, None);
        });
    }
}
