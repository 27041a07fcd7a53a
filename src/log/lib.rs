//! The crate `log`, with the targets that filters name, and messages that are whole in any logger.
//!
//! The target of a record is the path of its module, which begins with the name of a crate:
//! `jangada_net::peers`. But operators and programs filter by the paths of the package `jangada`:
//! `jangada::net=debug`. So the other crates depend on this one under the name `log`. Its macros
//! translate the path, whichever logger a program has installed.

#![forbid(unsafe_code)]

mod pairs;

pub use log::*;
pub use pairs::{PairsInText, leave_pairs_to_the_logger, pairs_as_text};

/// The modules that the package `jangada` has in another place than their crate.
const MOVED: &[(&str, &str)] = &[
    ("jangada_console::fleet", "jangada::fleet"),
    ("jangada_daemon::http", "jangada::http"),
    ("jangada_host::http", "jangada::http"),
    ("jangada_host", "jangada::daemon"),
    ("jangada_invariants::blackbox", "jangada::blackbox"),
    ("jangada_lab::run", "jangada::script::run"),
    ("jangada_lab", "jangada"),
    ("jangada_", "jangada::"),
];

/// Returns the target of the module with this path.
pub fn target_of(module: &str) -> String {
    let moved = |(from, to): &(&str, &str)| Some(format!("{to}{}", module.strip_prefix(from)?));
    MOVED.iter().find_map(moved).unwrap_or_else(|| module.to_owned())
}

/// The target of the calling module.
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
    fn targets_are_paths_of_the_package() {
        for (module, target) in [
            ("jangada_net::peers::dial", "jangada::net::peers::dial"),
            ("jangada_daemon", "jangada::daemon"),
            ("jangada_daemon::http::worker", "jangada::http::worker"),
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
