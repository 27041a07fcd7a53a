//! This test repeats the random runs of the simulated disks on real files, and checks that these
//! keep every durable write, too.

use super::*;
use crate::tests::{DiskHarness, Run, identity};

const SMALL: Options = Options {
    segment_bytes: 64 << 10,
    pack_bytes: 256 << 10,
    unreferenced_bytes: 1 << 20,
    cached_bytes: 0,
    ..FILE_OPTIONS
};

/// A data directory that one server after the other opens.
struct RealDisk {
    folder: TempDir,
    seed: u64,
    open: Option<DataDir>,
}

impl DiskHarness for RealDisk {
    fn start(&mut self) -> Box<dyn Storage> {
        let Identity { cluster, server } = identity(self.seed);
        let expected = ExpectedIdentity { cluster: Some(cluster), server: Some(server) };
        let path = self.folder.path();
        let opened = with_options(path, SMALL).open(expected);
        self.open.insert(opened.expect("a crash is no damage")).storage()
    }

    fn server_stopped(&mut self, orderly: bool, _: Time) {
        if let (Some(directory), true) = (self.open.take(), orderly) {
            directory.close().unwrap();
        }
    }
}

#[test]
fn real_files_keep_durable_writes() {
    for seed in 0..6 {
        let folder = tempfile::tempdir().unwrap();
        with_options(folder.path(), SMALL).create(&identity(seed), &founding()).unwrap();
        let mut run = Run::new(seed, RealDisk { folder, seed, open: None });
        for _ in 0..150 {
            run.step();
        }
        run.end(true);
        let inspection = inspect(run.disk.folder.path(), |_| {}).unwrap();
        assert_eq!((inspection.damage, inspection.summary.torn), (None, None));
    }
}
