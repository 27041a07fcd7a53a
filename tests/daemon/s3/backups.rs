//! Every file that any interface lets into the store can be fetched, copied, saved and restored.

use std::collections::BTreeMap;

use bytes::Bytes;
use jangada::actors::Client as Native;
use jangada::client::{Client, Content, Options, Precondition, PutOptions};
use jangada::files::{Attributes, Completion, PartLabel, Selection, Timestamp};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::{Value, json};

use super::start;
use crate::load::{patient, with_runtime};
use crate::process::{Cluster, ClusterOptions, PATIENCE, output_of, shell};
use crate::released::Release;
use crate::signer::{Key, Request, Response, connect};

/// A call that may be refused. Either way, it is part of a history.
#[derive(Clone, Debug)]
enum Call {
    Put(Door, String, usize, Attributes),
    /// An upload in parts of these sizes, with or without checksums.
    Join(Door, String, Vec<usize>, bool),
    Append(String, usize),
    Copy(String, String),
    Rename(String, String),
    SetAttributes(String, Attributes),
    Delete(String),
}

#[derive(Clone, Copy, Debug)]
enum Door {
    Http,
    S3,
    Native,
}

/// All that clients can learn about a file and that is to be restored.
#[derive(PartialEq, Debug)]
struct Seen {
    hash: blake3::Hash,
    attributes: Attributes,
    layout: Vec<(u64, Option<String>)>,
    /// What the S3 port says of its parts.
    s3_parts: Vec<String>,
}

/// A cluster with an S3 port.
struct Store {
    cluster: Cluster,
    key: Key,
}

fn names() -> impl Strategy<Value = String> {
    let long = format!("notes/{}", "n".repeat(1024));
    let names =
        ["notes/a", "notes/a/b", "notes/a/", "notes/a/stat", "empty/", "\u{e9} %2F+?#&", &long];
    select(names.map(str::to_owned).to_vec())
}

fn attributes() -> impl Strategy<Value = Attributes> {
    let text = || "|text| a/b |text/plain|multipart/x|application/vnd[.]jangada[.]blocks|[\t -~\u{e9}\u{85}]{9}";
    let map = || prop::collection::btree_map("[a-z!#$%&'*+.^_`|~-]{1,3}", text(), 0..40);
    let nanos = prop_oneof![any::<i64>(), Just(i64::MIN), Just(i64::MAX)];
    let texts = prop::array::uniform3(prop::option::of(text()));
    (prop::option::of(nanos), prop::option::of(0..=0o7777_u32), texts, map(), map()).prop_map(
        |(nanos, mode, [kind, etag, checksum], headers, metadata)| {
            let mut all = Attributes::default();
            all.modified = nanos.map(Timestamp::from_nanos);
            all.mode = mode;
            all.content_type = kind;
            all.etag = etag;
            all.checksum = checksum;
            all.headers = headers;
            all.metadata = metadata;
            all
        },
    )
}

fn calls() -> impl Strategy<Value = Call> {
    let door = || select(&[Door::Http, Door::S3, Door::Native][..]);
    let size = || select(&[0, 1, 1000, 70_000, 300_000][..]);
    let sizes = prop::collection::vec(size(), 1..5);
    prop_oneof![
        3 => (door(), names(), size(), attributes()).prop_map(|(a, b, c, d)| Call::Put(a, b, c, d)),
        3 => (door(), names(), sizes, any::<bool>()).prop_map(|(a, b, c, d)| Call::Join(a, b, c, d)),
        1 => (names(), size()).prop_map(|(name, size)| Call::Append(name, size)),
        1 => (names(), names()).prop_map(|(from, to)| Call::Copy(from, to)),
        1 => (names(), names()).prop_map(|(from, to)| Call::Rename(from, to)),
        1 => (names(), attributes()).prop_map(|(name, given)| Call::SetAttributes(name, given)),
        1 => names().prop_map(Call::Delete),
    ]
}

fn text_of(size: usize) -> Bytes {
    let line = format!("{size} bytes\n");
    Bytes::from(line.repeat(size / line.len() + 1)).slice(..size)
}

/// Whether the signer can ask for this name.
fn is_plain_object(name: &str) -> bool {
    name.starts_with("notes/") && name != "notes/"
}

/// Runs a script against a cluster, in its folder.
fn sh(cluster: &Cluster, script: &str) -> String {
    let mut command = shell(script, &cluster.path(""));
    command.env("JANGADA_ENDPOINTS", format!("http://{}", cluster.http(1)));
    output_of(command)
}

impl Store {
    fn new() -> Self {
        let (cluster, key) = start(1, &[]);
        Self { cluster, key }
    }

    fn s3(&self, method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
        let stream = connect(&self.cluster.s3(1), PATIENCE).unwrap();
        self.key.send(stream, Request { method, target, headers, body }).unwrap()
    }

    fn make(&self, history: &[Call]) {
        with_runtime(async {
            let endpoints = vec![format!("http://{}", self.cluster.http(1)).parse().unwrap()];
            let http = Client::new(Options { endpoints, ..Options::default() }).unwrap();
            let native = patient(&self.cluster).await;
            for call in history {
                self.call(&http, &native, call.clone()).await;
            }
        });
    }

    async fn call(&self, http: &Client, native: &Native, call: Call) {
        let always = Precondition::Always;
        let content = |size| Content::from_bytes(text_of(size));
        match call {
            Call::Put(Door::S3, name, size, given) if is_plain_object(&name) => {
                let kind = given.content_type.filter(|kind| kind.len() != 9 && kind.is_ascii());
                let kind = kind.unwrap_or_default();
                let headers =
                    [("content-type", kind.trim()), ("expires", "0"), ("x-amz-meta-a.b", "+%")];
                assert_eq!(
                    self.s3("PUT", &format!("/{name}"), &headers, &text_of(size)).status,
                    200
                );
            }
            Call::Put(Door::Native, name, size, given) => {
                native.put_bytes(&name, text_of(size), given).await.unwrap();
            }
            Call::Put(_, name, size, given) => {
                let mut options = PutOptions::default();
                options.attributes = given;
                http.put_with(&name, &content(size), &options, |_| {}).await.unwrap();
            }
            Call::Join(Door::S3, name, sizes, has_sums) if is_plain_object(&name) => {
                // Only the last part may be small.
                let sizes = [5 << 20, sizes[0]][usize::from(sizes.len() < 4)..].to_vec();
                self.join_over_s3(&name, &sizes, has_sums);
            }
            Call::Join(Door::Native, name, sizes, has_sums) => {
                let upload = native.begin_multipart(&name, Attributes::default()).await.unwrap();
                let mut parts = Vec::new();
                for (number, size) in (1..).map(|it| it * 3).zip(sizes) {
                    let mut label = PartLabel::new(number, "tag");
                    label.checksum = has_sums.then(|| format!("\u{e9} &{size}"));
                    let staged = native.upload_part(0, None, &mut text_of(size)).await.unwrap();
                    native.put_part(&upload, label, staged).await.unwrap();
                    parts.push((number, "tag".to_owned()));
                }
                native.complete_multipart(&upload, Completion::new(parts)).await.unwrap();
            }
            Call::Join(_, name, sizes, _) => {
                let upload = http.begin_upload(&name, None, &Attributes::default()).await.unwrap();
                let mut parts = Vec::new();
                for (number, size) in (1..).zip(sizes) {
                    parts.push(
                        http.put_part(&upload, number, 0, &content(size), |_| {}).await.unwrap(),
                    );
                }
                http.complete_upload(&upload, parts, always).await.unwrap();
            }
            Call::Append(name, size) => {
                drop(http.append(&name, &content(size), always, |_| {}).await);
            }
            Call::Copy(from, to) => drop(http.copy(&from, &to, None, always).await),
            Call::Rename(from, to) => drop(native.rename(&from, &to).await),
            Call::SetAttributes(name, given) => drop(native.set_attributes(&name, given).await),
            Call::Delete(name) => drop(native.delete(&name).await),
        }
    }

    fn join_over_s3(&self, name: &str, sizes: &[usize], has_checksums: bool) {
        let algorithm = [("x-amz-checksum-algorithm", "CRC32")];
        let headers = &algorithm[..usize::from(has_checksums)];
        let begun = self.s3("POST", &format!("/{name}?uploads="), headers, b"");
        let upload = format!("/{name}?uploadId={}", begun.element("UploadId").unwrap());
        let mut parts = String::new();
        for (number, size) in (1..).zip(sizes) {
            let part =
                self.s3("PUT", &format!("{upload}&partNumber={number}"), &[], &text_of(*size));
            let sum = part
                .header("x-amz-checksum-crc32")
                .map(|it| format!("<ChecksumCRC32>{it}</ChecksumCRC32>"));
            let etag = part.header("etag").unwrap();
            let sum = sum.unwrap_or_default();
            parts +=
                &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag>{sum}</Part>");
        }
        let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let completed = self.s3("POST", &upload, &[], document.as_bytes());
        assert_eq!(completed.status, 200, "{}", completed.body);
    }

    fn s3_parts(&self, name: &str, count: usize) -> Vec<String> {
        let asked = [("x-amz-object-attributes", "Checksum,ObjectParts,ObjectSize")];
        let mut said = vec![self.s3("GET", &format!("/{name}?attributes="), &asked, b"").body];
        for number in 1..=count + 2 {
            let target = format!("/{name}?partNumber={number}");
            let part = self.s3("HEAD", &target, &[("x-amz-checksum-mode", "ENABLED")], b"");
            let headers = ["content-range", "x-amz-mp-parts-count", "x-amz-checksum-crc32"];
            said.push(format!("{} {:?}", part.status, headers.map(|it| part.header(it))));
        }
        said
    }

    /// Looks at all files through other doors than the one that backups use.
    fn seen(&self) -> BTreeMap<String, Seen> {
        let mut all = files_of(&self.cluster);
        for (name, seen) in all.iter_mut().filter(|(name, _)| is_plain_object(name)) {
            seen.s3_parts = self.s3_parts(name, seen.layout.len());
        }
        all
    }

    fn clear(&self) {
        with_runtime(async {
            let native = patient(&self.cluster).await;
            for file in native.browse(Selection::new("")).await.unwrap().files {
                native.delete(file.info.name.as_str()).await.unwrap();
            }
        });
    }

    /// Saves this store as a folder and as an archive, and checks that each makes `other` equal.
    fn assert_is_restored_to(&self, other: &Self) {
        let expected = self.seen();
        sh(&self.cluster, "rm -rf saved; jangada backup saved; jangada backup - > saved.tar");
        for saved in
            ["saved", "saved.tar"].map(|name| self.cluster.path(name).display().to_string())
        {
            other.clear();
            let script =
                format!("jangada backup --verify {saved}; jangada restore {saved} -o json");
            for stored in [expected.len(), 0] {
                let report: Value = serde_json::from_str(&sh(&other.cluster, &script)).unwrap();
                assert_eq!((&report["stored"], &report["losses"]), (&json!(stored), &json!([])));
            }
            let mut found = other.seen();
            // Without an ETag of its own, a file has one of its uuid, which a restore does not keep.
            for (name, seen) in &mut found {
                seen.attributes.etag.take_if(|_| {
                    expected[name].attributes.etag.is_none() && !seen.layout.is_empty()
                });
            }
            assert_eq!(found, expected);
        }
    }

    /// Checks that each file can be printed, also in part, and copied with its time.
    fn assert_can_be_fetched_and_copied(&self) {
        for (name, seen) in files_of(&self.cluster) {
            let printed =
                sh(&self.cluster, &format!("jangada cat '{name}'; jangada cp -p '{name}' copy"));
            assert_eq!(blake3::hash(printed.as_bytes()), seen.hash, "{name}");
            if let Some(rest) = printed.get(1..).filter(|rest| !rest.is_empty()) {
                assert!(sh(&self.cluster, &format!("jangada cat '{name}' --range 1..")) == rest);
            }
            let copy = with_runtime(async { patient(&self.cluster).await.details("copy").await });
            assert_eq!(copy.unwrap().attributes, seen.attributes, "{name}");
        }
    }
}

fn files_of(cluster: &Cluster) -> BTreeMap<String, Seen> {
    with_runtime(async {
        let native = patient(cluster).await;
        let mut all = BTreeMap::new();
        for file in native.browse(Selection::new("")).await.unwrap().files {
            let content = native.read_bytes(&format!("/{}", file.info.name)).await.unwrap();
            let layout = native.layout(file.info.uuid).await.unwrap();
            let layout = layout.into_iter().map(|part| (part.size, part.checksum)).collect();
            let hash = blake3::hash(&content);
            let attributes = file.attributes;
            all.insert(
                file.info.name.to_string(),
                Seen { hash, attributes, layout, s3_parts: Vec::new() },
            );
        }
        all
    })
}

/// `JANGADA_HISTORIES` sets their number.
#[test]
fn after_any_history_backup_and_restore_give_an_equal_store() {
    let old = Store::new();
    let new = Store::new();
    let cases = std::env::var("JANGADA_HISTORIES").map_or(5, |cases| cases.parse().unwrap());
    let config =
        Config { cases, max_shrink_iters: 50, failure_persistence: None, ..Config::default() };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let check = |history: Vec<Call>| {
        old.clear();
        assert_eq!(old.s3("PUT", "/notes", &[], b"").status, 200);
        old.make(&history);
        old.assert_is_restored_to(&new);
        old.assert_can_be_fetched_and_copied();
        Ok(())
    };
    // A few random histories may end without some kind of file.
    let mut typed = Attributes::default();
    typed.content_type = Some("text".to_owned());
    let one_of_each = vec![
        Call::Put(Door::S3, "notes/a".to_owned(), 1, typed),
        Call::Join(Door::S3, "notes/a/b".to_owned(), vec![1; 4], true),
        Call::Join(Door::Native, "notes/a/".to_owned(), vec![0, 1, 0, 70_000, 0], true),
        Call::Join(Door::Http, "empty/".to_owned(), vec![0], false),
        Call::Copy("notes/a/b".to_owned(), "notes/a/stat".to_owned()),
    ];
    check(one_of_each).unwrap();
    runner.run(&prop::collection::vec(calls(), 0..40), check).unwrap();
}

/// What random histories do not reach: a file without a hash, which has been appended to, and is
/// too large for one part; and attributes that do not fit into a URL one by one.
#[test]
fn the_largest_of_everything_is_restored() {
    let old = Store::new();
    let new = Store::new();
    let signs = || ('0'..='9').chain('a'..='z').chain("!#$%&'*+.^_`|~-".chars());
    let names =
        || signs().flat_map(|one| signs().map(move |two| (format!("{one}{two}"), String::new())));
    let mut crowded = Attributes::default();
    crowded.metadata = names().take(1024).collect();
    crowded.headers = names().take(2048).collect();
    old.make(&[
        Call::Put(Door::Native, "notes/crowded".to_owned(), 1, crowded),
        Call::Join(Door::Http, "notes/log".to_owned(), vec![1, (64 << 20) + 1], false),
        Call::Append("notes/log".to_owned(), 1),
    ]);
    let expected = old.seen();
    assert_eq!(sh(&old.cluster, "jangada stat notes/log | grep -c blake3 || true"), "0\n");
    sh(&old.cluster, "jangada cp -p notes/crowded copy; jangada rm copy; jangada backup saved");
    sh(&new.cluster, &format!("jangada restore --replace {}", old.cluster.path("saved").display()));
    assert_eq!(new.seen(), expected);
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_backup_is_the_way_back_to_each_release() {
    let new = Store::new();
    let mut typed = Attributes::default();
    typed.content_type = Some("text".to_owned());
    new.make(&[
        Call::Put(Door::S3, "notes/typed".to_owned(), 9, typed),
        Call::Join(Door::S3, "notes/joined".to_owned(), vec![9; 4], true),
    ]);
    let expected = files_of(&new.cluster);
    let saved = new.cluster.path("saved").display().to_string();
    sh(&new.cluster, "jangada backup saved");
    let joined = ["modified", "s3_etag", "s3_checksum", "layout"];
    let typed = ["modified", "content_type", "metadata", "s3_headers", "s3_etag"];
    for (release, lacks, markers) in [
        (Release::First, json!([joined, typed]), json!(["notes/"])),
        (Release::Second, json!([["part_checksums"], ["content_type"]]), json!([])),
        (Release::Third, json!([]), json!([])),
        (Release::Fourth, json!([]), json!([])),
    ] {
        let mut old = Cluster::with_options(ClusterOptions::default());
        old.install(1, Some(&release.program()));
        old.make("init", 1, &["--voters", "1"]);
        old.serve(1, &[]);
        old.leader();
        let report: Value =
            serde_json::from_str(&sh(&old, &format!("jangada restore {saved} -o json"))).unwrap();
        let found: Vec<_> =
            report["losses"].as_array().unwrap().iter().map(|it| &it["lacks"]).collect();
        assert_eq!((json!(found), &report["skipped_markers"]), (lacks, &markers), "{release:?}");
        let program = release.program().display().to_string();
        for name in ["notes/joined", "notes/typed"] {
            for client in ["jangada", &program] {
                let content = sh(&old, &format!("{client} cat {name}"));
                assert_eq!(blake3::hash(content.as_bytes()), expected[name].hash);
            }
        }
        // Each program reads what the other has saved of the older cluster.
        sh(
            &old,
            &format!("jangada backup by-new; {program} backup by-old; jangada rm notes/typed"),
        );
        sh(
            &old,
            &format!("{program} restore by-new; jangada rm notes/typed; jangada restore by-old"),
        );
        assert_eq!(sh(&old, "jangada cat notes/typed --range 2.."), "bytes\n9");
    }
}
