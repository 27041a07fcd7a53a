//! This build script lists the files of the two web pages (the laboratory and `jangada browse`) and
//! the example scenarios, so that the crate can embed them unchanged.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::write(out.join("page.rs"), table("page", &["html", "css", "js", "svg"])?)?;
    fs::write(out.join("browse.rs"), table("browse", &["html", "css", "js", "svg"])?)?;
    // `scenarios` is a link to the project's examples, so that a package of this crate has them
    // too.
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
            // Skip the directory of an example program: its scenarios need its own state machine.
            if path.is_dir() && !path.join("main.rs").exists() {
                folders.push(path);
            } else if path.extension().is_some_and(|it| extensions.iter().any(|known| it == *known))
            {
                names.extend(path.strip_prefix(folder).ok().map(Path::to_owned));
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
