//! These tests run nodes with a SQLite database, and make the mistakes that its users make.

use super::table::{refusal, sole};
use super::upgrades::{Trio, assert_has, catch_up, failure, unready, until};
use super::*;
use crate::sqlite::{Database, Schema, Sqlite, sql};

macro_rules! schemas {
    ($($name:ident: $migrations:expr;)*) => {$(
        struct $name;
        impl Schema for $name {
            const NAME: &str = "notes";
            const MIGRATIONS: &[&str] = &$migrations;
        }
    )*};
}

const TABLE: &str = "CREATE TABLE t (\nv DEFAULT 1)";
schemas! {
    First: [TABLE];
    FromWindows: ["\u{feff}CREATE TABLE t (\r\nv DEFAULT 1)\r\n"];
    Edited: ["CREATE TABLE t (\nv DEFAULT 2)"];
    Misspelled: [TABLE, "UPDATE u SET v = 3"];
    Three: [TABLE, "UPDATE t SET v = 3"];
    Four: [TABLE, "UPDATE t SET v = 4"];
    Seeded: ["CREATE TABLE t AS SELECT random() AS v"];
}

fn database<S: Schema>(node: &Node<Sqlite<S>>) -> Database<S> {
    Database::new(node.client()).with_timeout(TIMEOUT)
}

fn sum<S: Schema>(node: &Node<Sqlite<S>>) -> i64 {
    wait(database(node).query(sql("SELECT sum(v) FROM t"))).unwrap().decode::<(i64,)>().unwrap()[0]
        .0
}

#[test]
fn an_edited_migration_is_refused_by_a_node_and_by_a_restore() {
    let site = Site::new();
    let other = Site::new();
    let node = sole::<Sqlite<First>>(&site);
    wait(database(&node).execute(sql("INSERT INTO t DEFAULT VALUES"))).unwrap();
    wait(node.export(site.path("backup"))).unwrap();
    node.stop_blocking().unwrap();
    let advice = ["migration 1 is not the one that has run", "restore its exact text"];
    assert_has(&refusal::<Sqlite<Edited>>(&site), &advice);
    let restored = wait(sole::<Sqlite<Edited>>(&other).import(site.path("backup")));
    assert_has(&restored.unwrap_err().to_string(), &advice);
    assert_eq!(sum(&sole::<Sqlite<FromWindows>>(&site)), 1);
}

/// Node 3 is down, and may be of release 0.1.2 if the others have been.
#[test]
fn a_cluster_without_a_write_begins_at_an_edition_that_an_absent_voter_knows() {
    for was_old in [false, true] {
        let site = Site::new();
        let start_two = || {
            let mut members = [1, 2, 3].map(|id| (id, ANY.to_owned()));
            [1, 2].map(|id| {
                let builder = site.builder::<Sqlite<First>>(id).members(members.clone());
                let node = builder.start_blocking().unwrap();
                members[id as usize - 1].1 = node.address().to_owned();
                node
            })
        };
        let nodes = start_two();
        let addresses = [nodes[0].address(), nodes[1].address(), ANY];
        let third = site.builder::<Sqlite<First>>(3).members((1..).zip(addresses));
        let third = third.start_blocking().unwrap();
        wait(third.wait_for_leader()).unwrap();
        let programs = [1, 2].map(|id| site.path(&format!("{id}/applied/program-1.json")));
        until(|| programs.iter().all(|it| it.exists()));
        for node in nodes.into_iter().chain([third]) {
            node.stop_blocking().unwrap();
        }

        for path in programs.iter().filter(|_| was_old) {
            let text = std::fs::read_to_string(path).unwrap();
            std::fs::write(path, text.replace(r#","first_edition":2"#, "")).unwrap();
        }
        let nodes = start_two();
        let only_in_edition_2 = sql("CREATE VIRTUAL TABLE words USING fts5(a)");
        let created = wait(database(&nodes[0]).execute(only_in_edition_2));
        assert_eq!(matches!(created, Err(crate::sqlite::Error::Sql(_))), was_old, "{created:?}");
        assert_eq!(created.is_ok(), !was_old, "{created:?}");
    }
}

#[test]
fn a_migration_that_always_fails_needs_a_rollback_or_a_fix() {
    let site = Site::new();
    let node = sole::<Sqlite<First>>(&site);
    wait(database(&node).execute(sql("INSERT INTO t DEFAULT VALUES"))).unwrap();
    node.stop_blocking().unwrap();
    let advice = ["migration 2 fails even on an empty database", "Fix its SQL, or roll back"];
    assert_has(&refusal::<Sqlite<Misspelled>>(&site), &advice);
    let first_start = Site::new().alone::<Sqlite<Misspelled>>().start_blocking();
    assert_has(&first_start.unwrap_err().to_string(), &advice);
    let old = sole::<Sqlite<First>>(&site);
    assert_eq!(sum(&old), 1);
    old.stop_blocking().unwrap();
    let fixed = sole::<Sqlite<Three>>(&site);
    wait(fixed.raise_version()).unwrap();
    assert_eq!(sum(&fixed), 3);
}

#[test]
fn a_node_whose_database_another_program_has_edited_rebuilds_it() {
    let site = Site::new();
    let node = sole::<Sqlite<First>>(&site);
    let insert = |node| wait(database(node).execute(sql("INSERT INTO t DEFAULT VALUES"))).unwrap();
    insert(&node);
    wait(node.snapshot()).unwrap();
    insert(&node);
    fs::write(site.path("1/machine/state/other.sql"), "UPDATE t SET v = 100").unwrap();
    // The node commits before it takes a snapshot, which must not contain the edit.
    assert!(wait(node.snapshot()).is_err());
    assert_has(&failure(&node), &["another program has written to", "Move `machine/` out"]);
    fs::rename(site.path("1/machine"), site.path("edited")).unwrap();
    let rebuilt = sole::<Sqlite<First>>(&site);
    insert(&rebuilt);
    assert_eq!(sum(&rebuilt), 3);
}

#[test]
fn rejected_sql_succeeds_once_it_follows_the_advice() {
    let site = Site::new();
    let node = sole::<Sqlite<First>>(&site);
    let run = |text: &str| wait(database(&node).transaction(text.split(";;").map(sql)));
    for (rejected, advice, fixed) in [
        ("BEGIN;; INSERT INTO t VALUES (1);; COMMIT", "remove `BEGIN`", "INSERT INTO t VALUES (1)"),
        ("PRAGMA foreign_keys = ON;; SELECT 1", "remove it", "SELECT 1"),
        ("SELECT 1;;", "leave it out", "SELECT 1"),
        ("SELECT 1; SELECT 2", "one by one", "SELECT 1;; SELECT 2"),
        ("CREATE TEMP TABLE a (v)", "an ordinary table", "CREATE TABLE a (v PRIMARY KEY)"),
        ("CREATE TABLE _jangada_c (v)", "another name", "CREATE TABLE c (v)"),
        (
            "CREATE INDEX by_day ON c (date(v))",
            "an ordinary column",
            "ALTER TABLE c ADD day;; CREATE INDEX by_day ON c (day)",
        ),
        ("SELECT * FROM sqlite_schema", "other columns by name", "SELECT name FROM sqlite_schema"),
        (
            "CREATE TABLE d AS SELECT v, v, v, v, v, v FROM t",
            "other names with `AS`",
            "CREATE TABLE d AS SELECT v, v, v, v, v, v AS w FROM t",
        ),
    ] {
        assert_has(&run(rejected).unwrap_err().to_string(), &[advice]);
        run(fixed).unwrap();
    }
    for (text, advice) in [
        ("EXPLAIN DELETE FROM t", "in a query"),
        ("SELECT rootpage FROM sqlite_schema", "in a query"),
        ("SELECT date(1, 'utc')", "only in queries"),
    ] {
        assert_has(&run(text).unwrap_err().to_string(), &[advice]);
        wait(database(&node).query(sql(text))).unwrap();
    }
    let write = || sql("INSERT INTO t VALUES (2)");
    let why = wait(database(&node).query(write())).unwrap_err().to_string();
    assert_has(&why, &["use `Database::execute`"]);
    wait(database(&node).execute(write())).unwrap();
    assert_eq!(sum(&node), 3);
}

#[test]
fn a_migration_runs_only_if_all_nodes_have_the_same_text() {
    let mut trio = Trio::new();
    let [one, two, three] = [1, 2, 3].map(|id| trio.start::<Sqlite<First>>(id));
    wait(database(&one).execute(sql("INSERT INTO t DEFAULT VALUES"))).unwrap();
    for node in [&two, &three] {
        catch_up(node, &one);
    }
    let [one, _two] = [one, two].map(|old| trio.replace::<_, Sqlite<Three>>(&old));
    let three = trio.replace::<_, Sqlite<Four>>(&three);
    let why = wait(one.raise_version()).unwrap_err().to_string();
    assert_has(&why, &["S1 and S3 have different texts of migration 2"]);
    let three = trio.replace::<_, Sqlite<Three>>(&three);
    wait(one.raise_version()).unwrap();
    assert_eq!(sum(&three), 3);
}

#[test]
fn a_large_transaction_takes_effect_once_and_an_endless_one_never_reaches_the_log() {
    let site = Site::new();
    let node = sole::<Sqlite<First>>(&site);
    let insert = |value, limit| {
        let numbers =
            format!("WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {limit})");
        sql(format!("{numbers} INSERT INTO t SELECT {value} FROM n"))
    };
    wait(database(&node).execute(insert("1", 100_000))).unwrap();
    let hasty = database(&node).with_timeout(Duration::from_secs(4));
    let error = wait(hasty.execute(insert("length(hex(randomblob(100000)))", -1))).unwrap_err();
    assert!(
        !matches!(&error, crate::sqlite::Error::Cluster(it) if it.may_have_applied()),
        "{error}"
    );
    assert_eq!(sum(&node), 100_000);
}

#[test]
fn a_seeded_row_stays_as_it_was_first_read_and_queries_draw_new_numbers() {
    let site = Site::new();
    let draw = |node| wait(database(node).query(sql("SELECT randomblob(16)"))).unwrap();
    let node = sole::<Sqlite<Seeded>>(&site);
    let first_draw = draw(&node);
    let seeded = sum(&node);
    wait(database(&node).execute(sql("CREATE TABLE u (v)"))).unwrap();
    assert_eq!(sum(&node), seeded);

    node.stop_blocking().unwrap();
    let restarted = sole::<Sqlite<Seeded>>(&site);
    assert_ne!(draw(&restarted), first_draw);
}

#[test]
fn a_database_file_is_migrated_by_its_import_and_a_refused_one_changes_nothing() {
    let site = Site::new();
    let file = site.path("notes.db");
    let old = sole::<Sqlite<First>>(&site);
    assert_has(&wait(old.export_database(&file)).unwrap_err().to_string(), &["first transaction"]);
    wait(database(&old).execute(sql("INSERT INTO t VALUES (1), (1)"))).unwrap();
    wait(old.export_database(&file)).unwrap();

    let mut trio = Trio::new();
    let nodes = [1, 2, 3].map(|id| trio.start::<Sqlite<Three>>(id));
    for node in &nodes {
        until(|| unready(node).is_none());
    }
    assert_has(
        &wait(nodes[0].import(&file)).unwrap_err().to_string(),
        &["`Node::import_database`"],
    );
    assert_eq!(wait(nodes[0].import_database(&file)).unwrap().version, 2);
    wait(database(&nodes[1]).execute(sql("INSERT INTO t VALUES (10)"))).unwrap();

    fs::write(site.path("text"), "INSERT INTO t VALUES (1)".repeat(99)).unwrap();
    let refused = wait(nodes[1].import_database_replacing(site.path("text"))).unwrap_err();
    assert_has(&refused.to_string(), &["text cannot be imported", "not a database"]);
    assert_has(
        &wait(nodes[1].import_database(&file)).unwrap_err().to_string(),
        &["has been given"],
    );
    assert_eq!(nodes.each_ref().map(sum), [16; 3]);

    wait(nodes[2].import_database_replacing(&file)).unwrap();
    assert_eq!(nodes.each_ref().map(sum), [6; 3]);
}

#[test]
#[ignore = "slow: scripts/check sqlite"]
fn sql_that_needs_a_deep_stack_or_endless_memory_stops_no_node() {
    let site = Site::new();
    let node = sole::<Sqlite<First>>(&site);
    let chain = |length: u32, link: fn(u32) -> String| {
        let links =
            String::from_iter((0..length).map(|it| format!(", c{} AS ({})", it + 1, link(it))));
        sql(format!("WITH c0 AS (SELECT random() AS a){links} SELECT typeof(a) FROM c{length}"))
    };

    let pattern = sql("SELECT ? LIKE ?").bind("a".repeat(30_000)).bind("%a".repeat(24_000));
    // SQLite needs quadratic time to compile such a chain.
    for deep in [pattern, chain(3_000, |it| format!("SELECT a FROM c{it}"))] {
        wait(database(&node).query(deep.clone())).unwrap();
        wait(database(&node).execute(deep)).unwrap();
    }

    let doubled_tables =
        chain(40, |it| format!("SELECT a FROM c{it} UNION ALL SELECT a FROM c{it}"));
    let doubled_terms = chain(40, |it| format!("SELECT a + a AS a FROM c{it}"));
    wait(database(&node).execute(sql("INSERT INTO t DEFAULT VALUES"))).unwrap();
    for endless in [doubled_tables, doubled_terms] {
        let answer = wait(database(&node).query(endless.clone())).map_err(|it| it.to_string());
        let reply = wait(node.client().with_timeout(TIMEOUT).propose(vec![endless])).unwrap();
        for error in [answer.unwrap_err(), reply.unwrap_err().message] {
            assert_has(&error, &["too much memory"]);
        }
    }
    assert_eq!(sum(&node), 1);
}
