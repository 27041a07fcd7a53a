//! These tests open a replicated SQLite database that release 52a9c40a has written.
//!
//! `tests/golden/52a9c40a/sqlite.tar.gz` has two nodes that were killed, and a backup. The log behind
//! their snapshot has statements that use `random()`, `CURRENT_TIMESTAMP`, a trigger and
//! `AUTOINCREMENT`, and two that failed. `shop.txt` has the rows that the release has reported.

use std::fs;

use jangada_node::sqlite::{Database, Error, Rows, Schema, Sqlite, sql};
use jangada_node::{Node, block_on};
use tempfile::TempDir;

use crate::facts::golden;
use crate::process::PATIENCE;
use crate::stored_files::unpack;
use crate::stored_nodes::start;

struct Shop;

impl Schema for Shop {
    const NAME: &str = "shop";
    const MIGRATIONS: &[&str] = &[
        "CREATE TABLE orders (
             id INTEGER PRIMARY KEY AUTOINCREMENT, item TEXT NOT NULL, price REAL, receipt BLOB,
             at TEXT DEFAULT CURRENT_TIMESTAMP
         );
         CREATE INDEX by_item ON orders (item)",
        "CREATE TABLE totals (item TEXT PRIMARY KEY, count INTEGER) WITHOUT ROWID;
         CREATE TRIGGER counting AFTER INSERT ON orders BEGIN
             INSERT INTO totals VALUES (new.item, 1) ON CONFLICT DO UPDATE SET count = count + 1;
         END;
         CREATE VIEW report AS
             SELECT concat_ws(' ', id, item, price, hex(receipt), at, count) AS line
             FROM orders JOIN totals USING (item) ORDER BY id",
    ];
}

fn released_nodes() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    unpack("52a9c40a/sqlite.tar.gz", folder.path());
    folder
}

fn database(node: &Node<Sqlite<Shop>>) -> Database<Shop> {
    Database::new(node.client()).with_timeout(PATIENCE)
}

fn assert_has_the_released_rows(node: &Node<Sqlite<Shop>>) {
    let rows = block_on(database(node).query(sql("SELECT line FROM report"))).unwrap();
    let lines: Vec<(String,)> = rows.decode().unwrap();
    let report: String = lines.iter().map(|(line,)| format!("{line}\n")).collect();
    assert_eq!(report, fs::read_to_string(golden("52a9c40a/shop.txt")).unwrap());
}

/// Deleted orders have used up their IDs, and failed transactions have not.
fn assert_next_order_gets_the_next_id(node: &Node<Sqlite<Shop>>) {
    let insert = sql("INSERT INTO orders (item) VALUES ('mast')");
    assert_eq!(block_on(database(node).execute(insert)).unwrap().last_insert_rowid, 10);
}

/// Only edition 2 allows this.
fn create_search_table(node: &Node<Sqlite<Shop>>) -> Result<Rows, Error> {
    block_on(database(node).execute(sql("CREATE VIRTUAL TABLE words USING fts5(text)")))
}

#[test]
fn a_sqlite_database_opens_whole_and_is_rebuilt_from_its_log() {
    // The first node goes on from its database file, the second from its snapshot and its log.
    let folder = released_nodes();
    fs::remove_dir_all(folder.path().join("shop/2/machine")).unwrap();

    let nodes = start::<Sqlite<Shop>>(folder.path());
    for node in &nodes {
        assert_has_the_released_rows(node);
    }
    assert!(create_search_table(&nodes[0]).unwrap_err().to_string().contains("virtual tables"));

    block_on(nodes[0].raise_version()).unwrap();
    create_search_table(&nodes[0]).unwrap();
    for node in &nodes {
        assert_has_the_released_rows(node);
    }
    assert_next_order_gets_the_next_id(&nodes[1]);
    for node in &nodes {
        node.stop_blocking().unwrap();
    }
}

#[test]
fn the_backup_of_a_sqlite_database_is_imported_whole() {
    let folder = released_nodes();
    let builder = Node::<Sqlite<Shop>>::builder(1, folder.path().join("new")).cluster("new");
    let node = builder.members([(1, "127.0.0.1:0")]).admin("127.0.0.1:0").start_blocking().unwrap();

    block_on(node.import(folder.path().join("shop/machine.backup"))).unwrap();
    assert_has_the_released_rows(&node);
    assert_next_order_gets_the_next_id(&node);
    create_search_table(&node).unwrap();
    node.stop_blocking().unwrap();
}
