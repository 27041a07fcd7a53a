//! Lets tests create HTTP workers without a server, by standing in for its [`Admin`] interface.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use jangada_client::internal::api::{ChangeMembers, Checkup, ClusterLevel, Status};
use jangada_client::internal::prelude::*;
use jangada_files::FeatureLevel;
use jangada_raft::ServerId;

use super::admin::{Admin, AdminFuture, HealthResult};
use super::config::HttpConfig;
use super::problem::{Code, Leader, Problem};
use super::worker::shared::Shared;
use crate::config::limits::Limits;
use crate::environment::Environment;

/// An [`Admin`] that refuses all operations. It reports that it is ready until a test changes that.
#[derive(Default)]
pub struct StubAdmin {
    unready: AtomicBool,
    stopping: AtomicBool,
    /// The feature level that the stub reports. With `None`, asking for the level fails.
    level: Option<FeatureLevel>,
}

impl StubAdmin {
    /// Returns a stub that reports this feature level.
    pub fn at_level(level: FeatureLevel) -> Self {
        Self { level: Some(level), ..Self::default() }
    }

    /// Sets whether the server reports that it is ready.
    pub fn set_ready(&self, ready: bool) {
        self.unready.store(!ready, Relaxed);
    }

    /// Makes the server report that it is shutting down.
    pub fn stop(&self) {
        self.stopping.store(true, Relaxed);
    }
}

/// Returns the state that workers share, with these limits and a default `StubAdmin`.
pub fn shared(limits: Limits) -> Arc<Shared> {
    shared_with(limits, Arc::default())
}

/// Returns the state that workers share, with these limits and this stub.
pub fn shared_with(limits: Limits, admin: Arc<StubAdmin>) -> Arc<Shared> {
    let config = HttpConfig {
        environment: Environment::system(),
        server: ServerId(1),
        machine: None,
        tls: None,
        hosts: Vec::new(),
        origins: Vec::new(),
        tokens: None,
        s3_tls: None,
        workers: 1,
        limits,
    };
    Arc::new(Shared::new(config, admin))
}

/// Returns a future that fails as if the server had ended.
fn ended<T: Send + 'static>() -> AdminFuture<'static, T> {
    Box::pin(async { Err(Problem::new(Code::Unavailable, "there is no server")) })
}

impl Admin for StubAdmin {
    fn status(&self) -> AdminFuture<'_, Status> {
        ended()
    }

    fn change_members(&self, _: ChangeMembers) -> AdminFuture<'_, ()> {
        ended()
    }

    fn transfer(&self, _: Option<u64>) -> AdminFuture<'_, ()> {
        ended()
    }

    fn level(&self) -> AdminFuture<'_, ClusterLevel> {
        let Some(level) = self.level.map(FeatureLevel::get) else { return ended() };
        Box::pin(async move { Ok(ClusterLevel::new(level, level, Vec::new())) })
    }

    fn raise_level(&self, _: u32) -> AdminFuture<'_, ()> {
        ended()
    }

    fn lack_of_space(&self, _: u64, _: bool) -> AdminFuture<'_, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    fn checkup(&self) -> AdminFuture<'_, Checkup> {
        ended()
    }

    fn snapshot(&self) {}

    fn chaos(&self, _: String) -> AdminFuture<'_, ()> {
        ended()
    }

    fn why(&self, _: String) -> AdminFuture<'_, String> {
        ended()
    }

    fn leader(&self) -> Option<Leader> {
        None
    }

    fn live(&self) -> HealthResult {
        Ok(())
    }

    fn ready(&self) -> HealthResult {
        if self.is_stopping() {
            Err(vec!["shutting down".to_owned()])
        } else if self.unready.load(Relaxed) {
            Err(vec!["no leader".to_owned()])
        } else {
            Ok(())
        }
    }

    fn metrics(&self) -> String {
        String::new()
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Relaxed)
    }
}
