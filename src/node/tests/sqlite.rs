//! These tests run nodes with a SQLite database, and make the mistakes that its users make.

use super::table::{refusal, sole};
use super::upgrades::{Trio, assert_has, catch_up};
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
    Three: [TABLE, "UPDATE t SET v = 3"];
    Four: [TABLE, "UPDATE t SET v = 4"];
}

fn database<S: Schema>(node: &Node<Sqlite<S>>) -> Database<S> {
    Database::new(node.client()).with_timeout(PATIENCE)
}

fn sum<S: Schema>(node: &Node<Sqlite<S>>) -> i64 {
    wait(database(node).query(sql("SELECT sum(v) FROM t"))).unwrap().decode::<(i64,)>().unwrap()[0]
        .0
}

#[test]
fn an_edited_migration_is_refused_by_a_node_and_by_a_restore() {
    let (site, other) = (Site::new(), Site::new());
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

#[test]
fn a_migration_runs_only_if_all_nodes_have_the_same_text() {
    let mut trio = Trio::new();
    let [one, two, three] = [1, 2, 3].map(|id| trio.start::<Sqlite<First>>(id));
    wait(database(&one).execute(sql("INSERT INTO t DEFAULT VALUES"))).unwrap();
    [&two, &three].into_iter().for_each(|node| catch_up(node, &one));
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
