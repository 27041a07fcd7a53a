//! Mistakes and mishaps that must not widen access, lose writes silently, or stop a server.

use super::Site;
use crate::process::until;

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
    site.run("rm -r disk/1/data; rm disk/2/data/log/*.log; cd disk/3; mv data old; cp -a old data");
    for server in site.servers.values_mut() {
        server.wait_for("was deleted or replaced while the server ran");
        assert_eq!(server.exit_code(), Some(3));
    }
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
    for command in ["revoke admin", "revoke deploy", "delete metrics", "create admin"] {
        let command = format!("jangada token {command} --file prod/authority/tokens");
        site.expect_refusal(&command, "nothing was changed");
    }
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
