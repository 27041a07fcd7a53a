//! Snapshots in all versions of the format, which must stay readable.
//!
//! Each file in `tests/golden/files` was written by the code of its version, and is never written
//! again. When the format changes, it gets a new number and another file.

use std::fs;
use std::path::PathBuf;

use super::*;
use crate::protocol::operation::{raise_level, report_ages, with_cluster};
use crate::testing::acquire;
use crate::testing::objects::{at, complete, copy, label, rich};
use crate::{
    Access, AccessKey, Attributes, BucketSettings, CorsRule, ExpiryRule, FeatureLevel,
    IdempotencyKey, LockToken, Procedure, Revocation, Tags, renew,
};

/// The state hash and the digest of a store, and the chunks of its snapshot.
type Golden = (u64, [u8; 32], Vec<Vec<u8>>);

fn path(version: u32) -> PathBuf {
    let folder = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/files"));
    folder.join(format!("v{version}.snapshot"))
}

/// Returns the store of a golden snapshot. It must not change, either.
fn store(version: u32) -> Harness {
    let mut harness = Harness::new();
    harness.create(1 << 100, "small", b"hello").unwrap();
    harness.create(2 << 100, "one piece", &pattern(20_000, 1)).unwrap();
    harness.create(3 << 100, "pieces and a tail", &pattern(20_000, 2)).unwrap();
    harness.append("pieces and a tail", &pattern(17_000, 3)).unwrap();
    harness.append("pieces and a tail", b"end").unwrap();
    harness.create(4 << 100, "empty", b"").unwrap();
    harness.delete("nothing").unwrap_err();
    let onto = Some(uuid(3 << 100));
    for (offset, length) in [(0, 16_500), (20_000, 100)] {
        let stage = Command::Stage { upload: uuid(9), offset, onto };
        harness.run(stage, &pattern(length, 4)).unwrap();
    }
    harness.stage(8, 0, b"begin").unwrap();
    let key = IdempotencyKey { client: 5, serial: 1, fingerprint: 7 };
    let command = Command::Append { file: "small".to_owned() };
    let request = Request { session: harness.session, serial: 100, acknowledged: 90, command };
    harness.apply(request.encode_keyed(key, b", world")).unwrap();
    if version >= 4 {
        harness.apply(raise_level(FeatureLevel::LOCKS)).unwrap();
        harness.serial = 100;
        for (number, name) in [(5 << 100, "held"), (6 << 100, "revoked")] {
            let payload = harness.request(acquire(number, name), b"holder");
            harness.apply(with_cluster(payload, uuid(77))).unwrap();
        }
        harness.apply(with_cluster(renew(LockToken::new(uuid(77), 14)), uuid(77))).unwrap();
        harness.rename("revoked", "renamed").unwrap();
        harness.apply(report_ages(vec![(15, 2500), (16, 700)])).unwrap();
    }
    if version >= 5 {
        harness.put("bucket/", b"", Attributes::default()).unwrap();
        harness.put("bucket/dated", b"of 1969", at(-5, rich("md5"))).unwrap();
        harness.run_timed(copy("small", 7 << 100, "bucket/copy", None), b"").unwrap();
        let [joined, open] = ["bucket/joined", "bucket/open"].map(|name| harness.begin(name));
        for upload in [&joined, &open] {
            harness.part(upload, 1, 0, &pattern(3072, 5)).unwrap();
            harness.part(upload, 3, 3072, &pattern(2100, 6)).unwrap();
        }
        harness.run_timed(complete(&joined, [1, 3]), b"").unwrap();
        let file = "small".to_owned();
        let range = Some(1..4);
        let copied = Command::CopyPart { upload: open, label: label(4), file, range };
        harness.run_timed(copied, b"").unwrap();
        let mut key = AccessKey::new("KEY", [9; 32]);
        key.grants.insert("bucket".to_owned(), Access::Write);
        harness.run_timed(Command::PutAccessKey { key, replace: false }, b"").unwrap();
        let limits = Command::SetCapacity { file_bytes: None, store_bytes: None, files: Some(99) };
        harness.run_timed(limits, b"").unwrap();
    }
    if version >= 6 {
        harness.apply(raise_level(FeatureLevel::BUCKET_SETTINGS)).unwrap();
        let tags = Tags::from([("a&b".to_owned(), "100% = é".to_owned())]);
        let file = "bucket/dated".to_owned();
        harness
            .run_timed(Command::SetTags { file: file.clone(), tags: tags.clone() }, b"")
            .unwrap();
        harness.run_timed(Command::SetAcl { file, is_public: true }, b"").unwrap();
        let old = ExpiryRule {
            id: "old".to_owned(),
            prefix: "tmp/".to_owned(),
            tags: tags.clone(),
            larger_than: Some(1),
            smaller_than: Some(9),
            days: Some(7),
            ..ExpiryRule::default()
        };
        let off = ExpiryRule {
            disabled: true,
            date: Some(86_400),
            upload_days: Some(2),
            ..ExpiryRule::default()
        };
        let settings = BucketSettings {
            public_read: vec!["read/".to_owned()],
            public_list: vec!["list/".to_owned()],
            public_acls: true,
            has_public_acl: false,
            cors: vec![CorsRule::for_origins(vec!["https://*.example.org".to_owned()])],
            expiry: vec![old, off],
            quota: 1 << 30,
            tags,
            s3_wording: [("ownershipControls".to_owned(), "ObjectWriter".to_owned())].into(),
        };
        harness.configure("bucket", settings.into()).unwrap();
        let token = Box::new(crate::BearerToken {
            name: "ci".into(),
            roles: "read".into(),
            hash: "blake3:00".into(),
            rate: Some(9),
            ..Default::default()
        });
        harness.run_as(crate::Via::Http, "admin", Command::AddToken { token }).unwrap();
        harness.run_as(crate::Via::S3, "KEY", crate::testing::append("empty")).unwrap();
    }
    if version >= 7 {
        harness.apply(raise_level(FeatureLevel::RECOVERY)).unwrap();
        let procedure =
            Procedure { name: "restore".into(), point: "5a0a1dbe.2".into(), failures: 3 };
        for command in [
            Command::RecordProcedure { procedure: Box::new(procedure) },
            Command::RecordRevocation { revocation: Revocation::PublicAccess("deleted".into()) },
            Command::RevokeAccessKey { id: "KEY".into() },
        ] {
            harness.run_as(crate::Via::Http, "admin", command).unwrap();
        }
    }
    harness
}

/// Run once for each version of the format.
#[test]
#[ignore = "writes the golden file of the current format, which is there"]
fn write_golden_files_of_snapshots() {
    let Harness { store, .. } = store(record::VERSION);
    let chunks = chunks(store.freeze()).into_iter().map(|(_, bytes)| bytes.to_vec()).collect();
    let golden: Golden = (store.state_hash(), store.digest().0, chunks);
    fs::write(path(record::VERSION), postcard::to_stdvec(&golden).unwrap()).unwrap();
}

fn read(version: u32) -> Golden {
    postcard::from_bytes(&fs::read(path(version)).unwrap()).unwrap()
}

#[test]
fn golden_snapshots_are_restored() {
    for version in 1..=record::VERSION {
        let Harness { store: expected, session, log, .. } = store(version);
        let (state_hash, digest, chunks) = read(version);
        assert_eq!((expected.state_hash(), expected.digest().0), (state_hash, digest));
        let chunks: Vec<Bytes> = chunks.into_iter().map(Bytes::from).collect();
        let in_memory = outcome(&chunks).unwrap();

        // Restore with a chunk store, as servers do.
        let mut store = FileStore::default();
        let chunk_store = MemoryChunkStore::default();
        store.set_chunk_store(Box::new(chunk_store.clone()));
        let named = chunks.iter().map(|chunk| (blake3::hash(chunk).into(), chunk.clone()));
        *chunk_store.snapshot.borrow_mut() = named.clone().map(|(id, _)| id).collect();
        chunk_store.chunks.borrow_mut().extend(named);
        let (on_disk, read) = chunk_store.try_restore(&store, log.len() as u64).unwrap();
        let pieces = if version < 5 { 4 } else { 9 };
        assert_eq!(read, if version == 1 { chunks.len() } else { chunks.len() - pieces });

        for store in [in_memory, on_disk] {
            assert_eq!((store.state_hash(), store.digest().0), (state_hash, digest));
            // The next snapshot is in the format of its feature level. For format 7, that is format
            // 8, but a block on the disk is reused although it has no seal.
            let mut next = chunks_of(&expected);
            if version == 7 && store.files.cache.has_store() {
                next[1] = blake3::hash(&chunks[1]).into();
            }
            assert_eq!(chunks_of(&store), next);
            let mut harness = Harness { store, log: log.clone(), session, serial: 200 };
            assert_eq!(harness.cat("small").unwrap(), b"hello, world");
            for (file, mut plain) in [
                ("one piece", pattern(20_000, 1)),
                (
                    "pieces and a tail",
                    [&pattern(20_000, 2)[..], &pattern(17_000, 3), b"end"].concat(),
                ),
            ] {
                assert_eq!(harness.cat(file).unwrap(), plain);
                harness.append(file, b", and more").unwrap();
                plain.extend(b", and more");
                assert_eq!(harness.stat(file).unwrap().hash, blake3::hash(&plain).into());
            }
        }
    }
}

/// Servers with equal states must have equal chunks, even if they run different builds.
#[test]
fn golden_snapshot_is_what_is_written_now() {
    for level in FeatureLevel::FIRST.get()..=FeatureLevel::NEWEST.get() {
        let version = FeatureLevel::new(level).snapshot_format();
        let (.., golden) = read(version);
        let written = chunks(store(version).store.freeze());
        assert!(written.iter().map(|(_, bytes)| &bytes[..]).eq(golden), "format {version}");
    }
}
