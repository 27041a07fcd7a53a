//! The files and paths that a statement refers to.

use jangada_script::{Binding, Content, Expectation, FileCommand, Load, Statement};

/// Something that a statement refers to.
pub(super) enum Reference<'a> {
    /// A replicated file: its name, its uuid or the beginning of it.
    File(&'a mut String),
    /// A path on the host.
    Path(&'a mut String),
}

pub(super) fn for_each_reference(statement: &mut Statement, visit: &mut dyn FnMut(Reference<'_>)) {
    match statement {
        Statement::File { call, .. }
        | Statement::ExpectUnknownInBackground(call)
        | Statement::Expect(Expectation::Refused { call, .. } | Expectation::Unknown(call)) => {
            of_command(&mut call.command, visit);
        }
        Statement::Let { binding: Binding::Load(Load { path, .. }), .. } => {
            visit(Reference::Path(path));
        }
        Statement::Expect(Expectation::Content { file, content }) => {
            visit(Reference::File(file));
            of_content(content, visit);
        }
        Statement::Expect(Expectation::NoFile(file)) => visit(Reference::File(file)),
        _ => {}
    }
}

fn of_command(command: &mut FileCommand, visit: &mut dyn FnMut(Reference<'_>)) {
    match command {
        FileCommand::Load(Load { path, .. }) => visit(Reference::Path(path)),
        FileCommand::List(_) => {}
        FileCommand::Get { file, path, .. } => {
            visit(Reference::File(file));
            visit(Reference::Path(path));
        }
        FileCommand::Append { file, content, .. } => {
            visit(Reference::File(file));
            of_content(content, visit);
        }
        FileCommand::Cat { file, .. }
        | FileCommand::Delete { file, .. }
        | FileCommand::Rename { file, .. }
        | FileCommand::Stat { file, .. } => visit(Reference::File(file)),
        FileCommand::Batch(parts) => parts.iter_mut().for_each(|part| of_command(part, visit)),
    }
}

fn of_content(content: &mut Content, visit: &mut dyn FnMut(Reference<'_>)) {
    if let Content::Path(path) = content {
        visit(Reference::Path(path));
    }
}
