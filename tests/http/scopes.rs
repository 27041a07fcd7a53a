//! These tests check that a token with a scope reaches only its own files and locks, and learns no
//! other name. Every name outside the scope has the word `secret`, which no response may contain
//! unless the request does.

use std::collections::BTreeSet;

use jangada::actors::{ClientError, Connection};
use jangada::http::hash_token;
use jangada::net::{PeersConfig, Role};
use serde_json::Value;

use crate::process::{Cluster, output_of, shell};
use crate::raw_client::{Answer, RawClient, ask};

const OWN: &str = "app/own";
const FOREIGN: &str = "secret/file";
/// The routes that a token with a scope may use, besides those that need no token.
const ALLOWED: &str = "put get head delete append rename stat list copy set_attributes delete_each \
    begin_upload uploads put_part parts complete_upload abort_upload limits lock holder renew \
    release watch buckets bucket set_tags folder_size holders overview cluster level plan \
    update_restore";

struct Tenants {
    cluster: Cluster,
    token: String,
    /// The uuid of the foreign file, and the token of the foreign lock, and the ID of the upload.
    uuid: String,
    lock: String,
    upload: String,
}

impl Tenants {
    fn new() -> Self {
        let mut cluster = Cluster::insecure(1);
        cluster.kill(1);
        let tokens = cluster.path("tokens");
        std::fs::write(&tokens, format!("secret read,write,admin {}\n", hash_token("admin")))
            .unwrap();
        cluster.serve(1, &["--chaos", "--tokens", tokens.to_str().unwrap()]);
        cluster.await_ready(1);
        let empty = String::new;
        let mut it =
            Self { cluster, token: empty(), uuid: empty(), lock: empty(), upload: empty() };
        let create = "jangada token create app read,write --prefix app/ --prefix 'shared/a b,c/'";
        it.token = it.run("admin", create).trim().to_owned();
        let field = |method, target: &str, name: &str| {
            let json = it.send("admin", method, target, &[], "").good().json();
            json[name].as_str().unwrap().to_owned()
        };
        field("PUT", "/v1/files/app/own", "uuid");
        field("PUT", "/v1/files/shared/secret", "uuid");
        let uuid = field("PUT", "/v1/files/secret/file", "uuid");
        let lock = field("PUT", "/v1/locks/secret/lock?ttl=1h", "token");
        let upload = field("POST", "/v1/uploads/secret/file", "id");
        it.run("admin", "jangada bucket set secret --quota 1GiB");
        Self { uuid, lock, upload, ..it }
    }

    fn send(
        &self,
        token: &str,
        method: &str,
        target: &str,
        headers: &[&str],
        body: &str,
    ) -> Answer {
        let own = [&format!("Authorization: Bearer {token}"), "Content-Type: application/json"];
        ask(&self.cluster, 1, method, target, &[&own, headers].concat(), body.as_bytes())
    }

    fn run(&self, token: &str, script: &str) -> String {
        let mut command = shell(script, &self.cluster.path(""));
        command.env("JANGADA_ENDPOINTS", self.cluster.http(1)).env("JANGADA_TOKEN", token);
        output_of(command)
    }

    /// Returns all that exists outside the scope.
    fn outside(&self) -> Vec<Value> {
        let lists = ["files?prefix=s", "locks", "uploads?prefix=s", "buckets", "tokens"];
        let mut all =
            lists.map(|it| self.send("admin", "GET", &format!("/v1/{it}"), &[], "").json());
        all[0]["index"].take();
        all[1]["locks"].as_array_mut().unwrap().retain(|it| it["name"] == "secret/lock");
        all.into()
    }

    /// Returns requests for a route that aim at something outside the scope: the target, a header and
    /// the body of each.
    fn attempts(&self, id: &str, path: &str, parameters: &Value) -> Vec<[String; 3]> {
        let takes =
            |name| parameters.as_array().is_some_and(|all| all.iter().any(|it| it["name"] == name));
        let path = path.replace("{id}", &self.upload);
        let at = |name: &str, query: &str| format!("{}?{query}", path.replace("{name}", name));
        let (name, query, body) = match id {
            "lock" | "holder" => ("secret/lock", "replace=true".repeat((id == "lock").into()), ""),
            "bucket" => ("shared", String::new(), ""),
            "rename" => (FOREIGN, String::new(), r#"{"to":"app/stolen"}"#),
            "copy" => (FOREIGN, format!("from={OWN}"), ""),
            "put_part" => (FOREIGN, "part=1".to_owned(), "x"),
            "complete_upload" => (FOREIGN, String::new(), r#"{"parts":[]}"#),
            "delete_each" => (FOREIGN, String::new(), r#"{"names":["app/own","secret/file"]}"#),
            "set_tags" => (FOREIGN, String::new(), r#"{"tags":{"a":"b"}}"#),
            _ => (FOREIGN, String::new(), ""),
        };
        let fence = format!("If-Lock: {}", self.lock);
        let usual = if matches!(id, "renew" | "release") { &fence } else { "Accept: */*" };
        let mut all = Vec::new();
        let mut add =
            |target, header: &str, body: &str| all.push([target, header.into(), body.into()]);
        add(at(name, &query), usual, body);
        if takes("by") {
            add(at(&self.uuid, "by=any"), usual, body);
            add(at(&self.uuid[..8], "by=any"), usual, body);
        }
        if takes("at") && id != "put_part" {
            add(at(FOREIGN, "at=9"), usual, body);
        }
        match id {
            "put" | "append" | "delete" => add(at(OWN, "fenced=true"), &fence, ""),
            "copy" => add(at("app/stolen", &format!("from={FOREIGN}")), usual, ""),
            "rename" => {
                add(at(OWN, ""), usual, r#"{"to":"secret/new"}"#);
                add(at("shared", ""), usual, r#"{"to":"app/stolen","folder":true}"#);
            }
            _ => {}
        }
        all
    }
}

#[test]
fn no_route_reaches_outside_the_scope() {
    let it = Tenants::new();
    let before = it.outside();
    let mut allowed = BTreeSet::new();
    let document = it.send("", "GET", "/openapi.json", &[], "").json();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let id = operation["operationId"].as_str().unwrap();
            let method = method.to_uppercase();
            let is_public = operation["security"].as_array().is_none_or(Vec::is_empty);
            let is_allowed = ALLOWED.split_whitespace().any(|it| it == id);
            allowed.extend(is_allowed.then_some(id));
            // These respond with success whatever the names are, and have tests of their own.
            let attempts = if ["watch", "plan", "update_restore"].contains(&id) {
                Vec::new()
            } else {
                it.attempts(id, path, &operation["parameters"])
            };
            for [target, header, body] in attempts {
                let answer = it.send(&it.token, &method, &target, &[&header], &body);
                let text =
                    format!("{:?} {}", answer.headers, String::from_utf8_lossy(&answer.body));
                let what = format!("{method} {target} {body}: {} {text}", answer.status);
                let is_listing = method == "GET" && !path.contains('{');
                let expected: &[u16] = match () {
                    () if is_public || is_allowed && is_listing => &[200],
                    () if !is_allowed => &[403],
                    () if header.starts_with("If-Lock") => &[412],
                    () if target.contains(&it.uuid) => &[404],
                    () => &[403],
                };
                assert!(expected.contains(&answer.status), "{what}");
                let echoes = is_public || target.contains("secret") || body.contains("secret");
                assert!(echoes || !text.contains("secret"), "{what}");
            }
        }
    }
    assert_eq!(allowed, ALLOWED.split_whitespace().collect());
    assert_eq!(it.outside(), before);
    assert_eq!(it.run(&it.token, "jangada ls --names"), "app/own\n");
}

#[test]
fn a_plan_and_the_record_of_a_restore_stay_within_the_scope() {
    let it = Tenants::new();
    it.run("admin", "jangada bucket set secret --public hidden/ --expire 7 --quota 1KiB");
    let post = |token: &str, path, body: &str| it.send(token, "POST", path, &[], body).good();

    let request = r#"{"files":[{"name":"secret/hidden/a"}],"stored":"secret/file",
        "growth":{"bytes":{"secret":5000}}}"#;
    let plan = post(&it.token, "/v1/plan", request).json();
    assert_eq!(plan["files"][0]["refusal"]["status"], 403);
    assert!(!plan.to_string().contains("secret") && plan["stored"].is_null(), "{plan}");
    assert!(plan["files"][0]["is_public"] == false && plan["files"][0]["expiry"].is_null());

    // A limit of its own choice would tell a token how much the others have stored.
    let growth =
        r#"{"growth":{"bytes":{"shared":1},"quotas":{"shared":1},"limits":{"store_bytes":1}}}"#;
    assert_eq!(post(&it.token, "/v1/plan", growth).json()["obstacles"].to_string(), "[]");

    // It finishes only its own restore, and only that with the same name.
    let unfinished = || it.run("admin", "(jangada doctor || true) | grep -c 'is not finished'");
    let update = |name: &str, is_finished: bool| {
        let body = format!(r#"{{"procedure":{{"name":"{name}"}},"is_finished":{is_finished}}}"#);
        it.send(&it.token, "POST", "/v1/restores", &[], &body).status
    };
    for number in 0..=20 {
        assert_eq!(
            update(&format!("restore-{number}"), false),
            if number < 20 { 204 } else { 507 }
        );
    }
    assert_eq!(unfinished(), "20\n");
    update("restore-0", true);
    update("restore-other", true);
    assert_eq!(unfinished(), "19\n");
}

#[test]
fn a_watch_has_only_the_changes_of_the_scope() {
    let it = Tenants::new();
    it.run("admin", "jangada mv secret/file app/in; jangada mv app/own secret/out");
    it.send(&it.token, "PUT", "/v1/files/shared/a%20b,c/last", &[], "").good();
    let mut wire = RawClient::connect(&it.cluster, 1);
    let token = &it.token;
    wire.send(format!("GET /v1/watch?from=0 HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n"));
    let lines = std::iter::from_fn(|| wire.line()).filter(|line| line.starts_with("data: {"));
    let changes = Vec::from_iter(lines.take_while(|line| !line.contains("c/last")));
    let names = changes.iter().map(|line| {
        let change: Value = serde_json::from_str(&line["data: ".len()..]).unwrap();
        format!("{} {}", change["kind"], change["name"]).replace('"', "")
    });
    assert_eq!(Vec::from_iter(names), ["created app/own", "created app/in", "deleted app/own"]);
}

#[test]
fn a_bucket_that_is_only_partly_in_the_scope_keeps_its_settings_and_hides_its_size() {
    let it = Tenants::new();
    it.run(
        "admin",
        "jangada bucket set shared --quota 1KiB; echo a | jangada put - 'shared/a b,c/x'",
    );
    let script = "exec 2>&1; jangada backup saved; jangada bucket list; ! jangada doctor
        ! head -c 2000 /dev/zero | jangada put - 'shared/a b,c/y'";
    let said = it.run(&it.token, script);
    for part in ["the scope of its token", "has a scope", "would be exceeded"] {
        assert!(said.contains(part), "{said}");
    }
    let said =
        it.run("admin", "jangada restore --replace saved; jangada bucket show shared -o json");
    assert!(said.contains(r#""quota":1024"#), "{said}");
    let said = it.run("admin", "jangada backup --verify saved 2>&1");
    assert!(said.contains("the scope of its token") && said.contains("is intact"), "{said}");
}

#[test]
fn what_the_scope_hides_is_not_taken_for_missing() {
    let it = Tenants::new();
    it.run("admin", "jangada sync --down shared mirror; echo a | jangada put - 'shared/a b,c/x'");
    for command in ["sync --down --delete shared mirror", "du other", "watch other/"] {
        let said = it.run(&it.token, &format!("! jangada {command} 2>&1; test -f mirror/secret"));
        assert!(said.contains("only the names that begin with `app/`"), "{said}");
    }
    it.run(&it.token, "jangada sync --down --delete app own; test -f own/own");
}

#[test]
fn a_token_does_not_get_the_stored_responses_of_a_wider_one_with_its_name() {
    let it = Tenants::new();
    let key = ["Idempotency-Key: one"];
    let wide = it.run("admin", "jangada token create reused read,write");
    it.send(wide.trim(), "PUT", "/v1/files/secret/new", &key, "a").good();
    let create = "jangada token create reused read,write --prefix app/";
    let narrow = it.run("admin", &format!("jangada token revoke reused >&2; {create}"));
    assert_eq!(it.send(narrow.trim(), "PUT", "/v1/files/secret/new", &key, "a").status, 403);
}

#[test]
fn the_commands_work_within_the_scope_and_a_backup_has_nothing_else() {
    let it = Tenants::new();
    let script = "head -c 3000000 /dev/urandom >large; mkdir tree; echo a >tree/a
        jangada put large app/large; jangada append large app/large; jangada cp app/large app/copy
        jangada get app/copy copy; cat large large | cmp - copy; jangada mv app/copy app/moved
        jangada sync tree app/tree; jangada lock app/lock -- true; jangada du; jangada limits
        jangada backup saved; jangada rm -r app/tree/; jangada restore saved; jangada cat app/tree/a";
    let said = it.run(&it.token, &format!("exec 2>&1; {script}"));
    assert!(said.ends_with("a\n") && !said.contains("secret"), "{said}");
    it.run("admin", "grep -rq app/moved saved; ! grep -r secret saved/*.json");
}

#[test]
fn the_native_port_keeps_the_scope() {
    let it = Tenants::new();
    let before = it.outside();
    let test = async {
        let uuid = it.send("admin", "GET", "/v1/cluster", &[], "").json()["cluster"].take();
        let uuid = uuid.as_str().unwrap().parse().unwrap();
        let mut config = PeersConfig::new(uuid, Role::Client("app".into()), it.cluster.security());
        config.peers = it.cluster.addresses();
        config.token = Some(it.token.clone());
        let client = Connection::open(config).await.unwrap().client();
        let large = vec![7; 1 << 20];
        client.load_bytes("app/large", large.clone()).await.unwrap();
        client.append_bytes("app/large", large.clone()).await.unwrap();
        assert_eq!(client.read_bytes("app/large").await.unwrap().len(), 2 << 20);
        let names = client.list().await.unwrap().into_iter().map(|file| file.name.to_string());
        assert_eq!(Vec::from_iter(names), ["app/large", OWN]);
        for outcome in [
            client.read_bytes(FOREIGN).await.map(drop),
            client.read_bytes(&it.uuid).await.map(drop),
            client.load_bytes("secret/large", large).await.map(drop),
            client.delete(&it.uuid).await.map(drop),
            client.renew(it.lock.parse().unwrap()).await.map(drop),
            client.access_keys().await.map(drop),
            client.set_capacity(Some(1), None, None).await.map(drop),
        ] {
            assert!(matches!(outcome, Err(ClientError::Refused(_))), "{outcome:?}");
        }
    };
    actix_rt::System::new().block_on(test);
    assert_eq!(it.outside(), before);
}
