//! These tests check that a drive loses what a real one may lose, and that the creation of a data
//! directory survives this at every system call.

use std::collections::BTreeSet;

use jangada_raft::ServerId;
use jangada_storage::internal::{Access, Volume};
use jangada_storage::{ExpectedIdentity, Identity};
use uuid::Uuid;

use super::*;

const IDENTITY: Identity = Identity { cluster: Uuid::from_u128(7), server: ServerId(1) };

fn drive(seed: u64) -> Drive {
    Drive::new(Rng::new(seed), 1 << 30)
}

/// Overwrites the two durable sectors `aa` with `bb`, ends the process, and has it write `cc`.
/// Returns all that the sectors are found to hold afterwards.
fn outcomes_of(end: fn(&Drive)) -> Vec<String> {
    let outcome = |drive: Drive| {
        let path = Path::new("/file");
        drive.locate(path).replace(&"a".repeat(1024)).unwrap();
        let file = Mount::new(&drive).open(path, Access::Write).unwrap();
        file.write_at(0, &[b'b'; 1024]).unwrap();
        end(&drive);
        file.write_at(0, &[b'c'; 1024]).unwrap_err();
        drive.locate(path).read_to_string().unwrap()[511..513].to_owned()
    };
    (0..200).map(drive).map(outcome).collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn only_a_power_failure_tears_writes() {
    assert_eq!(outcomes_of(Drive::crash), ["aa", "ab", "ba", "bb"]);
    assert_eq!(outcomes_of(Drive::kill), ["bb"]);
}

#[test]
fn a_full_drive_refuses_a_directory_until_it_is_enlarged() {
    let drive = drive(0);
    let data = Path::new("/data");
    drive.set_capacity(drive.segment_bytes());
    drive.join(data, &IDENTITY).unwrap_err();
    assert_eq!(drive.used(data), 0);
    drive.set_capacity(3 * drive.segment_bytes());
    drive.join(data, &IDENTITY).unwrap();
}

/// An identity without any log would look like a server that has lost its log.
#[test]
fn creation_starts_over_after_any_two_power_failures() {
    const CALLS: u64 = 32;
    let data = Path::new("/data");
    for seed in 0..4 * CALLS * CALLS {
        let drive = drive(seed);
        for calls in [seed % CALLS, seed / CALLS % CALLS, CALLS] {
            drive.fail_after(calls);
            _ = drive.join(data, &IDENTITY);
            drive.crash();
        }
        assert_eq!(drive.verify(data), Ok(()), "seed {seed}");
    }
}

#[test]
fn what_a_server_starts_from_is_durable() {
    let data = Path::new("/data");
    let any = ExpectedIdentity::default();
    for drive in (0..20).map(drive) {
        drive.join(data, &IDENTITY).unwrap();
        // This is what a process leaves that is killed before the last call of a creation.
        let mount = Mount::new(&drive);
        let log = data.join("log");
        let new_log = data.join("log.new");
        mount.rename(&log, &new_log).unwrap();
        mount.open(data, Access::Read).unwrap().sync_all().unwrap();
        mount.rename(&new_log, &log).unwrap();
        drive.kill();
        drive.locate(data).open(any).unwrap();
        drive.crash();
        assert!(!drive.locate(data).is_unfinished());
    }
}
