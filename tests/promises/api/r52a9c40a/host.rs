//! `jangada_host` of commit 52a9c40a. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_host = jangada_daemon::config: {
        ArchiveSettings, ConfigError, HttpSettings, KEYS, Key, LogFormat, S3Settings, Settings,
        log_filter,
    }
    jangada_host = jangada_daemon: {
        BootstrapError, PeerAddresses, ServerError, bootstrap, join, rejoin, rejoin_instructions,
        server_ids, start_logging,
    }
    jangada_host = jangada::http: { Limits, Tokens, hash_token }
}

fields! {
    S3Settings { previous_secret: Option<PathBuf> };
}
