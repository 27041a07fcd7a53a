//! Derives the secret of each access key from one root key, which every server has. So no secret is
//! stored in the log, in a snapshot or in a backup.

use std::fmt;

use jangada_files::AccessKey;

/// The key from which the secrets of all access keys derive. Every server has it, outside the log.
#[derive(Clone)]
pub struct RootKey([u8; blake3::KEY_LEN]);

impl RootKey {
    /// Derives the key from random bytes of any length.
    pub fn new(material: &[u8]) -> Self {
        Self(blake3::derive_key("jangada S3 root key 1", material))
    }

    /// Returns a fingerprint of this root key, which reveals nothing about the key. Each access key
    /// is stored with the fingerprint of the root key that its secret derives from.
    pub fn check(&self) -> [u8; 32] {
        blake3::derive_key("jangada S3 root key check 1", &self.0)
    }

    /// Returns the secret of an access key: 40 letters and digits. Users have saved their secrets,
    /// so the derivation must never change.
    pub fn secret(&self, access_key_id: &str) -> String {
        const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
        let mut bytes = [0; 40];
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(access_key_id.as_bytes()).finalize_xof().fill(&mut bytes);

        // The 256 values of a byte do not divide evenly among 62 characters, so the first eight are
        // slightly likelier than the others. The secret still has more than 220 bits of entropy.
        bytes.iter().map(|&byte| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()])).collect()
    }
}

/// An access key whose secret an operator has chosen. It is in the settings of a server, and not in
/// the replicated file store, so the server itself checks the key's permissions.
#[derive(Clone)]
pub struct ChosenKey {
    /// The ID and the permissions of the access key.
    pub key: AccessKey,
    /// The secret with which clients sign their requests.
    pub secret: String,
}

impl fmt::Debug for ChosenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChosenKey").field("key", &self.key).finish_non_exhaustive()
    }
}

impl fmt::Debug for RootKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RootKey").finish_non_exhaustive()
    }
}
