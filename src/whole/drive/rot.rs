//! Simulates bit rot: a simulated drive changes a sector of a log segment or pack file without
//! reporting an error.
//!
//! Only *exposed* sectors can rot: those of packs, and those of the log up to its last *sync mark*,
//! the record that shows that everything before it is durable. Corruption after that mark would be
//! indistinguishable from a torn write.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};

use jangada_net::internal::lock;

use super::Drive;
use super::file::File;
use crate::random::Rng;

/// A segment or a pack, with the byte ranges of the sectors that may be corrupted.
struct Exposed {
    name: String,
    file: Arc<Mutex<File>>,
    sectors: Vec<Range<usize>>,
}

impl Drive {
    /// Corrupts one exposed sector in a data directory, if there is one. Returns a description of
    /// the corruption.
    pub(crate) fn corruption(&self, rng: &mut Rng, data: &Path) -> Option<String> {
        let files = self.exposed(data)?;
        // File contents fill most sectors, so the structure at a file's start would seldom be hit
        // by chance. So in two of five cases, consider only the first 1 or 16 sectors of each file.
        let per_file = *rng.pick(&[1, 16, usize::MAX, usize::MAX, usize::MAX]);
        let sectors: Vec<_> = files
            .iter()
            .flat_map(|file| file.sectors.iter().take(per_file).map(move |sector| (file, sector)))
            .collect();
        if sectors.is_empty() {
            return None;
        }
        let (file, sector) = rng.pick(&sectors);
        Some(file.rot(sector, rng))
    }

    /// Corrupts one of the last sectors of the newest pack, which the latest snapshot has written.
    pub(crate) fn corrupt_last_pack(&self, rng: &mut Rng, data: &Path) -> Option<String> {
        let pack = self.exposed(data)?.into_iter().rfind(|it| it.name.ends_with(".pack"))?;
        let used = pack.sectors.iter().filter(|at| pack.read(at).iter().any(|byte| *byte != 0));
        let last: Vec<_> = used.rev().take(4).cloned().collect();
        if last.is_empty() {
            return None;
        }
        Some(pack.rot(rng.pick(&last), rng))
    }

    /// Corrupts the contents of many large files in a data directory, but seldom the records around
    /// them.
    pub(crate) fn corrupt_contents(&self, rng: &mut Rng, data: &Path) -> Vec<String> {
        let mut corruptions = Vec::new();
        let probability = *rng.pick(&[0.05, 0.3, 0.6]);
        for file in self.exposed(data).unwrap_or_default() {
            // Contents are random bytes, whereas the records around them have many zeros.
            let is_random =
                |at: &Range<usize>| file.read(at).iter().filter(|it| **it == 0).count() < 8;
            // To stay clear of the records, look for eight random-looking sectors in a row, and
            // corrupt the middle sector.
            for run in file.sectors.chunks_exact(8) {
                if rng.chance(probability) && run.iter().all(is_random) {
                    corruptions.push(file.rot(&run[4], rng));
                }
            }
        }
        corruptions
    }

    /// Corrupts a sector that holds a part of this content, if any is exposed.
    pub(crate) fn corrupt_content(
        &self,
        rng: &mut Rng,
        data: &Path,
        content: &[u8],
    ) -> Option<String> {
        // Search for eight bytes from the middle of the content.
        let sample = content.get(content.len() / 2..)?.first_chunk::<8>()?;
        self.exposed(data)?.iter().rev().find_map(|file| {
            let has_sample = |at: &&Range<usize>| file.read(at).windows(8).any(|it| it == sample);
            let sector = file.sectors.iter().find(has_sample)?;
            Some(file.rot(sector, rng))
        })
    }

    /// Overwrites every occurrence of the bytes `sample` with `changed`, in the segments and packs
    /// of a data directory. Returns the number of occurrences.
    pub(crate) fn change_copies(&self, data: &Path, sample: &[u8], changed: &[u8]) -> usize {
        let mut count = 0;
        for (_, file) in self.log_files(data).unwrap_or_default() {
            let mut file = lock(&file);
            let bytes = written_bytes(&file);
            for (offset, _) in bytes.windows(sample.len()).enumerate().filter(|it| it.1 == sample) {
                file.write(offset, changed);
                file.sync();
                count += 1;
            }
        }
        count
    }

    /// Returns the bytes of the files in a directory, by their names.
    pub(crate) fn read_files(&self, directory: &Path) -> BTreeMap<String, Vec<u8>> {
        let files = self.files_in(directory).unwrap_or_default().into_iter();
        files.map(|(name, file)| (name, written_bytes(&lock(&file)))).collect()
    }

    /// Overwrites some bytes of a segment or a pack.
    pub(crate) fn overwrite(&self, data: &Path, name: &str, offset: usize, bytes: &[u8]) {
        let files = self.log_files(data).unwrap_or_default();
        for (_, file) in files.iter().filter(|(found, _)| found == name) {
            let mut file = lock(file);
            file.write(offset, bytes);
            file.sync();
        }
    }

    fn log_files(&self, data: &Path) -> Option<Vec<(String, Arc<Mutex<File>>)>> {
        self.files_in(&data.join("log"))
    }

    fn files_in(&self, directory: &Path) -> Option<Vec<(String, Arc<Mutex<File>>)>> {
        let directory = self.state().root.find(directory).ok()?;
        let mut files = Vec::new();
        for (name, node) in lock(directory.folder().ok()?).names() {
            if let Ok(file) = node.file() {
                files.push((name.to_str()?.to_owned(), file.clone()));
            }
        }
        Some(files)
    }

    /// Returns the files of the log directory with their exposed sectors. Returns `None` if the log
    /// cannot be inspected, or has unsynced writes.
    fn exposed(&self, data: &Path) -> Option<Vec<Exposed>> {
        // Find the file and the offset of the last sync mark.
        let mut mark_file = String::new();
        let mut mark_offset = 0;
        let inspected = self.locate(data).inspect(|line| {
            if line.kind == "mark" {
                mark_file = line.file.to_string();
                mark_offset = line.at as usize;
            }
        });
        inspected.ok()?;

        let mut exposed = Vec::new();
        for (name, file) in self.log_files(data)? {
            // A killed process may have left a mark that is not durable. A power failure could
            // still remove that mark, and corruption before it would then look like a torn write.
            if !lock(&file).is_synced() {
                return None;
            }
            let is_exposed = |sector: &Range<usize>| {
                // Segment names sort in log order, so this covers all earlier segments, and the
                // mark's own segment up to the mark.
                let is_before_mark = (&name, sector.end) <= (&mark_file, mark_offset);
                name.ends_with(".pack") || (name.ends_with(".log") && is_before_mark)
            };
            let sectors = lock(&file).written_sectors().filter(is_exposed).collect();
            exposed.push(Exposed { name, file, sectors });
        }
        Some(exposed)
    }
}

/// Returns a file's bytes without the sectors of zeros at its end.
fn written_bytes(file: &File) -> Vec<u8> {
    let end = file.written_sectors().last().map_or(0, |sector| sector.end);
    let mut bytes = Vec::new();
    file.read(0, end, &mut bytes);
    bytes
}

impl Exposed {
    fn read(&self, sector: &Range<usize>) -> Vec<u8> {
        let mut bytes = Vec::new();
        lock(&self.file).read(sector.start, sector.len(), &mut bytes);
        bytes
    }

    /// Corrupts a sector in a random way, and returns a description.
    fn rot(&self, sector: &Range<usize>, rng: &mut Rng) -> String {
        let mut bytes = self.read(sector);
        let how = match rng.below(4) {
            0 => {
                bytes.fill(0);
                "is zeroed"
            }
            1 => {
                bytes = rng.bytes(sector.len()).into();
                "is overwritten"
            }
            _ => {
                bytes[rng.below(sector.len() as u64) as usize] ^= 1 << rng.below(8);
                "has a flipped bit"
            }
        };
        let mut file = lock(&self.file);
        file.write(sector.start, &bytes);
        file.sync();
        format!("the sector at byte {} of {} {how}", sector.start, self.name)
    }
}
