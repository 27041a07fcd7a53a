//! These tests check that SQL which is slow to compile cannot hold up a node. They measure the work
//! of a compilation by the number of SQLite's allocations, which does not depend on the machine.

use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;

/// The most allocations that a transaction may make without a trial.
const FEW_ALLOCATIONS: u64 = 100_000;

/// The ways in which a table can use the previous one, which is `@`.
const LINKS: [&str; 10] = [
    "SELECT a FROM @",
    "SELECT a AND a AS a FROM @",
    "SELECT (SELECT 1 FROM tags) + @.a + [A] AS a FROM @",
    "SELECT * FROM @",
    "SELECT @.a FROM @",
    "SELECT (SELECT a FROM @) a",
    "SELECT 1 a WHERE 1 IN @",
    "SELECT x.a FROM @ x, @ y",
    "SELECT a FROM @ UNION ALL SELECT a FROM @",
    "WITH w AS (SELECT a FROM @) SELECT x.a FROM w x, w y",
];

/// The ways to reach the view `top`. The last statement is the transaction, and the others prepare
/// the schema.
const ROUTES: [&[&str]; 7] = [
    &["INSERT INTO tags (tag) SELECT a FROM top"],
    &["DELETE FROM tags WHERE tag IN main.'Top'"],
    &["SELECT * FROM pragma_table_info('to' || 'p')"],
    &["ALTER TABLE tags RENAME COLUMN tag TO label"],
    &["CREATE TABLE copy AS SELECT * FROM top"],
    &["CREATE TRIGGER t AFTER DELETE ON tags BEGIN SELECT a FROM top; END", "DELETE FROM items"],
    &[
        "CREATE VIRTUAL TABLE s USING fts5(a, content = 'top', content_rowid = a)",
        "INSERT INTO s (s) VALUES ('rebuild')",
    ],
];

/// Draws the tables `c0` to `top`, each of which uses the previous one. Returns their names and
/// their `SELECT` statements.
fn draw_chain(rng: &mut ChaCha8Rng) -> Vec<(String, String)> {
    let length = *[1, 2, 3, 8, 20, 40, 150].choose(rng).unwrap();
    let mut links = vec![LINKS.choose(rng).unwrap(), LINKS.choose(rng).unwrap()];
    links.truncate(rng.random_range(1..=2));

    let mut chain = vec![("c0".to_owned(), "SELECT size a FROM items".to_owned())];
    for previous in 0..length {
        let spelling = ["c#", "C#", "[c#]", "\"c#\"", "'c#'"].choose(rng).unwrap();
        let link = links.choose(rng).unwrap().replace('@', spelling);
        chain.push((format!("c{}", previous + 1), link.replace('#', &previous.to_string())));
    }
    chain.push(("top".to_owned(), format!("SELECT a FROM c{length}")));
    chain
}

/// Draws the statements that prepare the schema, and a transaction that compiles a chain.
fn draw_case(rng: &mut ChaCha8Rng) -> (Vec<String>, Vec<String>) {
    let mut chain = draw_chain(rng);
    // A `WITH` table may use a later one.
    chain.shuffle(rng);

    if rng.random_ratio(1, 3) {
        let form =
            ["AS", "(a) AS", "AS MATERIALIZED", "(a) AS NOT MATERIALIZED"].choose(rng).unwrap();
        let tables = chain.iter().map(|(name, select)| format!("{name} {form} ({select})"));
        let with = format!("WITH {} SELECT a FROM top", Vec::from_iter(tables).join(", "));
        return (Vec::new(), vec![with]);
    }

    let views = chain.iter().map(|(name, select)| format!("CREATE VIEW {name} AS {select}"));
    let route = ROUTES.choose(rng).unwrap().iter().map(ToString::to_string);
    let mut schema = Vec::from_iter(views.chain(route));
    let first_of_transaction = if rng.random_ratio(1, 5) { 0 } else { schema.len() - 1 };
    let transaction = schema.split_off(first_of_transaction);
    (schema, transaction)
}

fn statements(texts: &[String]) -> Vec<Statement> {
    texts.iter().map(sql).collect()
}

/// Returns a statement with a chain of `WITH` tables, for which SQLite needs quadratic time.
fn long_chain() -> Statement {
    let links = (0..500).map(|it| format!(", c{} AS (SELECT a FROM c{it})", it + 1));
    sql(format!("WITH c0 AS (SELECT 1 a){} SELECT a FROM c500", String::from_iter(links)))
}

#[test]
fn a_transaction_without_a_trial_compiles_with_little_work() {
    let mut accepted = 0;
    let mut refused = 0;
    for seed in 0..250 {
        let (schema, transaction) = draw_case(&mut ChaCha8Rng::seed_from_u64(seed));
        let mut replica = Replica::new();
        replica.apply(statements(&schema)).unwrap();
        if seed % 2 == 0 {
            replica = replica.restarted();
        }

        // A session trims this space, which SQLite would read as a part of a name.
        let padding = if seed % 3 == 0 { "\u{a0}" } else { "" };
        let padded =
            Vec::from_iter(transaction.iter().map(|it| sql([padding, it, padding].concat())));
        let reply = replica.apply(Statement::untried(&padded));
        let allocations = memory::allocations();
        assert!(allocations <= FEW_ALLOCATIONS, "seed {seed}: {allocations} for {transaction:?}");
        match reply {
            Ok(_) => accepted += 1,
            Err(error) if error.exceeds_budget() => refused += 1,
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }
    assert!(accepted > 20 && refused > 20, "{accepted} accepted, {refused} refused");
}

#[test]
fn ordinary_transactions_need_no_trial_beside_a_large_view() {
    let mut replica = Replica::new();
    let report = vec!["SELECT name FROM items"; 100].join(" UNION ALL ");
    replica.execute(&format!("CREATE VIEW report AS {report}")).unwrap();
    replica.execute("CREATE VIEW name AS SELECT name, size FROM items").unwrap();
    let audit =
        "INSERT INTO tags (tag) SELECT old.name || new.name WHERE old.name IS NOT new.name;";
    let trigger =
        format!("CREATE TRIGGER audit AFTER UPDATE ON items BEGIN {} END", audit.repeat(20));
    replica.execute(&trigger).unwrap();

    let with = "WITH old AS (SELECT name.name FROM name WHERE name.size > 1) \
        DELETE FROM tags WHERE tag IN old OR item IN old";
    let many_rows = format!("INSERT INTO tags (tag) VALUES {}", vec!["(1)"; 2000].join(", "));
    let many_statements = vec![sql("INSERT INTO tags (tag) SELECT 1"); 1000];
    for transaction in [vec![sql(with)], vec![sql(many_rows)], many_statements] {
        replica.apply(Statement::untried(&transaction)).unwrap();
    }

    let large = Statement::untried(&[sql("INSERT INTO tags (tag) SELECT * FROM report")]);
    assert!(replica.apply(large).unwrap_err().exceeds_budget());
}

#[test]
fn the_statements_of_a_transaction_share_one_limit() {
    let mut replica = Replica::new();
    let large = ["SELECT 1", "SELECT 2"].map(|it| sql(vec![it; 50].join(" UNION ALL ")));
    replica.apply(Statement::untried(&large[..1])).unwrap();
    assert!(replica.apply(Statement::untried(&large)).unwrap_err().exceeds_budget());
}

#[test]
fn triggers_and_constraints_count_for_each_statement() {
    let terms = Vec::from_iter((0..1000).map(|it| format!("abs({it})"))).join(", ");
    let updates = Vec::from_iter((0..100).map(|it| sql(format!("UPDATE t SET a = {it}"))));
    for schema in [
        format!("CREATE TABLE t (a CHECK (a IN ({terms})))"),
        format!(
            "CREATE TABLE t (a);; CREATE TRIGGER u AFTER UPDATE ON t BEGIN SELECT 1 IN ({terms}); END"
        ),
    ] {
        let mut replica = Replica::new();
        replica.execute(&schema).unwrap();
        replica.apply(Statement::untried(&updates[..1])).unwrap();
        assert!(replica.apply(Statement::untried(&updates)).unwrap_err().exceeds_budget());
    }
}

#[test]
fn an_integrity_check_needs_a_trial() {
    for text in ["PRAGMA integrity_check", "\u{a0}PRAGMA quick_check", "; /* */ pragma quick_check"]
    {
        let reply = Replica::new().apply(Statement::untried(&[sql(text)]));
        assert_eq!(reply, Err(SqlError::needs_trial()), "{text}");
    }
}

/// Refuses each allocation of a trial in turn, as a deadline may.
#[test]
fn a_trial_leaves_no_trace_whichever_allocation_fails() {
    let mut replica = Replica::new();
    replica.execute("INSERT INTO items (name) VALUES (printf('%.*c', 5000, 'x'))").unwrap();
    let records = replica.records();

    let write = "INSERT INTO tags (tag) VALUES (1)";
    for (last, is_valid) in [
        ("SELECT name, upper(name), zeroblob(5000), sqrt(name), date(name) FROM items", true),
        ("CREATE INDEX stale ON items (date(name))", false),
    ] {
        let trial = Statement::trial_of(&[sql(write), sql(last)]);
        for refused in 1.. {
            memory::REFUSED_IN_TEST.set(Some(refused));
            let answer = replica.0.query(trial.clone()).unwrap();
            memory::REFUSED_IN_TEST.set(None);

            assert!(is_valid || answer.is_err(), "{last} passes without allocation {refused}");
            if memory::allocations() < refused {
                assert_eq!(answer.is_ok(), is_valid, "{last}: {answer:?}");
                assert!(refused > 5, "{last} has too few allocations");
                break;
            }
        }
        assert_eq!(replica.records(), records, "{last}");
    }
}

#[test]
fn a_deadline_ends_a_compilation() {
    let session = machine::with_schema(Shop::MIGRATIONS).unwrap();
    let long_ago = tokio::time::Instant::now() - Duration::from_secs(1);
    let budget = supervision::Budget { deadline: Some(long_ago), ..Default::default() };

    assert!(session.read(&long_chain(), budget).unwrap_err().is_interrupt());
    assert!(memory::allocations() < 1000, "{} allocations", memory::allocations());
    assert_eq!(session.read(&sql("SELECT 1"), Default::default()).unwrap().rows, [[1.into()]]);
}

#[test]
fn a_trial_fails_if_it_ends_after_its_deadline() {
    let mut replica = Replica::new();
    replica.execute("INSERT INTO tags (tag) VALUES (1)").unwrap();
    let trial = Statement::trial_of(&[sql("DELETE FROM tags")]).with_timeout(Duration::ZERO);
    let error = replica.0.query(trial).unwrap().unwrap_err();
    assert!(error.message.contains("allow more time"), "{error}");
    assert_eq!(replica.select("SELECT tag FROM tags"), [[1.into()]]);
}
