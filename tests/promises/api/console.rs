//! `jangada::console` of release 0.1.0. Never edit this file to make it compile.

use std::io;
use std::panic::UnwindSafe;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use jangada::console::{
    ColorChoice, Options, PlainScreen, SessionOptions, main, replay, watch_notices,
};
use jangada::{actors, client, script, storage};

use super::Value;

structs! {
    Options {
        servers: u64, seed: Option<u64>, virtual_time: bool, disks: storage::DiskKind,
        connect: Vec<client::Endpoint>, cacert: Option<PathBuf>, token_file: Option<PathBuf>,
        tls: Option<PathBuf>, session: SessionOptions,
    };
    SessionOptions { keep_going: bool, color: ColorChoice };
}

enums! {
    ColorChoice { Auto, Always, Never }
}

implements! {
    for ColorChoice { Value + Copy + Default + clap::ValueEnum }
    for Options { Value + clap::Args + clap::FromArgMatches }
    impl[W: Send] for PlainScreen<W> { Send }
    impl[W: Unpin] for PlainScreen<W> { Unpin }
    impl[W: UnwindSafe] for PlainScreen<W> { UnwindSafe }
    impl[W: io::Write] for PlainScreen<W> { script::Screen }
    for SessionOptions { Value + Copy + clap::Args + clap::FromArgMatches }
}

functions! {
    fn main(options: &Options) -> ExitCode;
    fn replay(scenario: &script::Scenario, path: &Path, options: SessionOptions) -> ExitCode;
    fn watch_notices(events: &actors::Recorder, tell: impl FnMut(&str) + 'static);
}

functions! { PlainScreen:
    fn new[W: io::Write](out: W, verbose: bool) -> PlainScreen<W>;
}
