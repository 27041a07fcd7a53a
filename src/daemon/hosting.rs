//! `jangada-host` runs a server process for any state machine. This module makes that process a
//! file server. It supplies the file store as the state machine, and implements the host's trait
//! `Services` with the file API, the S3 port and their background tasks.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use jangada_archive::internal::Archive;
use jangada_client::internal::api::CorruptedFiles;
use jangada_engine::ReplicaHandle;
use jangada_files::{FileStore, HistoryLimits};
use jangada_host::internal::prelude::*;
use jangada_host::internal::{
    Admin, ChangeFeed, Config, Environment, Hosted, LocalFuture, Port, Responder, Services, Worker,
};
use jangada_host::{ConfigError, ServerError, Tokens};
use jangada_net::BoxFuture;
use jangada_net::internal::Https;
use jangada_raft::MachineName;
use prometheus_client::registry::Registry;

use crate::api::FileApi;
use crate::change_feed::FileChanges;
use crate::clients::StoreClients;
use crate::corrupted_files::CorruptionMonitor;
use crate::idle_uploads;
use crate::missing_data::{Identity, MissingData};
use crate::replicated_tokens::ReplicatedTokens;
use crate::s3::missing_data::Barrier;
use crate::s3::{S3Port, foreign_keys};

/// How many past changes, and how many bytes of deleted or replaced files, a server keeps for
/// watches and for reads of earlier versions.
///
/// `tail_bytes` limits the part of those bytes that must stay in memory. That part consists of the
/// files' *tails*, which are up to 64 KiB at the end of each file. If only small files are
/// replaced, this history takes about 12 MiB.
const HISTORY: HistoryLimits =
    HistoryLimits { changes: 16_384, bytes: 256 << 20, tail_bytes: 8 << 20 };

/// The parts of a file server besides its state machine. The host calls them through `Services`.
struct FileServices {
    /// Tracks the files that this server cannot read.
    corruption: CorruptionMonitor,
    s3: Option<Arc<S3Port>>,
    /// This server's copy of the tokens in the store. `None` if authentication is off.
    tokens: Option<ReplicatedTokens>,
    /// Whether authentication is off, although the cluster has tokens.
    ignores_tokens: bool,
    /// Keeps the server from serving files if the cluster started empty and awaits a restore.
    missing_data: Arc<MissingData>,
}

/// Returns the machine and the services that make a process a file server.
pub(crate) fn file_store() -> Hosted {
    file_store_from(FileStore::default)
}

/// Like `file_store`, but `empty` creates the initial store.
pub fn file_store_from(empty: fn() -> FileStore) -> Hosted {
    Hosted::new(MachineName::FILES, move || Box::new(empty().with_history(HISTORY)))
        .with_services(load_services)
}

/// Creates the services from the settings and from the data directory `data`.
fn load_services(
    environment: &Environment,
    config: &Config,
    data: &Path,
    tokens: Option<Arc<Tokens>>,
    s3_tls: Option<Arc<Https>>,
) -> Result<Arc<dyn Services>, ServerError> {
    let s3 = config.s3.as_ref().map(|settings| {
        S3Port::load(
            &environment.files,
            settings,
            s3_tls,
            config.settings.http_settings.limits.body_memory,
        )
    });
    let s3 = s3.transpose()?.map(Arc::new);
    let missing_data = Arc::new(MissingData::new(environment, data, tokens.clone()));
    let tokens = tokens.map(|tokens| ReplicatedTokens::open(environment, data, tokens));

    // If the data directory has tokens but the setting `tokens` is missing, authentication is off,
    // perhaps by mistake. A standalone server then refuses to start. Other servers just warn,
    // because earlier releases allow them to start.
    let ignores_tokens = tokens.is_none() && ReplicatedTokens::exist_in(environment, data);
    if ignores_tokens && config.standalone.is_some() {
        let why = "the server has tokens, but the setting `tokens` is missing, which would turn \
                   authentication off: set `tokens` again, or delete this file to turn it off";
        return Err(ConfigError::in_file(&ReplicatedTokens::path_in(data), why).into());
    }

    let corruption = CorruptionMonitor::new(environment, data);
    Ok(Arc::new(FileServices { corruption, s3, tokens, ignores_tokens, missing_data }))
}

impl Services for FileServices {
    fn before_start(
        &self,
        archive: Archive,
        identity: Identity,
        is_log_empty: bool,
    ) -> LocalFuture<'_, Result<(), ServerError>> {
        Box::pin(self.missing_data.before_start(archive, identity, is_log_empty))
    }

    fn admits_native_clients(&self) -> bool {
        self.missing_data.may_serve()
    }

    fn responder(&self, port: Port, worker: Worker, server: &ReplicaHandle) -> Rc<dyn Responder> {
        let missing_data = Arc::clone(&self.missing_data);
        let s3 = if port == Port::S3 { self.s3.clone() } else { None };
        // Any port other than the S3 port serves the file API.
        let Some(s3) = s3 else {
            let api = FileApi::new(worker, server.client(), self.s3.clone());
            return Rc::new(api.guarded_by(missing_data));
        };

        // This is the S3 port, whose requests the *gateway* handles. If the server may not serve
        // files yet, a `Barrier` in front of the gateway keeps requests from it.
        let shared = Arc::clone(&worker.shared);
        let client = server.client();
        let gateway = Arc::clone(&s3).responder(StoreClients::new(worker.shared, client.clone()));
        if missing_data.may_serve() {
            return gateway;
        }
        Rc::new(Barrier { gateway, port: s3, missing_data, shared, client })
    }

    fn warnings(&self) -> Vec<String> {
        let token_warning = self.ignores_tokens.then(|| {
            "the cluster has tokens, but the setting `tokens` is missing, so every HTTP client can \
             read and write all files, whatever its roles or scope: set `tokens` again"
                .to_owned()
        });
        self.s3.iter().flat_map(|s3| s3.warnings()).chain(token_warning).collect()
    }

    fn unready_reason(&self) -> Option<String> {
        // The server is not ready until the buckets that its settings declare have been created.
        let reason = self.s3.as_ref()?.buckets.unready_reason()?;

        // While data is missing, the server must count as ready. Otherwise a restore could not
        // reach it through a Kubernetes Service.
        if self.missing_data.problem().is_some() { None } else { Some(reason) }
    }

    fn error(&self) -> Option<String> {
        let error = self.missing_data.problem().or_else(|| self.tokens.as_ref()?.error());
        error.or_else(|| self.missing_data.warning())
    }

    fn refresh(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.missing_data.refresh())
    }

    fn corrupted_files<'a>(&'a self, server: &'a ReplicaHandle) -> BoxFuture<'a, CorruptedFiles> {
        Box::pin(self.corruption.report(server))
    }

    /// Returns the settings that must be equal on all servers, each with a hash of its value.
    fn shared_settings(&self) -> Vec<(&'static str, String)> {
        let Some(s3) = &self.s3 else { return Vec::new() };
        let previous = s3.previous_secret.iter().map(|it| ("s3-previous-secret", it.fingerprint()));
        let current = [
            ("s3-secret", s3.secret.fingerprint()),
            ("s3-credentials", s3.chosen_keys_fingerprint()),
            ("buckets", s3.public_buckets_fingerprint()),
        ];
        previous.chain(current).collect()
    }

    /// Returns the number of answered S3 requests, and how many of them got a server error.
    fn s3_totals(&self) -> [u64; 2] {
        self.s3.as_ref().map(|s3| s3.metrics.totals()).unwrap_or_default()
    }

    fn register_metrics(&self, registry: &mut Registry) {
        self.corruption.register(registry);
        self.missing_data.register_metrics(registry);
        if let Some(s3) = &self.s3 {
            s3.metrics.register(registry);
        }
    }

    fn change_feed(&self, server: &ReplicaHandle) -> Option<Box<dyn ChangeFeed>> {
        Some(Box::new(FileChanges::of(server)))
    }

    /// Keeps this server's copy of the tokens up to date. The future must never complete, even if
    /// authentication is off, because the host treats that as a failure of the server.
    fn follow_tokens<'a>(
        &'a self,
        admin: &'a dyn Admin,
        server: ReplicaHandle,
    ) -> LocalFuture<'a, ()> {
        match &self.tokens {
            Some(tokens) => Box::pin(tokens.follow(admin, server)),
            None => Box::pin(std::future::pending()),
        }
    }

    fn run<'a>(&'a self, admin: &'a dyn Admin, server: ReplicaHandle) -> LocalFuture<'a, ()> {
        Box::pin(async move {
            let client = server.client();

            // The `select!` below would cancel all tasks as soon as one of them finished. So the
            // two tasks that can finish wait for ever at their end.
            let create_buckets = async {
                // Create the buckets that the settings declare. If data is missing, wait for the
                // restore first. The buckets would make the store look used, and their settings
                // would conflict with the restored settings.
                let is_data_missing = self.missing_data.decide(admin, &client).await;
                if is_data_missing {
                    if let Some(s3) = &self.s3 {
                        // Let the server report that it is ready, although it has no buckets yet.
                        s3.buckets.defer();
                    }
                    self.missing_data.wait_for_restore(admin, &client).await;
                }
                if let Some(s3) = &self.s3 {
                    s3.buckets.create(client.clone()).await;
                }

                // Warn if the archive has an earlier cluster whose files were never restored.
                self.missing_data.compare_with_predecessor(admin, &client).await;
                std::future::pending::<()>().await;
            };

            // If this cluster was salvaged from one server's data, that server may have missed the
            // revocation of a token or key. This task repeats such revocations from the archive.
            let catch_up = async {
                self.missing_data.catch_up_after_salvage(admin, &client).await;
                std::future::pending::<()>().await;
            };

            // Run all background tasks concurrently. The *foreign keys* of the last task are access
            // keys that were derived from an `s3-secret` that this server does not have.
            tokio::select! {
                biased;
                () = catch_up => {}
                () = create_buckets => {}
                () = crate::incident_records::keep_recording(admin, client.clone()) => {}
                () = self.corruption.run(admin, server.clone()) => {}
                () = idle_uploads::drop_abandoned(server.clone()) => {}
                () = foreign_keys::report(self.s3.as_deref(), server.clone()) => {}
            }
        })
    }
}
