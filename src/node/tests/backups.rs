//! These tests take snapshots of real nodes, and export and import their states. `jangada-machine`
//! has the imports that meet crashes, and tests/daemon/node_backups.rs has the commands.

use std::path::Path;

use jangada_client::internal::{FrameReader, FrameWriter};

use super::upgrades::{Jobs, Trio, assert_has, catch_up, failure, patient};
use super::*;

fn refusal<M: Machine>(node: &Node<M>, backup: &Path) -> String {
    match wait(node.import_replacing(backup)) {
        Err(NodeError::Refused(why)) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_follower_exports_and_snapshots_all_that_was_acknowledged() {
    let site = Site::new();
    let nodes = site.start([1, 2, 3]);
    let file = site.0.path().join("backup");
    wait(nodes[0].transfer_leadership(1)).unwrap();
    let copy = Site::new();
    let new = copy.alone::<Bank>().start_blocking().unwrap();
    for balance in 1..=3 {
        assert_eq!(client(&nodes[0]).propose(1), Ok(balance));
        let backup = wait(nodes[1].export(&file)).unwrap();
        assert_eq!((&*backup.machine, backup.bytes), ("bank", file.metadata().unwrap().len()));
        let index = wait(nodes[1].snapshot()).unwrap();
        assert!(backup.index <= index && index <= wait(nodes[1].status()).unwrap().snapshot_index);
        assert_eq!(wait(new.import(&file)).is_ok(), balance == 1);
        wait(new.import_replacing(&file)).unwrap();
        assert_eq!(client(&new).query(()), Ok(balance));
    }
    let nowhere = wait(nodes[0].export(site.0.path().join("no/such"))).unwrap_err();
    assert_has(&nowhere.to_string(), &["no/such"]);
}

#[test]
fn the_past_is_proven_across_an_import() {
    let site = Site::new();
    let old = site.alone::<Jobs<1000>>().start_blocking().unwrap();
    let file = site.0.path().join("backup");
    assert_eq!(patient(&old).propose(700), Ok(true));
    wait(old.export(&file)).unwrap();

    let mut trio = Trio::new();
    let [one, two, three] = [1, 2, 3].map(|id| trio.start::<Jobs<1000>>(id));
    assert_eq!(patient(&one).propose(1), Ok(true));
    wait(two.import_replacing(&file)).unwrap();
    assert_eq!(patient(&one).propose(99), Ok(true));
    catch_up(&three, &one);
    three.stop_blocking().unwrap();
    assert_has(&failure(&trio.start::<Jobs<5>>(3)), &["change the past", "(99)"]);
    // The 700 is in the backup, and is not applied again.
    let three = trio.start::<Jobs<100>>(3);
    catch_up(&three, &one);
    wait(three.transfer_leadership(3)).unwrap();
    assert_eq!(patient(&three).query(()), Ok(799));
}

macro_rules! pair {
    ($name:ident { $($field:ident),* }) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name { $($field: u64),* }
        impl Machine for $name {
            const NAME: &str = "pair";
            const USES_TIME: bool = true;
            type Command = u64;
            type Reply = ();
            type Query = ();
            type Answer = (u64, u64);
            fn apply(&mut self, left: u64) { (self.left, self.right) = (left, self.left) }
            fn query(&self, (): ()) -> (u64, u64) { (self.left, self.right) }
        }
    };
}

pair!(Pair { left, right });
pair!(Swapped { right, left });

/// `JANGADA_BLESS=1` creates it, but never changes it.
fn golden() -> &'static Path {
    let path =
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/machine/backup-v1.bin"));
    if std::env::var_os("JANGADA_BLESS").is_some() && !path.exists() {
        let site = Site::new();
        let node = site.alone::<Pair>().start_blocking().unwrap();
        for left in [3, 4] {
            patient(&node).propose(left).unwrap();
        }
        wait(node.export(path)).unwrap();
    }
    path
}

#[test]
fn a_backup_of_format_1_is_read_and_written_as_in_its_golden_file() {
    let site = Site::new();
    let node = site.alone::<Pair>().start_blocking().unwrap();
    assert_eq!(wait(node.import(golden())).unwrap().version, 1);
    assert_eq!(patient(&node).query(()), Ok((4, 3)));

    let bytes = fs::read(golden()).unwrap();
    let mut reader = FrameReader::default();
    let mut writer = FrameWriter::default();
    reader.feed(&bytes);
    let frames = std::iter::from_fn(|| reader.next_frame().unwrap()).chain([bytes::Bytes::new()]);
    assert_eq!(frames.flat_map(|frame| writer.frame(&frame)).collect::<Vec<_>>(), bytes);
}

#[test]
fn a_backup_that_does_not_fit_is_refused_before_anything_is_logged() {
    let site = Site::new();
    let other = Site::new();
    let node = site.alone::<Swapped>().start_blocking().unwrap();
    patient(&node).propose(1).unwrap();
    let entries = || wait(node.status()).unwrap().last_log_index;
    let before = entries();
    let own = site.0.path().join("own");
    let file = site.0.path().join("backup");

    assert_has(&refusal(&node, golden()), &["would misread", "`left`", "`right`"]);
    wait(other.alone::<Bank>().start_blocking().unwrap().export(&file)).unwrap();
    assert_has(&refusal(&node, &file), &["of the state machine `bank`, not of `pair`"]);
    wait(node.export(&own)).unwrap();
    assert_has(&wait(node.import(&own)).unwrap_err().to_string(), &["`Node::import_replacing`"]);
    let mut bytes = fs::read(&own).unwrap();
    fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
    assert_has(&refusal(&node, &file), &["cut short"]);
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&file, bytes).unwrap();
    assert_has(&refusal(&node, &file), &["corrupted"]);
    assert_eq!((entries(), patient(&node).query(())), (before, Ok((1, 0))));
}
