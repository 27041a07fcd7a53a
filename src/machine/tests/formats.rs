//! These tests pin the stored formats with golden files, because logs and snapshots outlive the
//! program, and servers of two releases compare their hashes.

use std::fmt::Write;
use std::{env, fs};

use super::*;

/// Compares bytes with a golden file, which `JANGADA_BLESS=1` creates, but never changes.
pub(crate) fn assert_golden(name: &str, bytes: &[u8]) {
    let path = format!("{}/../../tests/golden/machine/{name}", env!("CARGO_MANIFEST_DIR"));
    if env::var_os("JANGADA_BLESS").is_some() && !fs::exists(&path).unwrap() {
        fs::write(&path, bytes).unwrap();
    }
    assert!(fs::read(&path).unwrap() == bytes, "{name}: {}", bytes.escape_ascii());
}

#[test]
fn format_1_is_as_in_its_golden_files() {
    let hex = |bytes: &[u8]| bytes.iter().map(|it| format!("{it:02x}")).collect::<String>();
    let mut copy = Replica::of::<Tally>();
    let mut text = "# entry or query, outcome, state hash\n".to_owned();
    // One word only: with more, the order in the snapshot would be an accident.
    let last = request(2, 300, &[add("pad"), Command::Pad(130)]);
    for entry in [
        wire::open("tally"),
        wire::open("other"),
        request(1, 1, &[add("pad")]),
        request(9, 1, &[add("pad")]),
        wire::request(1, 2, [Item::Unreadable].into_iter()),
        request(1, 3, &[Command::Pad(5 << 20)]),
        Bytes::new(),
        last.clone(),
    ] {
        let outcome = copy.apply(&entry);
        let hash = copy.machine.state_hash().unwrap();
        writeln!(text, "{} {} {hash:016x}", hex(&entry), hex(&outcome)).unwrap();
    }
    let query = wire::query("tally", Some(&value::encode("pad").unwrap()));
    writeln!(text, "{} {}", hex(&query), hex(&copy.machine.query(&query))).unwrap();
    assert_golden("entries-v1.txt", text.as_bytes());

    let snapshot = copy.chunks().concat();
    assert_golden("snapshot-v1.bin", &snapshot);
    let mut restored = copy.restored(&[snapshot.into()]).unwrap();
    assert_eq!(restored.machine.state_hash(), copy.machine.state_hash());
    assert_eq!(counts(&restored.apply(&last)), [Some(3), Some(4)]);
}

#[test]
fn format_2_is_as_in_its_golden_files() {
    let hex = |bytes: &[u8]| bytes.iter().map(|it| format!("{it:02x}")).collect::<String>();
    let mut text = "# entry, outcome, state hash\n".to_owned();
    let mut apply = |copy: &mut Replica, entry: Bytes| {
        let entry = copy.rewrite(entry);
        let outcome = copy.apply(&entry);
        let hash = copy.machine.state_hash().unwrap();
        writeln!(text, "{} {} {hash:016x}", hex(&entry), hex(&outcome)).unwrap();
    };
    let mut raised = Replica::of::<versions::Third>();
    for entry in [versions::push(1), wire::raise(3)] {
        apply(&mut raised, entry);
    }
    let machine = Blueprint::of::<versions::Third>().fresh();
    apply(&mut Replica { machine, index: Index(0), seconds: 0 }, wire::open("list"));
    let mut bell = Replica::of::<time::Bell>();
    apply(&mut bell, time::ring_after(1, 1));
    apply(&mut bell, time::ring_after(2, 9));
    bell.seconds += 2;
    apply(&mut bell, wire::TICK);
    assert_golden("entries-v2.txt", text.as_bytes());

    let snapshot = bell.chunks().concat();
    assert_golden("snapshot-v2.bin", &snapshot);
    let restored = bell.restored(&[snapshot.into()]).unwrap();
    assert_eq!(restored.machine.state_hash(), bell.machine.state_hash());
}

#[test]
fn format_3_is_as_in_its_golden_files() {
    let mut copy = Replica::of::<Tally>();
    let entry = wire::renumbered(1 << 40, &request(1, 1, &[add("pad")]));
    copy.apply(&entry);
    let hash = copy.machine.state_hash().unwrap();
    let snapshot = copy.chunks().concat();
    assert_golden("renumbered-v3.bin", &[&entry[..], &hash.to_le_bytes()].concat());
    assert_golden("snapshot-v3.bin", &snapshot);
    assert_eq!(copy.restored(&[snapshot.into()]).unwrap().machine.state_hash(), Some(hash));
}

#[test]
fn a_snapshot_of_something_else_is_refused_with_the_reason() {
    let tally = Replica::of::<Tally>();
    let loose = Replica::of::<Loose>();
    let reason = |copy: &Replica, chunks: &[Bytes]| copy.restored(chunks).err().unwrap();
    let chunks = tally.chunks();
    assert_eq!(
        reason(&loose, &chunks),
        "the snapshot belongs to the state machine `tally`, not to `loose`"
    );
    assert_eq!(
        reason(&tally, &chunks[..1]),
        "the snapshot of `tally` has 0 bytes of state, but should have 2"
    );
    assert!(
        reason(&tally, &["files".into()]).contains("does not belong to the state machine `tally`")
    );
    assert!(reason(&tally, &["jangada machine\n\x05".into()]).contains("has format 5"));
    let corrupted = [chunks[0].clone(), Bytes::from_static(&[9, 9])];
    assert!(reason(&tally, &corrupted).contains("cannot read the state of `tally`"));
}

#[test]
fn a_large_state_has_chunks_of_one_mebibyte() {
    let mut copy = Replica::of::<Tally>();
    copy.apply(&request(1, 1, &[add(&"a".repeat(1 << 20))]));
    let chunks = copy.chunks();
    assert_eq!(chunks.iter().map(|it| it.len() >> 20).collect::<Vec<_>>(), [0, 1, 1, 0]);
    assert_eq!(copy.restored(&chunks).unwrap().machine.digest(), copy.machine.digest());
}
