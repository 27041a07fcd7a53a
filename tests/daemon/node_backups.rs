//! These tests run `jangada backup`, `restore`, `upgrade` and `salvage` for the nodes of a
//! program's own machine.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use jangada::node::{Builder, Context, Machine, Node, block_on};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::nodes::{ANY, good};
use crate::process::{Cluster, PATIENCE, output_of, request, run, shell, until};

/// A text, to which version 2 adds a mark.
#[derive(Default, Serialize, Deserialize)]
struct Notes<const VERSION: u32>(String);

impl<const VERSION: u32> Machine for Notes<VERSION> {
    const NAME: &str = "notes";
    const VERSION: u32 = VERSION;
    type Command = (String, usize);
    type Reply = ();
    type Query = ();
    /// Its length and its end.
    type Answer = (usize, Option<char>);

    fn apply(&mut self, (text, times): (String, usize)) {
        self.0 += &text.repeat(times);
    }

    fn migrate(&mut self, _: &mut Context<Self>) {
        self.0.push('!');
    }

    fn query(&self, (): ()) -> (usize, Option<char>) {
        (self.0.len(), self.0.chars().next_back())
    }
}

fn builder<const V: u32>(folder: &Path, name: &str, id: u64) -> Builder<Notes<V>> {
    Node::builder(id, folder.join(format!("{name}{id}"))).cluster(folder.join(name).display())
}

fn alone<const V: u32>(folder: &Path, name: &str) -> Builder<Notes<V>> {
    builder(folder, name, 1).members([(1, ANY)])
}

fn url<const V: u32>(node: &Node<Notes<V>>) -> String {
    format!("http://{}", node.admin_address())
}

fn write<const V: u32>(node: &Node<Notes<V>>, times: usize) {
    node.client().with_timeout(PATIENCE).blocking().propose(("a".to_owned(), times)).unwrap();
}

fn read<const V: u32>(node: &Node<Notes<V>>) -> (usize, Option<char>) {
    node.client().with_timeout(PATIENCE).blocking().query(()).unwrap()
}

/// Runs a script that must fail, and say this.
#[track_caller]
fn assert_fails(script: &str, folder: &Path, why: &str) {
    let output = shell(script, folder).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(why), "{script}: {output:?}");
}

#[test]
fn a_machine_is_saved_checked_and_restored_through_folders_and_pipes() {
    const LENGTH: usize = 5 << 20;
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let sh = |script: String| output_of(shell(&script, folder));
    sh("for role in read write admin; do jangada token $role $role --file tokens > $role; done"
        .into());
    let old = alone::<1>(folder, "old").tokens(folder.join("tokens")).start_blocking().unwrap();
    let new = alone::<2>(folder, "new").tokens(folder.join("tokens")).start_blocking().unwrap();
    let as_role = |role: &str, url: String| format!("--token-file {role} --endpoints {url}");
    let from = as_role("read", url(&old));
    let to = as_role("admin", url(&new));
    write(&old, LENGTH);

    assert!(sh(format!("jangada backup saved {from} 2>&1")).contains("`notes` at version 1"));
    assert_eq!(sh("ls saved; stat -c %a saved/*".into()), "machine.backup\n600\n");
    assert_fails(&format!("jangada backup saved {from}"), folder, "neither empty");
    sh(format!(
        "jangada backup - {from} | gzip -1 > saved.gz; gunzip < saved.gz | cmp - saved/machine.backup"
    ));
    for check in ["jangada backup --verify saved", "gunzip < saved.gz | jangada backup --verify -"]
    {
        let found: Value = serde_json::from_str(&sh(format!("{check} -o json"))).unwrap();
        assert_eq!((&found["sound"], &found["machine"]), (&json!(true), &json!("notes")));
    }

    sh("head -c -1 saved/machine.backup > cut".into());
    assert_fails("jangada backup --verify cut", folder, "cut short");
    assert_fails(&format!("jangada restore cut {to}"), folder, "cut short");
    for (command, role) in
        [("restore saved", "read"), ("restore saved", "write"), ("backup other", "write")]
    {
        let output =
            shell(&format!("jangada {command} {}", as_role(role, url(&new))), folder).output();
        assert!(
            String::from_utf8_lossy(&output.unwrap().stderr).contains("role"),
            "{command} {role}"
        );
    }
    assert!(
        sh(format!("jangada restore saved {to} 2>&1"))
            .contains("version 2 is active, migrated from 1")
    );
    assert_eq!(read(&new), (LENGTH + 1, Some('!')));
    write(&new, 1);
    assert_fails(&format!("jangada restore saved {to}"), folder, "restore --replace");
    sh(format!("gunzip < saved.gz | jangada restore - --replace {to}"));
    assert_eq!(read(&new), (LENGTH + 1, Some('!')));

    sh(format!("jangada backup - {} > later", as_role("read", url(&new))));
    let back = format!("jangada restore later --replace {}", as_role("admin", url(&old)));
    assert_fails(&back, folder, "it has version 2 of `notes`, and this binary has version 1");
}

#[test]
fn backups_of_files_and_of_machines_are_told_apart() {
    let folder = tempfile::tempdir().unwrap();
    let files = Cluster::alone(&[]);
    let folder = folder.path();
    let node = alone::<1>(folder, "node").start_blocking().unwrap();
    let of_files = format!("--endpoints http://{}", files.http(1));
    let of_node = format!("--endpoints {}", url(&node));
    let save = format!(
        "echo sea | jangada put - note {of_files}; jangada backup files {of_files}; jangada backup - {of_files} > files.tar; jangada backup machine {of_node}"
    );
    output_of(shell(&save, folder));
    for backup in ["files", "files.tar"] {
        let why =
            "is a backup of the file store, but this cluster replicates the state machine `notes`";
        assert_fails(&format!("jangada restore {backup} {of_node}"), folder, why);
        let refused = block_on(node.import(folder.join(backup))).unwrap_err().to_string();
        assert!(refused.contains("a backup of the file store"), "{refused}");
    }
    assert_fails(
        &format!("jangada restore machine {of_files}"),
        folder,
        "this cluster is a file store",
    );
    block_on(node.import(folder.join("machine"))).unwrap();

    // The node checks a body itself, whatever its client has done.
    let target = "/v1/machine/restore?replace=true";
    let answer = request(
        node.admin_address(),
        "POST",
        target,
        "text/plain",
        "jangada-machine-backup-1\n",
        PATIENCE,
    );
    assert!(matches!(&answer, Some((409, body)) if body.contains("cut short")), "{answer:?}");
}

#[test]
fn upgrade_shows_the_versions_and_raises_at_any_node() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = BTreeMap::from([(1, ANY.to_owned()), (2, ANY.to_owned())]);
    let start = |id, members: &BTreeMap<_, _>| {
        builder::<2>(folder.path(), "n", id).members(members.clone())
    };
    let one =
        builder::<1>(folder.path(), "n", 1).members(members.clone()).start_blocking().unwrap();
    members.insert(1, one.address().to_owned());
    // Without a leader, no node serves.
    let raise = format!("jangada upgrade --raise --endpoints {}", url(&one));
    assert_fails(&raise, folder.path(), "nothing was raised");
    let two =
        builder::<1>(folder.path(), "n", 2).members(members.clone()).start_blocking().unwrap();
    write(&one, 1);
    two.stop_blocking().unwrap();
    let two = start(2, &members).start_blocking().unwrap();
    let shows = |url: &str, text: &str| {
        until(text, || {
            Some(run(&["upgrade", "--endpoints", url])).filter(|it| it.2.contains(text))
        });
    };
    shows(
        &url(&one),
        "version 1 of `notes` is active, and cannot rise to 2 yet: S1 runs version 1",
    );
    assert_fails(&raise, folder.path(), "S1 runs version 1");

    one.stop_blocking().unwrap();
    let one = start(1, &BTreeMap::from([(1, ANY.to_owned()), (2, two.address().to_owned())]));
    let one = one.start_blocking().unwrap();
    shows(&url(&two), "`jangada upgrade --raise` takes it to 2");
    block_on(one.transfer_leadership(1)).unwrap();
    good(&["upgrade", "--raise", "--endpoints", &url(&two)]);
    assert_eq!(read(&two), (2, Some('!')));
    let shown: Value =
        serde_json::from_str(&good(&["upgrade", "-o", "json", "--endpoints", &url(&two)])).unwrap();
    let members = json!([{ "id": 1, "version": 2 }, { "id": 2, "version": 2 }]);
    assert_eq!(shown["versions"], json!({ "machine": "notes", "in_force": 2, "members": members }));
}

#[test]
fn the_directory_of_a_node_is_verified_salvaged_adopted_and_joined_again() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let mut members = BTreeMap::from([1, 2, 3].map(|id| (id, ANY.to_owned())));
    let sh = |script: &str| output_of(shell(script, folder));
    let nodes = [1, 2, 3].map(|id| {
        let node = builder::<1>(folder, "n", id).members(members.clone()).start_blocking().unwrap();
        members.insert(id, node.address().to_owned());
        node
    });
    write(&nodes[0], 3);
    block_on(nodes[2].snapshot()).unwrap();
    let cluster = block_on(nodes[2].status()).unwrap().cluster;
    assert_eq!(read(&nodes[2]), (3, Some('a')));
    nodes[2].stop_blocking().unwrap();
    fs::write(folder.join("n3/skip"), "999.1.c0de\n").unwrap();

    let own = uuid::Uuid::new_v4();
    sh(&format!("jangada log verify n3; jangada salvage n3 salvaged --cluster {own}"));
    sh("for it in skip applied/{program-1.json,hashes-1}; do cmp {n3,salvaged}/$it || exit; done");
    assert_eq!(sh("ls salvaged/applied"), "hashes-1\nprogram-1.json\nsalvaged\n");
    sh(
        "jangada adopt salvaged --machine other --replace notes; jangada adopt salvaged --machine notes --replace other",
    );
    let salvaged =
        Node::<Notes<2>>::builder(3, folder.join("salvaged")).cluster(own).members([(3, ANY)]);
    assert_eq!(read(&salvaged.start_blocking().unwrap()), (3, Some('a')));

    // Its hashes are kept, and prove what it gets from the others.
    sh(&format!("rm -r n3/log; jangada join --id 3 --data n3 --cluster {cluster} --damaged"));
    write(&nodes[0], 1);
    members.insert(3, ANY.to_owned());
    let again = builder::<1>(folder, "n", 3).members(members).start_blocking().unwrap();
    block_on(again.transfer_leadership(3)).unwrap();
    assert_eq!(read(&again), (4, Some('a')));
}

#[test]
fn a_lost_machine_is_rebuilt_from_any_point_of_its_archive() {
    const LENGTH: usize = 3 << 20;
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let archive = format!("file://{}/archive", folder.display());
    let variables = format!("export JANGADA_ARCHIVE={archive} JANGADA_ARCHIVE_KEY=key");
    let sh = |script: String| output_of(shell(&format!("{variables}; {script}"), folder));
    fs::write(folder.join("key"), "a key that has more than thirty-two characters").unwrap();
    let start =
        |name| alone::<1>(folder, name).archive(&archive, folder.join("key")).start_blocking();
    let point = |node| {
        let said = sh(format!("jangada archive now -o json --endpoints {}", url(node)));
        serde_json::from_str::<Value>(&said).unwrap()["id"].clone()
    };
    let old = start("old").unwrap();
    write(&old, LENGTH);
    let first = point(&old);
    assert_eq!(point(&old), first);
    write(&old, 1);
    assert_ne!(point(&old), first);

    let new = start("new").unwrap();
    assert_eq!(point(&new), Value::Null, "an empty cluster must not offer a later point");
    sh(format!("jangada archive verify && jangada archive restore --endpoints {}", url(&new)));
    assert_eq!(read(&new).0, LENGTH + 1);
    sh(format!("jangada archive restore --at {first} --to saved"));
    sh(format!("jangada restore saved --replace --endpoints {}", url(&new)));
    assert_eq!(read(&new).0, LENGTH);

    fs::write(folder.join("key"), "another key that has more than thirty-two characters").unwrap();
    assert!(start("third").unwrap_err().to_string().contains("another key"));
}

/// A text of hashes, which grows at its beginning.
#[derive(Default, Serialize, Deserialize)]
struct Pile(String);

impl Machine for Pile {
    const NAME: &str = "pile";
    type Command = usize;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, count: usize) {
        let hash = |number: usize| blake3::hash(&(number as u64).to_le_bytes()).to_string();
        let numbers = (0..count).map(|number| self.0.len() + number);
        self.0 = String::from_iter(numbers.map(hash)) + &self.0;
    }

    fn query(&self, (): ()) {}
}

#[test]
fn a_point_does_not_store_again_what_has_only_moved_within_a_state() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    fs::write(folder.join("key"), "a key that has more than thirty-two characters").unwrap();
    let builder = Node::<Pile>::builder(1, folder.join("data")).cluster(folder.display());
    let archive = format!("file://{}/archive", folder.display());
    let builder = builder.members([(1, ANY)]).archive(archive, folder.join("key"));
    let node = builder.start_blocking().unwrap();
    let [before, after] = [100_000, 1].map(|count| {
        node.client().with_timeout(PATIENCE).blocking().propose(count).unwrap();
        good(&["archive", "now", "--endpoints", &format!("http://{}", node.admin_address())]);
        output_of(shell("cat archive/packs/*/* | wc -c", folder)).trim().parse::<usize>().unwrap()
    });
    assert!(before > 6_400_000 && after - before < 2 << 20, "{before}, {after}");
}
