//! These functions find the replicated files and the host paths that a statement refers to. Saving
//! a session rewrites them, so that the scenario works in another run and another directory.

use std::path::{Component, Path, PathBuf};

use jangada_script::internal::{
    Binding, Expectation, FileCall, FileCommand, Load, Reference, Statement,
};

use super::host::resolve;

/// The path that makes `get` discard the content.
pub(super) const NOWHERE: &str = "/dev/null";

/// Rewrites the host paths of a statement so that it can be moved from the directory `from` to a
/// scenario in the directory `to`. If the directories differ, relative paths become absolute.
///
/// A scenario may write only inside its own directory, so an output path outside `to` becomes
/// `/dev/null`.
pub(crate) fn relocate(statement: &mut Statement, from: &Path, to: &Path) {
    // Prepend `.`, because `absolute` rejects the empty path, which means the current directory.
    let absolute = |path: PathBuf| std::path::absolute(Path::new(".").join(&path)).unwrap_or(path);
    let from = absolute(from.to_owned());
    let to = absolute(to.to_owned());

    let rewrite = |path: &mut String| {
        if from != to {
            *path = resolve(&from, path).to_string_lossy().into_owned();
        }
    };
    for_each_reference(statement, &mut |reference| match reference {
        Reference::File(_) => {}
        Reference::Path(path) => rewrite(path),
        Reference::Output(path) => match resolve(&from, path).strip_prefix(&to) {
            // A path that starts with `to` could still leave that directory through `..`.
            Ok(rest) if rest.components().all(|part| part != Component::ParentDir) => rewrite(path),
            _ => NOWHERE.clone_into(path),
        },
    });
}

/// Calls `visit` for each file name and host path in the statement.
pub(super) fn for_each_reference(statement: &mut Statement, visit: &mut dyn FnMut(Reference<'_>)) {
    match statement {
        Statement::File { call, .. } | Statement::ExpectUnknownInBackground(call) => {
            call.command.for_each_reference(visit);
        }
        Statement::TryFor { line, .. } => for_each_reference(line, visit),
        Statement::Let { binding: Binding::Load(Load { path, .. }), .. }
        | Statement::Submit(path) => {
            visit(Reference::Path(path));
        }
        Statement::Expect(expectation) => visit_expectation(expectation, visit),
        _ => {}
    }
}

/// Calls `visit` for each file name and host path in the expectation.
fn visit_expectation(expectation: &mut Expectation, visit: &mut dyn FnMut(Reference<'_>)) {
    match expectation {
        Expectation::Refused { call, .. } | Expectation::Unknown(call) => {
            call.command.for_each_reference(visit);
        }
        Expectation::Content { file, content } => {
            visit(Reference::File(file));
            content.for_each_reference(visit);
        }
        Expectation::NoFile(file) => visit(Reference::File(file)),
        Expectation::Not(expectation) => visit_expectation(expectation, visit),
        _ => {}
    }
}

/// Returns the paths on the host that a statement reads.
pub(crate) fn paths_read_by(mut statement: Statement) -> Vec<String> {
    let mut paths = Vec::new();
    match statement {
        Statement::Submit(path) => paths.push(path),
        // `get` writes its host path, and reads none.
        Statement::File { call: FileCall { command: FileCommand::Get { .. }, .. }, .. } => {}
        _ => for_each_reference(&mut statement, &mut |reference| {
            if let Reference::Path(path) = reference {
                paths.push(path.clone());
            }
        }),
    }
    paths
}
