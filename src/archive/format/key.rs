//! Encrypts objects with AES-256-GCM. Each object has a key of its own, which HKDF-SHA256 derives
//! from the archive's key, a random salt and the object's name. An object consists of separately
//! encrypted *parts*, such as the index and the chunks of a pack. The nonce of each part is its
//! number, so no part can be moved to another position or object.

use std::str::FromStr;

use bytes::Bytes;
use jangada_text::is_blank;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::hmac;

use crate::store::location::QUOTES;

/// The size of the salt with which every encrypted object begins.
pub(crate) const SALT_BYTES: usize = 16;
/// The size of the authentication tag with which every encrypted part ends.
pub(crate) const TAG_BYTES: usize = 16;
/// The minimum length of the secret in a key file.
const MIN_CHARACTERS: usize = 32;

/// The secret of an archive.
#[derive(Clone)]
pub struct Key(Prk);

/// The key of one object.
pub(crate) struct Cipher(LessSafeKey);

/// Parses the content of a key file. Comment lines, whitespace and quotes are ignored.
impl FromStr for Key {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let is_ignored = |it: char| it.is_whitespace() || is_blank(it) || QUOTES.contains(&it);
        let mut secret = String::from_iter(lines).replace(is_ignored, "");

        // A hexadecimal secret gives the same key in upper case and in lower case.
        if secret.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            secret.make_ascii_lowercase();
        }

        if secret.chars().count() < MIN_CHARACTERS {
            return Err(format!(
                "the archive key must have at least {MIN_CHARACTERS} random characters: generate \
                 one with `openssl rand -hex 32`"
            ));
        }
        Ok(Self(Salt::new(HKDF_SHA256, b"jangada-archive-1").extract(secret.as_bytes())))
    }
}

impl Key {
    /// Returns an HMAC of `text` as 16 hexadecimal digits. It reveals neither the key nor the text.
    pub fn mark(&self, text: &str) -> String {
        let key = self.0.expand(&[b"marks"], hmac::HMAC_SHA256).expect("invariant: it is short");
        let tag = hmac::sign(&key.into(), text.as_bytes());
        tag.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Returns the key for the keyed hash that identifies a blob, which is a unit of deduplicated
    /// data.
    pub(super) fn for_blobs(&self) -> [u8; blake3::KEY_LEN] {
        self.for_hashes(b"blobs")
    }

    /// Returns the key for the keyed hash that derives the salt of a pack's metadata copy from the
    /// copy's content.
    pub(super) fn for_salts(&self) -> [u8; blake3::KEY_LEN] {
        self.for_hashes(b"salts")
    }

    /// Derives a key for keyed BLAKE3 hashes. Each `purpose` gets a different key.
    fn for_hashes(&self, purpose: &[u8]) -> [u8; blake3::KEY_LEN] {
        let mut key = [0; blake3::KEY_LEN];
        let derived = self.0.expand(&[purpose], HKDF_SHA256).and_then(|it| it.fill(&mut key));
        derived.expect("invariant: it is as long as a hash");
        key
    }

    /// Derives the key of the object with this salt and name.
    pub(crate) fn cipher(&self, salt: &[u8], name: &str) -> Cipher {
        let info = [salt, name.as_bytes()];
        let key = self.0.expand(&info, &AES_256_GCM).expect("invariant: it is short");
        Cipher(LessSafeKey::new(key.into()))
    }
}

impl Cipher {
    /// Encrypts `plain` as the part with this number, and appends the result and its tag to
    /// `object`.
    pub(crate) fn seal(&self, number: u32, plain: &[u8], object: &mut Vec<u8>) {
        let start = object.len();
        object.extend_from_slice(plain);
        let tag =
            self.0.seal_in_place_separate_tag(nonce(number), Aad::empty(), &mut object[start..]);
        object.extend_from_slice(tag.expect("invariant: a part is below 64 GiB").as_ref());
    }

    /// Decrypts the part with this number. Returns `None` if authentication fails.
    pub(crate) fn open(&self, number: u32, sealed: &[u8]) -> Option<Bytes> {
        let mut part = sealed.to_vec();
        let length = self.0.open_in_place(nonce(number), Aad::empty(), &mut part).ok()?.len();
        part.truncate(length);
        Some(part.into())
    }
}

/// Returns the nonce of the part with this number. It is never reused with the same key, because
/// every object has its own key.
fn nonce(number: u32) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..4].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}
