//! A [`Program`] is a student's directory, whose file `exercise.toml` says how to build and run it.
//!
//! Starting an interpreter takes longer than most runs. So when a simulated server crashes, its
//! process is reused for another server. The event `start` tells the process to reset.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_net::internal::lock;
use serde::Deserialize;

use crate::process::{MAX_MEMORY_MIB, Process, Trouble};
use crate::skeleton::LANGUAGES;
use crate::stage::Stage;

const SETTINGS: &str = "exercise.toml";
const MAX_SETTINGS_BYTES: u64 = 64 << 10;
const BUILD_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum number of output lines that are shown of a failed build.
const SHOWN_LINES: usize = 60;

/// A program that is ready to run.
pub struct Program {
    pub(crate) folder: PathBuf,
    command: String,
    /// Processes that wait to be reused. Their number is limited to the peak number of servers that
    /// ran at the same time, plus one for each thread.
    idle: Mutex<VecDeque<Process>>,
}

/// The contents of `exercise.toml`. `run` and `build` are shell commands.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    run: String,
    build: Option<String>,
    stages: Option<Vec<String>>,
}

impl Program {
    /// Returns the stages that a folder declares, or says what is wrong with its settings.
    pub fn stages(folder: &Path) -> Result<Vec<Stage>, String> {
        let Some(names) = read_settings(folder)?.stages else { return Ok(Stage::DEFAULT.to_vec()) };
        let stages: Option<Vec<_>> = names.iter().map(|name| Stage::named(name.trim())).collect();
        stages.filter(|it| !it.is_empty()).ok_or_else(|| {
            let path = folder.join(SETTINGS);
            let all = Stage::ALL.map(Stage::name);
            format!("{}: `stages` is {names:?}, but must list some of {all:?}", path.display())
        })
    }

    /// Builds the program of a folder, or says why that fails.
    pub fn build(folder: &Path) -> Result<Arc<Self>, String> {
        let Settings { run, build: build_command, .. } = read_settings(folder)?;
        if let Some(command) = build_command {
            build(folder, &command)?;
        }

        // Disable core dumps, and limit the program's memory. `ulimit -d` counts in KiB.
        let command =
            format!("ulimit -c 0; ulimit -S -d {} 2>/dev/null; {run}", MAX_MEMORY_MIB << 10);
        Ok(Arc::new(Self { folder: folder.to_owned(), command, idle: Mutex::default() }))
    }

    /// Returns a copy of this program that has no idle processes, and so starts new ones.
    pub(crate) fn anew(&self) -> Arc<Self> {
        Arc::new(Self {
            folder: self.folder.clone(),
            command: self.command.clone(),
            idle: Mutex::default(),
        })
    }

    /// Returns whether the program was created from one of the skeletons of `jangada exercise new`.
    /// A skeleton has numbered *blanks*, the sections that the student fills in.
    pub(crate) fn has_blanks(&self) -> bool {
        // Recognize a skeleton by its second file, which implements the JSON protocol. Each element
        // of `files` begins with the file's name.
        LANGUAGES.iter().any(|(_, files)| self.folder.join(files[1].0).exists())
    }

    /// Returns the process that has waited longest, or a new one.
    pub(crate) fn take_process(&self) -> io::Result<Process> {
        let idle = lock(&self.idle).pop_front();
        match idle {
            Some(process) => Ok(process),
            None => Process::start(&self.folder, &self.command),
        }
    }

    /// Keeps a process for reuse. Does nothing for `None`.
    pub(crate) fn give_back(&self, process: Option<Process>) {
        lock(&self.idle).extend(process);
    }

    pub(crate) fn end_idle_processes(&self) {
        lock(&self.idle).clear();
    }
}

fn read_settings(folder: &Path) -> Result<Settings, String> {
    let path = folder.join(SETTINGS);
    if !folder.is_dir() {
        return Err(format!("{} is not a directory", folder.display()));
    }
    if !path.is_file() {
        // Students often pass the parent of their directory, so look for the settings one level
        // down.
        let children = folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        let advice = match children.filter(|child| child.join(SETTINGS).is_file()).min() {
            Some(inner) => format!("did you mean {}?", inner.display()),
            None => "pass a directory that `jangada exercise new` created".to_owned(),
        };
        return Err(format!("{} has no {SETTINGS}: {advice}", folder.display()));
    }
    let text = jangada_text::read(&path, MAX_SETTINGS_BYTES).map_err(|it| it.to_string());
    let settings = text.and_then(|text| toml::from_str(&text).map_err(|it| it.to_string()));
    settings.map_err(|why| format!("{}: {}", path.display(), why.trim_end()))
}

fn build(folder: &Path, command: &str) -> Result<(), String> {
    // `Process::ask` waits for a line on standard output. So redirect the build's own output to
    // standard error, and let `echo` print that line if the build succeeds.
    let script = format!("({command}\n) </dev/null >&2 && echo");
    let mut printed = Vec::new();
    let mut timeout = BUILD_TIMEOUT;
    let process = Process::start(folder, &script).map_err(Trouble::Io);
    let why = match process.and_then(|mut process| process.ask(&[], &mut printed, &mut timeout)) {
        Ok(_) => return Ok(()),
        Err(Trouble::Ended(_)) => "fails".to_owned(),
        Err(Trouble::Silent | Trouble::SlowToStart) => {
            format!("did not finish within {BUILD_TIMEOUT:?}")
        }
        Err(Trouble::Floods) => "prints too much".to_owned(),
        Err(Trouble::Io(error)) => format!("cannot be run: {error}"),
    };
    let printed = String::from_utf8_lossy(&printed);
    let lines = Vec::from_iter(printed.lines().take(SHOWN_LINES)).join("\n");
    Err(format!("the program does not build: `{command}` {why}\n{lines}"))
}
