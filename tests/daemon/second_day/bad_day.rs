//! Mistakes and mishaps that must not widen access, lose writes silently, or stop a server.

use super::Site;
use crate::process::until;
use crate::released::Release;

#[test]
fn a_replaced_server_can_neither_read_nor_change_the_cluster() {
    let Some(mut site) = Site::of_three() else { return };
    site.run("echo before | jangada put - file");
    site.bring_in("jangada cluster replace 3 10.0.0.4 --dir prod", 4);
    site.run("echo after | jangada put - file");
    site.run("jangada token own read,write,admin --file disk/3/tokens >own.token");
    let through_3 = "--endpoints https://10.0.0.3:3003 --token-file own.token --timeout 1s";
    until("S3 has the token", || {
        let stale = format!("jangada cat file --consistency stale {through_3} || true");
        (site.run(&stale) == "before\n").then_some(())
    });
    for command in ["cat file", "rm file", "token create stays admin", "member add 3"] {
        site.run(&format!("! jangada {command} {through_3}"));
    }
    site.expect_refusal(
        &format!("jangada cat file {}", through_3.replace("1s", "5s")),
        "S3 is not a member",
    );
    assert_eq!(
        site.run("jangada cat file; jangada token list | grep -c stays || true"),
        "after\n0\n"
    );
    until("a member logs the refusal", || {
        let is_refusal =
            |line: &str| line.contains("S3, which is not a member") && line.contains("10.0.0.3");
        site.servers.values().any(|it| it.text().lines().any(is_refusal)).then_some(())
    });

    // The members may still take it back.
    site.run("jangada member add 3");
    until("S3 serves again", || {
        (site.run(&format!("jangada cat file {through_3} || true")) == "after\n").then_some(())
    });
}

#[test]
fn a_server_ends_when_its_data_is_deleted_or_replaced() {
    let Some(mut site) = Site::of_three() else { return };
    // `rm` and `cp` fail if the running server creates or renames a file at the same moment.
    site.run("until rm -rf disk/1/data; do :; done");
    site.run("rm disk/2/data/log/*.log");
    site.run("cd disk/3; mv data old; until cp -aT old data; do :; done");
    for server in site.servers.values_mut() {
        server.wait_for("was deleted or replaced while the server ran");
        assert_eq!(server.exit_code(), Some(3));
    }
}

#[test]
fn a_server_ends_when_its_newest_segment_is_replaced_by_a_copy() {
    let Some(site) = Site::of_three() else { return };
    site.run("cd disk/1/data/log; for it in *.log; do cp $it copy; mv copy $it; done");
    site.servers[&1].wait_for("was deleted or replaced while the server ran");
}

#[test]
fn every_removal_reports_the_exposed_secrets_until_the_operator_dismisses_them() {
    let Some(mut site) = Site::of_three() else { return };
    let exposed = |site: &Site| {
        site.run("jangada doctor | grep -o 'removed server S[0-9]*' | cut -d' ' -f3 | sort | xargs")
    };
    let replace = "jangada cluster replace 3 10.0.0.4 --dir prod";
    site.bring_in(replace, 4);
    assert_eq!(exposed(&site), "S3\n");
    site.run("jangada uploads --abort .jangada-unfinished-wipe-of-S3-disk");
    site.run(replace);
    site.run("! jangada member remove 4 --if 999999");
    assert_eq!(exposed(&site), "\n");

    let leader = |site: &Site| site.run("jangada status | awk '$2 == \"leader\" { print $1 }'");
    until("S1 leads", || {
        site.run("jangada transfer 1 || true");
        (leader(&site) == "S1\n").then_some(())
    });
    site.run("echo https://10.0.0.1:3001 >prod/client/endpoints");
    for (command, id) in [("member set 1,2", 4), ("member remove 2", 2)] {
        let warning = format!("warning: the disk of the removed server S{id} has the secrets");
        until(command, || site.run(&format!("jangada {command} || true")).find(&warning));
    }
    assert_eq!(exposed(&site), "S2 S4\n");
    site.servers[&1].wait_for("S2 was removed from the cluster: wipe its disk");
}

#[test]
fn a_member_without_a_leader_admits_a_removed_server_only_with_its_ticket() {
    let Some(mut site) = Site::of_three() else { return };
    site.bring_in("jangada cluster replace 3 10.0.0.4 --dir prod", 4);
    let has_ticket = |site: &Site, id| {
        let own = site.read("disk/2/data/removed");
        let ticket = own.lines().find(|it| it.starts_with("ticket 2 "))?;
        site.read(&format!("disk/{id}/data/removed")).find(ticket)
    };
    until("S1 has the ticket of S2", || has_ticket(&site, 1));
    site.servers.remove(&2);
    site.run("jangada member set 1,2,3");
    until("the change is complete", || site.read("disk/3/data/removed").find("\n4\n"));
    until("S3 has the ticket of S2", || has_ticket(&site, 3));
    site.servers.clear();
    site.run("mv disk/3/data/removed saved");
    site.start(3, 3, "");
    site.start(2, 2, "");
    site.servers[&2].wait_for("ignored a message from S3, which was removed");
    site.expect(
        "! jangada doctor --endpoints https://10.0.0.3:3003",
        "S2 does not know that S3 is",
    );

    site.servers.remove(&3);
    site.run("mv saved disk/3/data/removed");
    site.start(3, 3, "");
    site.run("echo text | jangada put - file");
}

/// Release 0.1.2 keeps only 45 bits of a ticket. S3 runs that release, but is no member while the
/// ticket is issued.
#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn an_older_server_returns_with_its_ticket() {
    let Some(mut site) = Site::create("10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4") else { return };
    let released = Release::Fourth.program().display().to_string();
    for id in 1..=4 {
        site.start_program(&released, id, id, "");
    }
    site.run("echo before | jangada put - file");
    for id in [1, 2, 4] {
        site.start(id, id, "");
    }

    let has_ticket =
        |site: &Site, id| site.read(&format!("disk/{id}/data/removed")).find("\nticket 2 ");
    site.run("jangada member remove 3");
    until("S2 has stored its ticket", || has_ticket(&site, 2));
    until("S1 has the ticket of S2", || has_ticket(&site, 1));
    site.servers.remove(&2);
    site.run("jangada member set 1,2,3");
    until("the change is complete", || site.read("disk/3/data/removed").find("\n4\n"));
    until("S3 has the ticket of S2", || has_ticket(&site, 3));

    site.servers.clear();
    site.start_program(&released, 3, 3, "");
    site.start(2, 2, "");
    site.run("echo after | jangada put - file");
}

#[test]
fn a_restore_neither_revives_a_key_nor_publishes_files_by_surprise() {
    let Some(site) = Site::of_three() else { return };
    site.run(
        "echo secret | jangada put - scans/a; jangada key create leaked --read scans
        jangada backup saved; jangada key revoke leaked; jangada rm scans/a",
    );
    site.expect("jangada restore saved --credentials -q", "`leaked` stays revoked");
    site.run(
        "jangada bucket set scans --public '*'; jangada rm scans/a
        jangada token create writer read,write >writer",
    );
    site.expect_refusal("jangada restore saved --replace --token-file writer", "could publish");
    site.run("! jangada stat scans/a");
    site.expect("jangada restore saved --credentials --replace -q", "`leaked` is accepted again");
}

#[test]
fn a_plan_names_renamed_keys_and_exceeded_limits() {
    let Some(site) = Site::of_three() else { return };
    site.expect("jangada key create app --read scnas", "the bucket `scnas` does not exist yet");
    site.run(
        "for name in a b; do echo $name | jangada put - $name; done; jangada backup saved
        jangada key revoke app; jangada key create app --read '*'",
    );
    for flag in ["-n", ""] {
        site.expect(
            &format!("jangada restore saved --credentials --replace {flag}"),
            "`app-restored-",
        );
    }
    site.run("jangada rm a; jangada rm b; jangada limits --files 1");
    site.expect_refusal("jangada restore saved -n", "run `jangada limits --files 2`");
    site.expect_refusal("jangada restore saved", "nothing was restored");
    assert_eq!(site.run("jangada ls"), "");
    // Only the second partial restore changes nothing.
    assert_eq!(
        site.run("for _ in 1 2; do jangada restore saved --partial 2>errors || echo $?; done"),
        "1\n4\n"
    );
}

#[test]
fn a_misspelled_variable_and_a_hanging_audit_log_are_reported() {
    let Some(site) = Site::create("10.0.0.1") else { return };
    let script = "mkfifo pipe; exec 3<>pipe
        ! dd if=/dev/zero of=pipe bs=1 oflag=nonblock 2>/dev/null
        JANGADA_ARCHVE=x jangada serve --config prod/1/1.toml --founders 1 --audit-log pipe &>log &
        trap 'kill -9 $!' EXIT
        echo text | jangada put -q - file --timeout 60s
        timeout 60 sh -c 'until jangada doctor | grep hangs; do :; done'; cat log";
    let script = format!("{}\n{script}", super::ENV);
    let said = crate::process::output_of(site.machines[0].shell(&script, site.folder.path()));
    assert!(said.contains("a write to the audit log"), "{said}");
    assert!(
        said.contains("JANGADA_ARCHVE is ignored: did you mean the setting `archive`"),
        "{said}"
    );
}

#[test]
fn a_server_serves_and_stops_although_nobody_reads_its_output() {
    let Some(site) = Site::create("10.0.0.1") else { return };
    let script = "mkfifo pipe; exec 3<>pipe
        ! dd if=/dev/zero of=pipe bs=1 oflag=nonblock 2>/dev/null
        jangada serve --config prod/1/1.toml --founders 1 --log debug >pipe 2>&1 &
        trap 'kill -9 $! 2>/dev/null || true' EXIT
        echo text | jangada put -q - file --timeout 60s
        kill $!; wait $!; jangada serve --config prod/1/1.toml --id 2 >pipe 2>&1 || echo $?";
    let script = format!("{}\n{script}", super::ENV);
    let said = crate::process::output_of(site.machines[0].shell(&script, site.folder.path()));
    assert!(["2\n", "3\n"].contains(&&*said), "{said}");
}

#[test]
fn a_refused_token_is_logged_and_no_mistake_with_tokens_grants_access() {
    let Some(site) = Site::of_three() else { return };
    site.run("cp prod/authority/tokens before");
    for command in [
        "revoke admin",
        "revoke deploy",
        "rm deploy",
        "delete metrics",
        "create admin",
        "revok admin",
        "list admin",
    ] {
        let command = format!("jangada token {command} --file prod/authority/tokens");
        site.expect_refusal(&command, "nothing was changed");
    }
    site.expect_refusal(
        "jangada token revoke --file prod/authority/tokens -- admin",
        "nothing was",
    );
    site.run("cmp before prod/authority/tokens; jangada token --file others -- revoke admin");

    site.run("jangada token create operator read,admin >operator.token");
    site.run("jangada token revoke admin; jangada cert rotate begin --dir prod");
    for _ in 0..3 {
        site.expect_refusal("jangada ls --endpoints https://10.0.0.1:3001", "has been revoked");
    }
    site.servers[&1].wait_for("refused an unknown or revoked token address=10.0.0.");
    assert_eq!(site.servers[&1].text().matches("refused an unknown").count(), 1);

    let switch = "jangada cert rotate switch --dir prod";
    site.expect_refusal(switch, "name a valid token with --token-file");
    site.expect(
        &format!("! JANGADA_TOKEN_FILE=operator.token {switch}"),
        "has not loaded the files",
    );
    site.run("for n in 1 2 3; do cp prod/$n/ca.pem disk/$n; done; cp operator.token prod/client/admin.token");
    site.expect_findings(&["rotation_unfinished"]);
}

#[test]
fn a_name_that_is_added_to_a_certificate_is_served_without_a_restart() {
    let Some(site) = Site::of_three() else { return };
    site.distribute("jangada cert renew --dir prod --host shop_files.example");
    let curl = r#"curl -sS --resolve shop_files.example:3001:10.0.0.1 --cacert $JANGADA_CACERT \
        -H "Authorization: Bearer $(cat $JANGADA_TOKEN_FILE)" https://shop_files.example:3001/v1/cluster"#;
    site.expect(curl, r#""members""#);
}
