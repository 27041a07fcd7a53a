//! A backup as a tar archive, which can go through a pipe.
//!
//! Format 1 has these entries, in this order: `format` with the line `jangada-archive-1`, each
//! content as `contents/HASH`, and `manifest.json`. So `tar -x` makes a backup directory of it, and
//! an archive that was cut short has no manifest. What has been written cannot be taken back, so
//! there may be contents of earlier passes that the manifest does not list. The manifest has a
//! format of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::{env, thread};

use jangada_actors::Consistency;
use jangada_files::Capacity;
use tar::{EntryType, Header};
use tempfile::SpooledTempFile;
use tokio::sync::{mpsc, oneshot};

use super::{Backup, CONTENTS, MANIFEST, MAX_MANIFEST_BYTES, Manifest, PASSES, Target};
use crate::call::Client;
use crate::concurrent::locked;
use crate::content::Content;
use crate::download::Download;
use crate::error::Error;

/// A backup in a tar archive, which has been checked.
#[derive(Debug)]
pub struct Archive {
    pub(super) manifest: Manifest,
    file: Arc<File>,
    what: String,
    contents: Contents,
}

/// Where each content is in the file of an archive, and its size, by hash.
type Contents = BTreeMap<[u8; blake3::OUT_LEN], (u64, u64)>;

/// Passes contents to the thread that writes the archive. If this thread waited for a slow reader,
/// the downloads that are under way would run into their timeouts.
struct Writer {
    entries: mpsc::Sender<Entry>,
    written: Mutex<BTreeSet<String>>,
}

/// The path of an entry, and its bytes, which have been written but not rewound.
type Entry = (String, SpooledTempFile);

const FORMAT_ENTRY: &str = "format";
const FORMAT: &str = "jangada-archive-1";
/// A larger content waits for its turn in a temporary file.
const IN_MEMORY: usize = 1 << 20;
const BLOCK: u64 = 512;
/// The date of all entries, the year 2000: `tar` complains about 1970.
const MODIFIED: u64 = 946_684_800;

impl Client {
    /// Does what [`backup`](Self::backup) does, but writes a tar archive, on a thread of its own.
    /// Up to ten contents at a time wait in the directory for temporary files. `what` names `to` in
    /// errors.
    ///
    /// # Errors
    /// As for [`backup`](Self::backup). What has been written then is no backup, and
    /// [`Archive::read`] refuses it.
    pub async fn backup_to_archive(
        &self,
        to: impl Write + Send + 'static,
        what: &str,
        consistency: Consistency,
        progress: impl Fn(usize, usize),
    ) -> Result<Backup, Error> {
        let failed = |error| Error::Local { what: what.to_owned(), error };
        let ((entries, mut queue), (done, written)) = (mpsc::channel(1), oneshot::channel());
        let write = move || {
            let entries = std::iter::from_fn(|| queue.blocking_recv());
            // Fails if the backup has failed.
            let _ = done.send(write_archive(BufWriter::new(to), entries));
        };
        thread::Builder::new().name("jangada-archive".to_owned()).spawn(write).map_err(failed)?;
        let gather = async {
            let writer = Writer { entries, written: Mutex::default() };
            let gathered = self.gather(&writer, consistency, progress).await?;
            let mut manifest = SpooledTempFile::new(IN_MEMORY);
            gathered.write(&mut manifest).map_err(temporary)?;
            writer.send((MANIFEST.to_owned(), manifest)).await;
            Ok(gathered.backup)
        };
        let written = async {
            written.await.unwrap_or_else(|panicked| Err(io::Error::other(panicked))).map_err(failed)
        };
        tokio::try_join!(biased; gather, written).map(|(backup, ())| backup)
    }
}

impl Writer {
    async fn send(&self, entry: Entry) {
        // Fails if writing has failed, which ends the backup with that error.
        let _ = self.entries.send(entry).await;
    }
}

impl Target for Writer {
    fn has(&self, hash: &str) -> bool {
        locked(&self.written).contains(hash)
    }

    async fn keep(&self, download: &mut Download<'_>) -> Result<(), Error> {
        let mut content = SpooledTempFile::new(IN_MEMORY);
        while let Some(bytes) = download.next().await? {
            content.write_all(&bytes).map_err(temporary)?;
        }
        let hash = download.hash().to_string();
        if locked(&self.written).insert(hash.clone()) {
            self.send((format!("{CONTENTS}/{hash}"), content)).await;
        }
        Ok(())
    }
}

fn temporary(error: io::Error) -> Error {
    Error::Local { what: format!("a temporary file in {}", env::temp_dir().display()), error }
}

/// Writes the entries up to the manifest. Without one, the archive gets no end mark.
fn write_archive(mut out: impl Write, entries: impl Iterator<Item = Entry>) -> io::Result<()> {
    for (number, (path, mut bytes)) in entries.enumerate() {
        // Not before there is something to write: if no server answers, the output stays empty.
        if number == 0 {
            let line = format!("{FORMAT}\n");
            write_entry(&mut out, FORMAT_ENTRY, line.len() as u64, line.as_bytes())?;
        }
        let size = bytes.stream_position()?;
        bytes.rewind()?;
        write_entry(&mut out, &path, size, bytes)?;
        if path == MANIFEST {
            out.write_all(&[0; 2 * BLOCK as usize])?;
        }
    }
    out.flush()
}

fn write_entry(out: &mut impl Write, path: &str, size: u64, bytes: impl Read) -> io::Result<()> {
    let mut header = Header::new_ustar();
    header.set_path(path)?;
    header.set_entry_type(EntryType::Regular);
    header.set_size(size);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(MODIFIED);
    header.set_cksum();
    let padding = io::repeat(0).take(size.next_multiple_of(BLOCK) - size);
    io::copy(&mut header.as_bytes().chain(bytes).chain(padding), out).map(drop)
}

impl Archive {
    /// Reads and checks an archive that [`Client::backup_to_archive`] has written, or that `tar`
    /// has made of a backup directory. Blocks until that is done. A pipe is copied to an unnamed
    /// file in the directory for temporary files, because nothing is restored before all is known
    /// to be sound. `what` names the file in errors.
    ///
    /// # Errors
    /// If it is no such archive, is cut short, or a content is damaged or missing.
    pub fn read(file: File, what: &str) -> Result<Self, Error> {
        let failed = |error| Error::Local { what: what.to_owned(), error };
        let (file, start, found) = if file.metadata().map_err(failed)?.is_file() {
            let start = (&file).stream_position().map_err(failed)?;
            let found = scan(&file);
            (file, start, found)
        } else {
            let copy = tempfile::tempfile().map_err(temporary)?;
            let found = scan(Tee { from: &file, to: &copy });
            if found.is_ok() {
                // `tar` pads its output, and would fail to write that to a closed pipe.
                let _ = io::copy(&mut file.take(IN_MEMORY as u64), &mut io::sink());
            }
            (copy, 0, found)
        };
        let (manifest, mut contents) = found.map_err(failed)?;
        contents.values_mut().for_each(|(at, _)| *at += start);
        let manifest = Manifest::parse(&manifest).map_err(|why| failed(io::Error::other(why)))?;
        let archive = Self { manifest, file: Arc::new(file), what: what.to_owned(), contents };
        for entry in &archive.backup().files {
            if archive.content(&entry.hash).is_none_or(|content| content.size() != entry.size) {
                return Err(entry.damaged(what));
            }
        }
        Ok(archive)
    }

    /// Its manifest.
    pub fn backup(&self) -> &Backup {
        &self.manifest.backup
    }

    pub(super) fn content(&self, hash: &str) -> Option<Content> {
        let (at, size) = *self.contents.get(blake3::Hash::from_hex(hash).ok()?.as_bytes())?;
        Some(Content::from_part(Arc::clone(&self.file), at, size, self.what.clone()))
    }
}

/// Reads an archive to its end, and returns its manifest and its contents. These are known by their
/// hashes, whatever their paths are. Nothing is ever created under a path of the archive.
fn scan(input: impl Read) -> io::Result<(String, Contents)> {
    let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
    let most_entries = Capacity::default().files as usize * PASSES as usize;
    let (mut manifest, mut contents) = (None, Contents::new());
    let mut archive = tar::Archive::new(BufReader::with_capacity(64 << 10, input));
    // Raw: otherwise a long name of any size would be read into memory.
    for (number, entry) in archive.entries()?.raw(true).enumerate() {
        let mut entry = entry.map_err(|error| match error.kind() {
            io::ErrorKind::Other if number == 0 => {
                invalid("it is not a tar archive; if it is compressed, decompress it".to_owned())
            }
            io::ErrorKind::Other => invalid(format!("it is damaged or cut short: {error}")),
            _ => error,
        })?;
        if number == most_entries {
            return Err(invalid(format!("it has more than {most_entries} entries")));
        }
        let path = entry.header().path()?.into_owned();
        let is = |name: &str| path.file_name().map(Path::new) == Some(Path::new(name));
        if !entry.header().entry_type().is_file() {
            continue;
        } else if is(MANIFEST) {
            let text = jangada_text::read_from(&mut entry, MAX_MANIFEST_BYTES);
            let text = text.map_err(|error| invalid(format!("{MANIFEST}: {error}")))?;
            if manifest.replace(text).is_some() {
                return Err(invalid("it has more than one backup".to_owned()));
            }
        } else if is(FORMAT_ENTRY) {
            let mut line = Vec::new();
            entry.take(64).read_to_end(&mut line)?;
            let found = String::from_utf8_lossy(line.trim_ascii());
            if found != FORMAT {
                return Err(invalid(format!(
                    "its format is {found:?}; this version reads {FORMAT}"
                )));
            }
        } else {
            let mut hasher = blake3::Hasher::new();
            hasher.update_reader(&mut entry)?;
            contents.insert(hasher.finalize().into(), (entry.raw_file_position(), hasher.count()));
        }
    }
    let lacking = || invalid(format!("it has no {MANIFEST}: it is cut short, or not a backup"));
    Ok((manifest.ok_or_else(lacking)?, contents))
}

/// Writes what is read to a temporary file, too.
struct Tee<'a> {
    from: &'a File,
    to: &'a File,
}

impl Read for Tee<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        let copied = self.to.write_all(&buffer[..count]);
        copied.map_err(|error| io::Error::new(error.kind(), temporary(error).to_string()))?;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use jangada_files::{Attributes, Timestamp};

    use super::*;
    use crate::BackupEntry;

    /// Never change the files there: archives like them exist.
    const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/backup/1.tar");

    fn read(bytes: &[u8]) -> Result<Archive, String> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        file.rewind().unwrap();
        Archive::read(file, "a.tar").map_err(|error| error.to_string())
    }

    /// Checks that a backup of one file is written and read as in a golden file.
    fn assert_golden(path: &str, name: &str, attributes: Attributes) {
        let hash = blake3::hash(b"set sail\n").to_string();
        let (name, uuid) = (name.to_owned(), uuid::Uuid::from_u128(7));
        let entry = BackupEntry { name, size: 9, hash: hash.clone(), uuid, revision: 2 };
        let manifest = Manifest::new(5, vec![(entry, attributes)]);
        let mut entries = [format!("{CONTENTS}/{hash}"), MANIFEST.to_owned()]
            .map(|path| (path, SpooledTempFile::new(IN_MEMORY)));
        entries[0].1.write_all(b"set sail\n").unwrap();
        manifest.write(&mut entries[1].1).unwrap();
        let mut written = Vec::new();
        write_archive(&mut written, entries.into_iter()).unwrap();
        if env::var_os("JANGADA_BLESS").is_some() && !Path::new(path).exists() {
            std::fs::write(path, &written).unwrap();
        }
        let golden = std::fs::read(path).unwrap();
        assert!(written == golden);
        let archive = read(&golden).unwrap();
        assert_eq!(archive.manifest, manifest);
        assert_eq!(archive.content(&hash).unwrap().read(4, 99).unwrap(), "sail\n");
    }

    #[test]
    fn format_1_is_written_and_read_as_in_its_golden_file() {
        assert_golden(GOLDEN, "notes/\u{e4}.txt", Attributes::default());
    }

    #[test]
    fn format_2_is_written_and_read_as_in_its_golden_file() {
        let mut attributes = Attributes::default();
        attributes.modified = Some(Timestamp::from_nanos(1_777_636_800_000_000_007));
        (attributes.mode, attributes.content_type) = (Some(0o750), Some("text/plain".into()));
        attributes.metadata.insert("author".into(), "Zo\u{eb}".into());
        attributes.headers.insert("cache-control".into(), "no-store".into());
        (attributes.etag, attributes.checksum) = (Some("ab-2".into()), Some("CRC32 x".into()));
        assert_golden(&GOLDEN.replace("/1.tar", "/2.tar"), "notes/", attributes);
    }

    #[test]
    fn an_archive_that_is_cut_short_or_changed_is_refused() {
        let golden = std::fs::read(GOLDEN).unwrap();
        let end_of_manifest = golden.iter().rposition(|byte| *byte == b'}').unwrap();
        for length in (0..=end_of_manifest).step_by(7) {
            assert!(read(&golden[..length]).is_err(), "{length}");
        }
        for (from, to, reason) in [
            ("sail", "soil", "the content of `notes/\u{e4}.txt` is damaged"),
            ("archive-1", "archive-2", "this version reads jangada-archive-1"),
            ("contents/", "Contents/", "it is damaged or cut short"),
            ("format", "\u{1f}ormat", "not a tar archive"),
        ] {
            let changed = String::from_utf8(golden.clone()).unwrap().replacen(from, to, 1);
            let error = read(changed.as_bytes()).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
        let endless = Archive::read(File::open("/dev/zero").unwrap(), "zero").unwrap_err();
        assert!(endless.to_string().ends_with("or not a backup"), "{endless}");
    }
}
