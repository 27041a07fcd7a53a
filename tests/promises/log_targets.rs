//! Every module that logs keeps its target when its code moves, because operators' filters name it.
//! `MOVED` in `src/log/lib.rs` gives a moved module the target that it had.

use std::fs;
use std::path::Path;

use crate::facts::Facts;

const MACROS: [&str; 5] = ["error!(", "warn!(", "info!(", "debug!(", "trace!("];

#[test]
fn every_module_that_logs_keeps_its_target() {
    let mut targets = Facts::default();
    for folder in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap() {
        let folder = folder.unwrap().path();
        if folder.is_dir() && !folder.ends_with("log") {
            let name = format!("jangada_{}", folder.file_name().unwrap().display());
            find_targets(&folder, &name, &mut targets);
        }
    }
    targets.assert_kept("log-targets.txt");
}

/// Adds the targets of the modules in a folder, grouped by their first name after `jangada`.
fn find_targets(folder: &Path, parent: &str, targets: &mut Facts) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        let module = match path.file_stem().unwrap().to_str().unwrap() {
            "tests" | "node_modules" => continue,
            "lib" | "mod" => parent.to_owned(),
            name => format!("{parent}::{name}"),
        };
        if path.is_dir() {
            find_targets(&path, &module, targets);
        } else if path.extension().is_some_and(|it| it == "rs") {
            let source = fs::read_to_string(path).unwrap();
            // `s3_error!` and `impl_debug!` do not log.
            let is_called =
                |name| source.match_indices(name).any(|(at, _)| !source[..at].ends_with('_'));
            if MACROS.into_iter().any(is_called) {
                let target = log::target_of(&module);
                targets.add(target.split("::").nth(1).unwrap(), [target.clone()]);
            }
        }
    }
}
