//! These tests check that the manual stays usable: each link leads to a file and to a heading in
//! it, and the index names each page.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the Markdown files in a folder of the repository.
fn pages(folder: &str) -> impl Iterator<Item = PathBuf> {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder))
        .expect("the folder can be read");
    let files = files.map(|file| file.expect("the folder can be read").path());
    files.filter(|path| path.extension().is_some_and(|it| it == "md"))
}

/// Returns the anchors of a page's headings, as GitHub spells them.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    page.lines().filter(|line| line.starts_with('#')).map(|line| {
        let words = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.chars().filter(|it| it.is_alphanumeric() || "-_".contains(*it)).collect()
    })
}

fn resolves(link: &str, page: &Path) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    match anchor {
        "" => target.exists(),
        _ => fs::read_to_string(target).is_ok_and(|text| anchors(&text).any(|it| it == anchor)),
    }
}

#[test]
fn no_link_of_the_manual_is_dead() {
    let mut dead = Vec::new();
    for page in [".", "docs", "examples", "src"].into_iter().flat_map(pages) {
        let text = fs::read_to_string(&page).unwrap();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let broken = links.filter(|link| !link.contains("://") && !resolves(link, &page));
        dead.extend(broken.map(|link| format!("{}: {link}", page.display())));
    }
    assert!(dead.is_empty(), "{dead:#?}");
}

#[test]
fn the_index_of_the_manual_names_each_page() {
    let index = include_str!("../../docs/SUMMARY.md");
    for page in pages("docs").filter(|page| !page.ends_with("SUMMARY.md")) {
        let name = page.file_name().unwrap().display();
        assert!(index.contains(&format!("]({name})")), "docs/SUMMARY.md has no link to {name}");
    }
}

/// Readers search the manual for the line in their log.
#[test]
fn the_log_messages_in_the_manual_exist() {
    let page = include_str!("../../docs/troubleshooting.md");
    let table = page.split("| log message |").nth(1).unwrap().split("\n\n").next().unwrap();
    let cells = table.lines().skip(2).filter_map(|row| row.split('|').nth(1));
    let code: String = super::sources().into_iter().map(|it| it.text).collect();
    let code = Vec::from_iter(code.split_whitespace().filter(|it| *it != "\\")).join(" ");
    // These come from rustls, or are assembled from parts.
    let exempt =
        ["it is for", "certificate not valid", "UnknownIssuer", "BadSignature", "DecryptError"];
    for quote in cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)) {
        let is_value = |word: &str| word.contains(|it: char| it.is_uppercase() || it.is_numeric());
        let start = Vec::from_iter(quote.split(' ').take_while(|it| !is_value(it))).join(" ");
        assert!(code.contains(&start) || exempt.iter().any(|it| quote.starts_with(it)), "{quote}");
    }
}
