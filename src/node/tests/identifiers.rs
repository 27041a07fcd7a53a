//! These tests check that `Context::index` repeats no number, not even one that a disaster has lost.

use super::table::*;
use super::upgrades::patient;
use super::*;

/// Adds an index to the rows, and returns them.
fn with_new_index<const V: u32>(node: &Node<Tables<0, V>>) -> Vec<u64> {
    patient(node).propose(Edit::AddIndex).unwrap();
    patient(node).query(()).unwrap()
}

#[test]
fn the_index_continues_above_all_earlier_ones_after_each_restore() {
    let first = Site::new();
    let node = sole::<Tables<0>>(&first);
    let backup = first.path("backup");
    let saved = with_new_index(&node);
    wait(node.export(&backup)).unwrap();
    let mut highest = (0..20).flat_map(|_| with_new_index(&node)).max().unwrap();
    // The same backup is restored twice, and migrated each time.
    for _ in 0..2 {
        let site = Site::new();
        let node = sole::<Tables<0, 2>>(&site);
        wait(node.import(&backup)).unwrap();
        let rows = with_new_index(&node);
        assert!(
            rows[..1] == saved && highest < rows[1] && rows[1] < rows[2],
            "{highest}, {rows:?}"
        );
        // The numbering is in the checkpoint, in the log, and in a snapshot.
        node.stop_blocking().unwrap();
        for _ in 0..3 {
            let node = sole::<Tables<0, 2>>(&site);
            let rows = with_new_index(&node);
            highest = *rows.last().unwrap();
            assert!(rows.is_sorted() && highest < rows[2] + 100 && highest < 1 << 53, "{rows:?}");
            if rows.len() == 5 {
                wait(node.snapshot()).unwrap();
            }
            node.stop_blocking().unwrap();
            fs::remove_dir_all(site.path("1/machine")).unwrap();
        }
    }
}

#[test]
fn the_index_continues_above_the_lost_entries_after_a_salvage() {
    let site = site_with(&[0]);
    let cluster = uuid::Uuid::from_u128(7);
    jangada_storage::DataDir::salvage(&site.path("1"), &site.path("new"), cluster, |_, _| Ok(()))
        .unwrap();
    // The old cluster has gone further than the directory that was salvaged.
    let old = sole::<Tables<0>>(&site);
    let lost = (0..20).flat_map(|_| with_new_index(&old)).max().unwrap();
    let builder =
        Node::<Tables<0>>::builder(1, site.path("new")).cluster(cluster).members([(1, ANY)]);
    for count in [2, 3] {
        let node = builder.clone().start_blocking().unwrap();
        let rows = with_new_index(&node);
        assert!(
            rows.len() == count && lost < rows[1] && rows[count - 1] < rows[1] + 100,
            "{rows:?}"
        );
        node.stop_blocking().unwrap();
    }
}
