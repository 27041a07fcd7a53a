//! The `jangada` program is a server, its clients and the laboratory in one. [`cli`] parses the
//! arguments and runs the command.

mod cli;

fn main() -> std::process::ExitCode {
    cli::main()
}
