//! Recovers from the loss of a quorum and of all servers, as the manual says, and with interruptions.
//! No recovery may bring back revoked access, and `doctor` must know what has been lost.

use super::Site;
use crate::manual::{REBUILD, RECOVERY, RESCUE, block};
use crate::process::until;

const HOSTS: &str = "10.0.0.1,10.0.0.2,10.0.0.3";
const ARCHIVE: &str = "--s3 --archive file://$PWD/offsite";
const GRANT: &str = "seq 100 | jangada put -q - docs/a; jangada bucket create docs --public '*'
    jangada token create leaked read >leaked.token; jangada key create leaked --read docs";
const REVOKE: &str =
    "jangada token revoke leaked; jangada key revoke leaked; jangada bucket set docs --private";

impl Site {
    fn with_archive() -> Option<Self> {
        let mut site = Self::create(&format!("{HOSTS} {ARCHIVE}"))?;
        for id in 1..=3 {
            site.start(id, id, "");
        }
        site.expect_findings(&[]);
        Some(site)
    }

    /// Loses all servers, and starts an empty cluster in their place.
    fn rebuild(&mut self) {
        self.servers.clear();
        self.run(&format!(
            "rm -r disk/*; mv prod/archive saved; rm -r prod
            jangada cluster create {HOSTS} --dir prod {ARCHIVE} --archive-key saved/archive-key"
        ));
        for id in 1..=3 {
            self.start(id, id, "");
        }
        self.expect_findings(&["data_missing"]);
    }

    /// Returns which of the three kinds of access in [`GRANT`] the cluster grants.
    fn access(&self) -> [bool; 3] {
        [
            self.run("jangada token list").contains("leaked"),
            self.run("jangada key list").contains("leaked"),
            self.run("jangada bucket show docs").contains("public  all files"),
        ]
    }

    fn wait_until_all_have_applied(&self) {
        let applied = "jangada status | awk '/^S[0-9]/ { print $6 }' | sort -u | wc -l";
        until("all have applied the log", || (self.run(applied) == "1\n").then_some(()));
    }
}

#[test]
fn a_salvage_keeps_the_revocations_that_only_the_archive_has() {
    let Some(mut site) = Site::with_archive() else { return };
    site.run(GRANT);
    site.wait_until_all_have_applied();
    site.servers.remove(&3);
    site.run(&format!("{REVOKE}; jangada key create newer --read docs"));
    site.run("echo later | jangada put - docs/b; jangada archive now");
    site.servers.clear();
    site.run("rm -r disk/[12]/data");
    for id in 1..=3 {
        site.start(id, id, "");
    }
    site.expect_refusal("jangada doctor", "The archive has later writes");
    site.servers.clear();

    // Step 2 is interrupted while it waits, and keeps its UUID when it is repeated.
    let rebuild = format!("exec {}", block(RECOVERY, REBUILD));
    site.spawn(&rebuild).wait_for("waiting for S3 to start");
    let uuid = site.run(r#"grep -oP '^cluster = "\K[-\w]+' prod2/3/3.toml"#);
    let waiting = site.spawn(&rebuild);
    waiting.wait_for(&format!("jangada salvage 3/data --in-place --cluster {}", uuid.trim()));

    // Step 3 is interrupted in the copy, and between its two renames.
    let salvage = block(RECOVERY, RESCUE).replace("UUID", uuid.trim());
    site.expect(
        &format!("cd disk; mkdir -p 3/data.salvage-in-progress/log; {salvage}"),
        "may be back",
    );
    site.run(&format!("cd disk; mv 3/data 3/data.salvage-in-progress; {salvage}"));
    site.expect(&format!("cd disk; {salvage}"), "is salvaged already");

    // Step 4 is interrupted after the first new server.
    site.run("cp -r prod2/[345] disk");
    site.start(3, 3, "");
    site.start(4, 1, "");
    waiting.wait_for("S4 votes now");
    drop(waiting);
    let mut waiting = site.spawn(&rebuild);
    site.start(5, 2, "");
    assert_eq!(waiting.exit_code(), Some(0));
    site.run("mv prod old; mv prod2 prod");

    assert_eq!(site.access(), [false; 3]);
    site.servers.remove(&3);
    site.expect_findings(&["access_may_be_back", "archive_is_newer", "down"]);
    site.start(3, 3, "");
    site.expect_findings(&["access_may_be_back", "archive_is_newer"]);
    site.run("$(jangada doctor | grep -o 'jangada archive restore [^`]*')");
    assert_eq!(site.run("jangada cat docs/b"), "later\n");
    site.expect("jangada key list", "newer");
    assert_eq!(site.access(), [false; 3]);
    site.run("jangada doctor --dismiss lost-revocations newer-restore-point");
    site.start(3, 3, "");
    site.expect_findings(&[]);
}

/// Returns the first command within the manual's text that begins like this.
fn inline_command(start: &str) -> &'static str {
    let (_, section) = RECOVERY.split_once("## Recover from the loss of all servers").unwrap();
    section.split('`').find(|code| code.starts_with(start)).unwrap()
}

#[test]
fn each_step_after_the_loss_of_all_servers_can_be_interrupted() {
    let Some(mut site) = Site::with_archive() else { return };
    site.run(&format!("{GRANT}; mkdir many; for n in $(seq 300); do echo $n >many/$n; done"));
    site.run("jangada put -qr many; jangada archive now");
    site.servers.clear();
    site.run("rm -r disk/*; mv prod/archive saved; rm -r prod");

    // Step 2 is killed at its first write, and changes nothing if it is repeated after its end.
    let create = inline_command("jangada cluster create");
    let create = create.replace("HOSTS", HOSTS).replace("URL", "file://$PWD/offsite") + " --s3";
    site.run(&format!("! (ulimit -f 0; {create} >/dev/null 2>&1); {create}"));
    site.expect_refusal(&create, "is never overwritten");
    site.run("mv prod2 prod");

    // Step 3 is interrupted before the last server has started, and after that.
    for servers in [2, 3, 3] {
        site.servers.clear();
        for id in 1..=servers {
            site.start(id, id, "");
        }
    }
    site.expect_findings(&["data_missing"]);

    // Step 4 is killed once it has stored a file, and then all servers are.
    let restore = inline_command("jangada archive restore");
    let running = site.spawn(&format!("exec {restore}"));
    let list = "jangada ls many/ --names 2>/dev/null || true";
    until("a file is restored", || site.run(list).find("many/"));
    drop(running);
    for id in 1..=3 {
        site.start(id, id, "");
    }

    site.run(restore);
    site.run("jangada sync --down many restored; diff -r many restored; jangada archive now");
    assert_eq!(site.access(), [true; 3]);
    site.expect_findings(&[]);
}

#[test]
fn a_restore_is_reported_until_it_is_complete_and_can_be_repeated() {
    let Some(mut site) = Site::with_archive() else { return };
    site.run(&format!("{GRANT}; head -c 20M /dev/urandom | jangada put - docs/large"));
    site.run("jangada archive now");
    site.rebuild();

    let restore = "jangada archive restore --credentials";
    site.expect(&format!("trap '' XFSZ; ulimit -f 1000; ! TMPDIR=$PWD {restore}"), "1 failed");
    site.run("jangada archive now");
    for id in 1..=3 {
        site.start(id, id, "");
    }
    site.expect_findings(&["not_restored", "unfinished"]);
    assert_eq!(site.access(), [true; 3]);
    site.expect_refusal("jangada archive restore --replace", "several clusters");

    site.run(REVOKE);
    site.expect_refusal(restore, "`leaked` stays revoked");
    site.run("jangada stat docs/large; jangada archive now");
    site.expect_findings(&[]);
    site.run(&format!("{restore} --no-settings"));
    assert_eq!(site.access(), [false; 3]);
}

#[test]
fn an_earlier_point_brings_back_nothing_that_a_later_one_has_revoked() {
    let Some(mut site) = Site::with_archive() else { return };
    site.run(&format!("{GRANT}; jangada archive now; jangada backup older"));
    let point = site.run("jangada archive list | tail -n 1 | cut -d ' ' -f 1");
    site.run(&format!("{REVOKE}; jangada archive now"));
    site.rebuild();
    site.expect_refusal("jangada restore older --credentials", "public access has been removed");
    assert_eq!(site.access(), [false; 3]);

    let said = site.run(&format!("jangada archive restore --credentials --at {point}"));
    assert_eq!(said.matches("is not restored, because the later point").count(), 3, "{said}");
    assert!(said.contains("the old token file"), "{said}");
    assert_eq!(site.access(), [false; 3]);
    site.expect_refusal("jangada restore older --credentials", "public access has been removed");
    assert_eq!(site.access(), [false; 3]);
}

#[test]
fn a_disk_that_was_rolled_back_is_reported_until_that_is_dismissed() {
    let Some(mut site) = Site::of_three() else { return };
    let has_noticed =
        |site: &Site| site.servers.values().any(|it| it.text().contains("had acknowledged"));
    site.servers.remove(&2);
    site.run("cp -a disk/2/data copy; echo a | jangada put - a");
    // Only the leader to which S2 has acknowledged the writes can notice, and S2 may be that leader.
    until("a leader notices the rollback", || {
        site.start(2, 2, "");
        site.wait_until_all_have_applied();
        site.run("echo b | jangada put - b");
        site.servers.remove(&2);
        site.run("rm -r disk/2/data; cp -a copy disk/2/data");
        has_noticed(&site).then_some(())
    });
    site.start(2, 2, "");
    site.expect_findings(&["disk_rolled_back"]);
    until("the incident is saved", || site.run("cat disk/?/data/incidents || true").find("rolled"));
    site.wait_until_all_have_applied();

    for id in 1..=3 {
        site.start(id, id, "");
    }
    site.expect_findings(&["disk_rolled_back"]);
    site.run("jangada token create reader read,write >reader.token");
    site.expect_refusal(
        "jangada doctor --dismiss rollback-of-S2 --token-file reader.token",
        "admin",
    );
    site.expect_refusal("jangada doctor --dismiss rollback", "no finding has the name");
    site.run("jangada doctor --dismiss rollback-of-S2");
    for id in 1..=3 {
        site.start(id, id, "");
    }
    site.expect_findings(&[]);
}

#[test]
fn a_salvaged_server_catches_up_with_an_archive_that_is_mounted_late() {
    let Some(mut site) = Site::with_archive() else { return };
    site.run(GRANT);
    site.wait_until_all_have_applied();
    site.servers.remove(&3);
    site.run(&format!("{REVOKE}; jangada archive now"));
    site.servers.clear();

    site.run(
        r#"mv offsite unmounted; uuid=$(cat /proc/sys/kernel/random/uuid)
        jangada salvage disk/3/data --in-place --cluster $uuid
        jangada cluster salvage 3 prod2 --dir prod --cluster $uuid; cp -r prod2/3 disk
        mv prod old; mv prod2 prod"#,
    );
    site.start(3, 3, "");
    site.run("jangada bucket create fresh --public '*'");
    assert_eq!(site.access(), [true; 3]);

    site.servers.clear();
    site.run("rm -rf offsite; mv unmounted offsite");
    site.start(3, 3, "");
    site.run("jangada ls");
    assert_eq!(site.access(), [false; 3]);
    site.expect("jangada bucket show fresh", "public  all files");
}

#[test]
fn nobody_recommends_a_removed_server_without_a_warning() {
    let Some(mut site) = Site::of_three() else { return };
    site.bring_in("jangada cluster replace 3 10.0.0.4 --dir prod", 4);
    until("S3 knows of its removal", || site.read("disk/3/data/removed").find("\n3\n"));
    site.servers.clear();
    site.run("rm -r disk/[12]/data");
    for id in 1..=2 {
        site.start(id, id, "");
    }
    site.expect_refusal("jangada doctor", "the server at https://10.0.0.4:3004, which did not");
    site.servers.clear();
    site.expect_refusal("jangada salvage disk/1/data --in-place", "has no data");

    let read_only = "mount --bind disk/3/data disk/3/data; mount -o remount,ro,bind disk/3/data";
    site.expect(
        &format!("unshare -m sh -ec '{read_only}; jangada salvage disk/3/data salvaged'"),
        "S3 had been removed from its cluster",
    );
}
