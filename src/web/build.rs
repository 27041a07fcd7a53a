//! This build script lists the files of the two web pages (the laboratory and `jangada browse`) and
//! the example scenarios, so that the crate can embed them unchanged.

use std::path::PathBuf;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::write(out.join("page.rs"), table("page", &["html", "css", "js", "svg"])?)?;
    fs::write(out.join("browse.rs"), table("browse", &["html", "css", "js", "svg"])?)?;
    // `scenarios` is a symbolic link to the project's `examples/`. A crate's package can contain
    // only what is in the crate's own folder, and the link brings the examples there.
    fs::write(out.join("examples.rs"), table("scenarios", &["jangada", "txt"])?)
}

/// Returns the Rust source of an array with the name and the content of each file below `folder`
/// that has one of these extensions.
fn table(folder: &str, extensions: &[&str]) -> io::Result<String> {
    println!("cargo::rerun-if-changed={folder}");

    let mut names = Vec::new();
    let mut folders = vec![PathBuf::from(folder)];
    while let Some(inner) = folders.pop() {
        for entry in fs::read_dir(inner)? {
            let path = entry?.path();
            let has_extension = path
                .extension()
                .is_some_and(|actual| extensions.iter().any(|known| actual == *known));
            // Skip a directory with a `main.rs`. It is an example program, whose scenarios need
            // that program's own state machine.
            if path.is_dir() && !path.join("main.rs").exists() {
                folders.push(path);
            } else if has_extension && let Ok(name) = path.strip_prefix(folder) {
                names.push(name.to_owned());
            }
        }
    }
    names.sort();

    let row = |name: &PathBuf| {
        let path = format!("/{folder}/{}", name.display());
        format!("({name:?}, include_str!(concat!(env!(\"CARGO_MANIFEST_DIR\"), {path:?}))),\n")
    };
    Ok(format!("&[{}]", names.iter().map(row).collect::<String>()))
}
