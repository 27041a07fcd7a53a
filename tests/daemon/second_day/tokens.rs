//! Follows tokens through their revocation, a restart and a restore.

use super::Site;
use super::authors::s3_put;
use crate::manual::{SCOPE, SECURITY, block};
use crate::process::until;

/// Returns the statuses with which the servers answer a token.
fn answers(site: &Site, token: &str) -> String {
    let curl = format!(
        r#"curl -s -o /dev/null -w '%{{http_code}} ' --cacert $JANGADA_CACERT \
        -H "Authorization: Bearer $(cat {token})""#
    );
    site.run(&format!(
        "for at in ${{JANGADA_ENDPOINTS//,/ }}; do {curl} $at/v1/cluster || true; done"
    ))
}

#[test]
fn a_token_is_created_and_revoked_on_all_servers_at_once() {
    let Some(mut site) = Site::of_three() else { return };
    site.expect_refusal("jangada token revoke admin", "the last token with the role `admin`");
    site.expect_refusal("jangada token create admin read", "a token named `admin` already exists");
    site.expect_refusal("jangada token create new raed", "`raed` is not a role");
    site.run("jangada token create new read,write,admin >new.token; echo | jangada put - a");
    assert_eq!(answers(&site, "new.token"), "200 200 200 ");
    let mut watch = site.spawn("exec jangada watch --from 0");
    watch.wait_for("created");
    site.run("jangada token revoke admin; echo | jangada put - hidden --token-file new.token");
    assert_eq!(answers(&site, "prod/client/admin.token"), "401 401 401 ");
    assert!(watch.exit_code() != Some(0) && !watch.text().contains("hidden"));
    site.run("! grep -rqf new.token disk");

    until("the copy is written", || {
        site.read("disk/1/data/replicated-tokens").contains("true").then_some(())
    });
    site.servers.clear();
    site.start(1, 1, "");
    assert_eq!(
        ["new.token", "prod/client/admin.token"].map(|it| answers(&site, it)),
        ["200 000 000 ", "401 000 000 "]
    );
    site.expect(
        "jangada token create read --file others >/dev/null; cat others",
        "create read blake3:",
    );
}

#[test]
fn applications_keep_their_credentials_after_a_restore_into_a_new_cluster() {
    let Some(mut site) = Site::of_three() else { return };
    site.run(
        "jangada token create app read >app.token; jangada key create web --write box >key.env
        jangada bucket create box; jangada token revoke metrics; jangada limits --files 77
        jangada backup saved",
    );
    site.expect("jangada backup plain --token-file app.token", "keys and tokens are not saved");
    site.servers.clear();
    site.run("rm -r disk/*; mv prod old");
    site.run("jangada cluster create 10.0.0.1,10.0.0.2,10.0.0.3 --s3 --dir prod");
    for id in 1..=3 {
        site.start(id, id, "");
    }
    site.expect("jangada restore saved", "--credentials");
    assert_eq!(answers(&site, "app.token"), "401 401 401 ");
    site.expect_refusal("jangada restore plain --credentials", "has no keys and tokens");
    site.expect_refusal("jangada restore saved --credentials", "the old `s3-secret`");
    assert_eq!(answers(&site, "app.token"), "401 401 401 ");
    site.expect_refusal(
        "jangada restore saved --credentials --partial",
        "is not the secret of the access key `web`",
    );
    for id in 1..=3 {
        site.start(id, id, "--s3-secret ../old/1/s3-secret");
    }
    site.expect("jangada restore saved --credentials", "the access key `web` is accepted again");
    site.expect("jangada limits -o json", r#""files":77"#);
    site.run(&s3_put("box/a"));
    for (token, expected) in [
        ("app.token", "200 "),
        ("old/client/admin.token", "200 "),
        ("old/client/metrics.token", "401 "),
    ] {
        assert_eq!(answers(&site, token), expected.repeat(3), "{token}");
    }
    site.run("jangada token revoke app; jangada limits --files 88");
    site.expect(
        "jangada restore saved --credentials",
        "the limit `files` is 77, and was 88\nthe token `app` stays revoked",
    );
}

#[test]
fn a_new_server_changes_nothing_for_a_revoked_token_of_its_file() {
    let Some(mut site) = Site::of_three() else { return };
    site.run("jangada token create new read,write,admin >new.token; jangada token revoke admin");
    let add = "jangada cluster add 10.0.0.4 --dir prod --token-file new.token";
    site.expect_refusal(&format!("{add} --wait 1ms"), "has not connected");
    site.start(4, 4, "");
    let put = site.spawn(
        r#"exec curl -sv --cacert $JANGADA_CACERT -X PUT -d x -w '\nstatus %{http_code}\n' \
        -H "Authorization: Bearer $(cat $JANGADA_TOKEN_FILE)" https://10.0.0.4:3004/v1/files/a"#,
    );
    put.wait_for("> PUT");
    site.run(add);
    put.wait_for("\nstatus ");
    assert_eq!(site.run("jangada ls --names --token-file new.token"), "");

    site.run(
        "cp new.token $JANGADA_TOKEN_FILE; cd disk/1/data; rm -f replicated-tokens
        mkdir replicated-tokens; jangada token revoke metrics",
    );
    site.expect_findings(&["setup"]);
}

#[test]
fn an_open_native_connection_changes_nothing_after_its_token_is_revoked() {
    let Some(site) = Site::of_three() else { return };
    site.run("jangada token create app read,write >app.token; mkfifo revoked");
    let mut console = site.spawn(
        "{ echo 'wait leader'; echo 'load created as before'; cat revoked; } |
        jangada console --connect https://10.0.0.1:3001 --cacert $JANGADA_CACERT \
        --token-file app.token",
    );
    until("it has written", || site.run("jangada ls").contains("before").then_some(()));
    site.run("jangada token revoke app; echo 'load created as after' >revoked");
    console.wait_for("rejects this console's token");
    assert_eq!(console.exit_code(), Some(1));
    assert_eq!(site.run("jangada ls --names"), "before\n");
}

#[test]
fn a_server_that_has_missed_a_revocation_neither_writes_nor_reads_for_the_token() {
    let Some(mut site) = Site::of_three() else { return };
    site.run("jangada token create new read,write,admin >new.token; echo | jangada put - a");
    site.servers.remove(&3);
    site.expect("jangada token revoke admin", "will apply it only when");
    site.servers.clear();
    site.start(3, 3, "");
    let commands = ["rm a", "cat a"]
        .map(|it| site.spawn(&format!("exec jangada {it} --endpoints https://10.0.0.3:3003")));
    for id in 1..=2 {
        site.start(id, id, "");
    }
    for command in &commands {
        drop(command.wait_for("has been revoked"));
    }

    // A new cluster from the same folder has only the revoked token, which must last through the
    // restore.
    site.run("jangada backup saved --token-file new.token");
    site.servers.clear();
    site.run("rm -r disk/*");
    for id in 1..=3 {
        site.start(id, id, "");
    }
    site.expect_refusal("jangada restore saved --credentials", "create another token");
    site.expect_refusal(
        "jangada restore saved --credentials --partial",
        "afterwards, run `jangada token revoke admin`",
    );
    site.run("jangada cat a --token-file new.token");
}

#[test]
fn servers_outside_the_cluster_learn_of_a_revocation() {
    let Some(mut site) = Site::of_three() else { return };
    site.expect_refusal("jangada cluster add 10.0.0.4 --dir prod --wait 1ms", "has not connected");
    site.start(4, 4, "");
    site.run("jangada member remove 3; sed -i 's|$|,https://10.0.0.4:3004|' prod/client/endpoints");
    assert_eq!(answers(&site, "prod/client/admin.token"), "200 ".repeat(4));
    site.run("jangada token create new read,write,admin >new.token; jangada token revoke admin");
    until("all refuse it", || {
        (answers(&site, "prod/client/admin.token") == "401 ".repeat(4)).then_some(())
    });
}

#[test]
fn a_scope_holds_at_every_server_and_after_a_restore() {
    let Some(mut site) = Site::of_three() else { return };
    site.run(block(SECURITY, SCOPE));
    site.run("echo | jangada put - other; jangada backup saved");
    let check = |site: &Site| {
        for id in 1..=3 {
            let at = format!("--token-file app.token --endpoints https://10.0.0.{id}:300{id}");
            site.run(&format!("echo | jangada put - shared/app/a {at}"));
            site.expect_refusal(&format!("jangada rm other {at}"), "outside the token's scope");
            assert_eq!(site.run(&format!("jangada ls --names {at}")), "shared/app/a\n");
        }
    };
    check(&site);
    site.servers.clear();
    site.run("rm -r disk/* prod; jangada cluster create 10.0.0.1,10.0.0.2,10.0.0.3 --dir prod");
    for id in 1..=3 {
        site.start(id, id, "");
    }
    site.run("jangada restore saved --credentials");
    site.expect("jangada token list", "read,write,prefix=app/,prefix=shared/app/");
    check(&site);
}
