//! These functions find the replicated files and the host paths that a statement refers to. Saving
//! a session rewrites them, so that the scenario works in another run and another folder.

use std::path::{Component, Path, PathBuf};

use jangada_script::{Binding, Content, Expectation, FileCall, FileCommand, Load, Statement};

use super::host::resolve;

/// Something that a statement refers to.
pub(super) enum Reference<'a> {
    /// A replicated file: its name, its uuid or the beginning of it.
    File(&'a mut String),
    /// A path on the host.
    Path(&'a mut String),
    /// A path on the host that is written.
    Output(&'a mut String),
}

/// The path at which `get` keeps nothing.
pub(super) const NOWHERE: &str = "/dev/null";

/// Makes a statement whose paths start in the folder `from` fit for a scenario in the folder `to`.
/// Because that writes only there, what was written elsewhere is read and not kept.
pub(crate) fn relocate(statement: &mut Statement, from: &Path, to: &Path) {
    let absolute = |path: PathBuf| std::path::absolute(Path::new(".").join(&path)).unwrap_or(path);
    let (from, to) = (absolute(from.to_owned()), absolute(to.to_owned()));
    let moved = |path: &mut String| {
        if from != to {
            *path = resolve(&from, path).to_string_lossy().into_owned();
        }
    };
    for_each_reference(statement, &mut |reference| match reference {
        Reference::File(_) => {}
        Reference::Path(path) => moved(path),
        Reference::Output(path) => match resolve(&from, path).strip_prefix(&to) {
            Ok(inside) if inside.components().all(|it| it != Component::ParentDir) => moved(path),
            _ => NOWHERE.clone_into(path),
        },
    });
}

pub(super) fn for_each_reference(statement: &mut Statement, visit: &mut dyn FnMut(Reference<'_>)) {
    match statement {
        Statement::File { call, .. } | Statement::ExpectUnknownInBackground(call) => {
            of_command(&mut call.command, visit);
        }
        Statement::TryFor { line, .. } => for_each_reference(line, visit),
        Statement::Let { binding: Binding::Load(Load { path, .. }), .. }
        | Statement::Submit(path) => {
            visit(Reference::Path(path));
        }
        Statement::Expect(expectation) => of_expectation(expectation, visit),
        _ => {}
    }
}

fn of_expectation(expectation: &mut Expectation, visit: &mut dyn FnMut(Reference<'_>)) {
    match expectation {
        Expectation::Refused { call, .. } | Expectation::Unknown(call) => {
            of_command(&mut call.command, visit);
        }
        Expectation::Content { file, content } => {
            visit(Reference::File(file));
            of_content(content, visit);
        }
        Expectation::NoFile(file) => visit(Reference::File(file)),
        Expectation::Not(expectation) => of_expectation(expectation, visit),
        _ => {}
    }
}

/// Returns the paths on the host that a statement reads.
pub(crate) fn paths_read_by(mut statement: Statement) -> Vec<String> {
    let mut paths = Vec::new();
    match statement {
        Statement::Submit(path) => paths.push(path),
        Statement::File { call: FileCall { command: FileCommand::Get { .. }, .. }, .. } => {}
        _ => for_each_reference(&mut statement, &mut |reference| {
            if let Reference::Path(path) = reference {
                paths.push(path.clone());
            }
        }),
    }
    paths
}

fn of_command(command: &mut FileCommand, visit: &mut dyn FnMut(Reference<'_>)) {
    match command {
        FileCommand::Load(Load { path, .. }) => visit(Reference::Path(path)),
        FileCommand::Write { content, .. } => of_content(content, visit),
        FileCommand::List(_)
        | FileCommand::Take(_)
        | FileCommand::Unlock(_)
        | FileCommand::Limits { .. }
        | FileCommand::Locks
        | FileCommand::Propose(_)
        | FileCommand::Query(..) => {}
        FileCommand::IfLock(_, change) => of_command(change, visit),
        FileCommand::Get { file, path, .. } => {
            visit(Reference::File(file));
            visit(Reference::Output(path));
        }
        FileCommand::Append { file, content, .. } => {
            visit(Reference::File(file));
            of_content(content, visit);
        }
        FileCommand::Cat { file, .. }
        | FileCommand::Delete { file, .. }
        | FileCommand::Rename { file, .. }
        | FileCommand::Copy { file, .. }
        | FileCommand::Attribute { file, .. }
        | FileCommand::Stat { file, .. } => visit(Reference::File(file)),
        FileCommand::Batch(parts) => parts.iter_mut().for_each(|part| of_command(part, visit)),
    }
}

fn of_content(content: &mut Content, visit: &mut dyn FnMut(Reference<'_>)) {
    if let Content::Path(path) = content {
        visit(Reference::Path(path));
    }
}
