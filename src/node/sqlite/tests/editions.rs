//! These tests pin the stored forms of both editions, and take a database from one to the other.

use jangada_engine::internal::{Checkpoint, MachineControls};
use jangada_files::Timestamp;
use jangada_machine::internal::specimen::{at_edition, decode, encode};
use jangada_machine::internal::{MachineFactory, wire};
use jangada_raft::Index;
use uuid::Uuid;

use super::*;
use crate::AnyMachine;
use crate::sqlite::records::Record;

impl Replica {
    fn apply_in_first_edition(&mut self, all: Vec<Statement>) -> Result<Vec<Rows>, SqlError> {
        self.0.apply_with(all, &mut at_edition(Context::for_test(1, TIME), 1)).unwrap()
    }

    fn execute_in_first_edition(&mut self, text: &str) -> Result<Vec<Rows>, SqlError> {
        self.apply_in_first_edition(text.split(";;").map(sql).collect())
    }

    fn exported(&mut self) -> Vec<Record> {
        self.0.commit(b"").unwrap();
        self.0.export().unwrap().map(Result::unwrap).collect()
    }
}

/// Returns a golden file. `JANGADA_BLESS=1` creates it with these bytes, but never changes it.
fn golden(name: &str, bytes: &[u8]) -> Vec<u8> {
    let path = format!("{}/../../tests/golden/machine/{name}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("JANGADA_BLESS").is_some() && !fs::exists(&path).unwrap() {
        fs::write(&path, bytes).unwrap();
    }
    fs::read(path).unwrap()
}

#[test]
fn edition_1_is_as_in_its_golden_file() {
    let mut replica = Replica::new();
    let insert =
        sql("INSERT INTO items (name, size) VALUES (?, CAST(? AS TEXT)) RETURNING *, ?, ?, ?");
    let insert = insert.bind("oar").bind(vec![0xff_u8]).bind(0.5).bind(None::<u8>).bind(-1);
    let command = vec![insert.must_change(1).with_timeout(TIME)];
    let replies = [(); 2].map(|()| replica.apply_in_first_edition(command.clone()));

    let bytes = encode(&(command, replies, replica.exported())).unwrap();
    assert!(golden("sqlite-v1.bin", &bytes) == bytes, "{}", bytes.escape_ascii());
}

/// Pages name the version of SQLite that wrote them, so this test imports the golden ones. Nodes of
/// different releases compare the contents, which must therefore not change.
#[test]
fn the_golden_pages_of_edition_2_have_the_golden_contents() {
    let mut replica = Replica::new();
    let fill = "INSERT INTO items (name, size) VALUES ('oar', random()), (CAST(x'ff' AS TEXT), zeroblob(9000));;
        CREATE INDEX short ON items (length(size) DESC) WHERE id > 0;;
        UPDATE items SET size = 0.5 WHERE id = 2";
    replica.execute(fill).unwrap();
    let pages = golden("sqlite-pages-v2.bin", &encode(&replica.exported()).unwrap());

    let mut restored = Replica::new();
    for record in decode::<Vec<Record>>(&pages).unwrap() {
        restored.0.import(record).unwrap();
    }
    let contents = restored.records().join("\n") + "\n";
    assert_eq!(contents.as_bytes(), golden("sqlite-contents-v2.txt", contents.as_bytes()));
    assert_eq!(restored.records(), replica.records());
}

#[test]
fn edition_1_keeps_its_refusals_and_edition_2_lifts_them() {
    let columns = Vec::from_iter((0..2000).map(|it| format!("c{it}"))).join(",");
    for (text, refusal) in [
        (
            "CREATE TABLE t (a REFERENCES items DEFERRABLE INITIALLY DEFERRED)",
            "deferred foreign key",
        ),
        ("CREATE VIRTUAL TABLE words USING fts5(text)", "virtual tables are not replicated"),
        ("INSERT INTO tags (tag) SELECT name FROM sqlite_schema", "read them in a query"),
        (
            "INSERT INTO tags (tag) VALUES ('');; ALTER TABLE tags ADD k AS (tag ->> 'k')",
            "Fix the rows",
        ),
        (&format!("CREATE TABLE t ({columns});; INSERT INTO t DEFAULT VALUES"), "2000 columns"),
    ] {
        let mut replica = Replica::new();
        let error = replica.execute_in_first_edition(text).unwrap_err();
        assert!(error.message.contains(refusal), "{text:.100}: {error}");
        replica.execute(text).unwrap();
        assert_eq!(replica.restored().records(), replica.records());
    }
}

#[test]
fn what_only_edition_1_accepts_keeps_no_node_from_starting_or_changing_its_schema() {
    struct Released;
    impl Schema for Released {
        const NAME: &str = "released";
        const MIGRATIONS: &[&str] =
            &["CREATE TABLE old_schema AS SELECT * FROM sqlite_master", "CREATE TABLE t (a)"];
    }
    let directory = tempfile::tempdir().unwrap();
    let mut machine = SqliteMachine::<Released>::open(directory.path()).unwrap();

    let first = at_edition(Context::for_test(1, TIME), 1);
    let second = Context::for_test(2, TIME);
    for (text, mut context) in [
        ("CREATE VIEW v AS SELECT 1 a, 2 a, 3 a, 4 a, 5 a, rtreedepth(x'0001') a", first),
        ("CREATE INDEX i ON t (a)", second),
    ] {
        machine.apply_with(vec![sql(text)], &mut context).unwrap().unwrap();
    }

    let depth = Replica::new().execute_in_first_edition("SELECT rtreedepth(x'0001');\u{feff}");
    assert_eq!(depth.unwrap()[0].rows, [[1.into()]]);
}

#[test]
fn a_node_that_edition_1_has_rebuilt_is_like_the_others_in_edition_2() {
    let mut replica = Replica::new();
    let history = "CREATE VIEW names AS SELECT name FROM items;; CREATE INDEX by_tag ON tags (tag);;
        CREATE TABLE late (a UNIQUE);; INSERT INTO items (name) VALUES ('oar');; DELETE FROM sqlite_sequence";
    replica.execute_in_first_edition(history).unwrap();
    let mut rebuilt = replica.restored();
    assert!(rebuilt.select("SELECT * FROM sqlite_sequence").is_empty());

    let copy =
        "CREATE TABLE inventory AS SELECT rowid, name FROM sqlite_schema;; SELECT * FROM inventory";
    assert_eq!(rebuilt.execute(copy).unwrap(), replica.execute(copy).unwrap());
    assert_eq!(rebuilt.records(), replica.records());
}

#[test]
fn a_rollback_redoes_each_step_in_its_own_edition() {
    let mut replica = Replica::new();
    let count = "INSERT INTO tags (tag) VALUES (changes())";
    replica.execute_in_first_edition(count).unwrap();
    replica.execute(count).unwrap();
    replica.refusal("INSERT OR ROLLBACK INTO items (name) VALUES ('oar'), ('oar')");
    assert_eq!(replica.select("SELECT tag FROM tags"), [[1.into()], [0.into()]]);
}

/// Release 0.1.2 has acknowledged this transaction, and then failed at each commit.
#[test]
fn edition_1_commits_a_violated_deferred_key_that_was_dropped() {
    let text = "CREATE TABLE t (item REFERENCES items DEFERRABLE INITIALLY DEFERRED, note);;
        INSERT INTO t VALUES (9, 'unknown');; ALTER TABLE t DROP COLUMN item";
    // An older SQLite than that release's cannot reset its count of violations.
    if rusqlite::version_number() >= 3_053_002 {
        let mut replica = Replica::new();
        replica.execute_in_first_edition(text).unwrap();
        assert_eq!(replica.restarted().select("SELECT * FROM t"), [["unknown".into()]]);
    }

    let mut replica = Replica::new();
    assert_eq!(replica.refusal(text), "FOREIGN KEY constraint failed");
    replica.0.commit(b"").unwrap();
}

#[test]
fn format_4_has_the_edition_of_a_new_cluster() {
    let factory = MachineFactory::<Sqlite<Shop>>::default();
    let now = &mut || Timestamp::from_nanos(TIME.as_nanos() as i64);
    let first = factory.controls.rewrite(wire::open(Shop::NAME), now);
    let raise = factory.controls.rewrite(wire::raise_edition(2), now);
    assert!(factory.controls.rewrite(wire::raise_edition(3), now).is_empty());

    let directory = tempfile::tempdir().unwrap();
    let mut machine = Sqlite::<Shop>::opener(factory).open(directory.path(), Uuid::nil()).unwrap();
    machine.apply(Index(1), &first).unwrap();
    machine.commit(Checkpoint { index: Index(1), fingerprint: None }).unwrap();
    let head = machine.export().unwrap().next().unwrap().unwrap();
    let bytes = [first, raise, head].concat();
    assert!(golden("edition-v4.bin", &bytes) == bytes, "{}", bytes.escape_ascii());

    let why = machine.apply(Index(2), &wire::raise_edition(3)).unwrap_err();
    assert!(
        why.contains("edition 3 of `shop` is active, but this binary supports edition 2"),
        "{why}"
    );
}
