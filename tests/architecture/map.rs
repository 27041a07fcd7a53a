//! These tests compare the maps in `src/README.md` and `examples/README.md` with what exists.

use std::fs;
use std::path::Path;

use super::tiers::packages;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const MAP: &str = include_str!("../../src/README.md");

/// Returns the cells of each row of the table that begins with this heading.
fn rows(heading: &str) -> impl Iterator<Item = Vec<&'static str>> {
    let table = MAP.split_once(heading).expect("the map has this table").1.lines().skip(2);
    let rows = table.take_while(|line| line.starts_with('|'));
    rows.map(|row| row.split('|').skip(1).map(str::trim).collect())
}

/// Returns the target of the first link in a cell.
fn link(cell: &str) -> &str {
    cell.split(['(', ')']).nth(1).expect("the cell has a link")
}

#[test]
fn each_crate_is_on_the_map_below_those_that_it_uses() {
    let package = |row: Vec<&str>| match link(row[1]).split('/').next().unwrap() {
        "cli" => "jangada".to_owned(),
        folder => format!("jangada-{folder}"),
    };
    let order = Vec::from_iter(rows("| layer |").map(package));
    let packages = packages();
    let place = |name: &str| order.iter().position(|it| it == name);
    assert_eq!(order.len(), packages.len());
    for package in packages {
        let user = package["name"].as_str().unwrap();
        assert!(place(user).is_some(), "src/README.md lacks {user}");
        let dependencies = package["dependencies"].as_array().unwrap().iter();
        for used in dependencies.filter(|it| it["kind"] != "dev") {
            let used = used["name"].as_str().unwrap();
            assert!(place(used) < place(user), "{user} uses {used}, which is below it on the map");
        }
    }
}

#[test]
fn things_happen_where_the_map_says() {
    let rows = Vec::from_iter(rows("| what |"));
    assert!(!rows.is_empty());
    for row in rows {
        let source = fs::read_to_string(Path::new(ROOT).join("src").join(link(row[1]))).unwrap();
        assert!(source.contains(row[2].trim_matches('`')), "{row:?}");
    }
}

#[test]
fn each_example_is_listed() {
    let list = include_str!("../../examples/README.md");
    for entry in fs::read_dir(Path::new(ROOT).join("examples")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let is_example = name.ends_with(".rs") || name.ends_with(".jangada");
        assert!(
            !is_example || list.contains(&format!("]({name})")),
            "examples/README.md lacks {name}"
        );
    }
}
