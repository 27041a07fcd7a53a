//! Each of these tests makes a node fail, does what the error says, and ends with a cluster that
//! serves. The tests of the other modules do the same for the errors that they are about.

use std::path::Path;

use super::table::*;
use super::upgrades::{
    Jobs, Trio, admin_page, assert_has, catch_up, failure, patient, unready, until,
};
use super::*;

/// Adds the line that an error names to the file `skip` of a node.
fn skip(site: &Site, id: u64, error: &str) {
    let line = error.split("the line `").nth(1).expect(error).split('`').next().unwrap();
    fs::write(site.path(&format!("{id}/skip")), line).unwrap();
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &to.join(entry.file_name()));
        } else {
            _ = fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

#[test]
fn a_command_that_returns_an_error_on_every_node_can_be_skipped() {
    let mut trio = Trio::new();
    let nodes = [1, 2, 3].map(|id| trio.start::<Tables<0>>(id));
    patient(&nodes[0]).propose(Edit::Add(7)).unwrap();
    let leader = &nodes[wait(nodes[0].wait_for_leader()).unwrap().0 as usize - 1];
    assert_eq!(patient(leader).propose(Edit::Fail), Err(Error::Unknown));
    let why = failure(leader);
    assert_has(&why, &["no such column", "the command \"Fail\"", "If every node stops"]);
    for node in &nodes {
        _ = node.stop_blocking();
    }
    for id in 1..=3 {
        skip(&trio.0, id, &why);
    }
    assert_serves(&[1, 2, 3].map(|id| trio.start::<Tables<0>>(id))[1], &[7]);
}

#[test]
fn a_disk_that_fails_in_apply_or_in_commit_needs_only_a_restart() {
    for (fault, advice) in
        [("1/fail-apply", "fix it and restart"), ("1/fail-commit", "Fix the cause")]
    {
        let site = site_with(&[7]);
        let node = sole::<Tables<0>>(&site);
        assert_serves(&node, &[7]);
        fs::write(site.path(fault), "").unwrap();
        let _ = patient(&node).propose(Edit::Add(8));
        assert_has(&failure(&node), &["I/O error", advice]);
        fs::remove_file(site.path(fault)).unwrap();
        let node = sole::<Tables<0>>(&site);
        let rows = patient(&node).query(()).unwrap();
        assert!(rows == [7, 0, 8] || rows == [7, 0] && fault.ends_with("commit"), "{rows:?}");
        assert_serves(&node, &rows);
    }
}

#[test]
fn a_migration_that_returns_an_error_can_be_skipped_with_either_binary() {
    let site = site_with(&[FATAL_TO_MIGRATE]);
    let new = sole::<Tables<0, 2>>(&site);
    assert!(wait(new.raise_version()).is_err());
    let why = failure(&new);
    assert_has(&why, &["UNIQUE constraint failed", "the migration to version 2"]);
    skip(&site, 1, &why);
    let old = sole::<Tables<0>>(&site);
    assert_serves(&old, &[FATAL_TO_MIGRATE]);
    old.stop_blocking().unwrap();
    assert_serves(&sole::<Tables<0, 2>>(&site), &[FATAL_TO_MIGRATE, 0]);
}

#[test]
fn a_refused_migration_stops_nothing_and_only_a_successful_one_closes_the_way_back() {
    let site = site_with(&[UNMIGRATABLE]);
    let new = sole::<Tables<0, 3>>(&site);
    let why = wait(new.raise_version()).unwrap_err().to_string();
    assert_has(&why, &["version 2 failed: a row is too large", "keeps serving at version 1"]);
    new.stop_blocking().unwrap();
    let old = sole::<Tables<0>>(&site);
    assert_serves(&old, &[UNMIGRATABLE]);
    old.stop_blocking().unwrap();

    let new = sole::<Tables<0, 3>>(&site);
    wait(new.raise_version()).unwrap();
    let rows = patient(&new).query(()).unwrap();
    assert_eq!((rows.len(), wait(new.versions()).unwrap().in_force), (4, 3));
    new.stop_blocking().unwrap();
    assert_has(&refusal::<Tables<0>>(&site), &["start a binary of version 3"]);
    assert_serves(&sole::<Tables<0, 3>>(&site), &rows);
}

#[test]
fn a_node_is_unready_while_a_command_blocks_it() {
    let site = site_with(&[7]);
    let node = sole::<Tables<0>>(&site);
    std::thread::scope(|scope| {
        scope.spawn(|| patient(&node).propose(Edit::Block).unwrap());
        until(|| unready(&node).is_some_and(|it| it.contains("has been applying entry")));
        UNBLOCKED.set(()).unwrap();
    });
    until(|| unready(&node).is_none());
}

#[test]
fn a_node_is_unready_while_a_query_blocks_it() {
    let site = site_with(&[SLOW_TO_READ]);
    let node = sole::<Tables<0>>(&site);
    std::thread::scope(|scope| {
        scope.spawn(|| patient(&node).query(()).unwrap());
        until(|| unready(&node).is_some_and(|it| it.contains("has been busy")));
        READABLE.set(()).unwrap();
    });
    until(|| unready(&node).is_none());
}

#[test]
fn an_export_that_fails_stops_nothing_and_a_command_can_fix_the_data() {
    let site = site_with(&[UNEXPORTABLE]);
    let node = sole::<Tables<0>>(&site);
    assert_has(
        &wait(node.snapshot()).unwrap_err().to_string(),
        &["invalid UTF-8", "keeps serving"],
    );
    assert_has(&admin_page(&node, "/v1/cluster/checkup"), &["snapshot_error", "invalid UTF-8"]);

    patient(&node).propose(Edit::Clear).unwrap();
    wait(node.snapshot()).unwrap();
    assert_has(&admin_page(&node, "/v1/cluster/checkup"), &[r#""snapshot_error":null"#]);
    assert_serves(&node, &[]);
}

#[test]
fn an_import_that_fails_in_a_replay_needs_only_a_restart() {
    let source = site_with(&[7]);
    let site = Site::new();
    let node = sole::<Tables<0>>(&site);
    let backup = site.path("backup");
    wait(sole::<Tables<0>>(&source).export(&backup)).unwrap();
    wait(node.import(&backup)).unwrap();
    node.stop_blocking().unwrap();
    fs::remove_dir_all(site.path("1/machine")).unwrap();
    fs::write(site.path("1/fail-import"), "").unwrap();
    assert_has(&refusal::<Tables<0>>(&site), &["cannot finish the import", "Fix the cause"]);
    fs::remove_file(site.path("1/fail-import")).unwrap();
    assert_serves(&sole::<Tables<0>>(&site), &[7]);
}

#[test]
fn a_snapshot_that_a_new_binary_cannot_import_needs_only_a_rollback() {
    let site = site_with(&[7]);
    let old = sole::<Tables<0>>(&site);
    assert_serves(&old, &[7]);
    wait(old.snapshot()).unwrap();
    old.stop_blocking().unwrap();
    fs::write(site.path("1/fail-import"), "").unwrap();
    assert_has(&refusal::<Tables<0, 2>>(&site), &["cannot import a record", "roll back"]);
    assert_serves(&sole::<Tables<0>>(&site), &[7, 0]);
}

#[test]
fn a_version_is_raised_only_when_a_deploy_is_complete() {
    let mut trio = Trio::new();
    let old = [1, 2, 3].map(|id| trio.start::<Tables<0>>(id));
    for node in &old {
        catch_up(node, &old[0]);
    }
    let [one, two, three] = old.map(|old| trio.replace::<_, Tables<0, 2>>(&old));
    let [one, _two] = [one, two].map(|old| trio.replace::<_, Tables<1, 2>>(&old));
    let why = wait(one.raise_version()).unwrap_err().to_string();
    assert_has(&why, &["S3 runs the previous binary", "upgrade"]);
    let _three = trio.replace::<_, Tables<1, 2>>(&three);
    wait(one.raise_version()).unwrap();
}

#[test]
fn an_import_succeeds_once_every_member_runs_and_has_the_version_of_the_backup() {
    let source = Site::new();
    let mut trio = Trio::new();
    let newer = sole::<Tables<0, 2>>(&source);
    let backup = source.path("backup");
    assert_serves(&newer, &[]);
    wait(newer.export(&backup)).unwrap();
    let old = [1, 2, 3].map(|id| trio.start::<Tables<0>>(id));
    for node in &old {
        catch_up(node, &old[0]);
    }
    let why = wait(old[0].import(&backup)).unwrap_err().to_string();
    assert_has(&why, &["upgrade every member first"]);
    let new = old.map(|old| trio.replace::<_, Tables<0, 2>>(&old));
    new[2].stop_blocking().unwrap();
    let why = wait(new[0].import(&backup)).unwrap_err().to_string();
    assert_has(&why, &["S3 does not respond", "start or remove that member"]);
    wait(new[0].remove_member(3)).unwrap();
    wait(new[0].import(&backup)).unwrap();
    assert_serves(&new[1], &[0]);
}

#[test]
fn an_entry_of_a_later_binary_needs_that_binary() {
    #[derive(Default, Serialize, Deserialize)]
    struct Switch<C>(#[serde(skip)] std::marker::PhantomData<C>);
    impl<C: Default + Serialize + serde::de::DeserializeOwned + Send + 'static> Machine for Switch<C> {
        const NAME: &str = "switch";
        type Command = C;
        type Reply = ();
        type Query = ();
        type Answer = ();
        fn apply(&mut self, _: C) {}
        fn query(&self, (): ()) {}
    }
    let site = Site::new();
    let later = sole::<Switch<u8>>(&site);
    patient(&later).propose(2).unwrap();
    later.stop_blocking().unwrap();
    fs::remove_dir_all(site.path("1/applied")).unwrap();
    assert_has(&refusal::<Switch<bool>>(&site), &["cannot read entry", "Start a binary that can"]);
    patient(&sole::<Switch<u8>>(&site)).propose(3).unwrap();
}

#[test]
fn a_builder_starts_once_it_has_all_that_its_errors_ask_for() {
    type Fix<'a> = &'a dyn Fn(Builder<Bank>) -> Builder<Bank>;
    let site = Site::new();
    let listener = TcpListener::bind(ANY).unwrap();
    let fixes: [(&str, Fix<'_>); 5] = [
        ("add `.cluster(", &|it| it.cluster(site.name())),
        ("add `.members(..)`", &|it| it.members([(1, ANY)]).listen("0.0.0.0:0")),
        ("add `.insecure()`", &|it| it.insecure().listen(ANY).admin("0.0.0.0:0")),
        ("keep the port on 127.0.0.1", &|it| it.admin(listener.local_addr().unwrap())),
        ("any free one with port 0", &|it| it.admin(ANY)),
    ];
    let builder = fixes.iter().fold(Node::builder(1, site.path("1")), |builder, (advice, fix)| {
        assert_has(&builder.clone().start_blocking().unwrap_err().to_string(), &[advice]);
        fix(builder)
    });
    assert_eq!(client(&builder.start_blocking().unwrap()).propose(1), Ok(1));
}

#[test]
fn a_corrupted_file_is_removed_or_corrected() {
    for (file, advice, removed) in [
        ("1/machine/state/rows", "If you remove that directory", "1/machine"),
        (
            "1/applied/program-1.json",
            "If the file is corrupted, remove it",
            "1/applied/program-1.json",
        ),
        ("1/skip", "copy the line from the error", "1/skip"),
    ] {
        let site = site_with(&[7]);
        fs::write(site.path(file), "rubbish").unwrap();
        assert_has(&refusal::<Tables<0>>(&site), &[advice, site.path(removed).to_str().unwrap()]);
        fs::remove_file(site.path(removed))
            .or_else(|_| fs::remove_dir_all(site.path(removed)))
            .unwrap();
        assert_serves(&sole::<Tables<0>>(&site), &[7]);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_that_cannot_record_its_hashes_records_them_again_after_a_restart() {
    let site = Site::new();
    sole::<Jobs<1000>>(&site).stop_blocking().unwrap();
    let file = upgrades::journal(&site, 1);
    fs::remove_file(&file).unwrap();
    std::os::unix::fs::symlink("/dev/full", &file).unwrap();
    let node = sole::<Jobs<1000>>(&site);
    assert_eq!(patient(&node).propose(2), Ok(true));
    node.stop_blocking().unwrap();
    fs::remove_file(&file).unwrap();
    let node = sole::<Jobs<1000>>(&site);
    assert_eq!(patient(&node).propose(99), Ok(true));
    node.stop_blocking().unwrap();
    assert_has(&refusal::<Jobs<5>>(&site), &["change the past", "(99)"]);
    assert_eq!(patient(&sole::<Jobs<1000>>(&site)).query(()), Ok(101));
}

#[test]
fn an_older_copy_of_the_log_is_accepted_without_what_is_newer() {
    let site = site_with(&[7]);
    copy_folder(&site.path("1/log"), &site.path("older"));
    let node = sole::<Tables<0>>(&site);
    assert_serves(&node, &[7]);
    node.stop_blocking().unwrap();
    fs::remove_dir_all(site.path("1/log")).unwrap();
    fs::rename(site.path("older"), site.path("1/log")).unwrap();
    for (advice, folder) in
        [("Remove the state machine's directory", "1/machine"), ("1/applied on e", "1/applied")]
    {
        assert_has(&refusal::<Tables<0>>(&site), &[advice]);
        fs::remove_dir_all(site.path(folder)).unwrap();
    }
    assert_serves(&sole::<Tables<0>>(&site), &[7]);
}

#[test]
fn new_binaries_stop_waiting_for_a_lost_voter() {
    let mut trio = Trio::new();
    let old = [1, 2, 3].map(|id| trio.start::<Jobs<1000>>(id));
    assert_eq!(patient(&old[0]).propose(5), Ok(true));
    for node in &old {
        catch_up(node, &old[0]);
    }
    // The others log a command that the first one has not applied.
    old[0].stop_blocking().unwrap();
    assert_eq!(patient(&old[1]).propose(6), Ok(true));
    for node in &old[1..] {
        node.stop_blocking().unwrap();
    }
    fs::remove_dir_all(trio.0.path("2/applied")).unwrap();
    let first = trio.start::<Jobs<100>>(1);
    until(|| unready(&first).is_some_and(|it| it.contains("If they are permanently lost, remove")));
    first.stop_blocking().unwrap();
    fs::remove_dir_all(trio.0.path("1/applied")).unwrap();
    let new = [1, 2].map(|id| trio.start::<Jobs<100>>(id));
    assert_eq!(patient(&new[0]).query(()), Ok(11));
}

#[test]
fn a_node_whose_replay_differs_copies_the_state_from_a_snapshot() {
    let mut trio = Trio::new();
    let old = [1, 2, 3].map(|id| trio.start::<Jobs<1000>>(id));
    assert_eq!(patient(&old[0]).propose(99), Ok(true));
    for node in &old {
        catch_up(node, &old[0]);
    }
    old[2].stop_blocking().unwrap();
    fs::remove_dir_all(trio.0.path("3")).unwrap();
    assert_has(
        &failure(&trio.start::<Jobs<5>>(3)),
        &["run `jangada snapshot`", "empty data directory"],
    );
    for node in &old[..2] {
        _ = wait(node.snapshot()).unwrap();
    }
    fs::remove_dir_all(trio.0.path("3")).unwrap();
    let new = trio.start::<Jobs<5>>(3);
    catch_up(&new, &old[0]);
    assert_eq!(patient(&new).query_with((), Consistency::Stale), Ok(99));
}

#[test]
fn a_node_whose_replies_have_diverged_needs_only_a_restart() {
    /// Its second field makes the next command flip a bit, as faulty memory would.
    #[derive(Default, Serialize, Deserialize)]
    struct Sum(u64, #[serde(skip)] bool);
    impl Machine for Sum {
        const NAME: &str = "sum";
        type Command = u64;
        type Reply = ();
        type Query = ();
        type Answer = u64;
        fn apply(&mut self, number: u64) {
            self.0 = (self.0 + number) ^ u64::from(std::mem::take(&mut self.1));
        }
        fn query(&self, (): ()) -> u64 {
            self.0
        }
    }
    let mut trio = Trio::new();
    let nodes = [1, 2].map(|id| trio.start::<Sum>(id));
    let members = nodes.iter().map(|it| (it.id().0, it.address())).chain([(3, ANY)]);
    let builder = trio.0.builder::<Sum>(3).members(members);
    let third = builder.clone().setup(|sum| sum.1 = true).start_blocking().unwrap();
    for node in nodes.iter().chain([&third]) {
        catch_up(node, &nodes[0]);
    }
    wait(nodes[0].transfer_leadership(1)).unwrap();
    patient(&nodes[0]).propose(2).unwrap();
    assert_has(&failure(&third), &["differs from that of the other nodes", "restart the node"]);
    assert_eq!(patient(&builder.start_blocking().unwrap()).query(()), Ok(2));
}
