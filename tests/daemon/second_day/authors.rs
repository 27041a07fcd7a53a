//! Traces changes to their tokens and keys, in `stat`, in watches and in the audit log.

use serde_json::Value;

use super::Site;
use crate::process::until;

/// Returns the commands that store an object with the key in `key.env`.
pub(super) fn s3_put(name: &str) -> String {
    format!(
        r#". ./key.env; curl -fsS --cacert $JANGADA_CACERT -X PUT -d x $AWS_ENDPOINT_URL/{name} \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --aws-sigv4 aws:amz:us-east-1:s3 \
        --user $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"#
    )
}

/// Waits for a line of a server's audit log that has these fields.
fn logged(site: &Site, id: usize, fields: &[(&str, &str)]) -> Value {
    until(&format!("S{id} logs {fields:?}"), || {
        let text = site.read(&format!("disk/{id}/audit"));
        let mut lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.find(|line| fields.iter().all(|(name, value)| line[name] == *value))
    })
}

#[test]
fn every_change_and_administrative_act_has_its_author() {
    let Some(mut site) = Site::of_three() else { return };
    site.run("jangada token create ada write >ada.token");
    site.run("jangada key create web --write box >key.env; jangada bucket create box");
    site.run(&s3_put("box/a"));
    site.expect("jangada stat box/a", "author    key web (JG");
    site.run("jangada rm box/a --token-file ada.token");
    site.expect(
        "jangada watch box/a --from 0 --limit 2 --long | grep deleted",
        " by token ada from 10.0.0.9 at 2",
    );
    for id in 1..=3 {
        assert_eq!(
            logged(&site, id, &[("kind", "deleted"), ("name", "box/a")])["author"]["name"],
            "ada"
        );
        assert_eq!(
            logged(&site, id, &[("act", "add the token ada (write)")])["author"]["name"],
            "admin"
        );
    }
    let first = "--endpoints https://10.0.0.1:3001";
    site.expect_refusal(
        &format!("jangada member remove 2 {first} --token-file ada.token"),
        "lacks the role",
    );
    let refused = logged(&site, 1, &[("operation", "members")]);
    assert!(refused["status"] == 403 && refused["author"]["name"] == "ada", "{refused}");
    let body = "\"}\n\u{202e}\u{9b}";
    site.run(&format!(
        r#"curl -s --cacert $JANGADA_CACERT -H "Authorization: Bearer $(cat $JANGADA_TOKEN_FILE)" \
        -d '{body}' https://10.0.0.1:3001/v1/cluster/transfer"#
    ));
    logged(&site, 1, &[("body", body)]);
    assert!(site.read("disk/1/audit").is_ascii());

    // What happens while the file cannot be written, or while the server is down, is written later.
    site.run("mv disk/1/audit rotated; mkdir disk/1/audit; echo | jangada put - blocked");
    site.expect_findings(&["setup"]);
    site.servers.remove(&1);
    site.run("rmdir disk/1/audit; jangada mv blocked missed");
    site.start(1, 1, "");
    for name in ["blocked", "missed"] {
        drop(logged(&site, 1, &[("name", name)]));
    }
    assert!(!site.read("disk/1/audit").contains("box/a"));
}
