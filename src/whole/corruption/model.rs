//! In the corruption trials of the whole-server simulation, the [`Model`] stores the test files. It
//! knows what each file must contain, and which files the corruption may make unreadable.
//!
//! The bytes to corrupt are identified by a *sample*: a short byte string that is searched for on
//! each disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::Range;

use bytes::Bytes;
use jangada_client::{Client, Content, Error, Part, Precondition, PutOptions, ReadOptions, Upload};
use jangada_files::Attributes;

use super::case::{Block, Case};
use crate::cluster::Cluster;
use crate::random::Rng;
use crate::violation::{Check, Violation, ensure};

pub(super) const FOLDER: &str = "kept/";
/// The *victim* is the file whose data is corrupted, and its *twin* is a copy of it. The trial
/// copies and repairs the victim, and appends to the twin. The two share their pieces, so a
/// corrupted piece affects both. (A *piece* is a range of content that is stored contiguously.)
/// Appended bytes, a file's *tail*, are not shared. Each file has its own tail, which is stored
/// with the file's record in a block of the snapshot.
pub(super) const VICTIM: &str = "kept/victim";
pub(super) const TWIN: &str = "kept/twin";
const SMALL: &str = "kept/small";
const MEDIUM: &str = "kept/medium";
/// A later upload of the victim's content.
const DUPLICATE: &str = "kept/duplicate";
/// The file of an upload that is completed only after the corruption.
const COMPLETED: &str = "kept/completed";
/// The file whose name is corrupted.
const NAMED: &str = "kept/a-name-that-only-this-file-has";

const SAMPLE_BYTES: usize = 16;
/// The smallest size of the parts of a `put`.
const PART_BYTES: usize = 1 << 20;
/// How many bytes are appended to the victim and the twin, in the cases that corrupt appended
/// bytes.
const TAIL_BYTES: usize = 500;
/// The size of a file that pushes the victim into an old log segment. It fills more than two of the
/// largest segments.
const FILLER_BYTES: usize = 3 << 20;

#[derive(Default)]
pub(super) struct Model {
    /// The expected content of each file, by name.
    pub(super) files: BTreeMap<String, Bytes>,
    /// The files that may be unreadable.
    pub(super) at_risk: BTreeSet<String>,
    /// The stored bytes that are to be corrupted.
    sample: Bytes,
    /// The second file that is corrupted at the same time, and its sample.
    pub(super) second: Option<(&'static str, Bytes)>,
    /// An upload that has not been completed yet. Its only part equals the victim's first part.
    unfinished: Option<(Upload, Part)>,
}

impl Model {
    /// Stores the victim of a case between other files of all sizes.
    pub(super) async fn store(cluster: &Cluster, case: Case, rng: &mut Rng) -> Check<Self> {
        let client = cluster.client(rng);
        let mut model = Self::default();
        model.put(&client, SMALL, rng.bytes(300)).await?;
        model.put(&client, MEDIUM, rng.bytes(20_000)).await?;
        model.put(&client, NAMED, rng.bytes(100)).await?;

        model.store_victims(&client, case.block, rng).await?;

        model.put(&client, "kept/large", rng.bytes(300_000)).await?;
        model.put(&client, "kept/tiny", rng.bytes(20)).await?;
        if case.is_old {
            model.put(&client, "kept/filler", rng.bytes(FILLER_BYTES)).await?;
        }

        model.choose_sample(case, rng);
        Ok(model)
    }

    /// Stores the victim and its twin, with a size and a method that produce the kind of stored
    /// data that `block` names.
    async fn store_victims(&mut self, client: &Client, block: Block, rng: &mut Rng) -> Check {
        let content = rng.bytes(match block {
            Block::Piece => 1_200_000,
            Block::OnlyPiece | Block::Metadata => 30_000,
            Block::Part => PART_BYTES + 70_000,
            // A small file starts empty, and gets all its content from the append below.
            Block::SmallFile => 0,
            Block::Tail => 100_000,
        });
        if block == Block::Part {
            self.unfinished = Some(succeeds(upload_in_parts(client, &content).await)?);
        } else {
            succeeds(client.put_bytes(VICTIM, content.clone(), Attributes::default()).await)?;
        }
        succeeds(client.copy(VICTIM, TWIN, None, Precondition::Absent).await)?;

        for name in [VICTIM, TWIN] {
            let mut whole = content.to_vec();
            if matches!(block, Block::SmallFile | Block::Tail) {
                let tail = rng.bytes(TAIL_BYTES);
                whole.extend_from_slice(&tail);
                let tail = Content::from_bytes(tail);
                succeeds(client.append(name, &tail, Precondition::Always, |_| {}).await)?;
            }
            self.files.insert(name.to_owned(), whole.into());
        }
        Ok(())
    }

    /// Decides which bytes are corrupted, and which files may become unreadable as a result.
    fn choose_sample(&mut self, case: Case, rng: &mut Rng) {
        // Find the files that are affected, and the bytes from which the sample is taken.
        let (affected, source) = match case.block {
            Block::Metadata => (Vec::new(), Bytes::from_static(NAMED.as_bytes())),
            Block::SmallFile | Block::Tail => {
                let name = *rng.pick(&[VICTIM, TWIN]);
                let content = &self.files[name];
                (vec![name], content.slice(content.len() - TAIL_BYTES..))
            }
            Block::Piece | Block::OnlyPiece | Block::Part => {
                (vec![VICTIM, TWIN], self.files[VICTIM].clone())
            }
        };

        let offset = source.len() / 3;
        self.sample = source.slice(offset..offset + SAMPLE_BYTES);
        if case.is_beyond_repair() {
            self.at_risk.extend(affected.into_iter().map(str::to_owned));
        }

        // `second` is the same case, but its `block` and its predictions are about the second file.
        if let Some(second) = case.of_second_file() {
            let name = if second.block == Block::SmallFile { SMALL } else { MEDIUM };
            self.second = Some((name, self.files[name].slice(..SAMPLE_BYTES)));
            if second.is_beyond_repair() {
                self.at_risk.insert(name.to_owned());
            }
        }
    }

    pub(super) fn sample(&self) -> &[u8] {
        &self.sample
    }

    /// Returns all bytes that are to be corrupted.
    pub(super) fn samples(&self) -> impl Iterator<Item = &Bytes> {
        std::iter::once(&self.sample).chain(self.second.as_ref().map(|(_, sample)| sample))
    }

    pub(super) async fn put(&mut self, client: &Client, name: &str, content: Bytes) -> Check {
        succeeds(client.put_bytes(name, content.clone(), Attributes::default()).await)?;
        self.files.insert(name.to_owned(), content);
        self.at_risk.remove(name);
        Ok(())
    }

    /// Uploads the victim's content under another name. With `Block::Part`, the client thereby
    /// resumes an unfinished multipart upload whose first part has the corrupted bytes.
    pub(super) async fn put_duplicate(&mut self, client: &Client, block: Block) -> Check {
        let mut options = PutOptions::default();
        if block == Block::Part {
            options.part_bytes = PART_BYTES as u64;
        }
        let content = self.files[VICTIM].clone();
        let whole = Content::from_bytes(content.clone());
        succeeds(client.put_with(DUPLICATE, &whole, &options, |_| {}).await)?;
        self.files.insert(DUPLICATE.to_owned(), content);
        Ok(())
    }

    /// Completes the unfinished upload. That is a new write, so the resulting file must be readable
    /// if the completion is acknowledged.
    pub(super) async fn complete_upload(&mut self, client: &Client) -> Check {
        let Some((upload, part)) = self.unfinished.take() else { return Ok(()) };
        match client.complete_upload(&upload, vec![part], Precondition::Always).await {
            // The servers may refuse the part if its bytes are corrupted beyond repair.
            Err(error) if error.code() == "no_such_part" && self.at_risk.contains(VICTIM) => {
                return succeeds(client.abort_upload(&upload).await);
            }
            completed => succeeds(completed)?,
        };
        self.files.insert(COMPLETED.to_owned(), self.files[VICTIM].slice(..PART_BYTES));
        Ok(())
    }

    /// Returns whether a file exists and can be read. Wrong content is a violation.
    pub(super) async fn is_intact(&self, client: &Client, name: &str) -> Check<bool> {
        let found = match download(client, name, ReadOptions::default()).await {
            Err(error) if matches!(error.code(), "no_such_file" | "damaged") => return Ok(false),
            found => succeeds(found)?,
        };
        ensure!(
            found == self.files[name],
            "corruption_is_never_served",
            "`{name}` has other bytes"
        );
        Ok(true)
    }

    /// Reads a range of a file, and returns whether the read has succeeded. It may fail only if the
    /// file is at risk. Any other failure, or wrong content, is a violation.
    pub(super) async fn read(
        &self,
        client: &Client,
        name: &str,
        range: Range<usize>,
    ) -> Check<bool> {
        let expected = &self.files[name];
        let mut options = ReadOptions::default();
        if range.len() < expected.len() {
            options.range = Some(range.start as u64..range.end as u64);
        }

        let Some(found) = self.excuse(name, download(client, name, options).await)? else {
            return Ok(false);
        };
        ensure!(found == expected[range], "corruption_is_never_served", "`{name}` has other bytes");
        Ok(true)
    }

    /// Checks the result of a command on the file `name`. Returns `None` if the command has failed
    /// because the file is corrupted, and the file is indeed at risk. Any other failure is a
    /// violation.
    pub(super) fn excuse<T>(&self, name: &str, result: Result<T, Error>) -> Check<Option<T>> {
        let error = match result {
            Ok(done) => return Ok(Some(done)),
            Err(error) => error,
        };
        let is_explained = self.at_risk.contains(name)
            && error.code() == "damaged"
            && error.to_string().contains(&format!("`{name}` is corrupted"));
        ensure!(is_explained, "corruption_is_contained", "a command on `{name}` fails: {error}");
        Ok(None)
    }
}

/// Stores the victim with a multipart upload. Then begins two more uploads, sends the victim's
/// first part to each, and leaves them unfinished. `put_duplicate` later resumes the upload of
/// `DUPLICATE`. Returns the upload of `COMPLETED`, with its part.
async fn upload_in_parts(client: &Client, content: &[u8]) -> Result<(Upload, Part), Error> {
    let upload = client.begin_upload(VICTIM, None, &Attributes::default()).await?;
    let mut parts = Vec::new();
    for (number, bytes) in (1..).zip(content.chunks(PART_BYTES)) {
        let part = Content::from_bytes(Bytes::copy_from_slice(bytes));
        // Give the offset 0 for every part. The wrong offsets leave the file without a hash, which
        // can also happen with an S3 client's upload.
        parts.push(client.put_part(&upload, number, 0, &part, |_| {}).await?);
    }
    client.complete_upload(&upload, parts, Precondition::Always).await?;

    let first = Content::from_bytes(Bytes::copy_from_slice(&content[..PART_BYTES]));
    let begin = async |name| {
        let upload = client.begin_upload(name, None, &Attributes::default()).await?;
        let part = client.put_part(&upload, 1, 0, &first, |_| {}).await?;
        Ok::<_, Error>((upload, part))
    };
    begin(DUPLICATE).await?;
    begin(COMPLETED).await
}

async fn download(client: &Client, name: &str, options: ReadOptions) -> Result<Vec<u8>, Error> {
    let mut download = client.read(name, options).await?;
    let mut content = Vec::new();
    while let Some(bytes) = download.next().await? {
        content.extend_from_slice(&bytes);
    }
    Ok(content)
}

/// Turns the error of a command that must succeed into a violation.
pub(super) fn succeeds<T>(result: Result<T, impl Display>) -> Check<T> {
    let failed =
        |error| Violation::new("corruption_is_contained", format!("a command fails: {error}"));
    result.map_err(failed)
}
