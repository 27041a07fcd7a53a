//! Replaces and adds machines, and changes their certificates.

use super::Site;
use crate::manual::{GROWTH, OPERATIONS, RENEWAL, ROTATION, SECURITY, SPACE, TOKENS, WIPED, block};
use crate::process::until;

/// Appends numbers until it is told to stop. It keeps the endpoints of the first day.
const LOAD: &str = "jangada put -q - logs/a/numbers </dev/null
    for ((n = 1; ; n++)); do
        echo $n | jangada append -q - logs/a/numbers; echo $n; test ! -e stop || break
    done";

impl Site {
    /// Runs a command that adds a server, and does what it says.
    pub(super) fn bring_in(&mut self, command: &str, id: usize) {
        let mut command = self.spawn(&format!("exec {command}"));
        command.wait_for(&format!("  jangada serve --config {id}/{id}.toml"));
        self.start(id, id, "");
        assert_eq!(command.exit_code(), Some(0));
    }

    /// Runs a command of `cert`, copies the files that it lists, and waits until all servers have
    /// loaded them.
    pub(super) fn distribute(&self, command: &str) {
        let reloads = || {
            Vec::from_iter(
                self.servers.values().map(|it| it.text().matches("certificates reloaded").count()),
            )
        };
        let before = reloads();
        self.run(&format!("cp --parents -t disk $({{ {command}\n}} | grep -o 'prod/[0-9]/[^ ]*')"));
        self.run("cp -r disk/prod/* disk; rm -r disk/prod");
        until("all reload", || {
            reloads().iter().zip(&before).all(|(now, before)| now > before).then_some(())
        });
    }
}

#[test]
fn no_write_fails_during_the_chores_of_the_manual() {
    let Some(mut site) = Site::of_three() else { return };
    let mut load = site.spawn(LOAD);
    load.wait_for("3\n");
    site.servers.remove(&3);
    let (replace, add) = block(OPERATIONS, GROWTH).split_once('\n').unwrap();
    site.spawn(&format!("exec {replace}")).wait_for("S4 has not connected yet");
    site.bring_in(replace, 4);
    site.expect(replace, "S4 votes");
    site.bring_in(add, 5);
    site.bring_in(&add.replace("0.5", "0.6"), 6);
    site.expect("jangada member list | grep voter | cut -c1-2 | xargs", "S1 S2 S4 S5 S6\n");
    site.expect("tr -dc , <prod/client/s3-endpoints | wc -c", "4");
    let old = site.read("prod/client/ca.pem");
    for command in [RENEWAL, ROTATION].into_iter().flat_map(|it| block(SECURITY, it).lines()) {
        site.distribute(command);
    }
    assert!(!site.read("disk/6/ca.pem").contains(&old));
    site.expect("jangada cert show disk/6/server6.pem", "10.0.0.6, all.example");
    site.run(block(SECURITY, TOKENS));
    site.expect_refusal("jangada ls --token-file deploy.token", "has been revoked");
    site.expect(block(OPERATIONS, SPACE), " 1  logs/a/\n");
    site.run("touch stop");
    assert_eq!(load.exit_code(), Some(0));
    site.expect_findings(&["secrets_exposed"]);
    site.run(block(SECURITY, WIPED));
    site.expect_findings(&[]);

    // The settings of the first server name none of the others that run now.
    site.servers.clear();
    site.start(1, 1, "");
    site.run("grep '^6 10.0.0.6:4006' disk/1/data/addresses");
    for id in [5, 6] {
        site.start(id, id, "");
    }
    assert_eq!(site.run("jangada cat logs/a/numbers"), load.text());
}

#[test]
fn a_watch_outlives_all_of_its_servers_even_if_they_are_left_running() {
    let Some(mut site) = Site::of_three() else { return };
    site.run("echo | jangada put - before; echo 'heartbeat = \"60ms\"' >>prod/1/1.toml");
    let watch = site.spawn("exec jangada watch --from 0");
    watch.wait_for("before");
    for (old, new) in [(1, 4), (3, 5), (2, 6)] {
        site.bring_in(&format!("jangada cluster replace {old} 10.0.0.{new} --dir prod"), new);
    }
    site.run("echo | jangada put - after");
    watch.wait_for("after");
    site.expect("jangada cluster add 10.0.0.6 --dir prod", "warning: `heartbeat` differs");
    site.expect_refusal(
        "jangada doctor --endpoints $JANGADA_ENDPOINTS,https://10.0.0.1:3001",
        "S1 is running, but is not a member",
    );
}

#[test]
fn a_mistake_is_refused_and_changes_nothing() {
    let Some(mut site) = Site::of_three() else { return };
    site.servers.remove(&3);
    site.expect_findings(&["down"]);
    site.run("jangada token create app read >app.token; cp -a prod before");
    for (command, refusal) in [
        ("cluster add 10.0.0.2", "S2 is on 10.0.0.2 already"),
        ("cluster add 127.0.0.1", "other servers cannot reach the loopback address"),
        ("cluster add 10.0.0.4 --token-file app.token", "`admin`"),
        ("cluster add 10.0.0.256", "is not a valid host"),
        ("cluster add 10.0.0.4 --id 3", "the server ID 3 is not free"),
        ("cluster replace 7 10.0.0.4", "S7 is not a voter"),
        ("cluster replace 2 10.0.0.4", "S2 is running, but S3 is down"),
        ("cert renew 1 7", "no certificate for `7`"),
        ("cert renew --host 'a b'", "neither a host name"),
        ("cert rotate switch", "no CA rotation is in progress"),
    ] {
        site.expect_refusal(&format!("timeout 60 jangada {command} --dir prod"), refusal);
        site.run("diff -r prod before");
    }
    site.expect_refusal(
        "jangada cluster add 10.0.0.77 --dir prod --wait 1ms",
        "S4 has not connected",
    );
    site.expect_findings(&["down", "unfinished"]);
    site.run("jangada uploads --abort .jangada-unfinished-");
    site.expect_findings(&["down"]);
    site.expect_refusal(
        "jangada serve --check --config prod/1/1.toml --audit-log created/below",
        "cannot be written",
    );
}

#[test]
fn a_server_keeps_certificates_that_work() {
    let Some(site) = Site::of_three() else { return };
    site.run("jangada cert server 1 --dir prod/authority; mv prod/authority/server1.* disk/1");
    site.run("cp -r prod hasty; cd hasty/authority; jangada cert rotate begin --dir .");
    site.expect_refusal("jangada cert rotate finish --dir hasty", "still in use");
    site.expect_refusal("jangada cert rotate switch --dir hasty", "S1 has not loaded the files");
    site.run(
        "rm hasty/client/endpoints; jangada cert rotate switch --dir hasty; cp hasty/2/* disk/2",
    );
    site.servers[&1].wait_for("it lacks 10.0.0.1, all.example");
    site.servers[&2].wait_for("would refuse each other");
    site.expect_findings(&["authorities_differ", "setup", "setup"]);
    // The operator skips two steps, and gives everybody the files of the last.
    site.run("jangada cert rotate finish --dir hasty; cp hasty/2/* disk/2");
    site.run("cp hasty/client/ca.pem prod/client; cp hasty/1/* disk/1; cp hasty/3/* disk/3");
    site.expect_findings(&[]);
}

#[test]
fn a_salvaged_cluster_grows_like_any_other() {
    let Some(mut site) = Site::of_three() else { return };
    site.run("echo kept | jangada put - a");
    // S3 acknowledges a later write only after it has stored the first.
    site.servers.remove(&2);
    site.run("echo later | jangada put - b; mv prod old");
    site.servers.clear();
    site.expect_refusal("jangada cluster salvage 4 prod --dir old", "contains no directory for S4");
    site.expect_refusal(
        "jangada cluster salvage 3 prod --dir old \
         --cluster $(grep -oP '^cluster = .\\K[-\\w]+' old/3/3.toml)",
        "that is the old cluster",
    );
    site.expect(
        r#"echo 'data = "/srv/2"' >>old/2/2.toml; jangada cluster salvage 2 two --dir old
        grep /srv/2 two/2/2.toml"#,
        "jangada salvage /srv/2 --in-place --cluster ",
    );
    site.expect_refusal("jangada cluster salvage 3 old --dir old", "is never overwritten");
    site.run(
        "jangada cluster salvage 3 prod --dir old >steps; cd disk; rm -r 1 2
        cp -r ../prod/3 .; $(grep '^  jangada salvage' ../steps)",
    );
    site.start(3, 3, "");
    site.expect("jangada cat a", "kept");
    site.bring_in("jangada cluster add 10.0.0.1 --id 1 --dir prod", 1);
    site.expect("grep ^founders prod/1/1.toml", "3");
    site.bring_in("jangada cluster add 10.0.0.4 --dir prod", 4);
    site.expect_findings(&["access_may_be_back"]);
    site.expect("jangada cert show disk/4/server4.pem", "10.0.0.4, all.example");
    site.servers.remove(&3);
    site.expect("jangada cat a", "kept");
}
