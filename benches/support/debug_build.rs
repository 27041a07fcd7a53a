//! All benchmarks share this warning.

/// Says on standard error that the figures of a debug build are misleading.
pub(crate) fn warn() {
    if cfg!(debug_assertions) {
        eprintln!(
            "note: this is a debug build; measure with `cargo run --release` or `cargo bench`"
        );
    }
}
