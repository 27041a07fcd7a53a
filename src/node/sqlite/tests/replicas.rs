//! These tests check that neither the history of a node nor its file has an effect on what SQL does,
//! and that a query tells the truth.

use std::io::{Seek, SeekFrom, Write};

use uuid::Uuid;

use super::*;

impl Replica {
    fn file(&self) -> std::path::PathBuf {
        self.1.path().join("database.sqlite")
    }

    /// Closes the database, lets `edit` change its file, and opens it again.
    fn edited(mut self, edit: impl FnOnce(&Path)) -> Self {
        let file = self.file();
        self.0.commit(b"").unwrap();
        drop(self.0);
        edit(&file);
        Self(SqliteMachine::open(self.1.path()).unwrap(), self.1)
    }
}

#[test]
fn a_long_literal_is_judged_alike_with_and_without_a_cached_statement() {
    let long = "x".repeat(200_000);
    let direct = sql(format!("INSERT INTO tags (tag) VALUES (length('{long}'))"));
    for statement in [direct, sql("INSERT INTO items DEFAULT VALUES")] {
        let mut replica = Replica::new();
        let trigger =
            format!("CREATE TRIGGER t AFTER INSERT ON items BEGIN SELECT length('{long}'); END");
        replica.execute(&trigger).unwrap();

        let transaction = vec![statement];
        for _ in 0..2 {
            for _ in 0..2 {
                assert!(
                    replica.apply(Statement::untried(&transaction)).unwrap_err().exceeds_budget()
                );
            }
            replica.apply(transaction.clone()).unwrap();
        }
    }
}

#[test]
fn a_deferred_key_is_checked_at_the_end_of_each_transaction() {
    let mut replica = Replica::new();
    replica
        .execute("CREATE TABLE t (item REFERENCES items DEFERRABLE INITIALLY DEFERRED)")
        .unwrap();
    replica.execute("INSERT INTO t VALUES (1);; INSERT INTO items (id) VALUES (1)").unwrap();
    for violation in ["INSERT INTO t VALUES (2)", "DELETE FROM items", "DROP TABLE items"] {
        assert!(replica.execute(violation).unwrap_err().is_constraint(), "{violation}");
    }
    assert_eq!(replica.restarted().select("SELECT * FROM t"), [[1.into()]]);
}

#[test]
fn a_contradiction_that_sql_has_caused_fails_only_its_statement() {
    let search = "CREATE VIRTUAL TABLE words USING fts5(name, content = items);;
        INSERT INTO items (name) VALUES ('oar')";
    // The new column changes the meaning of the index's condition.
    let stale_index = "CREATE TABLE t (a, b);; CREATE INDEX i ON t (a) WHERE \"c\" = 'c';;
        INSERT INTO t VALUES (1, 1);; ALTER TABLE t ADD c;; DELETE FROM t WHERE b";
    let and_failing_column = format!(
        "{stale_index};; CREATE TABLE u (a);; INSERT INTO u VALUES ('');; \
         ALTER TABLE u ADD k TEXT AS (a ->> 'k')"
    );
    for (setup, text) in [
        (search, "INSERT INTO words (words, rank) VALUES ('integrity-check', 1)"),
        (stale_index, "SELECT b FROM t INDEXED BY i WHERE \"c\" = 'c'"),
        (&and_failing_column, "SELECT b FROM t INDEXED BY i WHERE \"c\" = 'c'"),
    ] {
        let mut replica = Replica::new();
        replica.execute(setup).unwrap();
        replica.0.commit(b"").unwrap();
        assert!(replica.execute(text).unwrap_err().is_corruption(), "{text}");
        replica.0.query(sql(text)).ok();
        replica.execute("INSERT INTO tags (tag) VALUES (1)").unwrap();
        assert_eq!(replica.restored().records(), replica.records());
    }
}

#[test]
fn a_check_of_the_pages_needs_a_trial_and_spends_no_budget() {
    let mut replica = Replica::new();
    for text in ["PRAGMA quick_check", "ALTER TABLE tags ADD n DEFAULT 1 CHECK (n > 0)"] {
        let transaction = vec![sql(text)];
        assert!(replica.apply(Statement::untried(&transaction)).unwrap_err().exceeds_budget());
        replica.apply(transaction).unwrap();
    }
}

#[test]
fn no_table_or_view_keeps_a_node_from_describing_its_database() {
    let mut replica = Replica::new();
    for pragma in ["table_list", "table_xinfo", "index_list", "index_info", "index_xinfo"] {
        replica
            .execute(&format!("CREATE TABLE pragma_{pragma} (a PRIMARY KEY) WITHOUT ROWID"))
            .unwrap();
    }
    replica.execute(r#"CREATE TABLE slots ("09:00", "09:04", "09:30")"#).unwrap();

    // SQLite would need terabytes to find the columns of the last view.
    replica.execute("CREATE VIEW v0 AS SELECT 1").unwrap();
    for it in 0..40 {
        let view =
            format!("CREATE VIEW v{} AS SELECT * FROM v{it} UNION SELECT * FROM v{it}", it + 1);
        replica.execute(&view).unwrap();
    }
    assert_eq!(replica.restored().records(), replica.records());
}

#[test]
fn a_malformed_page_stops_its_node_and_gets_into_no_snapshot() {
    for tree in ["tags", "by_tag"] {
        let mut replica = Replica::new();
        replica
            .execute("CREATE INDEX by_tag ON tags (tag);; INSERT INTO tags (tag) VALUES (1)")
            .unwrap();
        let root =
            replica.select(&format!("SELECT rootpage FROM sqlite_schema WHERE name = '{tree}'"));
        let Value::Integer(root) = root[0][0] else { panic!() };
        let mut replica = replica.edited(|file| {
            let mut file = fs::File::options().write(true).open(file).unwrap();
            file.seek(SeekFrom::Start((root as u64 - 1) * 4096)).unwrap();
            file.write_all(&[0x7f]).unwrap();
        });

        assert!(replica.0.export().unwrap().any(|it| it.is_err()), "{tree}");
        let insert = vec![sql("INSERT INTO tags (tag) VALUES (2)")];
        let error = replica.0.apply_with(insert, &mut Context::for_test(1, TIME)).unwrap_err();
        assert!(error.to_string().contains("malformed"), "{error}");
    }
}

#[test]
fn the_comparison_covers_every_stored_value() {
    let schema = "CREATE TABLE t (a, b AS (a || '-generated') STORED, json);;
        CREATE INDEX plain ON t (a);; CREATE INDEX computed ON t (a || '-computed') WHERE a > '';;
        CREATE TABLE keyed (a PRIMARY KEY) WITHOUT ROWID;; CREATE VIRTUAL TABLE words USING fts5(a);;
        INSERT INTO t (a, json) VALUES ('marked', '{\"a\":1,\"b\":1}');;
        INSERT INTO keyed VALUES ('marked');; INSERT INTO words VALUES ('marked')";
    let mut replica = Replica::new();
    replica.execute(schema).unwrap();
    let expected = replica.records();
    let mut replica = replica.restarted();

    let bytes = fs::read(replica.file()).unwrap();
    let places = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"marked")));
    // It is in two columns, two indexes, `keyed`, and the text and the terms of FTS5.
    assert_eq!(places.len(), 7);
    for place in places {
        let mut changed = bytes.clone();
        changed[place] = b'p';
        replica = replica.edited(|file| fs::write(file, changed).unwrap());
        assert_ne!(replica.records(), expected, "byte {place}");
    }
}

#[test]
fn a_snapshot_has_one_commit_while_the_wal_and_the_file_change() {
    let mut replica = Replica::new();
    let grow = |replica: &mut Replica| {
        let text = "UPDATE tags SET tag = randomblob(3000) WHERE rowid = 1;;
            INSERT INTO tags (tag) VALUES (randomblob(2500000))";
        replica.execute(text).unwrap();
        replica.0.commit(b"").unwrap();
    };

    // Every other commit starts the WAL over, unless an earlier reader prevents that.
    for (commits, has_earlier_reader) in [(1, false), (1, false), (2, false), (3, true)] {
        let earlier = has_earlier_reader.then(|| {
            Box::new(replica.0.long_query(sql("SELECT 1")).unwrap()) as Box<dyn FnOnce() -> _>
        });
        for _ in 0..commits {
            grow(&mut replica);
        }
        let probe = "SELECT rowid, length(tag), substr(tag, 1, 9), substr(tag, -9) FROM tags";
        let expected = replica.execute(probe);
        let export = replica.0.export().unwrap();
        drop(earlier);
        for _ in 0..3 {
            grow(&mut replica);
        }

        let mut copy = Replica::new();
        for record in export {
            copy.0.import(record.unwrap()).unwrap();
        }
        assert_eq!(copy.execute(probe), expected);
        assert_eq!(copy.execute("PRAGMA integrity_check").unwrap()[0].rows, [["ok".into()]]);
    }
}

#[test]
fn a_snapshot_has_no_deleted_data_and_is_of_no_use_without_its_last_page() {
    let mut replica = Replica::new();
    replica
        .execute(
            "INSERT INTO tags (tag) VALUES ('secret'), (printf('%.*c', 90000, 's') || 'secret')",
        )
        .unwrap();
    replica.execute("DELETE FROM tags").unwrap();
    replica.0.commit(b"").unwrap();
    let mut records = Vec::from_iter(replica.0.export().unwrap().map(Result::unwrap));
    assert!(!format!("{records:?}").contains("secret"));

    let mut copy = Replica::new();
    records.pop();
    for record in records {
        copy.0.import(record).unwrap();
    }
    assert!(
        copy.0.query(sql("SELECT 1")).unwrap_err().to_string().contains("before its last page")
    );
}

#[test]
fn a_query_describes_the_library_and_any_plan_but_no_connection() {
    let mut replica = Replica::new();
    replica.execute("SELECT last_insert_rowid()").unwrap();
    assert_eq!(replica.select("SELECT sqlite_version()"), [[rusqlite::version().into()]]);
    let plan = replica.select("EXPLAIN QUERY PLAN UPDATE tags SET tag = 1 WHERE item = 2");
    assert_eq!(plan[0][3], "SCAN tags".into());
    assert!(!replica.select("EXPLAIN DROP TABLE tags").is_empty());

    for (function, advice) in [
        ("last_insert_rowid", "`RETURNING`"),
        ("changes", "`RETURNING`"),
        ("total_changes", "differs"),
    ] {
        let error = replica.0.query(sql(format!("SELECT {function}()"))).unwrap().unwrap_err();
        assert!(error.message.contains(advice), "{error}");
    }
}

#[test]
fn the_random_numbers_of_a_query_depend_on_the_secret_of_its_node() {
    let draw = |secret| {
        let mut replica = Replica::new();
        replica.0.draw_secret(&|| Uuid::from_u128(secret));
        [(); 2].map(|()| replica.select("SELECT random(), randomblob(16)"))
    };
    let [first, second] = draw(1);
    assert_ne!(first, second);
    assert_ne!(draw(2)[0], first);
    assert_eq!(draw(1)[0], first);
}

#[test]
fn a_new_cluster_answers_a_query_unless_it_reads_what_a_migration_will_draw() {
    struct Seeded<const DRAWS: bool>;
    impl<const DRAWS: bool> Schema for Seeded<DRAWS> {
        const NAME: &str = "seeded";
        const MIGRATIONS: &[&str] = &[
            "CREATE TABLE setup (at); CREATE VIEW shown AS SELECT * FROM setup",
            if DRAWS {
                "INSERT INTO setup SELECT 1 WHERE date() > '2020-01-01'"
            } else {
                "INSERT INTO setup VALUES (date(0))"
            },
        ];
    }
    fn is_answered<S: Schema>(table: &str) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let machine = SqliteMachine::<S>::open(directory.path()).unwrap();
        let count = sql(format!("SELECT count(*) FROM {table}"));
        let answer = machine.query(count.clone()).unwrap();
        assert_eq!(answer, machine.long_query(count).unwrap()().unwrap());
        answer.inspect_err(|error| assert!(error.is_not_created(), "{error}")).is_ok()
    }

    assert!(is_answered::<Seeded<false>>("setup") && is_answered::<Seeded<true>>("sqlite_schema"));
    assert!(!is_answered::<Seeded<true>>("SETUP") && !is_answered::<Seeded<true>>("shown"));
}

/// The first statement fills the cache of pages, unless that is warm.
#[test]
fn the_verdict_on_memory_does_not_depend_on_the_cache_of_pages() {
    const LIMIT: i64 = 16 << 20;
    let mut warm = Replica::new();
    let fill = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000) \
        INSERT INTO tags (tag) SELECT zeroblob(2000) FROM n";
    warm.execute(fill).unwrap();
    let mut cold = warm.restored();
    warm.0.limit_transactions(LIMIT);

    let mut verdicts = Vec::new();
    for kib in (2000..10_000).step_by(500) {
        let scan = "SELECT count(*) FROM tags";
        let text = format!("{scan};; SELECT length(CAST(zeroblob({kib} * 1024) AS TEXT) || 'x')");
        warm.execute(scan).unwrap();
        cold = cold.restarted();
        cold.0.limit_transactions(LIMIT);

        let reply = warm.execute(&text);
        assert_eq!(cold.execute(&text), reply, "{kib} KiB");
        verdicts.push(reply.is_ok());
    }
    assert!(verdicts.contains(&true) && verdicts.contains(&false), "{verdicts:?}");
}

#[test]
fn the_verdict_on_large_values_does_not_depend_on_the_free_pages() {
    // The last statement fails, so that every attempt finds the same database.
    let text = "INSERT INTO tags (tag) VALUES (zeroblob(100000));; \
        SELECT length(CAST(zeroblob(2000000) AS TEXT) || 'x');; SELECT json('{')";
    let lowest_sufficient_limit = |checkpoint_bytes: usize| {
        // A large checkpoint leaves free pages behind.
        let mut replica = Replica::new();
        replica.execute("SELECT 1").unwrap();
        replica.0.commit(&vec![1; checkpoint_bytes]).unwrap();
        replica.0.commit(b"").unwrap();

        let mut limits = 1 << 20..16 << 20;
        while limits.end - limits.start > 1 {
            let middle = i64::midpoint(limits.start, limits.end);
            replica.0.limit_transactions(middle);
            if replica.execute(text).unwrap_err().needs_memory() {
                limits.start = middle;
            } else {
                limits.end = middle;
            }
        }
        limits.end
    };

    let limits = [0, 50_000, 9_000_000].map(lowest_sufficient_limit);
    assert!((4_000_000..8_000_000).contains(&limits[0]), "{limits:?}");
    assert_eq!(limits, [limits[0]; 3]);
}

#[test]
fn a_table_must_leave_a_name_for_its_rowid() {
    let mut replica = Replica::new();
    replica.execute("CREATE TABLE t (rowid, oid)").unwrap();
    for text in ["ALTER TABLE t ADD _rowid_", "CREATE TABLE u (_ROWID_, oid, rowid)"] {
        // SQLite 3.55 refuses to add such a column by itself, in its own words.
        let why = replica.refusal(text);
        assert!(why.contains("reserved for the rowid") || why.contains("rowid alias"), "{why}");
    }
    replica.execute("CREATE TABLE v (rowid PRIMARY KEY, oid, _rowid_) WITHOUT ROWID").unwrap();
}

#[test]
fn a_check_of_the_data_does_not_see_the_counters_of_a_transaction() {
    let mut replica = Replica::new();
    replica.execute("CREATE TABLE t (a CHECK (last_insert_rowid() + changes() = 0))").unwrap();
    replica.execute("INSERT INTO t VALUES (1)").unwrap();
    assert_eq!(replica.select("PRAGMA integrity_check"), [["ok".into()]]);
}

#[test]
fn an_endless_query_says_that_it_was_interrupted() {
    let endless =
        sql("WITH RECURSIVE c AS (SELECT 1 UNION ALL SELECT 1 FROM c) SELECT count(*) FROM c");
    let replica = Replica::new();
    let query = replica.0.long_query(endless.with_timeout(Duration::ZERO)).unwrap();
    let error = query().unwrap().unwrap_err();
    assert!(error.message.contains("the query was interrupted after"), "{error}");
}
