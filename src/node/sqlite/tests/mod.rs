//! These tests drive the SQLite state machine directly, without a node. The example `sqlite` has the
//! simulation, and the test of a whole cluster.

mod compilation;
mod editions;
mod files;
mod replicas;
mod search;

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use tempfile::TempDir;

use super::*;
use crate::{Context, DiskMachine, DiskResult};

/// 2027-01-15 08:00:00.250 UTC.
const TIME: Duration = Duration::from_millis(1_800_000_000_250);

struct Shop;

impl Schema for Shop {
    const NAME: &str = "shop";
    const MIGRATIONS: &[&str] = &[
        "CREATE TABLE items (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, size);
         CREATE TABLE tags (item REFERENCES items ON DELETE CASCADE, tag)",
        "CREATE TABLE new (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, size NOT NULL);
         INSERT INTO new SELECT * FROM items; DROP TABLE items; ALTER TABLE new RENAME TO items",
    ];
}

struct Replica(SqliteMachine<Shop>, TempDir);

impl Replica {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self(SqliteMachine::open(directory.path()).unwrap(), directory)
    }

    fn apply(&mut self, statements: Vec<Statement>) -> Result<Vec<Rows>, SqlError> {
        self.0.apply_with(statements, &mut Context::for_test(1, TIME)).unwrap()
    }

    fn execute(&mut self, text: &str) -> Result<Vec<Rows>, SqlError> {
        self.apply(text.split(";;").map(sql).collect())
    }

    fn refusal(&mut self, text: &str) -> String {
        self.execute(text).unwrap_err().message
    }

    fn restarted(mut self) -> Self {
        self.0.commit(b"").unwrap();
        drop(self.0);
        Self(SqliteMachine::open(self.1.path()).unwrap(), self.1)
    }

    fn select(&self, text: &str) -> Vec<Vec<Value>> {
        self.0.query(sql(text)).unwrap().unwrap().rows
    }

    fn records(&mut self) -> Vec<String> {
        self.0.commit(b"").unwrap();
        let compared = self.0.compared_records().unwrap();
        let records = compared.unwrap_or_else(|| Box::new(self.0.export().unwrap()));
        records.map(|it| format!("{:?}", it.unwrap())).collect()
    }

    fn restored(&mut self) -> Self {
        let mut copy = Self::new();
        self.0.commit(b"").unwrap();
        for record in self.0.export().unwrap() {
            copy.0.import(record.unwrap()).unwrap();
        }
        copy.0.commit(b"").unwrap();
        copy
    }
}

/// Runs the file `other.sql`, if it is next to the database. The state machine calls this between
/// two transactions, which is the only time at which another program can take the write lock.
pub(super) fn run_other_program(database: &Path) {
    if let Ok(text) = fs::read_to_string(database.with_file_name("other.sql")) {
        rusqlite::Connection::open(database).unwrap().execute_batch(&text).unwrap();
    }
}

#[test]
fn the_time_and_the_random_numbers_come_from_the_log() {
    let mut replica = Replica::new();
    for (expression, expected) in [
        ("CURRENT_TIMESTAMP", Value::from("2027-01-15 08:00:00")),
        ("CURRENT_DATE || CURRENT_TIME", "2027-01-1508:00:00".into()),
        ("datetime('NOW', '+1 day')", "2027-01-16 08:00:00".into()),
        ("date(CAST('now' AS BLOB))", "2027-01-15".into()),
        ("unixepoch()", 1_800_000_000.into()),
        ("unixepoch('subsec')", 1_800_000_000.25.into()),
        ("strftime('%f')", "00.250".into()),
        ("timediff('2027-01-16', 'now')", "+0000-00-00 15:59:59.750".into()),
        ("date('2000-01-31', '+1 day')", "2000-02-01".into()),
        ("random() = random()", 0.into()),
        ("hex(randomblob(4)) || ' ' || random()", "F9AA4B1B 6889290100420468144".into()),
    ] {
        let rows = replica.execute(&format!("SELECT {expression}")).unwrap();
        assert_eq!(rows[0].rows, [[expected]], "{expression}");
    }
}

#[test]
fn timediff_takes_both_times_from_the_log() {
    let rows = Replica::new()
        .execute("SELECT timediff('subsec', '2027-01-15'), timediff('now', 'subsec')");
    let expected = ["+0000-00-00 08:00:00.250", "+0000-00-00 00:00:00.000"];
    assert_eq!(rows.unwrap()[0].rows, [expected.map(Value::from)]);
}

#[test]
fn math_functions_work_in_queries_and_in_the_schema() {
    let mut replica = Replica::new();
    replica.execute("CREATE TABLE t (a, b AS (sqrt(a)));; INSERT INTO t VALUES (9)").unwrap();
    let mut replica = replica.restored();
    replica.execute("CREATE INDEX i ON t (floor(a))").unwrap();
    for (expression, expected) in [
        ("b", Value::from(3.0)),
        ("pow(' 2 ', 10) + mod(7.5, 2) + log(100) + log(2, 4)", 1029.5.into()),
        ("degrees(acos(-1))", 180.0.into()),
        ("ceil(1.5)", 2.0.into()),
        ("floor('9007199254740993')", 9_007_199_254_740_993_i64.into()),
        ("coalesce(sqrt(-1), ln(0), log(1, 2), exp('inf'), sin('1a'), cos(x'31'))", Value::Null),
    ] {
        assert_eq!(replica.select(&format!("SELECT {expression} FROM t")), [[expected]]);
    }
}

#[test]
fn must_change_counts_the_returned_rows_of_a_view() {
    let mut replica = Replica::new();
    let view = "CREATE VIEW names AS SELECT name FROM items;; \
        CREATE TRIGGER t INSTEAD OF INSERT ON names BEGIN INSERT INTO items (name) VALUES (new.name); END";
    replica.execute(view).unwrap();
    let mut insert = |end, rows| {
        replica
            .apply(vec![sql(format!("INSERT INTO names VALUES ('oar') {end}")).must_change(rows)])
    };
    assert!(insert("", 0).unwrap_err().message.contains("add `RETURNING 1`"));
    assert!(insert("RETURNING 1", 2).unwrap_err().is_constraint());
    assert_eq!(insert("RETURNING 1", 1).unwrap()[0].changes, 1);
}

#[test]
fn another_program_can_read_the_database_of_an_idle_node_but_not_write_to_it() {
    let mut replica = Replica::new();
    let other = rusqlite::Connection::open(replica.1.path().join("database.sqlite")).unwrap();
    other.busy_timeout(Duration::ZERO).unwrap();
    let edit = || other.execute_batch("CREATE TABLE mine (a)").unwrap_err().to_string();
    assert_eq!(edit(), "database is locked");
    replica.execute("SELECT 1").unwrap();
    replica.0.commit(b"").unwrap();
    assert_eq!(edit(), "database is locked");
    assert_eq!(other.query_row("SELECT count(*) FROM items", [], |row| row.get(0)), Ok(0));
}

#[test]
fn a_write_between_two_transactions_is_an_error_and_a_checkpoint_is_not() {
    let Replica(mut machine, directory) = Replica::new();
    let script = directory.path().join("other.sql");
    fs::write(&script, "PRAGMA wal_checkpoint").unwrap();
    for number in 0..3 {
        machine.commit(&[number]).unwrap();
    }
    fs::write(&script, "CREATE TABLE mine (a)").unwrap();
    for _ in 0..2 {
        let error = machine.commit(b"").unwrap_err().to_string();
        assert!(error.contains("another program has written to"), "{error}");
    }
}

#[test]
fn a_migration_adopts_a_table_that_a_statement_has_created() {
    struct Tidy<const ADOPTS: bool>;
    impl<const ADOPTS: bool> Schema for Tidy<ADOPTS> {
        const NAME: &str = Shop::NAME;
        const MIGRATIONS: &[&str] = &[
            Shop::MIGRATIONS[0],
            if ADOPTS {
                "CREATE TABLE IF NOT EXISTS late (a); ALTER TABLE late ADD b DEFAULT 2"
            } else {
                "ALTER TABLE late ADD b DEFAULT 2"
            },
        ];
    }
    let mut replica = Replica::new();
    replica.execute("CREATE TABLE late (a);; INSERT INTO late VALUES (1)").unwrap();
    replica.0.commit(b"").unwrap();
    drop(replica.0);
    let refusal = SqliteMachine::<Tidy<false>>::open(replica.1.path()).unwrap_err();
    assert!(refusal.to_string().contains("begin with its `CREATE TABLE IF NOT EXISTS`"));
    let mut machine = SqliteMachine::<Tidy<true>>::open(replica.1.path()).unwrap();
    machine.migrate(&mut Context::for_test(2, TIME)).unwrap();
    let rows = machine.query(sql("SELECT * FROM late")).unwrap().unwrap().rows;
    assert_eq!(rows, [[1.into(), 2.into()]]);
}

#[test]
fn sql_that_could_differ_between_nodes_is_rejected_and_changes_nothing() {
    let mut replica = Replica::new();
    replica.execute("INSERT INTO items (name) VALUES ('oar')").unwrap();
    let before = replica.records();
    for (text, part) in [
        ("COMMIT", "a transaction already"),
        ("/*jangada*/RELEASE step", "begins with"),
        ("PRAGMA foreign_keys = OFF", "not replicated"),
        ("PRAGMA user_version = 7", "not replicated"),
        ("SELECT * FROM pragma_page_count", "not replicated"),
        ("ATTACH ':memory:' AS other", "not replicated"),
        ("ANALYZE", "not replicated"),
        ("VACUUM", "not replicated"),
        ("EXPLAIN SELECT 1", "in a query"),
        ("CREATE VIRTUAL TABLE words USING fts4(text)", "only FTS5"),
        ("CREATE TEMP TABLE scratch (a)", "temporary"),
        ("CREATE TRIGGER temp.t AFTER INSERT ON items BEGIN SELECT 1; END", "temporary"),
        ("DELETE FROM _JANGADA", "differs between nodes"),
        ("SELECT total_changes()", "differs between nodes"),
        ("SELECT datetime('now', 'localtime')", "time zone"),
        ("CREATE INDEX by_day ON items (date(size))", "ordinary column"),
        ("CREATE TABLE t (a, b AS (unixepoch()) STORED)", "ordinary column"),
        ("INSERT INTO tags (rowid) VALUES (9223372036854775807)", "reserved"),
        ("INSERT INTO tags VALUES (99, 'x')", "FOREIGN KEY"),
        ("SELECT 1; SELECT 2", "several statements"),
        ("SELECT ?", "1 parameters, but 0"),
        ("SELECT * FROM (SELECT 1 a, 2 a, 3 a, 4 a, 5 a, 6 a)", "at random"),
        ("CREATE TABLE t AS SELECT 1 a, 2 A, 3 a, 4 a, 5 a, 6 a", "at random"),
        (
            "CREATE VIEW v AS SELECT 1 a, 2 a, 3 a, 4 a, 5 a, 6 a;; PRAGMA table_info(v)",
            "at random",
        ),
        ("CREATE TABLE t AS SELECT 1 a, 2 a, 3 a, 4 a, 5 a, 6 a;; DROP TABLE t", "at random"),
        ("CREATE TABLE t (a BLOB);; INSERT INTO t SELECT * FROM '_jangada'", "differ between"),
        ("SELECT 1 FROM (SELECT 1 checkpoint) NATURAL JOIN _jangada", "differ between"),
        ("SELECT 1 FROM (SELECT 2 rootpage) JOIN sqlite_master USING (rootpage)", "differ between"),
        ("SELECT * FROM pragma_quick_check", "in a query"),
        ("PRAGMA main.data_version", "differs between nodes"),
        ("PRAGMA defer_foreign_keys = ON", "`DEFERRABLE INITIALLY DEFERRED`"),
        ("CREATE TABLE temp.t (a);; DROP TABLE t", "temporary"),
        ("SELECT fts5_locale('en', 'a')", "fts5_locale"),
        ("SELECT fts5_source_id()", "not replicated"),
        ("SELECT fts3_tokenizer('simple')", "not replicated"),
        ("CREATE VIRTUAL TABLE temp.words USING fts5(text)", "temporary"),
        ("CREATE VIRTUAL TABLE w USING fts5(text);;DELETE FROM w_data", "may not be modified"),
        ("", "is empty"),
        ("; -- nothing", "is empty"),
        ("CREATE TABLE t (a REFERENCES _jangada)", "reserved"),
        ("CREATE TABLE _jangada_sequence (a)", "reserved"),
        ("INSERT INTO tags (tag) SELECT rootpage FROM sqlite_master", "in a query"),
        ("CREATE TABLE t AS SELECT * FROM sqlite_schema", "in a query"),
        ("CREATE TABLE t (a DEFAULT (sqlite_version()));;INSERT INTO t DEFAULT VALUES", "differs"),
        ("SELEKT", "syntax error"),
        ("SELECT zeroblob(5000000)", "more than 4 MiB"),
        ("UPDATE items SET size = zeroblob(20000000)", "too big"),
        ("SELECT randomblob(1000000000000)", "too big"),
    ] {
        let error = replica.execute(&format!("UPDATE items SET size = 1;;{text}")).unwrap_err();
        assert!(error.message.contains(part), "{text}: {error}");
    }
    assert_eq!(replica.records(), before);
    let error = replica.0.query(sql("DELETE FROM items")).unwrap().unwrap_err();
    assert!(error.message.contains("cannot write"), "{error}");
}

#[test]
fn a_statement_that_rolls_everything_back_keeps_the_earlier_commands() {
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) \
                   INSERT INTO tags (tag) SELECT max(i) FROM n";
    let mut replica = Replica::new();
    let tag = "INSERT INTO items (name) VALUES ('oar');;INSERT INTO tags VALUES (1, random()) RETURNING tag";
    let tagged = replica.execute(tag).unwrap().remove(1).rows;
    for (text, part) in [
        ("INSERT OR ROLLBACK INTO items (name) VALUES ('oar')", "UNIQUE"),
        (endless, "instructions"),
    ] {
        let error = replica.execute(&format!("DELETE FROM tags;;{text}")).unwrap_err();
        assert!(error.message.contains(part), "{error}");
        assert_eq!(replica.select("SELECT tag FROM tags"), tagged);
    }
}

#[test]
fn a_restored_database_has_the_same_records_and_the_same_future() {
    let mut replica = Replica::new();
    let objects = "CREATE TABLE \"odd \"\"name\" (rowid, key TEXT PRIMARY KEY, twice AS (rowid * 2));;
        CREATE TABLE pairs (a, b COLLATE NOCASE, PRIMARY KEY (b DESC, a)) WITHOUT ROWID;;
        CREATE TABLE recent (at CHECK (at = CURRENT_DATE));;
        CREATE INDEX by_tag ON tags (tag, item);;
        CREATE VIEW names AS SELECT name FROM items;;
        CREATE TRIGGER tagged AFTER INSERT ON items BEGIN INSERT INTO tags (item) VALUES (new.id); END;;
        INSERT INTO items (name, size) VALUES ('a', 0.1), ('b', x'00ff'), ('c', CAST(x'ff' AS TEXT)), ('d', 1);;
        DELETE FROM items WHERE name IN ('a', 'd');;
        INSERT INTO \"odd \"\"name\" (_rowid_, rowid, key) VALUES (7, 3, 'k');;
        INSERT INTO pairs VALUES (1, 'x'), (2, 'X');;
        INSERT INTO recent VALUES (CURRENT_DATE);;
        ALTER TABLE tags ADD COLUMN weight NOT NULL DEFAULT 5 CHECK (weight > 0)";
    replica.execute(objects).unwrap();
    let mut copy = replica.restored();
    assert_eq!(copy.records(), replica.records());
    let future = "SELECT last_insert_rowid(), changes();;INSERT INTO items (name) VALUES ('e');;
        SELECT rowid, * FROM tags;;SELECT _rowid_, twice FROM \"odd \"\"name\";;SELECT typeof(size) FROM items";
    let results = copy.execute(future).unwrap();
    assert_eq!(
        (results[1].last_insert_rowid, &results[3].rows[0][..]),
        (5, &[7.into(), 6.into()][..])
    );
    assert_eq!(Ok(results), replica.execute(future));
    for violation in ["INSERT INTO tags (item) VALUES (99)", "INSERT INTO recent VALUES (0)"] {
        assert!(copy.execute(violation).unwrap_err().is_constraint());
    }
}

#[test]
fn a_migration_is_atomic_and_may_replace_a_table() {
    let mut replica = Replica::new();
    assert!(replica.select("SELECT * FROM items").is_empty() && replica.records().is_empty());
    replica
        .execute("INSERT INTO items (name) VALUES ('oar');;INSERT INTO tags VALUES (1, 'x')")
        .unwrap();
    let before = replica.records();
    replica.0.migrate(&mut Context::for_test(2, TIME)).unwrap();
    assert_eq!(replica.records(), before);
    replica.execute("UPDATE items SET size = 1").unwrap();
    replica.0.migrate(&mut Context::for_test(2, TIME)).unwrap();
    assert_eq!(
        replica.select("SELECT user_version, tag FROM pragma_user_version, tags"),
        [[2.into(), "x".into()]]
    );
}

#[test]
fn a_long_query_sees_only_the_commit_before_it_and_a_crash_loses_only_what_follows() {
    let mut replica = Replica::new();
    replica.execute("INSERT INTO items (name) VALUES ('oar')").unwrap();
    replica.0.commit(b"first").unwrap();
    let count = |limit| {
        sql("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i != ?) SELECT count(*) FROM n, items").bind(limit)
    };
    assert!(replica.0.query(count(100_000)).unwrap().unwrap_err().is_interrupt());
    let long = replica.0.long_query(count(100_000)).unwrap();
    let endless = replica.0.long_query(count(0).with_timeout(Duration::ZERO)).unwrap();
    replica.execute("DELETE FROM items").unwrap();
    replica.0.commit(b"second").unwrap();
    assert_eq!(long().unwrap().unwrap().rows, [[100_000.into()]]);
    assert!(endless().unwrap().unwrap_err().is_interrupt());

    replica.execute("INSERT INTO items (name) VALUES ('sail')").unwrap();
    drop(replica.0);
    replica.0 = SqliteMachine::open(replica.1.path()).unwrap();
    assert_eq!(replica.0.checkpoint().unwrap().unwrap(), b"second");
    assert!(replica.select("SELECT * FROM items").is_empty());
}

#[test]
fn counting_a_large_table_is_left_to_a_long_query() {
    let mut replica = Replica::new();
    let fill = "WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 200000) \
                INSERT INTO tags (tag) SELECT i FROM n";
    let windows = "SELECT count(*) OVER (ROWS 1 PRECEDING) FROM (SELECT 1 FROM tags LIMIT 3)";
    let count = sql("SELECT count(*) FROM tags");
    assert_eq!(replica.select(&count.text), [[0.into()]]);
    replica.execute(fill).unwrap();
    replica.0.commit(b"").unwrap();
    assert_eq!(replica.select(windows), [[1.into()], [2.into()], [2.into()]]);
    assert!(replica.0.query(count.clone()).unwrap().unwrap_err().is_interrupt());
    assert_eq!(replica.0.long_query(count).unwrap()().unwrap().unwrap().rows, [[200_000.into()]]);
}

#[test]
fn a_large_value_is_left_to_a_long_query() {
    let mut replica = Replica::new();
    let large = sql("SELECT length(hex(zeroblob(100000)))");
    replica.execute("SELECT 1").unwrap();
    replica.0.commit(b"").unwrap();
    assert!(replica.0.query(large.clone()).unwrap().unwrap_err().exceeds_budget());
    assert_eq!(replica.0.long_query(large).unwrap()().unwrap().unwrap().rows, [[200_000.into()]]);
}

#[test]
fn long_queries_do_not_overlap_while_the_wal_is_large() {
    let mut replica = Replica::new();
    let mut write_and_query = |megabytes| {
        let insert = sql("INSERT INTO tags (tag) VALUES (zeroblob(1000000))");
        replica.apply(vec![insert; megabytes]).unwrap();
        replica.0.commit(b"").unwrap();
        Box::new(replica.0.long_query(sql("SELECT 1")).unwrap())
            as Box<dyn FnOnce() -> DiskResult<Result<Rows, SqlError>>>
    };
    let running = write_and_query(1);
    assert!(write_and_query(1)().unwrap().is_ok());
    assert!(write_and_query(70)().unwrap().unwrap_err().is_busy());
    assert!(running().unwrap().is_ok());
    assert!(write_and_query(1)().unwrap().is_ok());
}

#[test]
fn a_query_does_not_change_how_a_write_is_judged() {
    let mut replica = Replica::new();
    replica.execute("SELECT * FROM json_each('[1]')").unwrap();
    for text in ["CREATE INDEX by_day ON items (date(size))", "SELECT rootpage FROM sqlite_schema"]
    {
        replica.0.query(sql(text)).unwrap().ok();
        assert!(replica.execute(text).is_err(), "{text}");
    }
}

#[test]
fn an_exhausted_autoincrement_fails_only_its_statement() {
    let mut replica = Replica::new();
    let insert = "INSERT INTO items (name) VALUES (NULL)";
    replica.execute("INSERT INTO items (name) VALUES ('oar')").unwrap();
    replica.execute("INSERT OR IGNORE INTO items VALUES (9223372036854775807, 'oar', 1)").unwrap();
    assert!(replica.execute(insert).unwrap_err().message.contains("lower the table's `seq`"));
    replica.execute("UPDATE sqlite_sequence SET seq = 1").unwrap();
    assert_eq!(replica.execute(insert).unwrap()[0].last_insert_rowid, 2);
}

#[test]
fn a_restored_database_has_the_table_of_sequences_even_if_it_is_empty() {
    let mut replica = Replica::new();
    replica.execute("DROP TABLE tags;;DROP TABLE items").unwrap();
    replica.restored().execute("DELETE FROM sqlite_sequence").unwrap();
}

#[test]
fn rows_are_decoded_by_name_or_by_position() {
    #[derive(PartialEq, Debug, Deserialize)]
    struct Item {
        is_sold: bool,
        name: Option<String>,
        photo: Vec<u8>,
        price: f64,
    }
    let select = sql("SELECT ? AS name, ? AS photo, ? AS is_sold, 3 AS price");
    let select = select.bind(None::<&str>).bind(vec![1_u8, 2]).bind(true);
    let rows = Replica::new().apply(vec![select.clone()]).unwrap().remove(0);
    assert_eq!(
        rows.decode(),
        Ok(vec![Item { is_sold: true, name: None, photo: vec![1, 2], price: 3.0 }])
    );
    assert_eq!(rows.decode(), Ok(vec![((), vec![1_u8, 2], 1, 3)]));
    assert!(rows.decode::<(String,)>().unwrap_err().to_string().contains("row 1 (name, photo"));
    assert!(Replica::new().apply(vec![select.must_change(1)]).unwrap_err().is_constraint());
}
