//! These tests check where FTS5 meets the rules for writes.

use super::*;

fn with_words() -> Replica {
    let mut replica = Replica::new();
    let setup = "CREATE VIRTUAL TABLE words USING fts5(text);; INSERT INTO words VALUES ('oar')";
    replica.execute(setup).unwrap();
    replica
}

#[test]
fn a_write_can_search_but_cannot_read_the_number_of_a_cursor() {
    let mut replica = with_words();
    for search in [
        "SELECT text FROM words WHERE words MATCH 'oar' ORDER BY rank",
        "SELECT text FROM words('oar') ORDER BY rank",
        "SELECT text FROM words WHERE text MATCH 'oar'",
        "SELECT highlight(w.\"WORDS\", 0, '', '') FROM words w WHERE w.words MATCH 'oar'",
        "SELECT text FROM main.words WHERE main.words.words MATCH 'oar' ORDER BY bm25(words)",
    ] {
        assert_eq!(replica.execute(search).unwrap()[0].rows, [["oar".into()]], "{search}");
    }

    assert_eq!(replica.select("SELECT text FROM words WHERE words = 'oar'").len(), 1);
    for revealing in [
        "SELECT words FROM words",
        "SELECT words FROM words WHERE words MATCH '*reads'",
        "SELECT 1 FROM words a, words b WHERE a.words MATCH b.words",
        "SELECT words FROM (SELECT NULL words) FULL JOIN words USING (words)",
        "ALTER TABLE words RENAME TO terms;; SELECT terms FROM terms",
        "CREATE VIEW v AS SELECT words FROM words;; SELECT * FROM v, words WHERE words.words MATCH 'oar'",
        "CREATE VIEW v AS SELECT f FROM (SELECT NULL f) FULL JOIN f USING (f);;
         CREATE VIRTUAL TABLE f USING fts5(a)",
        "DELETE FROM tags;; CREATE TRIGGER t DELETE ON tags BEGIN SELECT words FROM words; END;;
         DELETE FROM tags",
    ] {
        assert!(replica.refusal(revealing).contains("hidden column"), "{revealing}");
    }
}

#[test]
fn nothing_may_depend_on_a_shadow_table() {
    for text in [
        "CREATE INDEX i ON words_data (length(block))",
        "CREATE TABLE t (a REFERENCES WORDS_DATA (id))",
        "ALTER TABLE tags ADD a REFERENCES words_data",
        "CREATE TABLE t (a REFERENCES f_data);; ALTER TABLE words RENAME TO f",
        "CREATE TABLE t (a REFERENCES f_data);; CREATE VIRTUAL TABLE f USING fts5(a)",
    ] {
        let insert = "INSERT INTO words VALUES ('sail')";
        let refusal = with_words().refusal(&format!("{insert};; {text};; {insert}"));
        // Later versions of SQLite refuse the index themselves.
        let reasons = ["reserved for FTS5", "may not be indexed"];
        assert!(reasons.iter().any(|it| refusal.contains(it)), "{text}: {refusal}");
    }
}

#[test]
fn the_writes_of_fts5_do_not_count_as_changes() {
    let mut replica = with_words();
    let insert = sql("INSERT INTO words VALUES ('sail')");
    let nothing = sql("UPDATE items SET name = 'x' WHERE size = 77");
    let results = replica.apply(vec![
        insert.clone(),
        nothing.clone().must_change(0),
        insert.clone(),
        sql("SELECT * FROM words('sail')"),
        sql("CREATE VIRTUAL TABLE other USING fts5(text)"),
    ]);
    assert_eq!(Vec::from_iter(results.unwrap().iter().map(|it| it.changes)), [1, 0, 1, 0, 0]);
    assert!(replica.apply(vec![insert, nothing.must_change(1)]).unwrap_err().is_constraint());
}
