//! `jangada_console` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_console = jangada::console: {
        ColorChoice, Options, PlainScreen, SessionOptions, main, prompt, prompt_with, replay,
        watch_notices,
    }
}

functions! {
    fn prompt_with[M: machine::AnyMachine](simulation: &lab::Simulation<M>)
        -> std::process::ExitCode;
}

mod fleet {
    names! {
        jangada_console::fleet = jangada::fleet: {
            Credentials, LocalCluster, LocalClusterOptions, RemoteCluster, RemoteClusterOptions,
            unsupported_lines,
        }
    }
}

fn prompt_of<M: machine::AnyMachine>() -> std::process::ExitCode {
    prompt::<M>()
}
