//! `jangada_daemon` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_daemon::config = jangada::daemon::config: { ArchiveSettings }
    jangada_daemon::config: { Config, S3Settings }
    jangada_daemon: { ServerError, start_logging }
}

fields! {
    ArchiveSettings {
        url: String, key: PathBuf, credentials: Option<PathBuf>, interval: Duration, keep: String,
        grace: Duration,
    };
    Config { audit_log: Option<PathBuf>, archive: Option<ArchiveSettings> };
    S3Settings { anonymous_rate: u32 };
}

open_variants! {
    ServerError::Archive { reason: String };
}

implements! {
    for ArchiveSettings { Auto + Clone + PartialEq + Debug }
}

functions! { ArchiveSettings:
    fn new(url: impl Into<String>, key: impl Into<PathBuf>) -> ArchiveSettings;
}

functions! {
    fn start_logging(filter: &str, format: daemon::config::LogFormat);
}
