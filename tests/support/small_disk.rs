//! This module provides a small file system that a test can fill up.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// A file system in memory, which is unmounted when this is dropped.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts it. Returns `None`, and says so, if that fails, as it does without the privilege.
    pub(crate) fn mount(path: PathBuf, mebibytes: u64) -> Option<Self> {
        fs::create_dir_all(&path).expect("a folder");
        let size = format!("size={mebibytes}M,mode=0700");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "none"]).arg(&path).stderr(Stdio::null());
        if mount.status().is_ok_and(|status| status.success()) {
            return Some(Self(path));
        }
        super::skip::because("only root may mount a small disk");
        None
    }

    /// Takes all space that is left, or frees it again.
    pub(crate) fn fill(&self, full: bool) {
        let ballast = self.0.join("ballast");
        if full {
            let mut file = File::create(ballast).expect("it can be made");
            while file.write_all(&[0; 1 << 16]).is_ok() {}
        } else {
            fs::remove_file(ballast).expect("it can be removed");
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Whatever still uses it ends soon.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
