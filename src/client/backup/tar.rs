//! Writes and reads a backup as a tar file, which can go through a pipe.
//!
//! Format 1 has these entries, in this order:
//!
//! 1. `format`, with the line `jangada-archive-1`.
//! 2. `contents/HASH` for each *content*, which is the data of a saved file. Files with the same
//!    data share one entry.
//! 3. `manifest.json`, the *manifest*, which lists the saved files with the hashes of their
//!    contents. It has its own format version.
//!
//! A backup directory uses the same paths, so `tar -x` turns the tar file into one. The manifest
//! comes last, so a truncated tar file has none, and cannot pass for a complete backup.
//!
//! A backup makes another pass over the files if they change while it runs. The output is
//! append-only, so it may include contents from earlier passes that the manifest does not list.
//!
//! In this file, "archive" means the tar file, not the cluster's continuous archive.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::{env, thread};

use easy_ext::ext;
use jangada_engine::Consistency;
use jangada_files::Capacity;
use tar::{EntryType, Header};
use tempfile::SpooledTempFile;
use tokio::sync::{mpsc, oneshot};

use super::source::{Offsets, Place, find};
use super::{
    Backup, BackupSource, CONTENTS, MANIFEST, MAX_MANIFEST_BYTES, Manifest, PASSES, Target,
    Verification,
};
use crate::call::Client;
use crate::concurrent::locked;
use crate::download::Download;
use crate::error::Error;

/// A backup in a tar archive, which has been checked.
#[derive(Debug)]
pub struct Archive(pub(super) BackupSource);

/// Passes contents to the thread that writes the archive. Writing needs its own thread, because
/// blocking on a slow pipe would make the running downloads time out.
struct Writer {
    entries: mpsc::Sender<Entry>,
    /// The hashes of the contents that have been passed on, so that each is written only once.
    written: Mutex<BTreeSet<String>>,
}

/// A tar entry that waits to be written: its path, and a buffer with its bytes. The buffer's cursor
/// is at the end, so its position is the size of the entry.
type Entry = (String, SpooledTempFile);

const FORMAT_ENTRY: &str = "format";
const FORMAT: &str = "jangada-archive-1";
/// The largest content, in bytes, that is buffered in memory. Larger ones go to a temporary file.
const IN_MEMORY: usize = 1 << 20;
/// The size of a tar block, in bytes.
const BLOCK: u64 = 512;
/// The modification time of all entries: 2000-01-01, as a Unix time. It is not 0, because `tar`
/// warns about dates in 1970.
const MODIFIED: u64 = 946_684_800;

impl Client {
    /// Does what [`backup`](Self::backup) does, but writes a tar archive, on a thread of its own.
    /// Up to 18 downloaded contents at a time are buffered in the directory for temporary files.
    /// `what` is the name by which error messages refer to the output `to`.
    ///
    /// # Errors
    /// Fails for the same reasons as [`backup`](Self::backup). The output is then incomplete, and
    /// [`Archive::read`] refuses it.
    pub async fn backup_to_archive(
        &self,
        to: impl Write + Send + 'static,
        what: &str,
        consistency: Consistency,
        progress: impl Fn(usize, usize),
    ) -> Result<Backup, Error> {
        let failed = |error| Error::Local { what: what.to_owned(), error };

        // Start the thread that writes the queued entries to the output.
        let (entries, mut queue) = mpsc::channel(1);
        let (result_sender, write_result) = oneshot::channel();
        let write = move || {
            let entries = std::iter::from_fn(|| queue.blocking_recv());
            // Nobody waits for the result if the backup has failed already.
            let _ = result_sender.send(write_archive(BufWriter::new(to), entries));
        };
        thread::Builder::new().name("jangada-archive".to_owned()).spawn(write).map_err(failed)?;

        // `Client::gather` downloads the contents, passes each to `writer`, and returns the
        // manifest, which is queued last. Dropping `writer` at the end closes the queue, which ends
        // the thread.
        let gather = async {
            let writer = Writer { entries, written: Mutex::default() };
            let gathered = self.gather(&writer, consistency, progress).await?;
            let mut manifest = SpooledTempFile::new(IN_MEMORY);
            gathered.write(&mut manifest).map_err(temporary)?;
            writer.send((MANIFEST.to_owned(), manifest)).await;
            Ok(gathered.backup)
        };

        // Wait for both the downloads and the thread. An error in either one ends the backup.
        let written = async {
            let result = write_result.await;
            result.unwrap_or_else(|panicked| Err(io::Error::other(panicked))).map_err(failed)
        };
        tokio::try_join!(biased; gather, written).map(|(backup, ())| backup)
    }
}

impl Writer {
    async fn send(&self, entry: Entry) {
        // Sending fails only if the writer thread has failed. The error can be ignored here,
        // because `backup_to_archive` returns the thread's own error.
        let _ = self.entries.send(entry).await;
    }
}

impl Target for Writer {
    fn has(&self, hash: &str) -> bool {
        locked(&self.written).contains(hash)
    }

    /// Downloads a content into a buffer, and queues it unless the archive has it already.
    async fn keep(&self, download: &mut Download<'_>) -> Result<(), Error> {
        let mut content = SpooledTempFile::new(IN_MEMORY);
        while let Some(bytes) = download.next().await? {
            content.write_all(&bytes).map_err(temporary)?;
        }

        let hash = download.hash().to_string();
        let is_new = locked(&self.written).insert(hash.clone());
        if is_new {
            self.send((format!("{CONTENTS}/{hash}"), content)).await;
        }
        Ok(())
    }
}

/// Wraps an I/O error that occurred on a temporary file.
fn temporary(error: io::Error) -> Error {
    Error::Local { what: format!("a temporary file in {}", env::temp_dir().display()), error }
}

/// Writes the entries as a tar file. The end-of-archive marker follows the manifest, so an
/// incomplete backup has no marker.
fn write_archive(mut out: impl Write, entries: impl Iterator<Item = Entry>) -> io::Result<()> {
    for (number, (path, mut bytes)) in entries.enumerate() {
        // Write the format entry only once the first other entry has arrived, so that the output
        // stays empty if no server answers.
        if number == 0 {
            let line = format!("{FORMAT}\n");
            write_entry(&mut out, FORMAT_ENTRY, line.len() as u64, line.as_bytes())?;
        }
        let size = bytes.stream_position()?;
        bytes.rewind()?;
        write_entry(&mut out, &path, size, bytes)?;
        if path == MANIFEST {
            // The end-of-archive marker is two blocks of zeros.
            out.write_all(&[0; 2 * BLOCK as usize])?;
        }
    }
    out.flush()
}

/// Writes one tar entry: a header, the `size` bytes, and zeros up to the next block boundary.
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
    /// Reads an archive like [`BackupSource::archive`], but accepts only an intact backup.
    ///
    /// # Errors
    /// If the file is not a backup in tar format or is truncated, or if a content is corrupted or
    /// missing.
    pub fn read(file: File, what: &str) -> Result<Self, Error> {
        BackupSource::archive(file, what)?.require_intact().map(Self)
    }

    /// Returns the backup's manifest.
    pub fn backup(&self) -> &Backup {
        self.0.backup()
    }
}

impl BackupSource {
    /// Reads and checks an archive that [`Client::backup_to_archive`] has written, or that `tar`
    /// has made of a backup directory. Blocks until that is done. `what` names the file in errors.
    ///
    /// A pipe is copied to an unnamed file in the directory for temporary files. The manifest,
    /// which has the names of the files, comes last, so the contents must be read again later.
    ///
    /// # Errors
    /// If the file is not a backup in tar format, or is truncated.
    pub fn archive(file: File, what: &str) -> Result<Self, Error> {
        Self::archive_after(&[], file, what)
    }
}

/// Methods of [`BackupSource`] for jangada's own crates. They are not part of the public API.
#[ext(BackupSourceArchiveExt)]
pub impl BackupSource {
    /// Reads an archive like [`archive`](BackupSource::archive), from a pipe whose first bytes have
    /// been `consumed` already.
    fn archive_after(consumed: &[u8], file: File, what: &str) -> Result<BackupSource, Error> {
        let failed = |error| Error::Local { what: what.to_owned(), error };

        // Get a file that can be read again: the input itself, or a copy if the input is a pipe.
        // `start` is the offset at which the archive begins in that file. `Tee` makes the copy
        // while `check` reads the pipe.
        let (file, start, found) = if file.metadata().map_err(failed)?.is_file() {
            let start = (&file).stream_position().map_err(failed)?;
            let found = check(&file, what);
            (file, start, found)
        } else {
            let copy = tempfile::tempfile().map_err(temporary)?;
            let found = check(Tee { from: consumed.chain(&file), to: &copy }, what);
            (copy, 0, found)
        };
        let (manifest, mut contents) = found?;

        // Convert the offsets within the archive to offsets within the file.
        for (offset, _) in contents.values_mut() {
            *offset += start;
        }
        let place = Place::Archive { file: Arc::new(file), what: what.to_owned(), contents };
        Ok(Self { manifest, place })
    }
}

impl Verification {
    /// Checks an archive as it is read, without a temporary file. Blocks until that is done.
    ///
    /// # Errors
    /// Fails for the same reasons as [`BackupSource::archive`].
    pub fn of_archive(input: impl Read, what: &str) -> Result<Self, Error> {
        check(input, what).map(|(manifest, _)| Self::of(manifest))
    }
}

/// Reads an archive to its end, and compares its manifest with its contents. Returns the manifest,
/// in which the corrupted files are marked, and the locations of the contents.
fn check(mut input: impl Read, what: &str) -> Result<(Manifest, Offsets), Error> {
    let failed = |error| Error::Local { what: what.to_owned(), error };
    let Found { manifest, contents, first_corruption, .. } = scan(&mut input).map_err(failed)?;
    let lacking =
        || invalid(format!("the tar file has no {MANIFEST}: it is cut short, or not a backup"));
    let manifest = manifest.ok_or_else(lacking).map_err(failed)?;

    // Drain the padding that `tar` writes after the end of the archive. If the input is a pipe and
    // were closed now, `tar` would fail with a write error.
    let _ = io::copy(&mut input.take(IN_MEMORY as u64), &mut io::sink());

    // Mark the files for which no content with the right hash and size was found.
    let mut manifest = Manifest::parse(&manifest).map_err(|why| failed(io::Error::other(why)))?;
    manifest
        .check_contents(|hash| find(&contents, hash).map(|(_, size)| size), |_| what.to_owned());
    let corruption =
        first_corruption.map(|at| format!("the tar file is corrupted before byte {at}"));
    manifest.doubt = manifest.doubt.or(corruption);
    Ok((manifest, contents))
}

/// Reads an archive to its end, and collects its manifest and the locations of its contents.
///
/// One corrupted header should not make all later entries unreadable, so the scan resumes at the
/// next valid header. That header may be inside a backed-up file that is itself a tar file, and has
/// an end-of-archive marker of its own. Such markers are therefore ignored after a corruption.
fn scan(input: impl Read) -> io::Result<Found> {
    let mut input =
        Counted { from: BufReader::with_capacity(64 << 10, input), at: 0, has_ended: false };
    let mut found = Found::default();

    // Each iteration reads entries up to the next block that is not a valid header. After a
    // corrupted header, that entry's data is thus skipped one block per iteration. The search for a
    // valid header begins at the offset `valid_until`, and gives up once it has skipped more bytes
    // than the largest file can have.
    let mut valid_until = 0;
    while input.at - valid_until <= Capacity::default().file_bytes {
        let start = input.at;
        let entries_before = found.entries;
        let outcome = found.read_entries(&mut input, start);
        let is_still_searching = found.entries == entries_before && start > 0;
        if !is_still_searching {
            valid_until = input.at;
        }

        // The `tar` crate reports a bad header with the kind `Other`. Other kinds are fatal.
        match outcome {
            Err(error) if error.kind() != io::ErrorKind::Other => return Err(error),
            Err(_) if found.entries == 0 => {
                return Err(invalid(
                    "the input is not a tar file; if it is compressed, decompress it",
                ));
            }
            _ if input.has_ended || found.entries == 0 => break,
            // `Ok` means that a block of zeros was read. After the manifest, that block is the
            // end-of-archive marker. Before the manifest, it counts as a corrupted header.
            Ok(()) if found.manifest.is_some() && found.first_corruption.is_none() => break,
            _ => found.first_corruption = found.first_corruption.or(Some(input.at)),
        }
    }
    Ok(found)
}

/// What has been found in an archive so far.
#[derive(Default)]
struct Found {
    /// The text of the manifest.
    manifest: Option<String>,
    contents: Offsets,
    /// The number of entries with a valid header.
    entries: usize,
    /// The offset at which the first corrupted header ends.
    first_corruption: Option<u64>,
}

impl Found {
    /// Reads entries until a block is not a header. `start` is the offset of the first entry.
    /// Contents are identified by their hashes, whatever their paths are. No file is ever created
    /// under a path from the tar file.
    ///
    /// # Errors
    /// Fails with the kind `Other` if the block after the last entry is not made of zeros.
    fn read_entries(&mut self, input: impl Read, start: u64) -> io::Result<()> {
        // At worst, each pass of a backup writes a new content for every file of a full store.
        let most_entries = Capacity::default().files as usize * PASSES as usize;

        // A tar file stores a long name in an extra entry, which the `tar` crate would read into
        // memory whatever its size. `raw` makes the crate return such entries uninterpreted.
        for entry in tar::Archive::new(input).entries()?.raw(true) {
            let mut entry = entry?;
            self.entries += 1;
            if self.entries > most_entries {
                return Err(invalid(format!("the tar file has more than {most_entries} entries")));
            }

            // Every regular file other than the manifest and the format entry counts as a content.
            let path = entry.header().path()?.into_owned();
            let is_named = |name: &str| path.file_name().map(Path::new) == Some(Path::new(name));
            if !entry.header().entry_type().is_file() {
                continue;
            } else if is_named(MANIFEST) {
                let text = jangada_text::read_from(&mut entry, MAX_MANIFEST_BYTES);
                let text = text.map_err(|error| invalid(format!("{MANIFEST}: {error}")))?;
                let earlier_manifest = self.manifest.replace(text);
                if earlier_manifest.is_some() {
                    return Err(invalid(match self.first_corruption {
                        None => "the tar file contains more than one backup".to_owned(),
                        Some(at) => format!(
                            "the tar file is corrupted before byte {at}, so its own {MANIFEST} \
                             cannot be distinguished from that of a backup stored among its files"
                        ),
                    }));
                }
            } else if is_named(FORMAT_ENTRY) {
                let mut line = Vec::new();
                entry.take(64).read_to_end(&mut line)?;
                let found = String::from_utf8_lossy(line.trim_ascii());
                if found != FORMAT {
                    return Err(invalid(format!(
                        "the tar file has format {found:?}; this version reads {FORMAT}"
                    )));
                }
            } else {
                let mut hasher = blake3::Hasher::new();
                hasher.update_reader(&mut entry)?;
                let offset = start + entry.raw_file_position();
                let size = hasher.count();
                self.contents.insert(hasher.finalize().into(), (offset, size));
            }
        }
        Ok(())
    }
}

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// A reader that counts the bytes that it reads, and notes when its input has ended.
struct Counted<R> {
    from: R,
    /// The number of bytes read so far.
    at: u64,
    has_ended: bool,
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // `scan` takes an error of the kind `Other` for a corrupted header, and continues. Give
        // read errors another kind, so that they end the scan.
        let count = self.from.read(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::Other => invalid(error.to_string()),
            _ => error,
        })?;
        self.at += count as u64;
        self.has_ended |= count == 0 && !buffer.is_empty();
        Ok(count)
    }
}

/// A reader that also copies everything that it reads to a temporary file.
struct Tee<'a> {
    from: io::Chain<&'a [u8], &'a File>,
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
    use jangada_files::{Attributes, BucketSettings, Timestamp};

    use super::super::LeftOut;
    use super::super::manifest::Saved;
    use super::*;
    use crate::NewLimits;
    use crate::api::FilePart;

    /// Never change the files there: archives like them exist.
    const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/backup/1.tar");

    fn read(bytes: &[u8]) -> Result<Archive, String> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        file.rewind().unwrap();
        Archive::read(file, "a.tar").map_err(|error| error.to_string())
    }

    fn golden(version: &str) -> String {
        GOLDEN.replace("/1.tar", &format!("/{version}.tar"))
    }

    fn all_attributes() -> Attributes {
        let mut attributes = Attributes::default();
        attributes.modified = Some(Timestamp::from_nanos(1_777_636_800_000_000_007));
        attributes.mode = Some(0o750);
        attributes.content_type = Some("text/plain".into());
        attributes.metadata.insert("author".into(), "Zo\u{eb}".into());
        attributes.headers.insert("cache-control".into(), "no-store".into());
        attributes.etag = Some("ab-2".into());
        attributes.checksum = Some("CRC32 x".into());
        attributes
    }

    /// Checks that a golden file has one file with this name and these attributes, and returns it.
    fn assert_read(version: &str, name: &str, attributes: &Attributes) -> Manifest {
        let Archive(source) = read(&std::fs::read(golden(version)).unwrap()).unwrap();
        let [entry] = &source.backup().files[..] else { panic!("{source:?}") };
        assert_eq!((&*entry.name, entry.uuid.as_u128(), entry.revision), (name, 7, 2));
        assert_eq!(crate::run(source.content(entry)).unwrap().read(0, 99).unwrap(), "set sail\n");
        assert_eq!(source.manifest.attributes(name).unwrap_or(&Attributes::default()), attributes);
        assert_eq!((source.backup().index, &source.manifest.doubt), (5, &None));
        source.manifest
    }

    /// Checks that a backup of one file is written and read as in a golden file.
    fn assert_golden(
        version: &str,
        name: &str,
        (attributes, layout): (Attributes, Vec<FilePart>),
        left_out: LeftOut,
        settings: Option<BucketSettings>,
    ) {
        let hash = blake3::hash(b"set sail\n").to_string();
        let saved = Saved { size: 9, hash: hash.clone(), attributes: attributes.clone(), layout };
        let files = vec![(name.to_owned(), (uuid::Uuid::from_u128(7), 2), saved)];
        let credentials = settings.is_some().then(|| {
            let token = r#"{"name": "ci", "roles": "read", "hash": "blake3:00", "rate": 9,
                "created": 7, "is_revoked": false}"#;
            crate::api::Credentials {
                keys: vec![jangada_files::AccessKey::new("KEY", [1; 32])],
                tokens: vec![serde_json::from_str(token).unwrap()],
            }
        });
        let manifest = Manifest::new(
            5,
            files,
            settings.map(|it| ("notes".to_owned(), it)).into_iter().collect(),
            credentials,
            left_out,
            None,
        );
        let mut entries = [format!("{CONTENTS}/{hash}"), MANIFEST.to_owned()]
            .map(|path| (path, SpooledTempFile::new(IN_MEMORY)));
        entries[0].1.write_all(b"set sail\n").unwrap();
        manifest.write(&mut entries[1].1).unwrap();
        let mut written = Vec::new();
        let path = golden(version);
        write_archive(&mut written, entries.into_iter()).unwrap();
        if env::var_os("JANGADA_BLESS").is_some() && !Path::new(&path).exists() {
            std::fs::write(&path, &written).unwrap();
        }
        assert!(written == std::fs::read(path).unwrap());
        assert_eq!(assert_read(version, name, &attributes), manifest);
    }

    #[test]
    fn formats_1_and_2_are_read_from_their_golden_files() {
        assert_read("1", "notes/\u{e4}.txt", &Attributes::default());
        assert_eq!(*assert_read("2", "notes/", &all_attributes()).left_out(), LeftOut::default());
    }

    #[test]
    fn format_1_1_is_written_and_read_as_in_its_golden_file() {
        assert_golden("1.1", "notes/\u{e4}.txt", Default::default(), LeftOut::default(), None);
    }

    #[test]
    fn format_2_1_is_written_and_read_as_in_its_golden_file() {
        let part = |size, sum: Option<&str>| FilePart { size, s3_checksum: sum.map(str::to_owned) };
        let layout = vec![part(4, Some("CRC32 y")), part(0, None), part(5, None)];
        let [locks, uploads, keys] = ["master", "big", "ci"].map(|it| Some(vec![it.to_owned()]));
        let limits = Some(NewLimits { files: Some(9), ..NewLimits::default() });
        let left_out = LeftOut { locks, uploads, keys, limits };
        assert_golden("2.1", "notes/", (all_attributes(), layout), left_out, None);
    }

    #[test]
    fn format_2_2_is_written_and_read_as_in_its_golden_file() {
        let settings = r#"{"public_read": [""], "cors": [{"origins": ["*"], "methods": ["GET"]}],
            "expiry": [{"days": 7, "tags": {"a": "b"}}], "quota": 9}"#;
        let settings = serde_json::from_str(settings).unwrap();
        assert_golden(
            "2.2",
            "notes/",
            (all_attributes(), Vec::new()),
            LeftOut::default(),
            settings,
        );
    }

    #[test]
    fn no_flipped_bit_changes_a_manifest_unnoticed() {
        let sound = std::fs::read(golden("2.1")).unwrap();
        let (expected, _) = check(&sound[..], "").unwrap();
        let end = sound.iter().rposition(|byte| *byte == b'}').unwrap();
        for place in 5 * BLOCK as usize..end {
            let mut changed = sound.clone();
            changed[place] ^= 1 << (place % 8);
            if let Ok((found, _)) = check(&changed[..], "") {
                assert!(found == expected || !Verification::of(found).is_sound(), "{place}");
            }
        }
    }

    #[test]
    fn a_corrupted_header_costs_only_its_content() {
        let golden = std::fs::read(golden("1.1")).unwrap();
        let (format, rest) = golden.split_at(2 * BLOCK as usize);
        for corruption in [0, 0xff] {
            // Behind the header is a content of zeros, which are no end.
            let lost =
                [[corruption; BLOCK as usize], [0; BLOCK as usize], [0; BLOCK as usize]].concat();
            let Archive(source) = read(&[format, &lost, rest].concat()).unwrap();
            assert_eq!(
                crate::run(source.content(&source.backup().files[0])).unwrap().read(0, 3).unwrap(),
                "set"
            );
            assert!(source.manifest.doubt.unwrap().ends_with("before byte 1536"));
        }
    }

    #[test]
    fn a_corrupted_header_does_not_let_a_stored_backup_pose_as_the_archive() {
        let [outer, inner] = ["1.1", "2.1"].map(|version| std::fs::read(golden(version)).unwrap());
        let (format, rest) = outer.split_at(2 * BLOCK as usize);
        let mut stored = Vec::new();
        write_entry(&mut stored, "contents/old", inner.len() as u64, &inner[..]).unwrap();
        assert!(read(&[format, &stored, rest].concat()).is_ok());
        stored[0] ^= 1;
        let error = read(&[format, &stored, rest].concat()).unwrap_err();
        assert!(error.contains("a backup stored among its files"), "{error}");
    }

    #[test]
    fn an_archive_that_is_cut_short_or_changed_is_refused() {
        let golden = std::fs::read(GOLDEN).unwrap();
        let end_of_manifest = golden.iter().rposition(|byte| *byte == b'}').unwrap();
        for length in (0..=end_of_manifest).step_by(7) {
            assert!(read(&golden[..length]).is_err(), "{length}");
        }
        for (from, to, reason) in [
            ("sail", "soil", "the content of `notes/\u{e4}.txt` is corrupted"),
            ("archive-1", "archive-2", "this version reads jangada-archive-1"),
            ("contents/", "Contents/", "the content of `notes/\u{e4}.txt` is corrupted"),
            ("format", "\u{1f}ormat", "not a tar file"),
        ] {
            let changed = String::from_utf8(golden.clone()).unwrap().replacen(from, to, 1);
            let error = read(changed.as_bytes()).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
        let endless = Archive::read(File::open("/dev/zero").unwrap(), "zero").unwrap_err();
        assert!(endless.to_string().ends_with("or not a backup"), "{endless}");
    }
}
