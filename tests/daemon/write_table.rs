//! Crosses every way to write a file with every kind of credential and every kind of bucket rule, and
//! compares each cell with a model. A new route or setting fails a test here until it has a place in
//! the table. `src/s3/tests/` and `tests/page/browse/` have the tables of S3 and of the page.

use std::collections::BTreeSet;
use std::fmt::Write;

use jangada::files::BucketSettings;
use serde_json::Value;
use tempfile::TempDir;

use crate::process::{output_of, shell};
use crate::standalone::{SECRET, Server, credentials};

/// A way to write the file `$BUCKET/in/$CELL/file`. The cluster has its content as
/// `$BUCKET/in/source`, and as `$BUCKET/in/$CELL.old`, which may be moved.
struct Way {
    name: &'static str,
    script: &'static str,
    /// The routes of the HTTP API that it stands for.
    routes: &'static [&'static str],
    /// The local file with that content.
    content: &'static str,
    needs_read: bool,
    /// Whether it adds bytes to the bucket.
    grows: bool,
}

const fn way(name: &'static str, script: &'static str, routes: &'static [&'static str]) -> Way {
    Way { name, script, routes, content: "local/file", needs_read: false, grows: true }
}

/// The routes of an upload in parts.
const PARTS: [&str; 3] =
    ["POST /v1/uploads/{name}", "PUT /v1/upload/{id}/{name}", "POST /v1/upload/{id}/{name}"];

const COMMANDS: [Way; 9] = [
    way("put", "jangada put local/file $NAME", &["PUT /v1/files/{name}"]),
    Way { content: "large", ..way("parts", "jangada put large $NAME --part-size 1MiB", &PARTS) },
    way(
        "append",
        "JANGADA_TOKEN_FILE=admin jangada put -q /dev/null $NAME; jangada append local/file $NAME",
        &["POST /v1/files/{name}/append"],
    ),
    way("cp", "jangada cp $BUCKET/in/source $NAME", &["POST /v1/copy/{name}"]),
    Way {
        grows: false,
        ..way("mv", "jangada mv $BUCKET/in/$CELL.old $NAME", &["POST /v1/files/{name}/rename"])
    },
    Way { needs_read: true, ..way("sync", "jangada sync local $BUCKET/in/$CELL", &[]) },
    Way { needs_read: true, ..way("sync-dry-run", "jangada sync local $BUCKET/in/$CELL -n", &[]) },
    Way { needs_read: true, ..way("restore", "jangada restore saved/$BUCKET/$CELL", &[]) },
    Way {
        needs_read: true,
        ..way("dry-run", "jangada restore saved/$BUCKET/$CELL -n", &["POST /v1/plan"])
    },
];

/// The routes with the role `write` that give no file new content or a new name.
const OTHER_ROUTES: [&str; 9] = [
    "DELETE /v1/files/{name}",
    "DELETE /v1/upload/{id}/{name}",
    "POST /v1/delete",
    "POST /v1/lock/release",
    "POST /v1/lock/renew",
    "POST /v1/restores",
    "PUT /v1/attributes/{name}",
    "PUT /v1/locks/{name}",
    "PUT /v1/tags/{name}",
];

/// A kind of token, with its arguments for `token create`. Each bucket has its own.
struct Credential {
    name: &'static str,
    arguments: &'static str,
    may_read: bool,
    may_write: bool,
}

const TOKENS: [Credential; 6] = [
    Credential { name: "writer", arguments: "read,write", may_read: true, may_write: true },
    Credential { name: "blind", arguments: "write", may_read: false, may_write: true },
    Credential { name: "reader", arguments: "read", may_read: true, may_write: false },
    Credential {
        name: "bucket",
        arguments: "read,write --prefix $BUCKET/",
        may_read: true,
        may_write: true,
    },
    Credential {
        name: "folder",
        arguments: "read,write --prefix $BUCKET/in/",
        may_read: true,
        may_write: true,
    },
    Credential {
        name: "stranger",
        arguments: "read,write --prefix $BUCKET/out/",
        may_read: false,
        may_write: false,
    },
];

/// A bucket with one kind of rule, and what that does to a file below `in/`.
struct Rule {
    bucket: &'static str,
    flags: &'static str,
    /// The fields of the bucket's settings that it stands for.
    settings: &'static [&'static str],
    effect: Effect,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Effect {
    None,
    Readable,
    Listed,
    Expires,
    Full,
}

const RULES: [Rule; 6] = [
    Rule {
        bucket: "elsewhere",
        flags: "--public secret/ --expire secret/=1 --public-acls --cors https://example.org",
        settings: &["public_acls", "cors", "tags", "s3_wording"],
        effect: Effect::None,
    },
    Rule { bucket: "all", flags: "--public '*'", settings: &[], effect: Effect::Readable },
    Rule {
        bucket: "part",
        flags: "--public in/",
        settings: &["public_read"],
        effect: Effect::Readable,
    },
    Rule {
        bucket: "listed",
        flags: "--public-list in/",
        settings: &["public_list", "has_public_acl"],
        effect: Effect::Listed,
    },
    Rule {
        bucket: "expiry",
        flags: "--expire in/=30",
        settings: &["expiry"],
        effect: Effect::Expires,
    },
    Rule { bucket: "quota", flags: "--quota 1KiB", settings: &["quota"], effect: Effect::Full },
];

/// What a write has done, and what its user was told.
#[derive(PartialEq, Debug)]
struct Outcome {
    succeeds: bool,
    is_written: bool,
    is_public: bool,
    tells_of_access: bool,
    tells_of_expiry: bool,
}

fn model(way: &Way, token: &Credential, rule: &Rule) -> Outcome {
    let is_allowed = token.may_write && (token.may_read || !way.needs_read);
    let succeeds = is_allowed && !(rule.effect == Effect::Full && way.grows);
    let is_written = succeeds && !way.name.ends_with("dry-run");
    Outcome {
        succeeds,
        is_written,
        is_public: is_written && rule.effect == Effect::Readable,
        tells_of_access: succeeds && matches!(rule.effect, Effect::Readable | Effect::Listed),
        tells_of_expiry: succeeds && rule.effect == Effect::Expires,
    }
}

fn cells() -> impl Iterator<Item = (&'static Way, &'static Credential, String)> {
    let pairs = COMMANDS.iter().flat_map(|way| TOKENS.iter().map(move |token| (way, token)));
    pairs.map(|(way, token)| (way, token, format!("{}-{}", way.name, token.name)))
}

/// Gives a bucket its tokens, the files and backups that the cells need, and then its rule.
fn prepare(server: &Server, folder: &TempDir, rule: &Rule) {
    let mut script = format!(
        "export JANGADA_TOKEN_FILE=admin; BUCKET={}; mkdir -p saved/$BUCKET
        jangada put local/file $BUCKET/in/source\n",
        rule.bucket
    );
    for Credential { name, arguments, .. } in &TOKENS {
        writeln!(script, "jangada token create $BUCKET-{name} {arguments} >$BUCKET-{name}")
            .unwrap();
    }
    for (way, _, cell) in cells() {
        let step = if way.script.contains("$CELL.old") {
            "jangada put local/file $BUCKET/in/$CELL.old"
        } else if way.script.contains("saved/") {
            "NAME=$BUCKET/in/$CELL/file; jangada put local/file $NAME
            jangada token create $BUCKET-$CELL read --prefix $NAME >saver
            jangada backup saved/$BUCKET/$CELL --token-file saver; jangada rm $NAME"
        } else {
            continue;
        };
        writeln!(script, "CELL={cell}; {step}").unwrap();
    }
    server.run(folder, &format!("{script}jangada bucket set $BUCKET {}", rule.flags));
}

#[test]
fn every_command_does_and_says_what_the_model_expects() {
    let folder = tempfile::tempdir().unwrap();
    let setup = "mkdir local; head -c 200 /dev/zero >local/file; head -c 1100000 /dev/zero >large
        jangada token admin read,write,admin --file tokens >admin";
    output_of(shell(setup, folder.path()));
    let server = Server::start(&folder, &credentials(SECRET), "--tokens tokens");

    let mut faults = Vec::new();
    for rule in &RULES {
        prepare(&server, &folder, rule);
        for (way, token, cell) in cells() {
            let bucket = rule.bucket;
            let name = format!("{bucket}/in/{cell}/file");
            let (preparation, command) = way.script.split_once("; ").unwrap_or((":", way.script));
            let said = server.run(
                &folder,
                &format!(
                    "BUCKET={bucket} CELL={cell} NAME={name}; {preparation} &>/dev/null
                    JANGADA_TOKEN_FILE={bucket}-{} {command} && echo SUCCEEDS
                    jangada cat $NAME --token-file admin 2>/dev/null | cmp -s - {} && echo WRITTEN
                    true",
                    token.name, way.content
                ),
            );

            let succeeds = said.contains("SUCCEEDS");
            let is_written = said.contains("WRITTEN");
            let found = Outcome {
                succeeds,
                is_written,
                is_public: is_written && server.anonymous(&format!("/{name}")) == 200,
                tells_of_access: succeeds && said.contains("gives public access"),
                tells_of_expiry: succeeds && said.contains(" deletes the files in/"),
            };
            if found != model(way, token, rule) || said.contains("secret/") {
                faults.push(format!("{name}: {found:?}\n{said}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn the_table_has_every_route_that_writes_and_every_setting() {
    let document: Value = serde_json::from_str(include_str!("../../docs/openapi.json")).unwrap();
    let mut routes = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            if operation["description"].as_str().is_some_and(|it| it.contains("role `write`")) {
                routes.insert(format!("{} {path}", method.to_uppercase()));
            }
        }
    }
    let known = COMMANDS.iter().flat_map(|way| way.routes).chain(&OTHER_ROUTES);
    assert_eq!(routes, known.map(ToString::to_string).collect());

    let settings = serde_json::to_value(BucketSettings::default()).unwrap();
    let fields = BTreeSet::from_iter(settings.as_object().unwrap().keys().map(String::as_str));
    assert_eq!(fields, RULES.iter().flat_map(|rule| rule.settings).copied().collect());
}

#[test]
fn a_tenant_restores_its_part_of_a_backup_only_on_request() {
    let folder = tempfile::tempdir().unwrap();
    output_of(shell("jangada token admin read,write,admin --file tokens >admin", folder.path()));
    let server = Server::start(&folder, &credentials(SECRET), "--tokens tokens");
    server.run(
        &folder,
        "export JANGADA_TOKEN_FILE=admin; mkdir other; for n in $(seq 40); do seq $n 999 >other/$n; done
        jangada put -r other; echo old >old; touch -d 2020-01-01 old; jangada put -p old shared/app/old
        jangada backup saved; jangada rm shared/app/old; jangada bucket create shared --expire app/=30
        jangada token create app read,write --prefix shared/app/ >app",
    );
    let restore = |flags: &str| {
        server.run(&folder, &format!("! jangada restore saved --token-file app {flags}"))
    };

    assert!(restore("--partial").contains("would delete `shared/app/old` at once"));
    server.run(&folder, "jangada bucket set shared --expire none --token-file admin");
    for flags in ["--dry-run", ""] {
        assert!(restore(flags).contains("outside the scope of the token. To restore the rest"));
    }
    server.run(&folder, "! jangada stat shared/app/old --token-file app");
    assert!(restore("--partial").contains("1 file restored"));
}

#[test]
fn a_sync_and_its_dry_run_are_refused_alike_before_the_first_change() {
    let folder = tempfile::tempdir().unwrap();
    output_of(shell("jangada token admin read,write,admin --file tokens >admin", folder.path()));
    let server = Server::start(&folder, &credentials(SECRET), "--tokens tokens");
    server.run(
        &folder,
        "export JANGADA_TOKEN_FILE=admin; mkdir -p local/{a,z}; seq 100 >local/a/1; seq 200 >local/z/2
        jangada token create tenant read,write --prefix box/a/ >tenant; jangada bucket create box",
    );
    let sync = |flags: &str| {
        let script = format!(
            "export JANGADA_TOKEN_FILE=admin
            jangada sync local box --files-only {flags} && echo SUCCEEDS || echo \"fails with $?\""
        );
        server.run(&folder, &script)
    };
    let admin =
        |command: &str| server.run(&folder, &format!("jangada {command} --token-file admin"));

    for (obstacle, flags, reason, remedy) in [
        ("ls", "--token-file tenant", "outside the scope", "ls"),
        ("bucket set box --quota 900", "", "raise the quota", "bucket set box --quota 984"),
        ("limits --files 2", "", "--files 3", "limits --files 3"),
        ("limits --store-size 900", "", "--store-size 984", "limits --store-size 984"),
    ] {
        admin(obstacle);
        let said = sync(flags);
        assert!(said.contains(reason) && said.contains("fails with"), "{said}");
        let predicted = sync(&format!("{flags} --dry-run"));
        assert_eq!(predicted.replace("dry run, nothing was changed: ", ""), said);
        assert_eq!(admin("ls --names"), "box/\n");
        admin(remedy);
    }

    // A file that is too large does not hold up the others.
    admin("limits --file-size 500");
    for flags in ["--dry-run", ""] {
        let said = sync(flags);
        assert!(said.contains("1 copied") && said.contains("the limit of a file is 500"), "{said}");
    }

    // The files fit exactly.
    admin("limits --file-size 692");
    assert!(sync("").contains("SUCCEEDS"));
}

#[test]
fn an_interrupted_upload_counts_once_towards_a_quota() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(&folder, &credentials(SECRET), "");
    server.run(
        &folder,
        r#"mkdir local; seq 1000 >local/a; jangada sync local box; jangada backup saved; jangada rm box/a
        jangada bucket set box --quota 5000; api=$JANGADA_ENDPOINTS/v1
        id=$(curl -fsS -X POST $api/uploads/box/a | grep -oP '"id":"\K[^"]+')
        head -c 3000 local/a | curl -fsS -X PUT --data-binary @- "$api/upload/$id/box/a?part=1"
        jangada sync local box --dry-run; jangada restore saved --no-settings --dry-run
        mv local/a local/b; ! jangada sync local box --dry-run"#,
    );
}

#[test]
fn a_bucket_does_not_end_silently() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(&folder, &credentials(SECRET), "");
    server.run(&folder, "for it in one/a one/b two/a; do jangada put /dev/null $it; done");
    for (command, ends) in [("rm one/a", false), ("rm one/b", true), ("mv two/ three/", true)] {
        let said = server.run(&folder, &format!("jangada {command}"));
        assert_eq!(said.contains("has ended with its last file"), ends, "{said}");
    }
}

#[test]
fn a_dry_run_of_a_download_knows_that_the_destination_is_unusable() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(&folder, &credentials(SECRET), "");
    server.run(
        &folder,
        "jangada put /dev/null box/a; touch file; jangada sync --down box new/dir -n",
    );
    for flags in ["--dry-run", ""] {
        server.run(&folder, &format!("! jangada sync --down box file/dir {flags}"));
    }
}

#[test]
fn a_setting_does_not_publish_what_a_command_had_withdrawn() {
    let folder = tempfile::tempdir().unwrap();
    let archive = "export JANGADA_ARCHIVE=file://$PWD/offsite JANGADA_ARCHIVE_KEY=key";
    let start = |before: &str| {
        let before = format!("{}; rm -rf data; {before}", credentials(SECRET));
        Server::start(&folder, &before, "--buckets part:public,none:public")
    };
    start(&format!("{archive}; head -c 32 /dev/urandom | base64 >key")).run(
        &folder,
        "for it in part/open/a part/secret none/a; do echo x | jangada put - $it; done
        jangada bucket set part --public open/; jangada bucket set none --private
        jangada backup saved; jangada archive now",
    );

    let said = start("").run(&folder, "jangada bucket set none --private; ! jangada restore saved");
    assert!(said.contains("the bucket `part` had been made private"), "{said}");

    // A restore of a folder brings back no settings. The restart lets the setting take effect.
    start(archive).run(&folder, &format!("{archive}; jangada archive restore part/"));
    let before = format!("{}; {archive}", credentials(SECRET));
    let server = Server::start(&folder, &before, "--buckets part:public,none:public");
    server.run(&folder, "jangada ready; jangada stat part/secret; jangada put /dev/null none/a");
    assert_eq!(["/part/secret", "/none/a"].map(|it| server.anonymous(it)), [403, 403]);
}
