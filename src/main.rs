//! The `jangada` program is a server, its clients and the laboratory in one. This file installs the
//! allocator; [`cli`] parses the arguments and runs the command.

mod cli;

#[global_allocator]
static ALLOCATOR: cli::Allocator = cli::Allocator;

fn main() -> std::process::ExitCode {
    cli::main()
}
