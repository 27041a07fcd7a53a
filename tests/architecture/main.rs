//! These tests check the rules of the architecture that cargo cannot: which words a module must not
//! contain, and the form of the sources.

mod crates;
mod cycles;
mod dependencies;
mod file_store;
mod findings;
mod internal;
mod links;
mod map;
mod tiers;

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

/// The words that the sources below a path must not contain outside their tests. The longest path
/// that matches counts.
const FORBIDDEN_WORDS: &[(&str, &[&str])] = &[
    ("raft", SIDE_EFFECTS),
    ("museum", PURE),
    ("storage", &["std::fs", "std::thread", "std::sync::mpsc", "rustix"]),
    ("storage/directory", &[]),
    ("invariants", PURE),
    ("invariants/blackbox", &["std::net", "std::thread"]),
    ("invariants/blackbox/writer", &["std::net"]),
    ("engine/server", FILE_STORE),
    ("engine/state_machine", FILE_STORE),
    ("engine/supervisor", FILE_STORE),
    ("engine/seam/controls", FILE_STORE),
    ("engine/seam/disk", FILE_STORE),
    ("client/backup/folder", OUTSIDE_WORLD),
    ("sync", &["fs::", "rustix", "tempfile", ".metadata()", ".exists()", "Content::from_file"]),
    ("sync/extract", &[]),
    ("sync/file_system/destination", &[]),
    ("sync/file_system/real", &[]),
    ("host", OUTSIDE_WORLD),
    ("host/environment/system", &[]),
    // Only a real process has standard output and standard error.
    ("host/monitoring/output", &[]),
    ("daemon", OUTSIDE_WORLD),
    // These start a server on the real machine, or read its settings before that.
    ("host/run", &[]),
    ("host/config", OUTSIDE_WORLD.split_at(1).1),
    ("daemon/server", &[]),
    // These are an operator's commands for the directory of a server that does not run.
    ("host/bootstrap/data_directory", &[]),
    ("daemon/salvage", &[]),
    // These work on the operator's own folder, which in the simulation is a temporary one.
    ("daemon/durable", &[]),
    ("daemon/renewal", &[]),
    ("whole/operator/certificates", &["std::thread", "new_v4"]),
    // A `DiskMachine` opens its database itself, which in the simulation is in a temporary folder.
    ("whole/nodes/disk_ledger", &["std::thread", "new_v4"]),
    ("why", PURE),
    ("lab/diagram", PURE),
    ("lab/explore", PURE),
    ("lab/why", PURE),
    ("lab/sim", &["actix"]),
    ("whole", &["std::fs", "std::thread", "new_v4", "Environment::system", "Client::new("]),
];

/// The three actors carry any state machine, and reach the file store only through `engine/seam`.
const FILE_STORE: &[&str] = &[
    "jangada_files",
    "::files",
    "FileStore",
    "file_store",
    "feature_level",
    "LockFact",
    "Upload",
    "upload",
];

/// A running server gets all this from the `Environment` that it was given. The first word is how
/// code chooses the real one.
const OUTSIDE_WORLD: &[&str] = &[
    "Environment::system",
    "std::fs",
    "fs::",
    "std::os",
    "rustix",
    "DataDir::",
    "DataPath::real",
    "BlackBox::open",
    "jangada_text::read",
    ".metadata()",
    ".exists()",
    "Tcp",
    "UdpSocket",
    "ToSocketAddrs",
    "socket2",
    "tokio::net",
    "Server::build",
    "SystemTime::now",
    "new_v4",
    "std::thread",
    "thread::",
    "spawn_blocking",
];

/// No runtime, files or sockets.
const PURE: &[&str] = &["actix::", "actix_rt", "tokio::", "std::fs", "std::net"];

/// The core is a plain value: no clock, no randomness of its own, no files, sockets or locks.
const SIDE_EFFECTS: &[&str] = &[
    "actix",
    "tokio",
    "std::fs",
    "std::net",
    "std::io",
    "std::thread",
    "rand::",
    "Mutex",
    "RwLock",
    "HashMap",
    "HashSet",
    "Instant::now",
    "SystemTime",
];

/// Longer files should be split.
const MAX_FILE_LINES: usize = 1000;

/// So no flag, setting, variable or message of a server leads to a bug of the museum.
const MAY_SWITCH_BUGS: [&str; 4] = [
    "museum/run",
    "museum/internal",
    "engine/runtime/virtual_time",
    "engine/supervisor/interventions",
];

#[test]
fn sources_follow_the_rules() {
    let faults: Vec<_> = sources().iter().flat_map(Source::faults).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// A rule for code that has moved would pass without checking anything.
#[test]
fn each_rule_names_a_path_that_exists() {
    let sources = sources();
    let paths = FORBIDDEN_WORDS.iter().map(|(path, _)| *path).chain(MAY_SWITCH_BUGS);
    for path in paths.chain([internal::RELEASED_FIELDS]) {
        assert!(sources.iter().any(|it| it.path.starts_with(path)), "src/{path} does not exist");
    }
}

#[test]
fn rules_detect_violations() {
    let faults = |module: &str, text: &str| Source::new(module, text).faults().len();
    assert_eq!(faults("raft", "// crate::files\n/// [`crate::actors`] and tokio\nfn f() {}"), 0);
    assert_eq!(faults("raft", "let map = std::collections::HashMap::new();"), 1);
    assert_eq!(faults("raft", "#[cfg(test)]\nmod tests {\n    use std::fs;\n}"), 0);
    assert_eq!(faults("raft", "#[cfg(test)]\nmod tests;\nuse std::fs;"), 1);
    assert_eq!(faults("raft", "if is_on(Bug::A) && late {\n}"), 0);
    assert_eq!(faults("raft", "if late && !is_on(Bug::A) {\n}"), 1);
    assert_eq!(faults("raft", "let index = if is_on(Bug::A) { 0 } else { last };"), 1);
    assert_eq!(faults("engine/server/calls", "use jangada_files::internal::renews;"), 1);
    assert_eq!(faults("engine/supervisor/mod", "use super::files::Client;"), 1);
    assert_eq!(faults("engine/state_machine/mod", "use crate::files::Client;"), 1);
    assert_eq!(faults("engine/state_machine/mod", "machine.file_store();"), 1);
    assert_eq!(faults("engine/files/upkeep", "use jangada_files::internal::renews;"), 0);
    assert_eq!(faults("storage/log", "use std::fs;"), 1);
    assert_eq!(faults("storage/directory/folder", "use std::fs;"), 0);
    assert_eq!(faults("files", "#[expect(dead_code)]\nfn f() {}"), 1);
    assert_eq!(faults("files", "#[allow(\n    dead_code,\n    reason = \"so\"\n)]\nfn f() {}"), 0);
    assert_eq!(faults("files", "#[expect(a, reason = \"x [y]\")]\n#[allow(b)]\nfn f() {}"), 1);
    assert_eq!(faults("files", "#[error(transparent)]\nA(#[from] B),\n#[error(\"no\")]\nC,"), 0);
    assert_eq!(faults("files", "#[error(\"it says: {0}\")]\nA(#[from] B),"), 1);
    assert_eq!(faults("files", &"\n".repeat(MAX_FILE_LINES + 1)), 1);
}

/// A source file without its comments.
struct Source {
    path: PathBuf,
    text: String,
}

fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut folders = vec![root.clone()];
    let mut sources = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("src can be read") {
            let path = entry.expect("src can be read").path();
            if path.is_dir() && !path.is_symlink() && !path.ends_with("node_modules") {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let inner = path.strip_prefix(&root).expect("below src").to_owned();
                let text = fs::read_to_string(&path).expect("sources are UTF-8");
                sources.push(Source::new(inner.with_extension(""), &text));
            }
        }
    }
    assert!(sources.len() > 1, "no sources below {}", root.display());
    sources
}

impl Source {
    /// The source at this path below `src`, without its extension.
    fn new(path: impl Into<PathBuf>, text: &str) -> Self {
        let path = path.into();
        let code = |line: &str| {
            if line.trim_start().starts_with("//") {
                String::new()
            } else {
                line.split(" // ").next().unwrap_or_default().to_owned()
            }
        };
        let text = text.split('\n').map(code).collect::<Vec<_>>().join("\n");
        Self { path, text }
    }

    fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        let mut fault = |what: String| faults.push(format!("src/{}: {what}", self.path.display()));
        if self.text.lines().count() > MAX_FILE_LINES {
            fault(format!("is longer than {MAX_FILE_LINES} lines: give each idea a file"));
        }
        if attributes(&self.text).any(|attribute| !attribute.contains("reason =")) {
            fault("has an #[allow] or #[expect] without a reason".to_owned());
        }
        if repeats_its_source(&self.text) {
            fault("has an error that says its cause, and names it as its source".to_owned());
        }
        let code = self.without_tests();
        let mut switches = code.lines().filter(|line| line.contains("is_on(Bug::"));
        if let Some(line) = switches.find(|line| !line.trim_start().starts_with("if is_on(")) {
            fault(format!("has a museum switch that is no statement of its own: {}", line.trim()));
        }
        let is_sandbox = MAY_SWITCH_BUGS.iter().any(|path| self.path == Path::new(path));
        if code.contains("replace_bug_of_run") && !is_sandbox {
            fault("switches a bug on, which only the supervisor of a sandbox may".to_owned());
        }
        let rules = FORBIDDEN_WORDS.iter().filter(|(path, _)| self.path.starts_with(path));
        if let Some((path, words)) = rules.max_by_key(|(path, _)| path.len()) {
            for word in words.iter().filter(|word| code.contains(**word)) {
                fault(format!("mentions {word}, which {path} must not know"));
            }
        }
        faults
    }

    fn without_tests(&self) -> &str {
        let is_test = self
            .path
            .iter()
            .any(|part| ["tests", "testing", "round_trips"].map(OsStr::new).contains(&part));
        match self.text.find("#[cfg(test)]\nmod tests {") {
            _ if is_test => "",
            Some(tests) => &self.text[..tests],
            None => &self.text,
        }
    }
}

/// Whether an error has both a text of its own, which contains the cause in this crate, and a
/// source. Programs that print an error with its sources would say the cause twice.
fn repeats_its_source(text: &str) -> bool {
    let mut errors = text.split("#[error(").skip(1).filter(|it| !it.starts_with("transparent"));
    errors.any(|error| ["#[from]", "#[source]"].iter().any(|attribute| error.contains(attribute)))
}

/// The `#[allow]` and `#[expect]` attributes, also those of whole files.
fn attributes(text: &str) -> impl Iterator<Item = &str> {
    let starts = ["#[allow(", "#[expect(", "#![allow(", "#![expect("];
    starts.into_iter().flat_map(move |start| {
        text.split(start).skip(1).map(|rest| rest.split(")]").next().unwrap_or(rest))
    })
}
