//! A [`File`] on a simulated drive keeps its bytes in pages. It stores no page of zeros, so that
//! preallocated space costs no memory. Until it is fsynced, it also keeps the previous contents of
//! changed pages, which a simulated power failure may bring back.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::random::Rng;

const PAGE: usize = 4096;
/// The unit that a disk writes atomically.
const SECTOR: usize = 512;
static ZEROS: [u8; PAGE] = [0; PAGE];

#[derive(Clone, Default)]
pub(super) struct File {
    size: usize,
    /// The size as of the last sync.
    durable_size: usize,
    /// The current contents, by page number. A page that is absent reads as zeros.
    pages: BTreeMap<usize, Vec<u8>>,
    /// The durable contents of the pages that were changed since the last sync; `None` for zeros.
    overwritten: BTreeMap<usize, Option<Vec<u8>>>,
}

impl File {
    pub(super) fn size(&self) -> u64 {
        self.size as u64
    }

    pub(super) fn is_synced(&self) -> bool {
        self.overwritten.is_empty()
    }

    /// Reads up to `length` bytes at offset `at`, and appends them to `buffer`.
    pub(super) fn read(&self, mut at: usize, length: usize, buffer: &mut Vec<u8>) {
        let end = self.size.min(at.saturating_add(length));
        buffer.reserve(end.saturating_sub(at));
        while at < end {
            let page = self.pages.get(&(at / PAGE)).map_or(&ZEROS[..], Vec::as_slice);
            let count = (PAGE - at % PAGE).min(end - at);
            buffer.extend_from_slice(&page[at % PAGE..][..count]);
            at += count;
        }
    }

    pub(super) fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        self.size = self.size.max(at + bytes.len());
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(PAGE - at % PAGE));
            // Writing zeros to a page that is not stored changes nothing.
            if self.pages.contains_key(&(at / PAGE)) || *part != ZEROS[..part.len()] {
                let page = self.page_mut(at / PAGE);
                page[at % PAGE..][..part.len()].copy_from_slice(part);
            }
            at += part.len();
            bytes = rest;
        }
    }

    pub(super) fn resize(&mut self, size: usize) {
        // Zero everything beyond the new size, so that it reads as zeros if the file grows again.
        let truncated_pages: Vec<_> =
            self.pages.range(size / PAGE..).map(|(number, _)| *number).collect();
        for number in truncated_pages {
            let kept_bytes = size.saturating_sub(number * PAGE);
            self.page_mut(number)[kept_bytes..].fill(0);
        }
        self.size = size;
    }

    pub(super) fn sync(&mut self) {
        self.overwritten.clear();
        self.durable_size = self.size;
    }

    /// Simulates a power failure: each unsynced sector may revert to its old contents, and so may
    /// the file's size.
    pub(super) fn crash(&mut self, rng: &mut Rng) {
        let loss_probability = *rng.pick(&[0.0, 0.1, 0.5, 1.0]);
        for (number, old) in std::mem::take(&mut self.overwritten) {
            let page = self.pages.get_mut(&number).expect("invariant: a changed page is stored");
            let old_page = old.as_deref().unwrap_or(&ZEROS);
            for (sector, old_sector) in page.chunks_mut(SECTOR).zip(old_page.chunks(SECTOR)) {
                if rng.chance(loss_probability) {
                    sector.copy_from_slice(old_sector);
                }
            }
        }
        self.resize(*rng.pick(&[self.size, self.durable_size]));
        self.sync();
    }

    /// Returns the byte ranges of the sectors that are not all zeros.
    pub(super) fn written_sectors(&self) -> impl Iterator<Item = Range<usize>> {
        self.pages.iter().flat_map(|(number, page)| {
            let sectors = (number * PAGE..).step_by(SECTOR).zip(page.chunks(SECTOR));
            let written = sectors.filter(|(_, bytes)| **bytes != ZEROS[..SECTOR]);
            written.map(|(at, _)| at..self.size.min(at + SECTOR))
        })
    }

    /// Returns a page for writing, after saving its durable contents.
    fn page_mut(&mut self, number: usize) -> &mut [u8] {
        self.overwritten.entry(number).or_insert_with(|| self.pages.get(&number).cloned());
        self.pages.entry(number).or_insert_with(|| vec![0; PAGE])
    }
}
