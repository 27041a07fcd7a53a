//! Checks the settings of the archive, and runs the archiver on a thread of its own, so that no
//! request waits for its encryption.

use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use jangada_archive::internal::{Archive, Archiver, Export, Plan, Progress};
use jangada_client::Error;
use jangada_engine::Consistency;
use jangada_net::internal::Founding;
use jangada_raft::MachineName;
use jangada_storage::DataDir;
use tokio::sync::oneshot;
use tokio::task::LocalSet;

use super::sole_founder::is_called;
use crate::admin::AdminService;
use crate::config::archive::{ArchiveSettingsExt, OpenArchive};
use crate::config::{Config, ConfigError};
use crate::environment::Environment;
use crate::error::ServerError;
use crate::founding;
use crate::hosted::Hosted;

/// This file of the data directory has a hash of the URL, the key and the credentials that have
/// worked. With those, a server starts even while the store is down.
const CHECKED: &str = "archive-checked";
/// This follows the hash if the server has joined its cluster while the store was down.
const UNTRIED: &str = " untried";

/// The archive of a server that is starting.
pub(super) struct Archiving {
    archive: Archive,
    plan: Plan,
    /// The text for [`CHECKED`].
    access: String,
    /// What must be the same on all servers.
    pub(super) shared: String,
    pub(super) progress: Progress,
}

impl Archiving {
    /// Reads the key and the credentials, if there is to be an archive.
    pub(super) fn load(
        environment: &Environment,
        config: &Config,
        machine: &Hosted,
    ) -> Result<Option<Self>, ConfigError> {
        let Some(settings) = &config.archive else { return Ok(None) };
        // The variables of a program that embeds a node are its own.
        let OpenArchive { archive, credentials, key } =
            settings.open(environment, machine.own_name().is_none())?;
        let (url, keep) = (&settings.url, &settings.keep);
        let access = key.mark(&format!("{url}\n{credentials}"));
        let shared = format!("{url} (key {:.4}, {keep})", key.mark("key"));
        Ok(Some(Self {
            archive,
            plan: settings.plan()?,
            access,
            shared,
            progress: Progress::default(),
        }))
    }

    /// Tries the store, unless this server has used it with these settings before. A store that is
    /// down must not keep a cluster from getting a member, so a new member needs no answer.
    pub(super) async fn check_once(
        &self,
        environment: &Environment,
        config: &Config,
        directory: &DataDir,
        machine: MachineName,
    ) -> Result<(), ServerError> {
        let file = environment.files.locate(directory.path()).join(CHECKED);
        let (record, untried) = (file.read_to_string().ok(), format!("{}{UNTRIED}", self.access));
        if record.as_ref() == Some(&self.access) {
            return Ok(());
        }
        let cluster = directory.identity().cluster;
        let record = match self.archive.check().await {
            Ok(()) => &self.access,
            Err(Error::Unavailable(why))
                if record.as_ref() == Some(&untried)
                    || founding::is_empty(directory)
                        && (directory.founders().is_empty()
                            || is_called(environment, config, machine, cluster).await?) =>
            {
                log::warn!("this server joins its cluster, although its archive fails: {why}");
                &untried
            }
            Err(error) => return Err(refusal(&error)),
        };
        if let Err(error) = file.replace(record) {
            log::warn!(
                "`{CHECKED}` cannot be written, so the next start needs the archive: {error}"
            );
        }
        Ok(())
    }

    /// Tries the store from another thread, if the environment has threads, and waits for that.
    pub(super) fn check_blocking(self, environment: &Environment) -> Result<(), ServerError> {
        if environment.threads.spawner().is_none() {
            return Ok(());
        }
        let (done, checked) = sync_channel(1);
        run_beside(
            environment,
            move || async move { drop(done.send(self.archive.check().await)) },
        )?;
        checked.recv().unwrap_or(Ok(())).map_err(|it| refusal(&it))
    }

    /// Runs the archiver until the returned receiver is dropped. That completes if it has panicked.
    pub(super) fn start(
        self,
        environment: &Environment,
        admin: &AdminService,
        founding: Arc<Founding>,
    ) -> Result<oneshot::Receiver<()>, ServerError> {
        let cluster = admin.cluster;
        let machine = admin.machine.zip(admin.machine_admin.clone()).map(|(name, machine)| {
            let server = admin.handle.clone();
            let export: Export =
                Box::new(move || machine.export(&server, Consistency::Linearizable));
            (name.to_string(), export)
        });
        let archiver = Archiver {
            archive: self.archive,
            plan: self.plan,
            blob_bytes: environment.blob_bytes,
            server: admin.handle.clone(),
            machine,
            identity: Box::new(move || format!("{cluster} {}", founding.id().unwrap_or_default())),
            clock: environment.clock.clone(),
            random: environment.random.clone(),
            progress: self.progress,
        };
        let (mut alive, ended) = oneshot::channel();
        run_beside(environment, move || async move {
            tokio::select! {
                biased;
                () = alive.closed() => {}
                () = archiver.run() => {}
            }
        })?;
        Ok(ended)
    }
}

fn refusal(error: &Error) -> ServerError {
    match error {
        Error::InvalidRequest(why) => {
            ConfigError(format!("the archive cannot be used: {why}")).into()
        }
        _ => ServerError::Archive { reason: error.to_string() },
    }
}

/// Runs a task on a new thread, or on this one if the environment has no others.
fn run_beside<F: Future<Output = ()> + 'static>(
    environment: &Environment,
    task: impl FnOnce() -> F + Send + 'static,
) -> Result<(), ServerError> {
    let Some(spawn) = environment.threads.spawner() else {
        actix_rt::spawn(task());
        return Ok(());
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let started = runtime.and_then(|it| {
        spawn("jangada-archive", Box::new(move || LocalSet::new().block_on(&it, task())))
    });
    started.map_err(|error| ServerError::System { what: "a thread", error })
}
