//! `jangada serve` runs one server, and `jangada config show` prints the settings that it would
//! use. Both have a flag for each entry of [`KEYS`], the table of settings.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::ArgAction;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use jangada::daemon::config::{self, ConfigError, KEYS, Layers};
use jangada::daemon::{ServerError, start_logging};
use jangada::files::escape_control;
use jangada::storage::{DataDirError, StorageError};
use jangada_daemon::internal::{is_standalone, setting_warnings};
use jangada_host::internal::{is_stream, print_after_log, print_panics_after_log};

use super::cluster::quote_path;
use super::log::diagnosis;
use super::{Failure, Outcome};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Print the effective settings and their origins, check certificates, tokens and addresses,
    /// and exit
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    given: SettingsArguments,
}

#[derive(clap::Subcommand)]
pub(crate) enum Config {
    /// Print the effective settings of a server, with their origins.
    Show(SettingsArguments),
}

/// The settings on the command line. The flags are generated from [`KEYS`].
pub(crate) struct SettingsArguments {
    /// The configuration file of `--config`.
    file: Option<PathBuf>,
    /// The value of each flag that was given, by the name of its setting.
    flags: BTreeMap<&'static str, String>,
}

impl Args for SettingsArguments {
    fn augment_args(command: Command) -> Command {
        let file = Arg::new("config")
            .long("config")
            .value_name("FILE")
            .env("JANGADA_CONFIG")
            .value_parser(clap::value_parser!(PathBuf))
            .help(
                "A TOML configuration file, whose keys are the flag names without `--`; `-` for \
                 standard input",
            );

        // Add a flag for each setting. `key.value` is the placeholder for the flag's value in the
        // help. A setting without one is a boolean switch, whose help shows no default.
        KEYS.iter().fold(command.arg(file), |command, key| {
            let default = key.default.filter(|text| key.value.is_some() && !text.is_empty());
            let help = match default {
                Some(default) => format!("{} [default: {default}]", key.help),
                None => key.help.to_owned(),
            };
            let arg = Arg::new(key.name).long(key.name).help(help).action(ArgAction::Set);
            command.arg(match key.value {
                Some(value) => arg.value_name(value),
                None => arg.value_name("true|false").num_args(0..=1).default_missing_value("true"),
            })
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SettingsArguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let flag = |name| Some((name, matches.get_one::<String>(name)?.clone()));
        let flags = KEYS.iter().filter_map(|key| flag(key.name)).collect();
        Ok(Self { file: matches.get_one::<PathBuf>("config").cloned(), flags })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl SettingsArguments {
    /// Merges the three sources of settings, the *layers*: the flags, the environment and the
    /// configuration file. The result has each setting's unparsed value and its origin.
    fn layers(&self) -> Result<Layers, ConfigError> {
        let variable = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
        Layers::new(&self.flags, variable, self.file.as_deref())
    }

    /// Merges the layers, and parses the settings.
    fn config(&self) -> Result<config::Config, ConfigError> {
        self.layers()?.config()
    }

    /// Warns if the archive settings differ when environment variables are ignored.
    ///
    /// `jangada cluster env` exports a variable with the archive's key, for clients. A server that
    /// runs as a service does not inherit that variable. So `--check` could pass in the operator's
    /// shell, although the service cannot start.
    fn warn_if_dependent_on_shell(&self, checked: &config::Config) {
        // The comparison reads the configuration file a second time, which a pipe does not allow.
        let Some(file) = self.file.as_deref().filter(|file| !is_stream(file)) else { return };
        let without_variables =
            Layers::new(&self.flags, |_| None, Some(file)).and_then(|it| it.config());
        if without_variables.is_ok_and(|config| config.archive != checked.archive) {
            log::warn!(
                "JANGADA_ARCHIVE* variables override the archive settings in {}: if the server \
                 will run without them, unset them and check again",
                file.display()
            );
        }
    }

    /// Collects the settings, prints them with their origins, and returns them. Their values are
    /// not validated, so invalid settings are printed too.
    fn print(&self) -> Result<Layers, ConfigError> {
        self.layers().inspect(|layers| super::print(layers))
    }
}

/// Runs the server until the process is stopped. With `--check`, only prints and checks the
/// settings.
pub(crate) fn serve(Arguments { check, given }: Arguments) -> Outcome {
    let layers = if check { given.print() } else { given.layers() };
    let config = layers.and_then(|layers| Ok((layers.config()?, setting_warnings(&layers))));

    // A *standalone* server is a whole cluster by itself. If it loses data, the advice in the error
    // message depends on whether it has an archive. Look that up now, because serving consumes the
    // configuration. `None` means that the server is not standalone.
    let standalone_has_archive = match &config {
        Ok((config, _)) if is_standalone(config) => Some(config.archive.is_some()),
        _ => None,
    };

    let served = config.map_err(ServerError::Config).and_then(|(config, warnings)| {
        start_logging(&config.settings.log, config.settings.log_format);
        // Send panic messages through the log's queue, since a direct write to standard error could
        // block.
        print_panics_after_log();
        for warning in &warnings {
            log::warn!("{warning}");
        }
        warn_of_misspelled_variables();
        if std::env::var_os("MINIO_DEFAULT_BUCKETS").is_some()
            && std::env::var_os("JANGADA_BUCKETS").is_none()
        {
            log::warn!("MINIO_DEFAULT_BUCKETS is ignored: list the buckets in JANGADA_BUCKETS");
        }

        // With `--check`, validate the configuration, and do not start the server.
        if check {
            given.warn_if_dependent_on_shell(&config);
            return config.check();
        }
        if let Some(note) = super::DEBUG_BUILD_NOTE {
            log::info!("{note}");
        }

        // The server calls this closure to reload its settings. If the configuration file is a
        // pipe, it cannot be read again, so the closure returns the original settings.
        let is_piped = given.file.as_deref().is_some_and(is_stream);
        let piped_config = if is_piped { Some(config.clone()) } else { None };
        config.serve(move || match &piped_config {
            Some(config) => Ok(config.clone()),
            None => given.config(),
        })
    });

    // Flush the log first, so that an error is the last thing printed.
    log::logger().flush();
    let Err(error) = served else { return Ok(ExitCode::SUCCESS) };
    let message = standalone_has_archive
        .and_then(|has_archive| describe_standalone_loss(&error, has_archive))
        .unwrap_or_else(|| error.to_string());
    print_after_log(&escape_control(&format!("jangada serve: {message}")));
    Ok(ExitCode::from(error.exit_code()))
}

/// Returns the message for a standalone server that has lost data, or `None` for any other error.
/// The error's own message advises rejoining the cluster, which a standalone server cannot do.
fn describe_standalone_loss(error: &ServerError, has_archive: bool) -> Option<String> {
    let (data, error) = match error {
        ServerError::Directory(DataDirError::Storage { path, error, .. }) => {
            (path.parent()?, error)
        }
        ServerError::Storage { data, error, .. } => (data.as_path(), error),
        _ => return None,
    };
    // Data counts as lost if the log is missing or corrupted, or a chunk of the snapshot is gone.
    if !error.must_join_again() {
        return None;
    }

    let log = data.join("log");
    let data = quote_path(data);
    let first_step = match **error {
        StorageError::NotFormatted => "If the log is on another volume, mount it".to_owned(),
        StorageError::ChunkLost { .. } if has_archive => format!(
            "If the archive could not be reached, start the server when it can. Otherwise run \
             `jangada log verify {data}`, which says what can be salvaged"
        ),
        _ => format!("Run `jangada log verify {data}`, which says what can be salvaged"),
    };
    let restore = if has_archive {
        "`jangada archive restore --credentials`, which brings back the last restore point"
    } else {
        "`jangada restore --credentials BACKUP`"
    };
    Some(format!(
        "{}: {}. {first_step}. To rebuild the server instead, move {data} aside, start the server \
         again, and run {restore}",
        log.display(),
        diagnosis(error)
    ))
}

/// Warns of `JANGADA_*` variables that look like a misspelled setting. Other unknown variables are
/// ignored, because other commands and Kubernetes set variables with the same prefix.
fn warn_of_misspelled_variables() {
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        let Some(key) = name.strip_prefix("JANGADA_") else { continue };
        let key = key.to_ascii_lowercase().replace('_', "-");
        // Find the setting with the most similar name. Do not warn if the variable names it
        // exactly, or if the key has at most five characters, and so resembles a setting too easily
        // by chance.
        let meant = jangada_script::internal::nearest(&key, KEYS.iter().map(|it| it.name));
        if let Some(meant) = meant
            && meant != key
            && key.len() > 5
        {
            log::warn!(
                "the environment variable {name} is ignored: did you mean the setting `{meant}`?"
            );
        }
    }
}

/// Prints the settings, and the first error in them.
pub(crate) fn show(given: &SettingsArguments) -> Outcome {
    given.print().and_then(|layers| layers.config()).map_err(|error| {
        let why = format!("jangada config: {error}");
        Failure { code: ServerError::Config(error).exit_code(), why }
    })?;
    Ok(ExitCode::SUCCESS)
}
