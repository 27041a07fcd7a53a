//! This module provides the programs of the releases, for tests that run them beside the present
//! one. Such a test is ignored unless `scripts/check upgrade` runs it, because a release takes
//! minutes to build.
use std::path::PathBuf;
use std::process::Command;

/// A released commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Release {
    /// Commit a9fd7c1e, which understands feature level 1.
    First,
    /// Commit cfe76432, which understands the feature levels up to 3.
    Second,
    /// Commit 87e592b3, which understands the feature levels up to 4.
    Third,
    /// Commit 52a9c40a, which understands the feature levels up to 5.
    Fourth,
}

impl Release {
    pub(crate) fn commit(self) -> &'static str {
        match self {
            Self::First => "a9fd7c1e",
            Self::Second => "cfe76432",
            Self::Third => "87e592b3",
            Self::Fourth => "52a9c40a",
        }
    }

    /// Returns the path of the program, after building it if it is not there.
    pub(crate) fn program(self) -> PathBuf {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/released");
        let output = Command::new(script).arg(self.commit()).output().expect("the script runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("the path is UTF-8").trim_end().into()
    }
}
