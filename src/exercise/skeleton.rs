//! Writes the *skeleton*: the files with which a student begins the exercise. The skeleton is a
//! complete solution with some sections (*blanks*) removed for the student to fill in. The tests of
//! the solution therefore also cover all code in the skeleton.
//!
//! In a solution, a blank begins with the comment `>>> STAGE`, which names the stage of the
//! exercise that it belongs to. It ends with the comment `<<< PLACEHOLDER`, where the placeholder
//! is the line that replaces the blank in the skeleton.

use std::path::Path;
use std::{fs, io};

use crate::stage::Stage;

/// The name and the text of each file.
type Files = &'static [(&'static str, &'static str)];

/// The files that the skeleton has in every language.
const COMMON: Files = &[
    ("README.md", include_str!("solutions/README.md")),
    ("PROTOCOL.md", include_str!("solutions/PROTOCOL.md")),
    (".gitignore", "/failure.jangada\n/raft\n/saved/\n/target/\n__pycache__/\n"),
];

/// The languages, with their files. The first file is the Raft server, the second implements the
/// protocol, and the third is the key-value service.
pub const LANGUAGES: [(&str, Files); 3] = [
    (
        "python",
        &[
            ("raft.py", include_str!("solutions/python/raft.py")),
            ("laboratory.py", include_str!("solutions/python/laboratory.py")),
            ("kv.py", include_str!("solutions/python/kv.py")),
            ("exercise.toml", "run = \"python3 raft.py\"\n{STAGES}"),
        ],
    ),
    (
        "rust",
        &[
            ("src/main.rs", include_str!("solutions/rust/main.rs")),
            ("src/laboratory.rs", include_str!("solutions/rust/laboratory.rs")),
            ("src/kv.rs", include_str!("solutions/rust/kv.rs")),
            ("Cargo.toml", include_str!("solutions/rust/manifest.toml")),
            (
                "exercise.toml",
                "build = \"cargo build --quiet --target-dir target\"\nrun = \"target/debug/raft\"\n{STAGES}",
            ),
        ],
    ),
    (
        "go",
        &[
            ("raft.go", include_str!("solutions/go/raft.go")),
            ("laboratory.go", include_str!("solutions/go/laboratory.go")),
            ("kv.go", include_str!("solutions/go/kv.go")),
            ("go.mod", include_str!("solutions/go/go.mod")),
            (
                "exercise.toml",
                "build = \"go build -buildvcs=false -o raft\"\nrun = \"./raft\"\n{STAGES}",
            ),
        ],
    ),
];

/// Writes the files of a language into a folder that has none of them. The blanks of the stage
/// `solved`, and of those before it, are filled in.
pub fn write_skeleton(folder: &Path, files: Files, solved: Option<Stage>) -> io::Result<()> {
    let all_files = files.iter().chain(COMMON);
    let existing = all_files.clone().find(|(name, _)| folder.join(name).symlink_metadata().is_ok());
    if let Some((name, _)) = existing {
        return Err(io::Error::other(format!(
            "{name} exists, and is never overwritten: choose another directory"
        )));
    }

    for (name, text) in all_files {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap_or(folder))?;

        // The files are templates. `{STAGES}` stands for the list of stages in `exercise.toml`.
        // `{SOURCE}` and `{SERVICE}` stand for the language's file names in the README.
        let text = with_blanks(text, solved).replace("{STAGES}", &declaration(solved));
        let (raft_file, _) = files[0];
        let (service_file, _) = files[2];
        fs::write(path, text.replace("{SOURCE}", raft_file).replace("{SERVICE}", service_file))?;
    }
    Ok(())
}

/// Returns the lines of `exercise.toml` that list the stages to check. Normally that is all stages.
///
/// The exception is a folder created with `--solved figure-8`, which scripts expect to pass its
/// check. The later stages are unsolved in that folder, so they appear only in a comment.
fn declaration(solved: Option<Stage>) -> String {
    let all = Stage::ALL.map(Stage::name);
    match solved {
        Some(Stage::Figure8) => {
            let (done, later) = all.split_at(Stage::DEFAULT.len());
            format!("# To continue, add the stages {later:?} to this list.\nstages = {done:?}\n")
        }
        _ => format!("stages = {all:?}\n"),
    }
}

/// Replaces the blanks of the stages after `solved` with their placeholders, and removes all
/// markers.
fn with_blanks(solution: &str, solved: Option<Stage>) -> String {
    let mut text = String::new();
    let mut is_in_blank = false;
    for line in solution.split_inclusive('\n') {
        if let Some((_, stage)) = line.split_once(" >>> ") {
            let stage = Stage::named(stage.trim()).expect("invariant: a blank names its stage");
            is_in_blank = solved.is_none_or(|solved| stage > solved);
        } else if let Some((comment_start, placeholder)) = line.split_once(" <<< ") {
            if is_in_blank {
                // Remove the comment sign, `#` or `//`, so that the placeholder becomes code.
                let indentation = comment_start.trim_end_matches(['#', '/']);
                text.extend([indentation, placeholder]);
            }
            is_in_blank = false;
        } else if !is_in_blank {
            text += line;
        }
    }
    text
}
