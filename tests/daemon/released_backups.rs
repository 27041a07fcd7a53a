//! Backups that a released program makes are restored by the present one, and keep their tokens'
//! scopes.

use jangada::http::hash_token;

use crate::process::{Cluster, ClusterOptions, output_of, shell};
use crate::released::Release;

const SAVE: &str = r#"
    mkdir -p files/notes && cd files
    seq 500000 > large && touch empty && echo 'set sail' > notes/ação.txt
    for name in large empty notes/ação.txt; do "$OLD" put "$name" "files/$name"; done
    echo more | tee -a large | "$OLD" append - files/large
    "$OLD" backup ../backup
"#;

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_backup_of_each_release_is_restored() {
    for release in [Release::First, Release::Second, Release::Third, Release::Fourth] {
        let program = release.program();
        let mut old = Cluster::with_options(ClusterOptions::default());
        old.install(1, Some(&program));
        old.make("init", 1, &["--voters", "1"]);
        old.serve(1, &[]);
        let new = Cluster::alone(&[]);
        let restore = "jangada restore backup; jangada get -r files fetched; diff -r files fetched";
        for (script, cluster) in [(SAVE, &old), (restore, &new)] {
            let mut command = shell(script, &new.path(""));
            command.env("OLD", &program).env("JANGADA_ENDPOINTS", cluster.http(1));
            output_of(command);
        }
    }
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_release_without_scopes_never_takes_a_scoped_token_for_an_unlimited_one() {
    let program = Release::Third.program();
    let start = |program| {
        let mut cluster = Cluster::with_options(ClusterOptions::default());
        cluster.install(1, program);
        cluster.make("init", 1, &["--voters", "1"]);
        let tokens = cluster.path("tokens");
        let line = format!("admin read,write,admin {}\n", hash_token("admin"));
        std::fs::write(&tokens, line).unwrap();
        cluster.serve(1, &["--tokens", tokens.to_str().unwrap()]);
        cluster
    };
    let mut old = start(Some(&program));
    let source = start(None);
    let target = start(None);
    let run = |cluster: &Cluster, script: &str| {
        let mut command = shell(&format!("exec 2>&1; {script}"), &source.path(""));
        command.env("OLD", &program).env("JANGADA_TOKEN", "admin");
        command.env("JANGADA_ENDPOINTS", cluster.http(1));
        output_of(command)
    };
    let create = "jangada token create app read,write --prefix app/";
    run(&source, &format!(r#"{create} >app; echo | jangada put - other; "$OLD" backup saved"#));

    let said =
        run(&target, r#""$OLD" restore saved --credentials; ! "$OLD" rm other --token-file app"#);
    assert!(said.contains("outside the token's scope"), "{said}");
    let said = run(&old, "! jangada restore saved --credentials");
    assert!(said.contains("a token with a scope needs feature level 5"), "{said}");
    let said =
        run(&old, "! jangada restore saved --credentials --partial; ! jangada ls --token-file app");
    assert!(
        said.contains("`prefix=app/` is not a role") && said.contains("does not know"),
        "{said}"
    );
    run(&old, &format!("! {create}"));

    // Until the level is raised, the server can be rolled back.
    old.kill(1);
    old.install(1, None);
    let tokens = old.path("tokens");
    run(&old, &format!("jangada token file read,write --prefix app/ --file {tokens:?} >file"));
    let said = run(
        &old,
        &format!(
            r#"! "$OLD" serve --check --insecure --data {:?} --tokens {tokens:?}"#,
            old.data(1)
        ),
    );
    assert!(said.contains("is not a role"), "{said}");
    old.serve(1, &["--tokens", tokens.to_str().unwrap()]);
    for command in [create, "jangada ls --token-file file"] {
        let said = run(&old, &format!("! {command}"));
        assert!(said.contains("level 5"), "{said}");
    }
    run(&old, &format!("jangada upgrade --raise; {create}; jangada ls --token-file file"));
}
