//! Computes the ETags and checksums that a simulated S3 client expects. They are always computed
//! from whole contents, never incrementally.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jangada_s3::internal::signer::{self, digest, hex};

use super::reply::Expected;
use crate::random::Rng;

const ALGORITHMS: [Algorithm; 5] = [
    Algorithm { name: "CRC32" },
    Algorithm { name: "CRC32C" },
    Algorithm { name: "CRC64NVME" },
    Algorithm { name: "SHA1" },
    Algorithm { name: "SHA256" },
];

#[derive(Clone, Copy)]
pub(super) struct Algorithm {
    pub(super) name: &'static str,
}

#[derive(Clone)]
pub(super) struct Checksum {
    pub(super) algorithm: Algorithm,
    /// The digest in Base64. A composite checksum ends with `-` and the number of parts.
    pub(super) value: String,
}

impl Algorithm {
    /// Draws an algorithm, or `None` half of the time.
    pub(super) fn random(rng: &mut Rng) -> Option<Self> {
        rng.chance(0.5).then(|| *rng.pick(&ALGORITHMS))
    }

    /// Returns the name of the HTTP header that carries a checksum of this algorithm.
    pub(super) fn header(self) -> String {
        format!("x-amz-checksum-{}", self.name.to_lowercase())
    }

    /// Returns the name of the XML element that carries a checksum of this algorithm.
    pub(super) fn element(self) -> String {
        format!("Checksum{}", self.name)
    }

    pub(super) fn checksum(self, content: &[u8]) -> Checksum {
        Checksum { algorithm: self, value: BASE64.encode(digest(self.name, content)) }
    }

    /// Returns the checksum of the checksums of these parts.
    pub(super) fn composite(self, parts: &[&[u8]]) -> Checksum {
        let digests: Vec<_> = parts.iter().flat_map(|part| digest(self.name, part)).collect();
        let value = format!("{}-{}", self.checksum(&digests).value, parts.len());
        Checksum { algorithm: self, value }
    }
}

impl Checksum {
    /// Parses the checksum in a file's attributes, which has the form `ALGORITHM:VALUE`.
    pub(super) fn from_stored(stored: &Option<String>) -> Option<Self> {
        let (name, value) = stored.as_ref()?.split_once(':')?;
        let algorithm = ALGORITHMS.into_iter().find(|it| it.name.eq_ignore_ascii_case(name))?;
        Some(Self { algorithm, value: value.to_owned() })
    }

    pub(super) fn to_stored(&self) -> String {
        format!("{}:{}", self.algorithm.name, self.value)
    }
}

impl Expected {
    /// Expects this checksum and no other. `field` returns the name of the header or XML element
    /// for an algorithm.
    pub(super) fn with_checksum(
        self,
        field: impl Fn(Algorithm) -> String,
        checksum: Option<&Checksum>,
    ) -> Self {
        ALGORITHMS.into_iter().fold(self, |expected, algorithm| {
            // For any other algorithm, `matching` is `None`, so its field must be absent.
            let matching = checksum.filter(|it| it.algorithm.name == algorithm.name);
            expected.with_all(&field(algorithm), matching.map(|it| &it.value))
        })
    }
}

pub(super) fn content_md5(content: &[u8]) -> String {
    BASE64.encode(signer::md5(content))
}

/// Returns the ETag of an object that was written by a single request.
pub(super) fn plain_etag(content: &[u8]) -> String {
    hex(&signer::md5(content))
}

/// Returns the ETag of a multipart object with these parts.
pub(super) fn joined_etag(parts: &[&[u8]]) -> String {
    let digests: Vec<_> = parts.iter().flat_map(|part| signer::md5(part)).collect();
    format!("{}-{}", plain_etag(&digests), parts.len())
}
