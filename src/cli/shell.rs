//! `jangada completions` and `jangada man` generate shell completions and manual pages from the
//! definition of the command line.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;

use super::{Outcome, failed, print_result};

#[derive(Args)]
pub(crate) struct Completions {
    /// The shell
    shell: Shell,
}

#[derive(Args)]
pub(crate) struct Man {
    /// The directory to write to; it is created if it does not exist. `-` prints the main page
    dir: PathBuf,
}

/// A wrapper for `_jangada`, the completion function that clap generates for bash.
///
/// If the user presses Tab before typing anything of a word, and no subcommand can follow,
/// `_jangada` offers only options. The wrapper discards the suggestions if the word (`$2`) is empty
/// and all of them begin with `-`. Bash then falls back to offering file names.
const BASH_FILES: &str = r#"
_jangada_or_files() {
    _jangada "$@"
    [[ -n $2 || " ${COMPREPLY[*]}" == *" "[!-]* ]] || COMPREPLY=()
}
complete -F _jangada_or_files -o bashdefault -o default jangada
"#;

/// Prints the completion script for a shell.
pub(crate) fn completions(arguments: &Completions, mut command: Command) -> Outcome {
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut command, "jangada", &mut script);
    if arguments.shell == Shell::Bash {
        script.extend_from_slice(BASH_FILES.as_bytes());
    }
    print_result(&script)
        .map_err(|error| failed(format!("jangada: cannot write to standard output: {error}")))?;
    Ok(ExitCode::SUCCESS)
}

/// Writes a manual page for every command into a directory. If the directory is `-`, prints only
/// the main page on standard output.
pub(crate) fn man(arguments: &Man, command: Command) -> Outcome {
    if jangada_text::is_standard(&arguments.dir) {
        let mut page = Vec::new();
        let printed =
            clap_mangen::Man::new(command).render(&mut page).and_then(|()| print_result(&page));
        printed.map_err(|error| {
            failed(format!("jangada: cannot write to standard output: {error}"))
        })?;
        return Ok(ExitCode::SUCCESS);
    }

    let dir = &jangada_text::expand_home(&arguments.dir);
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(command, dir))
        .map_err(|error| failed(format!("jangada: {}: {error}", dir.display())))?;
    Ok(ExitCode::SUCCESS)
}
