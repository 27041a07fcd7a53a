//! Computes and verifies the checksums that S3 clients send with a body, and that are stored with
//! an object. It also combines the checksums of the parts of a multipart upload into one checksum
//! for the whole object.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use crc_fast::CrcAlgorithm;
use fast_md5::Md5;
use ring::digest::{Context, SHA256};
use sha1::{Digest, Sha1};

use crate::codes::{S3Result, s3_error};
use crate::gate::Head;
use crate::response::{Response, WithHeader};
use crate::xml::Xml;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

/// What the checksum of an object that was uploaded in parts is computed from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// The bytes of the whole object.
    FullObject,
    /// The checksums of its parts.
    Composite,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Checksum {
    pub(crate) algorithm: Algorithm,
    /// The checksum in base64. A composite checksum ends in `-` and the number of parts.
    pub(crate) value: String,
}

/// Hashes a body in a single pass. It always computes the MD5, which becomes the ETag, and also
/// each requested checksum.
pub(crate) struct Hasher {
    md5: Md5,
    others: Vec<(Algorithm, Running)>,
}

/// The state of one checksum algorithm while it is fed with bytes.
enum Running {
    /// A CRC, and its length in bytes.
    Crc(crc_fast::Digest, usize),
    Sha1(Sha1),
    Sha256(Context),
}

/// The results of a [`Hasher`].
pub(crate) struct Digests {
    pub(crate) md5: [u8; 16],
    others: Vec<Checksum>,
}

impl Algorithm {
    const ALL: [Self; 5] = [Self::Crc32, Self::Crc32c, Self::Crc64Nvme, Self::Sha1, Self::Sha256];

    /// Returns the names of the algorithm's header and of its XML element.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Crc32 => ("x-amz-checksum-crc32", "ChecksumCRC32"),
            Self::Crc32c => ("x-amz-checksum-crc32c", "ChecksumCRC32C"),
            Self::Crc64Nvme => ("x-amz-checksum-crc64nvme", "ChecksumCRC64NVME"),
            Self::Sha1 => ("x-amz-checksum-sha1", "ChecksumSHA1"),
            Self::Sha256 => ("x-amz-checksum-sha256", "ChecksumSHA256"),
        }
    }

    /// Returns S3's name of the algorithm, such as `CRC32`.
    pub(crate) fn name(self) -> &'static str {
        &self.names().1["Checksum".len()..]
    }

    pub(crate) fn header(self) -> &'static str {
        self.names().0
    }

    fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }

    pub(crate) fn of_header(header: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.header().eq_ignore_ascii_case(header))
    }

    pub(crate) fn of_element(element: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.names().1.as_bytes() == element)
    }

    /// Returns the algorithm that a request asks for by name, if any.
    pub(crate) fn requested(head: &Head) -> S3Result<Option<Self>> {
        let name = head.header("x-amz-checksum-algorithm");
        let name = name.or_else(|| head.header("x-amz-sdk-checksum-algorithm"));
        let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(None) };
        match Self::named(name) {
            Some(algorithm) => Ok(Some(algorithm)),
            None => Err(s3_error!(NotImplemented, "the checksum {name:?} is not supported")),
        }
    }

    /// Returns the CRC variant and its length in bytes; `None` if this algorithm is not a CRC.
    fn crc(self) -> Option<(CrcAlgorithm, usize)> {
        match self {
            Self::Crc32 => Some((CrcAlgorithm::Crc32IsoHdlc, 4)),
            Self::Crc32c => Some((CrcAlgorithm::Crc32Iscsi, 4)),
            Self::Crc64Nvme => Some((CrcAlgorithm::Crc64Nvme, 8)),
            Self::Sha1 | Self::Sha256 => None,
        }
    }

    /// Returns the kind of checksum that a multipart object gets with this algorithm. Fails if the
    /// algorithm does not support the `requested` kind.
    pub(crate) fn kind(self, requested: Option<Kind>) -> S3Result<Kind> {
        match (self, requested) {
            (Self::Sha1 | Self::Sha256, Some(kind @ Kind::FullObject))
            | (Self::Crc64Nvme, Some(kind @ Kind::Composite)) => Err(s3_error!(
                InvalidRequest,
                "the checksum algorithm {} does not support the checksum type {}",
                self.name(),
                kind.name()
            )),
            (Self::Crc64Nvme, _) => Ok(Kind::FullObject),
            _ => Ok(requested.unwrap_or(Kind::Composite)),
        }
    }

    /// Computes the checksum of a multipart object from the checksums and sizes of its parts.
    /// Returns `None` if a part's checksum is not base64, or if a full-object checksum is not a
    /// CRC.
    pub(crate) fn join(self, kind: Kind, parts: &[(Checksum, u64)]) -> Option<Checksum> {
        if kind == Kind::Composite {
            let mut hasher = Hasher::with([self]);
            for (part, _) in parts {
                hasher.update(&part.bytes()?);
            }
            let value = format!("{}-{}", hasher.finish().checksum(self)?.value, parts.len());
            return Some(Checksum { algorithm: self, value });
        }

        // A full-object CRC can be combined from the CRCs of the parts, without reading the
        // content.
        let (crc, length) = self.crc()?;
        // The CRC of no bytes is 0 in all three algorithms.
        let mut object_crc = 0;
        for (part, size) in parts {
            // Read the part's CRC as a big-endian number.
            let part_crc = part.bytes()?.iter().fold(0, |sum, &byte| sum << 8 | u64::from(byte));
            object_crc = crc_fast::checksum_combine(crc, object_crc, part_crc, *size);
        }

        // A 32-bit CRC occupies only the last 4 of the 8 big-endian bytes.
        let value = BASE64.encode(&object_crc.to_be_bytes()[8 - length..]);
        Some(Checksum { algorithm: self, value })
    }
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::FullObject => "FULL_OBJECT",
            Self::Composite => "COMPOSITE",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        [Self::FullObject, Self::Composite]
            .into_iter()
            .find(|kind| kind.name().eq_ignore_ascii_case(name))
    }

    pub(crate) fn requested(head: &Head) -> S3Result<Option<Self>> {
        let name = head.header("x-amz-checksum-type");
        let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(None) };
        match Self::named(name) {
            Some(kind) => Ok(Some(kind)),
            None => Err(s3_error!(InvalidRequest, "{name:?} is not a valid checksum type")),
        }
    }
}

impl Checksum {
    /// Returns the checksum in the headers of a request, if there is one. Fails if there are
    /// several.
    pub(crate) fn given(head: &Head) -> S3Result<Option<Self>> {
        let mut given = Algorithm::ALL.into_iter().filter_map(|algorithm| {
            Some(Self { algorithm, value: head.header(algorithm.header())?.to_owned() })
        });
        match (given.next(), given.next()) {
            (only, None) => Ok(only),
            _ => Err(s3_error!(InvalidRequest, "send only one header `x-amz-checksum-*`")),
        }
    }

    /// Returns the checksum as the file store keeps it, such as `CRC32:AAAAAA==`. This stored
    /// format must not change.
    pub(crate) fn to_stored(&self) -> String {
        [self.algorithm.name(), ":", &self.value].concat()
    }

    pub(crate) fn from_stored(stored: Option<&str>) -> Option<Self> {
        let (name, value) = stored?.split_once(':')?;
        Some(Self { algorithm: Algorithm::named(name)?, value: value.to_owned() })
    }

    /// Returns whether this is the checksum of zero bytes.
    pub(crate) fn is_of_nothing(&self) -> bool {
        Hasher::with([self.algorithm]).finish().checksum(self.algorithm).as_ref() == Some(self)
    }

    pub(crate) fn kind(&self) -> Kind {
        if self.value.contains('-') { Kind::Composite } else { Kind::FullObject }
    }

    pub(crate) fn bytes(&self) -> Option<Vec<u8>> {
        BASE64.decode(&self.value).ok()
    }

    /// Checks that this checksum equals the one that the client has `given`. A composite checksum
    /// such as `AAAAAA==-3` also matches without its suffix `-3`, because some clients omit the
    /// number of parts.
    pub(crate) fn verify(&self, given: &str) -> S3Result {
        if self.value == given || self.value.split_once('-').is_some_and(|(sum, _)| sum == given) {
            return Ok(());
        }
        let name = self.algorithm.name();
        Err(s3_error!(
            BadDigest,
            "the {name} of the content does not match the checksum in the request"
        ))
    }

    pub(crate) fn write(&self, xml: &mut Xml) {
        xml.text(self.algorithm.names().1, &self.value);
    }

    pub(crate) fn write_with_kind(&self, xml: &mut Xml) {
        self.write(xml);
        xml.text("ChecksumType", self.kind().name());
    }

    pub(crate) fn set_header(&self, response: &mut Response) {
        response.set(self.algorithm.header(), &self.value);
    }
}

impl Default for Hasher {
    fn default() -> Self {
        Self { md5: Md5::new(), others: Vec::new() }
    }
}

impl Hasher {
    pub(crate) fn with(algorithms: impl IntoIterator<Item = Algorithm>) -> Self {
        let mut hasher = Self::default();
        for algorithm in algorithms {
            hasher.add(algorithm);
        }
        hasher
    }

    /// Adds an algorithm to compute, unless it is already there. Must be called before the first
    /// `update`.
    pub(crate) fn add(&mut self, algorithm: Algorithm) {
        if self.others.iter().all(|(other, _)| *other != algorithm) {
            self.others.push((algorithm, Running::new(algorithm)));
        }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.md5.update(bytes);
        for (_, running) in &mut self.others {
            running.update(bytes);
        }
    }

    pub(crate) fn finish(self) -> Digests {
        let others = self.others.into_iter().map(|(algorithm, running)| Checksum {
            algorithm,
            value: BASE64.encode(running.finish()),
        });
        Digests { md5: self.md5.finalize(), others: others.collect() }
    }
}

impl Running {
    fn new(algorithm: Algorithm) -> Self {
        match (algorithm.crc(), algorithm) {
            (Some((crc, length)), _) => Self::Crc(crc_fast::Digest::new(crc), length),
            (None, Algorithm::Sha1) => Self::Sha1(Sha1::new()),
            (None, _) => Self::Sha256(Context::new(&SHA256)),
        }
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc(crc, _) => crc.update(bytes),
            Self::Sha1(sha) => sha.update(bytes),
            Self::Sha256(sha) => sha.update(bytes),
        }
    }

    fn finish(self) -> Vec<u8> {
        match self {
            Self::Crc(crc, length) => crc.finalize().to_be_bytes()[8 - length..].into(),
            Self::Sha1(sha) => sha.finalize().to_vec(),
            Self::Sha256(sha) => sha.finish().as_ref().into(),
        }
    }
}

impl Digests {
    /// Returns the checksum by this algorithm; `None` if the hasher was not asked to compute it.
    pub(crate) fn checksum(&self, algorithm: Algorithm) -> Option<Checksum> {
        self.others.iter().find(|it| it.algorithm == algorithm).cloned()
    }
}

/// Returns the MD5 of these bytes.
pub fn md5(bytes: &[u8]) -> [u8; 16] {
    fast_md5::digest(bytes)
}

/// Returns the checksum of these bytes, for the clients of tests and of the simulation.
///
/// # Panics
/// If S3 has no algorithm of this name.
pub fn digest(algorithm: &str, bytes: &[u8]) -> Vec<u8> {
    let mut running = Running::new(Algorithm::named(algorithm).expect("the algorithm exists"));
    running.update(bytes);
    running.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::hex;

    #[test]
    fn each_algorithm_gives_its_published_check_value() {
        assert_eq!(hex(&md5(b"123456789")), "25f9e794323b453885f5181f1b624d0b");
        for (algorithm, value) in [
            ("CRC32", "cbf43926"),
            ("CRC32C", "e3069283"),
            ("CRC64NVME", "ae8b14860a799888"),
            ("SHA1", "f7c3bc1d808e04732adf679965ccc34ca7ae3441"),
            ("SHA256", "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225"),
        ] {
            assert_eq!(hex(&digest(algorithm, b"123456789")), value, "{algorithm}");
        }
    }

    /// Long inputs take other code. The values are from OpenSSL, and from CRCs computed bit by bit.
    #[test]
    fn each_algorithm_is_right_for_a_long_input() {
        let bytes: Vec<u8> = (0..251).cycle().take(100_003).collect();
        for (algorithm, value) in [
            ("CRC32", "bce3a8c1"),
            ("CRC32C", "caa08a5c"),
            ("CRC64NVME", "82764e359b769645"),
            ("SHA1", "6f0200be609eb1859ce568a4ba3ebe5b043d4a63"),
            ("SHA256", "635e9a7d2f64ce04a46b1503cbe287b8721795f215f4b8cf24b256908acaab1a"),
        ] {
            assert_eq!(hex(&digest(algorithm, &bytes)), value, "{algorithm}");
        }
    }

    /// The expected value is from OpenSSL.
    #[test]
    fn md5_is_right_for_every_length_and_split() {
        let bytes: Vec<u8> = (0..=255).collect();
        let all: Vec<_> = (0..=bytes.len()).map(|length| md5(&bytes[..length])).collect();
        assert_eq!(hex(&md5(all.as_flattened())), "4f2eb1ccc4502f958fb6a3176a0a173c");
        for size in 1..=bytes.len() {
            let mut hasher = Hasher::default();
            for piece in bytes.chunks(size) {
                hasher.update(piece);
            }
            assert_eq!(hasher.finish().md5, md5(&bytes), "pieces of {size} B");
        }
    }
}
