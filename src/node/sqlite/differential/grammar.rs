//! A [`Grammar`] generates random SQL for the differential test of the SQLite state machine. It
//! expands templates, in which `<rule>` stands for one of the alternatives of that rule. An
//! alternative that is listed twice is twice as likely.
//!
//! The grammar remembers a *current table*, so that the columns in a statement belong to its table.
//! Some placeholders are not rules, but are computed by `Grammar::fill`:
//!
//! | placeholder | meaning |
//! |---|---|
//! | `<table>` | makes a random table or view the current table, and expands to its name |
//! | `<own table>`, `<search table>` | the same, but only for a generated table, or an FTS5 table |
//! | `<choose own table>` | like `<own table>`, but expands to nothing |
//! | `<column of table>` | chooses the current table, and expands to one of its columns |
//! | `<this>` | the name of the current table |
//! | `<column>`, `<columns>` | one column, or all columns, of the current table |
//! | `<row>` | a value for each column of the current table |
//! | `<new table>`, `<new column>` | begins a table, and adds a column to the current one |
//! | `<name>` | the name of an index or a trigger |
//! | `<?>`, `<long>` | a parameter, and a text of more than 64 KiB |
//! | `;;` | separates the statements of a transaction |

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::plain::Table;
use crate::sqlite::{Statement, Value, sql};

const TABLE_NAMES: [&str; 9] = ["a", "b", "c", "d", "e", "order", "it's", "x \"y\"", "çà"];
const COLUMN_NAMES: [&str; 9] = ["k", "v", "w", "n", "j", "rowid", "group", "two words", "a:1"];
/// Beyond this depth, a rule takes its first alternative, which must not be recursive.
const MAX_DEPTH: u32 = 7;

/// Returns the templates to which `<rule>` may expand.
fn alternatives(rule: &str) -> &'static [&'static str] {
    match rule {
        "transaction" => &[
            "<change>",
            "<change>",
            "<change>",
            "<change>",
            "<insert>",
            "<insert>;; <insert>",
            "<change>;; <change>",
            "<change>;; <select>;; <change>",
            "<definition>",
            "<definition>",
            "<definition>;; <change>",
            "<create table>;; <insert here>;; <insert here>",
            "<create table>;; <insert here>;; <alter here>",
            "<search>",
            "<search>;; <search>",
            "<unusual>",
        ],
        "change" => &[
            "<insert>",
            "<insert>",
            "<insert>",
            "UPDATE <conflict> <table> SET <column> = <expression> WHERE <condition> <returning>",
            "UPDATE <conflict> <table> SET <column> = <value>, <column> = <expression>",
            "DELETE FROM <table> WHERE <condition> <returning>",
        ],
        "insert" => &[
            "INSERT <conflict> INTO <table> (<columns>) VALUES (<row>) <returning>",
            "INSERT <conflict> INTO <table> (<columns>) VALUES (<row>), (<row>), (<row>)",
            "INSERT INTO <table> (<columns>) VALUES (<row>) ON CONFLICT DO UPDATE SET <column> = <expression>",
            "INSERT <conflict> INTO <table> (<column>) SELECT <expression> FROM <this> LIMIT 4",
            "INSERT OR IGNORE INTO <table> (<column>) SELECT value FROM json_each(<json>)",
            "INSERT INTO ports (name) VALUES (<value>)",
            "INSERT INTO <table> DEFAULT VALUES",
        ],
        "insert here" => &["INSERT INTO <this> (<columns>) VALUES (<row>)"],
        "conflict" => &["", "", "OR IGNORE", "OR REPLACE", "OR REPLACE", "OR FAIL", "OR ROLLBACK"],
        "returning" => &["", "", "RETURNING *", "RETURNING <expression>"],
        "select" => &[
            "SELECT * FROM <table>",
            "SELECT * FROM (SELECT * FROM <table>) WHERE <condition> LIMIT 3",
            "SELECT count(*), max(<column of table>), group_concat(<column>) FROM <this> WHERE <condition>",
            "SELECT <column of table>, row_number() OVER (ORDER BY <column>) FROM <this>",
            "SELECT <column of table> FROM <this> WHERE <column> > <value> AND <column> = <value>",
            "SELECT rowid, * FROM <search table> WHERE <this> MATCH <terms> ORDER BY rank",
            "SELECT type, name, sql FROM sqlite_schema WHERE tbl_name = 'a' ORDER BY name",
            "SELECT * FROM sqlite_sequence",
            "SELECT name FROM pragma_index_list('a')",
        ],
        "query" => {
            &["<select>", "<select>", "<select>", "EXPLAIN QUERY PLAN SELECT * FROM <table>"]
        }
        "definition" => &[
            "<create table>",
            "<create table>",
            "CREATE <unique> INDEX <name> ON <table> (<key>) <partial>",
            "CREATE <unique> INDEX <name> ON <table> (<key>, <key>) <partial>",
            "CREATE TRIGGER <name> <when> <event> ON <table> BEGIN <in trigger>; END",
            "CREATE TRIGGER <name> AFTER INSERT ON <table> WHEN new.<column> > <literal> BEGIN <in trigger>; END",
            "CREATE VIEW <view name> AS SELECT <column of table>, <pure> AS e FROM <this>",
            "CREATE TRIGGER <name> INSTEAD OF INSERT ON <view name> BEGIN <in trigger>; END",
            "CREATE TABLE <view name> AS SELECT * FROM <table>",
            "<choose own table><alter here>",
            "<choose own table><alter here>",
            "<drop>",
        ],
        "view name" => &["v1", "\"v 2\"", "[v3]"],
        "drop" => &[
            "DROP TABLE <own table>",
            "DROP INDEX IF EXISTS <name>",
            "DROP TRIGGER IF EXISTS <name>",
            "DROP VIEW IF EXISTS <view name>",
        ],
        "alter here" => &[
            "ALTER TABLE <this> ADD COLUMN <new column> <type> DEFAULT <literal>",
            "ALTER TABLE <this> ADD COLUMN <generated>",
            "ALTER TABLE <this> DROP COLUMN <column>",
            "ALTER TABLE <this> DROP COLUMN <column>",
            "ALTER TABLE <this> RENAME COLUMN <column> TO <new column>",
            "ALTER TABLE <this> RENAME TO <new table>",
        ],
        "create table" => &[
            "CREATE TABLE <new table> (<field>, <field>)",
            "CREATE TABLE <new table> (<field>, <field>, <generated>)",
            "CREATE TABLE <new table> (<new column> INTEGER PRIMARY KEY, <field>, <field>)",
            "CREATE TABLE <new table> (<new column> INTEGER PRIMARY KEY AUTOINCREMENT, <field>)",
            "CREATE TABLE <new table> (<field>, <field>, PRIMARY KEY (<column> <order>)) WITHOUT ROWID",
            "CREATE TABLE <new table> (<field>, <field>, UNIQUE (<column>, <column>) ON CONFLICT REPLACE)",
            "CREATE TABLE <new table> (<new column> ANY UNIQUE, /* ' */ <new column> TEXT) STRICT",
            "CREATE TABLE <new table> (<new column> <reference>, <field>)",
        ],
        "field" => &["<new column> <type> <constraint>"],
        "type" => &["", "", "INTEGER", "TEXT", "REAL", "BLOB", "NUMERIC", "TEXT COLLATE NOCASE"],
        "constraint" => &[
            "",
            "",
            "",
            "",
            "UNIQUE",
            "NOT NULL DEFAULT <literal>",
            "CHECK (<column> IS NOT <literal>)",
            "<reference>",
        ],
        "reference" => &["REFERENCES <parent> <action> <deferral>"],
        "parent" => &["ports", "ports", "ports (id)", "a", "b"],
        "action" => &["", "ON DELETE CASCADE", "ON DELETE SET NULL ON UPDATE CASCADE"],
        "deferral" => &["", "DEFERRABLE INITIALLY DEFERRED", "DEFERRABLE INITIALLY DEFERRED"],
        "generated" => &["g <type> AS (<pure>) STORED", "h <type> AS (<pure>) VIRTUAL"],
        "unique" => &["", "", "UNIQUE"],
        "order" => &["", "DESC"],
        "key" => &["<column> <order>", "<column>", "<column> COLLATE NOCASE", "<pure> <order>"],
        "partial" => &["", "", "WHERE <column> > <literal>", "WHERE <pure> -- partial"],
        "when" => &["BEFORE", "AFTER", "AFTER"],
        "event" => &["INSERT", "UPDATE", "DELETE"],
        "in trigger" => &[
            "INSERT INTO ports (name) VALUES (<literal>)",
            "INSERT OR IGNORE INTO <table> (<column>) VALUES (<literal>)",
            "UPDATE <table> SET <column> = <pure> WHERE <column> = <literal>",
            "DELETE FROM <table> WHERE <column> = <literal>",
            "INSERT INTO boats (name) VALUES (<long length>)",
            "SELECT RAISE(<raise>) FROM ports WHERE id = <number>",
        ],
        "raise" => &["IGNORE", "ABORT, 'no'", "FAIL, 'no'", "ROLLBACK, 'no'"],
        "search" => &[
            "CREATE VIRTUAL TABLE IF NOT EXISTS <search name> USING fts5(name <search option>)",
            "CREATE VIRTUAL TABLE IF NOT EXISTS <search name> USING fts5(name <search option>)",
            "INSERT INTO <search table> (name) VALUES (<words>), (<words>)",
            "INSERT INTO <search table> (name) VALUES (<words>)",
            "INSERT OR REPLACE INTO <search table> (rowid, name) VALUES (<number>, <words>)",
            "UPDATE <search table> SET name = <words> WHERE rowid = <number>",
            "DELETE FROM <search table> WHERE <this> MATCH <terms>",
            "INSERT INTO ports (name) SELECT highlight(<search table>, 0, '[', ']') FROM <this> WHERE <this> MATCH <terms> LIMIT 2",
            "INSERT INTO ports (name) SELECT <search value> FROM <search source> LIMIT 1",
            "INSERT INTO <search table> (<this>) VALUES (<search command>)",
            "INSERT INTO <search table> (<this>, rank) VALUES (<search setting>)",
            "INSERT INTO <search table> (<this>, rowid, name) VALUES ('delete', <number>, <words>)",
        ],
        "search value" => &["name", "rowid", "<search name>"],
        "search source" => &["<search name>", "<search name>('gull')", "<search name>('*reads')"],
        "shadow table" => &["<search name>_data", "<search name>_idx"],
        "search name" => &["s1", "s2"],
        "search option" => &[
            "",
            ", tokenize = porter",
            ", tokenize = trigram",
            ", prefix = 2, detail = column",
            ", content = ports, content_rowid = id",
            ", content = '', contentless_delete = 1",
        ],
        "search command" => &["'optimize'", "'rebuild'", "'integrity-check'"],
        "search setting" => &["'merge', 20", "'automerge', 2", "'pgsz', 64", "'secure-delete', 1"],
        "words" => &["'gull sail'", "'sails and oars'", "'São Luís gull'", "<value>"],
        "terms" => &["'gull'", "'sail*'", "'oars OR sao'", "'NOT'"],
        "unusual" => &[
            "INSERT INTO boats (name) VALUES (<long length>)",
            "INSERT INTO boats (name) VALUES (<long length>)",
            "INSERT INTO <table> (<column>) VALUES (<long value>)",
            "INSERT INTO noise SELECT random() || hex(randomblob(3)) || strftime('%f', 'now')",
            "DELETE FROM sqlite_sequence",
            "UPDATE sqlite_sequence SET seq = <value>",
            "INSERT INTO ports (name) SELECT name FROM sqlite_schema WHERE tbl_name = 'a' ORDER BY 1",
            "CREATE TABLE roots AS SELECT <page> FROM sqlite_schema",
            "INSERT INTO ports (name) VALUES (last_insert_rowid());; SELECT changes()",
            "INSERT INTO ports (name) WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT <many>) SELECT sum(i) FROM n",
            "INSERT INTO ports VALUES (9223372036854775807, 1)",
            "SELECT * FROM (SELECT <duplicates>)",
            "CREATE INDEX <name> ON <table> (date(<column>))",
            "CREATE TEMP TABLE scratch (a)",
            "PRAGMA recursive_triggers = ON",
            "REINDEX main.<table>",
            "<hazard>",
            "<hazard>",
        ],
        "hazard" => &[
            "CREATE TABLE IF NOT EXISTS blobs (a BLOB);; INSERT INTO blobs SELECT * FROM _jangada",
            "INSERT INTO ports (name) SELECT count(*) FROM (SELECT 1 checkpoint, 2 rootpage) NATURAL FULL JOIN <local table>",
            "CREATE TABLE <new table> AS SELECT <duplicates>;; ALTER TABLE <this> DROP COLUMN \"a:1\"",
            "CREATE TABLE <new table> (<new column> REFERENCES <shadow table>)",
            "CREATE INDEX <name> ON <shadow table> (length(block))",
            "CREATE TABLE IF NOT EXISTS <own pragma> (a)",
            "PRAGMA main.quick_check",
        ],
        "local table" => &["_jangada", "sqlite_schema"],
        "own pragma" => &["pragma_index_xinfo", "pragma_index_info", "pragma_foreign_key_list"],
        "page" => &["rootpage", "*"],
        "duplicates" => &["1 a, 2 a", "1 a, 2 a, 3 a, 4 a, 5 a, 6 a"],
        "many" => &["3000", "6000", "9000", "12000", "15000"],
        "long length" => &["length('<long>')"],
        "long value" => &["'<long>'", "zeroblob(70000)", "printf('%.*c', 150000, 'y')"],
        "condition" => {
            &["<column> = <value>", "<column> > <value>", "<column> IS NULL", "<expression>"]
        }
        "expression" => &["<value>", "<pure>", "<pure>", "(SELECT count(*) FROM boats)"],
        "pure" => &[
            "<column>",
            "<column> + <number>",
            "<column> * 0.1",
            "substr(<column> || <literal>, 1, 20)",
            "lower(<column>)",
            "coalesce(<column>, \"w\")",
            "CAST(<pure> AS TEXT)",
            "CASE WHEN <column> > <literal> THEN <pure> ELSE <literal> END",
            "json_object('a', length(<column>))",
            "<column> ->> '$.a'",
        ],
        "value" => &["<number>", "<number>", "<literal>", "<literal>", "<?>"],
        "literal" => &["<number>", "<number>", "NULL", "<json>", "<odd>"],
        "number" => &["1", "2", "3", "4", "5", "7", "9"],
        "json" => &["'[1, 2]'", "'{\"a\":1,\"b\":2}'", "'{\"b\":2,\"a\":1}'"],
        "odd" => &[
            "''",
            "'it''s'",
            "'Gull'",
            "'1'",
            "2.0",
            "-0.0",
            "1e308",
            "x'00ff'",
            "9007199254740993",
        ],
        _ => panic!("the grammar has no rule `{rule}`"),
    }
}

pub(super) struct Grammar<'a> {
    rng: &'a mut ChaCha8Rng,
    /// The tables and views that the database has.
    tables: Vec<Table>,
    /// The table to which `<this>` and `<column>` refer.
    current: Table,
    /// The values of the `?` placeholders that were generated, and are not yet bound to a
    /// statement.
    parameters: Vec<Value>,
    /// Whether the database still applies entries by its first set of rules, edition 1. That
    /// edition keeps the bugs of release 0.1.2, so it gets no SQL that is known to trigger them.
    is_first_edition: bool,
}

impl<'a> Grammar<'a> {
    pub(super) fn new(rng: &'a mut ChaCha8Rng, tables: &[Table], is_first_edition: bool) -> Self {
        let current = tables[0].clone();
        Self { rng, tables: tables.to_vec(), current, parameters: Vec::new(), is_first_edition }
    }

    pub(super) fn transaction(&mut self) -> Vec<Statement> {
        let text = self.expand("<transaction>", 0);
        text.split(";;").map(|it| self.statement(it.trim())).collect()
    }

    pub(super) fn query(&mut self) -> Statement {
        let text = self.expand("<query>", 0);
        self.statement(&text)
    }

    /// Creates a statement, and binds the oldest unbound parameters to its `?` placeholders.
    fn statement(&mut self, text: &str) -> Statement {
        let parameters = self.parameters.drain(..text.matches('?').count());
        parameters.fold(sql(text), Statement::bind)
    }

    /// Replaces each `<placeholder>` in `template`, from left to right. `depth` counts the rules
    /// that are being expanded around this template.
    fn expand(&mut self, template: &str, depth: u32) -> String {
        let mut text = String::new();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once('<') {
            let (placeholder, after) = after.split_once('>').unwrap();
            text += before;
            text += &self.fill(placeholder, depth);
            rest = after;
        }
        text + rest
    }

    /// Returns the SQL for one placeholder.
    fn fill(&mut self, placeholder: &str, depth: u32) -> String {
        // The generator may alter only the tables that it has created, and not those of the
        // migrations.
        let is_own =
            |table: &Table| !["ports", "boats"].contains(&&*table.name) && table.kind != "view";
        match placeholder {
            "table" => self.choose_table(|_| true),
            "own table" => self.choose_table(is_own),
            "search table" => self.choose_table(|it| it.kind == "virtual"),
            "choose own table" => {
                self.choose_table(is_own);
                String::new()
            }
            "column of table" => {
                self.choose_table(|_| true);
                self.fill("column", depth)
            }
            "this" => self.quote(&self.current.name.clone()),
            "column" => {
                let column = self.pick(&self.current.columns.clone());
                self.quote(column.as_deref().unwrap_or("k"))
            }
            "columns" => {
                let columns = self.current.columns.clone();
                Vec::from_iter(columns.iter().map(|it| self.quote(it))).join(", ")
            }
            "row" => self.expand(&vec!["<value>"; self.current.columns.len()].join(", "), depth),
            "new table" => self.new_table(),
            "new column" => self.new_column(),
            "name" => format!("o{}", self.rng.random_range(0..30)),
            "?" => self.parameter(),
            // Leave out the SQL that triggers known bugs of edition 1.
            "hazard" if self.is_first_edition => "SELECT 1".to_owned(),
            "long" | "deferral" | "page" | "duplicates" if self.is_first_edition => String::new(),
            "long" => "x".repeat(self.pick(&[70_000, 140_000]).unwrap()),
            // At the maximum depth, always take the first alternative, so that the expansion ends.
            rule if depth >= MAX_DEPTH => self.expand(alternatives(rule)[0], depth),
            rule => {
                let alternative = self.pick(alternatives(rule)).unwrap();
                self.expand(alternative, depth + 1)
            }
        }
    }

    /// Begins a table without columns, and returns its quoted name, which is unused if possible.
    fn new_table(&mut self) -> String {
        let free =
            TABLE_NAMES.iter().filter(|name| self.tables.iter().all(|table| table.name != **name));
        let name = self.pick(&Vec::from_iter(free)).unwrap_or(&"a");
        self.current =
            Table { name: (*name).to_owned(), columns: Vec::new(), kind: "table".to_owned() };
        self.quote(name)
    }

    /// Adds a column to the current table, and returns its quoted name, which is unused if
    /// possible.
    fn new_column(&mut self) -> String {
        let free = COLUMN_NAMES
            .iter()
            .filter(|name| !self.current.columns.iter().any(|column| column == *name));
        let name = self.pick(&Vec::from_iter(free)).unwrap_or(&"k");
        self.current.columns.push((*name).to_owned());
        self.quote(name)
    }

    /// Returns a random one of the `choices`, or `None` if there are none.
    fn pick<T: Clone>(&mut self, choices: &[T]) -> Option<T> {
        if choices.is_empty() {
            return None;
        }
        Some(choices[self.rng.random_range(0..choices.len())].clone())
    }

    /// Picks a random table that satisfies `fits`, makes it the current table, and returns its
    /// quoted name. If no table fits, the statement gets the name of a missing table.
    fn choose_table(&mut self, fits: impl Fn(&Table) -> bool) -> String {
        let candidates = Vec::from_iter(self.tables.iter().filter(|it| fits(it)).cloned());
        let missing = || Table { name: "s1".to_owned(), columns: Vec::new(), kind: String::new() };
        self.current = self.pick(&candidates).unwrap_or_else(missing);
        self.fill("this", 0)
    }

    /// Quotes a name in one of SQLite's styles, chosen at random.
    fn quote(&mut self, name: &str) -> String {
        // Of the generated names, these are the ones that are valid without quotes.
        let may_be_unquoted = name.len() <= 2 || name == "rowid";
        match self.rng.random_range(0..5) {
            0 => format!("[{name}]"),
            1 => format!("`{name}`"),
            2.. if may_be_unquoted => name.to_owned(),
            _ => format!("\"{}\"", name.replace('"', "\"\"")),
        }
    }

    /// Draws a value, queues it for `statement` to bind, and returns its placeholder.
    fn parameter(&mut self) -> String {
        let value = match self.rng.random_range(0..30) {
            0 => "z".repeat(100_000).into(),
            1..4 => "a\0b".into(),
            4..7 => vec![0xff_u8].into(),
            7..10 => 0.1.into(),
            _ => self.rng.random_range(0..10).into(),
        };
        self.parameters.push(value);
        "?".to_owned()
    }
}
