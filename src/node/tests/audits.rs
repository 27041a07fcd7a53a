//! These tests change the records of a `DiskMachine` in ways that no reply shows. Each follows the
//! advice of the error, and ends with a cluster that serves.

use super::table::*;
use super::upgrades::{Trio, assert_has, catch_up, failure, patient, unready, until};
use super::*;

#[test]
fn a_new_binary_that_would_rebuild_other_records_is_refused() {
    let site = site_with(&[100]);
    for _ in 0..2 {
        assert_has(&refusal::<Tables<30>>(&site), &["its records are not those", "roll back"]);
    }
    let old = sole::<Tables<0>>(&site);
    assert_serves(&old, &[100]);

    let site = site_with(&[100]);
    assert_has(
        &refusal::<Tables<30>>(&site),
        &["remove", site.path("1/applied").to_str().unwrap()],
    );
    fs::remove_dir_all(site.path("1/applied")).unwrap();
    assert_serves(&sole::<Tables<30>>(&site), &[100]);
}

#[test]
fn records_that_are_equal_once_normalized_do_not_differ() {
    let site = site_with(&[IMMATERIAL + 100]);
    assert_serves(&sole::<Tables<30>>(&site), &[IMMATERIAL + 70]);
}

#[test]
fn a_database_is_deleted_only_if_its_replacement_is_equal() {
    let folders = |site: &Site| {
        let node = sole::<Tables<0, 2>>(site);
        assert_serves(&node, &[100]);
        node.stop_blocking().unwrap();
        ["previous", "kept"].map(|name| site.path("1/machine").join(name).exists())
    };
    assert_eq!(folders(&site_with(&[100])), [false, false]);
    let site = site_with(&[100]);
    fs::write(site.path("1/machine/state/rows"), "of an earlier layout").unwrap();
    assert_eq!(folders(&site), [false, true]);
    assert_eq!(fs::read(site.path("1/machine/kept/rows")).unwrap(), b"of an earlier layout");
}

/// Returns three nodes that have applied a command, and have a snapshot.
fn trio_with(edit: Edit) -> (Trio, [Node<Tables<0>>; 3]) {
    let mut trio = Trio::new();
    let nodes = [1, 2, 3].map(|id| trio.start(id));
    patient(&nodes[0]).propose(edit).unwrap();
    for node in &nodes {
        _ = wait(node.snapshot()).unwrap();
    }
    (trio, nodes)
}

#[test]
fn a_corrupted_row_stops_its_node_which_keeps_the_database_and_builds_another() {
    let (mut trio, nodes) = trio_with(Edit::Add(100));
    nodes[2].stop_blocking().unwrap();
    let file = trio.0.path("3/machine/state/rows");
    fs::write(&file, fs::read_to_string(&file).unwrap().replacen("100", "101", 1)).unwrap();
    assert_has(&failure(&trio.start::<Tables<0>>(3)), &["differ from those of S1, S2", "Restart"]);
    assert_serves(&trio.start::<Tables<0>>(3), &[100]);
    assert!(fs::read(trio.0.path("3/machine/kept/rows")).unwrap().starts_with(b"[[101]"));
}

#[test]
fn a_node_whose_snapshot_has_the_corrupted_row_copies_the_state_of_the_others() {
    let (mut trio, nodes) = trio_with(Edit::AddNoiseOn(3));
    assert_has(&failure(&nodes[2]), &["differ from those of S1, S2", "Restart"]);
    let again = failure(&trio.start::<Tables<0>>(3));
    assert_has(&again, &["If it fails again, run `jangada snapshot`", "empty data directory"]);
    for node in &nodes[..2] {
        _ = wait(node.snapshot()).unwrap();
    }
    fs::remove_dir_all(trio.0.path("3")).unwrap();
    let new = trio.start::<Tables<0>>(3);
    catch_up(&new, &nodes[0]);
    assert_eq!(patient(&new).query_with((), Consistency::Stale), Ok(vec![0]));
}

#[test]
fn a_node_that_cannot_read_its_records_is_unready_until_it_builds_another_database() {
    let (mut trio, nodes) = trio_with(Edit::Add(100));
    nodes[2].stop_blocking().unwrap();
    fs::write(trio.0.path("3/machine/fail-export"), "").unwrap();
    let third = trio.start::<Tables<0>>(3);
    until(|| unready(&third).is_some_and(|it| it.contains("move `machine/` out")));
    third.stop_blocking().unwrap();
    fs::rename(trio.0.path("3/machine"), trio.0.path("corrupted")).unwrap();
    let third = trio.start::<Tables<0>>(3);
    catch_up(&third, &nodes[0]);
    assert_serves(&third, &[100]);
}

#[test]
fn two_nodes_that_differ_wait_for_the_third_instead_of_trusting_the_leader() {
    let (mut trio, nodes) = trio_with(Edit::Add(100));
    wait(nodes[0].transfer_leadership(1)).unwrap();
    nodes[2].stop_blocking().unwrap();
    patient(&nodes[0]).propose(Edit::AddNoiseOn(1)).unwrap();
    until(|| unready(&nodes[1]).is_some_and(|it| it.contains("Start the voters that are down")));
    let third = trio.start::<Tables<0>>(3);
    assert_has(&failure(&nodes[0]), &["differ from those of S2, S3"]);
    catch_up(&nodes[1], &third);
    assert_serves(&nodes[1], &[100, 0]);
}

/// A cluster with two processor architectures always has different binaries.
#[test]
fn nodes_with_unrelated_binaries_compare_their_records() {
    let mut trio = Trio::new();
    let nodes = [1, 2].map(|id| trio.start::<Tables<0>>(id));
    let third = trio.start::<Tables<1>>(3);
    catch_up(&third, &nodes[0]);
    wait(nodes[0].transfer_leadership(1)).unwrap();
    patient(&nodes[0]).propose(Edit::Add(100)).unwrap();
    assert_has(&failure(&third), &["differ from those of S1, S2"]);
}

#[test]
fn an_upgraded_node_stops_if_a_new_command_gives_it_other_records() {
    let (mut trio, nodes) = trio_with(Edit::Add(100));
    nodes[2].stop_blocking().unwrap();
    let new = trio.start::<Tables<30>>(3);
    catch_up(&new, &nodes[0]);
    patient(&nodes[0]).propose(Edit::Add(50)).unwrap();
    assert_has(&failure(&new), &["with the previous binary", "Roll back"]);
    assert_serves(&trio.start::<Tables<0>>(3), &[100, 50]);
}

#[test]
fn without_a_majority_the_followers_are_unready_until_they_copy_the_leader() {
    let (mut trio, mut nodes) = trio_with(Edit::AddNoise);
    let leader = wait(nodes[0].wait_for_leader()).unwrap().0;
    let followers: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    let rows = patient(&nodes[leader as usize - 1]).query(()).unwrap();
    for id in &followers {
        let complaint = || unready(&nodes[*id as usize - 1]).unwrap_or_default();
        until(|| complaint().contains("no majority agrees"));
        assert_has(&complaint(), &["`jangada snapshot`", "empty data directory"]);
    }
    wait(nodes[leader as usize - 1].snapshot()).unwrap();
    for id in followers {
        let _ = nodes[id as usize - 1].stop_blocking();
        fs::remove_dir_all(trio.0.path(&id.to_string())).unwrap();
        nodes[id as usize - 1] = trio.start(id);
        catch_up(&nodes[id as usize - 1], &nodes[leader as usize - 1]);
        assert_eq!(patient(&nodes[id as usize - 1]).query(()).unwrap(), rows);
    }
    assert_serves(&nodes[0], &rows);
}
