//! `jangada_daemon` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_daemon = jangada::daemon: {
        BootstrapError, PeerAddresses, Server, ServerError, bootstrap, check, join, rejoin,
        rejoin_instructions, salvage, serve, server_ids, start_logging,
    }
}

variants! {
    BootstrapError { Alone(raft::ServerId), NoCluster }
}

open_variants! {
    ServerError::S3 { address: String, error: io::Error };
    ServerError::Name { address: String, error: io::Error };
}

functions! { Server:
    fn start_with(config: daemon::config::Config) -> Result<Server, ServerError>;
}

mod config {
    use super::super::prelude::*;

    names! {
        jangada_daemon::config = jangada::daemon::config: {
            Config, ConfigError, HttpSettings, KEYS, Key, Layers, LogFormat, S3Settings, Settings,
            log_filter,
        }
    }

    fields! {
        Config {
            settings: Settings, https: Option<net::tls::IdentityFiles>,
            founders: Vec<raft::ServerId>, replicas_file: Option<PathBuf>, s3: Option<S3Settings>,
        };
        S3Settings {
            address: String, secret: PathBuf, domains: Vec<String>,
            certificate: Option<net::tls::IdentityFiles>,
        };
    }

    implements! {
        for Config { Auto + Clone + Debug + From<Settings> + PartialEq }
        for S3Settings { Auto + Clone + Debug + PartialEq }
    }

    functions! { Config:
        fn check(it: &Config) -> Result<(), daemon::ServerError>;
        fn serve(it: Config, read: impl Fn() -> Result<Config, ConfigError> + 'static)
            -> Result<(), daemon::ServerError>;
    }

    functions! { Layers:
        fn config(it: &Layers) -> Result<Config, ConfigError>;
    }

    functions! { S3Settings:
        fn new(address: impl Into<String>, secret: impl Into<PathBuf>) -> S3Settings;
    }
}

mod http {
    names! {
        jangada_daemon::http = jangada::http: { Limits, Tokens, hash_token }
    }
}
