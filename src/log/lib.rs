//! Wraps the `log` crate to keep log targets stable, and to show key-value pairs with any logger.
//!
//! By default, a record's target is its module path, which begins with a crate name, as in
//! `jangada_net::peers`. Operators and applications filter by the paths of the `jangada` package
//! instead, as in `jangada::net=debug`. The other crates therefore depend on this crate under the
//! name `log`. Its macros, such as `info!`, replace those of the real `log` crate, and translate
//! the path whichever logger is installed.
//!
//! The macros also pass each record through `PairsInText`. That appends the record's key-value
//! pairs to its message, because most loggers would drop them.

#![forbid(unsafe_code)]

mod pairs;

pub use log::*;
pub use pairs::{PairsInText, leave_pairs_to_the_logger, pairs_as_text};

/// Pairs of a module path and its log target, for modules that have moved since a release. They
/// keep the targets that they had in that release, so that operators' filters still match.
const MOVED: &[(&str, &str)] = &[
    ("jangada_daemon::api::download", "jangada::http::content"),
    ("jangada_daemon::replicated_tokens", "jangada::daemon::serve::replicated_tokens"),
    ("jangada_daemon::s3::foreign_keys", "jangada::daemon::foreign_keys"),
    ("jangada_daemon::s3::gateway", "jangada::http::s3::gateway"),
    ("jangada_engine::files::identity", "jangada::actors::identity"),
    ("jangada_engine::observe::record", "jangada::actors::record"),
    ("jangada_engine::seam::disk::worker", "jangada::actors::state_machine::disk::worker"),
    ("jangada_engine::state_machine::disk", "jangada::actors::state_machine::actor::disk"),
    ("jangada_host::bootstrap", "jangada::daemon::founding"),
    ("jangada_host::bootstrap::level", "jangada::daemon::level"),
    ("jangada_host::environment::system::network", "jangada::http::server"),
    ("jangada_host::members::address_book", "jangada::daemon::address_book"),
    ("jangada_host::members::replicas", "jangada::daemon::replicas"),
    ("jangada_host::members::stale_peers", "jangada::daemon::stale_peers"),
    ("jangada_host::monitoring::health", "jangada::daemon::health"),
    ("jangada_host::monitoring::logging", "jangada::daemon::logging"),
    ("jangada_host::run::foreground", "jangada::daemon::serve"),
    ("jangada_host::run::system", "jangada::daemon::serve::system"),
    ("jangada_host::serve", "jangada::daemon::serve::process"),
    ("jangada_host::serve::check", "jangada::daemon::check"),
    ("jangada_net::peers::bootstrap", "jangada::net::peers::founding"),
    ("jangada_node::replay_check", "jangada::node::proof"),
    ("jangada_node::replay_check::audit", "jangada::node::proof::audit"),
    ("jangada_node::replay_check::checked", "jangada::node::proof::checked"),
    ("jangada_node::replay_check::records", "jangada::node::proof::records"),
    ("jangada_node::replay_check::tasks", "jangada::node::proof::attend"),
];

/// Pairs of a path prefix and its replacement. A module that is not in `MOVED` gets its target from
/// the first prefix that matches, so more specific prefixes must come first.
const PREFIXES: &[(&str, &str)] = &[
    ("jangada_console::fleet", "jangada::fleet"),
    ("jangada_daemon::api", "jangada::http"),
    ("jangada_engine", "jangada::actors"),
    ("jangada_host::http", "jangada::http"),
    ("jangada_host", "jangada::daemon"),
    ("jangada_invariants::blackbox", "jangada::blackbox"),
    ("jangada_lab::run", "jangada::script::run"),
    ("jangada_lab", "jangada"),
    ("jangada_", "jangada::"),
];

/// Returns the log target of the module with this path. A path outside jangada is returned
/// unchanged.
pub fn target_of(module: &str) -> String {
    if let Some((_, target)) = MOVED.iter().find(|(moved, _)| *moved == module) {
        return (*target).to_owned();
    }
    for &(prefix, replacement) in PREFIXES {
        if let Some(rest) = module.strip_prefix(prefix) {
            return format!("{replacement}{rest}");
        }
    }
    module.to_owned()
}

/// Expands to the log target of the calling module. The target is computed once for each call site.
#[macro_export]
macro_rules! target {
    () => {{
        static TARGET: ::std::sync::LazyLock<String> =
            ::std::sync::LazyLock::new(|| $crate::target_of(module_path!()));
        TARGET.as_str()
    }};
}

/// Logs at the level `error`.
#[macro_export]
macro_rules! error {
    ($($record:tt)+) => { $crate::log!(logger: $crate::PairsInText, target: $crate::target!(), $crate::Level::Error, $($record)+) };
}

/// Logs at the level `warn`.
#[macro_export]
macro_rules! warn {
    ($($record:tt)+) => { $crate::log!(logger: $crate::PairsInText, target: $crate::target!(), $crate::Level::Warn, $($record)+) };
}

/// Logs at the level `info`.
#[macro_export]
macro_rules! info {
    ($($record:tt)+) => { $crate::log!(logger: $crate::PairsInText, target: $crate::target!(), $crate::Level::Info, $($record)+) };
}

/// Logs at the level `debug`.
#[macro_export]
macro_rules! debug {
    ($($record:tt)+) => { $crate::log!(logger: $crate::PairsInText, target: $crate::target!(), $crate::Level::Debug, $($record)+) };
}

/// Logs at the level `trace`.
#[macro_export]
macro_rules! trace {
    ($($record:tt)+) => { $crate::log!(logger: $crate::PairsInText, target: $crate::target!(), $crate::Level::Trace, $($record)+) };
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_moved_module_exists() {
        for (module, _) in super::MOVED {
            let path =
                std::path::Path::new("..").join(module["jangada_".len()..].replace("::", "/"));
            assert!(path.is_dir() || path.with_extension("rs").is_file(), "{module}");
        }
    }

    #[test]
    fn targets_are_paths_of_the_package() {
        for (module, target) in [
            ("jangada_net::peers::dial", "jangada::net::peers::dial"),
            ("jangada_daemon", "jangada::daemon"),
            ("jangada_host::http::worker", "jangada::http::worker"),
            ("jangada_host::serve", "jangada::daemon::serve::process"),
            ("jangada_host::serve::reload", "jangada::daemon::serve::reload"),
            ("jangada_invariants::blackbox::writer", "jangada::blackbox::writer"),
            ("jangada_console::fleet::local", "jangada::fleet::local"),
            ("jangada_lab::run::jobs", "jangada::script::run::jobs"),
            ("jangada_lab::sim", "jangada::sim"),
            ("actix_http::h1", "actix_http::h1"),
        ] {
            assert_eq!(super::target_of(module), target);
        }
        assert_eq!(target!(), "jangada::log::tests");
    }
}
