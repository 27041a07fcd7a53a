//! These tests use the commands of `jangada` at the admin ports of nodes that replicate a bank.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use jangada::node::{Builder, Machine, Node, block_on, connect};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::process::{PATIENCE, request, run, until};
use crate::web::Web;

pub(crate) const ANY: &str = "127.0.0.1:0";

#[derive(Default, Serialize, Deserialize)]
struct Bank(u64);

impl Machine for Bank {
    const NAME: &str = "bank";
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// The cluster is named after its folder, so that the nodes of two tests refuse each other.
fn builder(folder: &Path, id: u64) -> Builder<Bank> {
    Node::builder(id, folder.join(id.to_string())).cluster(folder.display())
}

/// Three founders, whose leader is not deposed if the machine pauses for a moment.
fn found(folder: &Path, more: impl Fn(Builder<Bank>) -> Builder<Bank>) -> [Node<Bank>; 3] {
    let mut members: BTreeMap<_, _> = (1..=3).map(|id| (id, ANY.to_owned())).collect();
    [1, 2, 3].map(|id| {
        let builder = builder(folder, id).setting("election-timeout", "1500ms..2500ms");
        let node = more(builder.members(members.clone())).start_blocking().unwrap();
        members.insert(id, node.address().to_owned());
        node
    })
}

fn url(node: &Node<Bank>) -> String {
    format!("http://{}", node.admin_address())
}

fn send(node: &Node<Bank>, method: &str, path: &str) -> (u16, String) {
    request(node.admin_address(), method, path, "application/json", "", PATIENCE).unwrap()
}

/// Runs a command that must succeed once the cluster is available, and returns its output.
pub(crate) fn good(arguments: &[&str]) -> String {
    const UNAVAILABLE: i32 = 4;
    until(&arguments.join(" "), || {
        let (code, output, error) = run(arguments);
        if !matches!(code, 0 | UNAVAILABLE) {
            crate::process::assert_transient(&error);
        }
        (code == 0).then_some(output)
    })
}

#[test]
fn operators_have_their_commands() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = found(folder.path(), |builder| builder);
    let bank = nodes[0].client().with_timeout(PATIENCE).blocking();
    assert_eq!(bank.propose(5), Ok(5));
    block_on(nodes[1].transfer_leadership(1)).unwrap();
    let all = nodes.each_ref().map(url).join(",");
    let follower = url(&nodes[1]);
    let at = |urls: &str, arguments: &[&str]| good(&[arguments, &["--endpoints", urls]].concat());

    for path in ["/livez", "/readyz", "/version", "/"] {
        until(path, || (send(&nodes[1], "GET", path).0 == 200).then_some(()));
    }
    let metrics = send(&nodes[0], "GET", "/metrics").1;
    assert!(metrics.contains("jangada_applied_entries") && !metrics.contains("jangada_store_"));

    let table = at(&all, &["status"]);
    assert!(table.contains("MACHINE") && table.matches(" bank ").count() == 3, "{table}");
    let status: Value = serde_json::from_str(&at(&all, &["status", "--output", "json"])).unwrap();
    assert_eq!(
        (&status[0]["machine"], &status[0]["status"]["leader"]),
        (&json!("bank"), &json!(1))
    );

    at(&follower, &["transfer", "3"]);
    until("S3 leads", || nodes[1].leader().filter(|leader| leader.0 == 3));
    let (status, why) = send(&nodes[0], "GET", "/v1/cluster/why?q=why+S1+lost+leadership");
    assert!(status == 200 && why.contains("S3"), "{why}");

    let four = builder(folder.path(), 4).join([(1, nodes[0].address())]).listen(ANY);
    let four = four.start_blocking().unwrap();
    at(&follower, &["member", "add", "4"]);
    let voters = || at(&follower, &["member", "list"]).matches("voter").count();
    until("S4 votes", || (voters() == 4).then_some(()));
    assert_eq!(four.client().with_timeout(PATIENCE).blocking().query(()), Ok(5));
    at(&follower, &["member", "remove", "4"]);
    until("S4 is gone", || (block_on(nodes[2].members()).unwrap().len() == 3).then_some(()));

    at(&all, &["snapshot"]);
    let has_snapshot = |node: &Node<Bank>| block_on(node.status()).unwrap().snapshot_index > 0;
    until("all have snapshots", || nodes.iter().all(has_snapshot).then_some(()));

    let web = Web::start(&["--connect", &follower]);
    web.frame("all run", |it| it["leader"] == 3 && it["links"].as_array().unwrap().len() == 6);
    let files = web.ask(&json!({ "op": "files", "server": 2 }));
    assert!(files["error"].to_string().contains("the state machine `bank`"), "{files}");

    for node in &nodes {
        node.stop_blocking().unwrap();
    }
    let [one, two, three, trace] =
        ["1", "2", "3", "trace"].map(|it| folder.path().join(it).display().to_string());
    good(&["replay", &one, &two, &three, "--trace", &trace]);
    let why = good(&["why", "S1", "lost", "leadership", "--trace", &trace]);
    assert!(why.contains("S3"), "{why}");
}

#[test]
fn nothing_of_the_file_store_reaches_a_bank() {
    let folder = tempfile::tempdir().unwrap();
    let node = builder(folder.path(), 1).members([(1, ANY)]).start_blocking().unwrap();
    assert_eq!(node.client().with_timeout(PATIENCE).blocking().propose(5), Ok(5));
    let entries = || block_on(node.status()).unwrap().last_log_index;
    let before = entries();

    let document: Value = serde_json::from_str(&send(&node, "GET", "/openapi.json").1).unwrap();
    let mut answered = Vec::new();
    // A backup is no text.
    let paths = document["paths"].as_object().unwrap().iter();
    for (path, methods) in paths.filter(|(path, _)| *path != "/v1/machine/backup") {
        let target = path.replace("{name}", "a").replace("{id}", &uuid::Uuid::nil().to_string());
        for method in methods.as_object().unwrap().keys().filter(|it| *it != "head") {
            if !send(&node, &method.to_uppercase(), &target).1.contains(r#""code":"other_machine""#)
            {
                answered.extend(path.strip_prefix("/v1/"));
            }
        }
    }
    answered.sort_unstable();
    let own = "chaos cluster cluster/archive cluster/checkup cluster/dismiss cluster/level cluster/members \
               cluster/snapshot cluster/transfer cluster/why machine machine/restore \
               machine/upgrade";
    assert_eq!(answered.join(" "), own);
    for (method, target, code) in [
        ("PATCH", "/v1/files/a", "method_not_allowed"),
        ("PUT", "/v1/files/a/stat", "method_not_allowed"),
        ("GET", "/v1/files/%ff", "bad_name"),
        ("GET", "/v1/upload/a", "no_such_route"),
    ] {
        let (_, body) = send(&node, method, target);
        assert!(body.contains(&format!(r#""code":"{code}""#)), "{method} {target}: {body}");
    }

    let note = folder.path().join("note");
    fs::write(&note, "sea and sail").unwrap();
    for command in [
        &["put", note.to_str().unwrap(), "note"][..],
        &["cat", "note"],
        &["ls"],
        &["watch"],
        &["lock", "a", "--", "true"],
    ] {
        let (code, _, error) =
            run(&[&command[..1], &["--endpoints", &url(&node)], &command[1..]].concat());
        assert!(code != 0 && error.contains("the state machine `bank`"), "{command:?}: {error}");
    }
    assert_eq!(entries(), before);
}

#[test]
fn certificates_and_tokens_guard_both_ports() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let certs = path("certs");
    let tokens = path("tokens");
    let token_file = path("admin.token");
    let cluster = folder.path().to_str().unwrap();
    good(&["cert", "ca", &certs, "--cluster", cluster]);
    for [role, name] in [["server", "1"], ["server", "2"], ["server", "3"], ["client", "ada"]] {
        good(&["cert", role, name, "--dir", &certs]);
    }
    let token = good(&["token", "teller", "read,write", "--file", &tokens]);
    let scoped = good(&["token", "branch", "read,write,prefix=app/", "--file", &tokens]);
    fs::write(&token_file, good(&["token", "operator", "read,admin", "--file", &tokens])).unwrap();
    let nodes = found(folder.path(), |builder| builder.tls(&certs).tokens(&tokens));

    let addresses = nodes.each_ref().map(|node| (node.id(), node.address()));
    let plain = || connect::<Bank>(cluster, addresses);
    for (client, balance) in
        [(plain().tls(&certs).name("ada"), 1), (plain().tls(&certs).token(token), 2)]
    {
        assert_eq!(client.blocking().unwrap().with_timeout(PATIENCE).propose(1), Ok(balance));
    }
    for (client, why) in [
        (plain(), "TLS"),
        (plain().tls(&certs).token("guessed"), "a valid token"),
        (plain().tls(&certs).token(scoped), "a token with a scope"),
    ] {
        let error = client.blocking().unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }

    // A program needs no token.
    block_on(nodes[1].transfer_leadership(1)).unwrap();
    let transfer = ["transfer", "3", "--endpoints", &url(&nodes[1])];
    assert!(run(&transfer).2.contains("token"));
    good(&[&transfer[..], &["--token-file", &token_file]].concat());
    until("S3 leads", || nodes[1].leader().filter(|leader| leader.0 == 3));
}
