//! Generates docs/settings.md from [`KEYS`], the table from which `jangada serve` makes its flags,
//! and checks that the page is current. `JANGADA_BLESS=1` writes it.

use std::fs;

use jangada::daemon::config::{KEYS, Key};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/settings.md");

const INTRODUCTION: &str = "\
# Settings

<!-- Generated: JANGADA_BLESS=1 cargo test --test cli settings -->

These are all settings of `jangada serve`. A flag overrides a variable, and a variable overrides the TOML file that
`--config` or `JANGADA_CONFIG` names. A setting's key in that file is its flag without the dashes: `--http-rate 100` is
`http-rate = 100`. A flag without a value is a switch, which is `true` or `false` in a variable and in the file.
`jangada config show` prints the settings in effect, and where each comes from.
";

/// The headings of the page, each with the first setting below it.
const SECTIONS: [(&str, &str); 7] = [
    ("Identity and data", "id"),
    ("Addresses", "listen"),
    ("TLS between servers", "tls"),
    ("HTTP", "tokens"),
    ("S3", "s3"),
    ("Raft and storage", "election-timeout"),
    ("The process", "shutdown-timeout"),
];

fn row(key: &Key) -> String {
    let value = key.value.map(|value| format!(" {value}")).unwrap_or_default();
    let variable = key.name.to_uppercase().replace('-', "_");
    // A default that depends on other settings is described within the help text.
    let (meaning, default) = match key.help.split_once(" [default: ") {
        Some((before, rest)) => {
            let (default, after) = rest.split_once(']').unwrap();
            (format!("{before}{after}"), default.to_owned())
        }
        None => {
            let default = key.default.filter(|it| !it.is_empty()).map(|it| format!("`{it}`"));
            (key.help.to_owned(), default.unwrap_or_default())
        }
    };
    format!("|`--{}{value}`|`JANGADA_{variable}`|{default}|{meaning}.|\n", key.name)
}

#[test]
fn the_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    for key in KEYS {
        if let Some((heading, _)) = SECTIONS.iter().find(|(_, first)| *first == key.name) {
            page += &format!("\n## {heading}\n\n");
            page += "|flag and key|variable|default|meaning|\n|---|---|---|---|\n";
        }
        page += &row(key);
    }
    if std::env::var_os("JANGADA_BLESS").is_some() {
        fs::write(PAGE, &page).unwrap();
    }
    assert_eq!(fs::read_to_string(PAGE).unwrap(), page, "JANGADA_BLESS=1 writes {PAGE} anew");
}
