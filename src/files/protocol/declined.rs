//! Refusals that are decided before a command reaches the store, and that the store must still
//! remember for retries.
//!
//! All attempts of one request must get the same response. It would be wrong to report a refusal if
//! an earlier attempt has succeeded, or if a later attempt still could. The store normally ensures
//! this by remembering its first response. But some refusals are never remembered:
//!
//! - A server refuses content that is too large before the content is sent.
//! - The store refuses a command above the feature level before it looks up the session.
//!
//! After such a refusal, the client sends a *stand-in*: a command that changes nothing, with the
//! same idempotency key or serial number as the refused command. Whichever of the two commands is
//! logged first decides the response to both.
//!
//! The stand-in appends to a file that cannot exist, and the name of that file encodes the refusal.
//! Every release answers it with [`Refusal::NoSuchFile`] and remembers that, so it needs no feature
//! level. [`Answer::decode`](crate::Answer::decode) turns the name back into the refusal.

use easy_ext::ext;

use super::command::Command;
use super::name::FileName;
use super::refusal::Refusal;

/// The prefix of a stand-in's file name. No real file name begins with a `/`. Like the rest of the
/// name, this prefix is stored in logs and snapshots, so it must never change.
const PREFIX: &str = "/declined:";
/// If a refusal is too long to fit into a file name, its code is truncated to this many bytes.
const MAX_CODE: usize = 64;
/// If a refusal is too long to fit into a file name, its text is truncated to this many bytes.
const MAX_DETAIL: usize = 400;

/// Returns whether this command is a stand-in.
pub(super) fn is_stand_in(command: &Command) -> bool {
    let Command::Append { file } = command else { return false };
    // A stand-in's file reference is `//declined:...`. The first `/` says that the rest is an exact
    // name, and the second belongs to `PREFIX`.
    file.strip_prefix('/').is_some_and(|name| name.starts_with(PREFIX))
}

impl Refusal {
    /// If this is the `NoSuchFile` with which the store answers a stand-in, returns the refusal
    /// that its file name encodes. Returns any other refusal unchanged.
    pub(crate) fn resolve_stand_in(self) -> Self {
        match &self {
            Self::NoSuchFile { file } => Self::from_name(file).unwrap_or(self),
            _ => self,
        }
    }

    /// Encodes this refusal as a file name. Each byte of its postcard encoding becomes the
    /// character with that code point.
    fn to_name(&self) -> String {
        let bytes = postcard::to_stdvec(self).expect("invariant: refusals serialize");
        PREFIX.chars().chain(bytes.into_iter().map(char::from)).collect()
    }

    /// Reverses `to_name`. Returns `None` if the name does not encode a refusal.
    fn from_name(name: &str) -> Option<Self> {
        let bytes = name.strip_prefix(PREFIX)?.chars().map(|char| u8::try_from(char).ok());
        postcard::from_bytes(&bytes.collect::<Option<Vec<_>>>()?).ok()
    }
}

/// The methods of [`Refusal`] that only the other crates of the workspace use. They are not part of
/// the public API.
#[ext(RefusalExt)]
pub impl Refusal {
    /// Returns a command that changes nothing, and is answered with this refusal. If the refusal is
    /// too long to be remembered, the answer is [`Declined`](Refusal::Declined) with a part of its
    /// text.
    fn stand_in(&self) -> Command {
        let mut name = self.to_name();
        if name.len() > FileName::MAX_BYTES {
            let truncate = |text: &str, limit| text[..text.floor_char_boundary(limit)].to_owned();
            let code = match self {
                Self::Declined { code, .. } => truncate(code, MAX_CODE),
                _ => String::new(),
            };
            let detail = truncate(&self.to_string(), MAX_DETAIL);
            name = Self::Declined { code, detail }.to_name();
        }
        // A leading `/` makes a file reference match only an exact name.
        Command::Append { file: format!("/{name}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Harness, append};
    use crate::{Answer, FeatureLevel, IdempotencyKey, Query, Request};

    const KEY: IdempotencyKey = IdempotencyKey { client: 5, serial: 1, fingerprint: 7 };

    fn declined(detail: &str) -> Refusal {
        Refusal::Declined { code: "too_large".into(), detail: detail.into() }
    }

    fn request(serial: u64, command: Command) -> Request {
        Request { session: 1, serial, acknowledged: 0, command }
    }

    #[test]
    fn whichever_of_a_command_and_its_stand_in_comes_first_answers_both() {
        let refusal = Refusal::StoreFull { bytes: u64::MAX, limit: 200 };
        for mut order in [[append("a"), refusal.stand_in()], [refusal.stand_in(), append("a")]] {
            let mut harness = Harness::new();
            harness.create(1, "a", b"").unwrap();
            let is_refused = order[0] != append("a");
            let mut serial = 10;
            let [first, second] = order.each_mut().map(|command| {
                serial += 1;
                harness.apply(request(serial, command.clone()).encode_keyed(KEY, b""))
            });
            assert_eq!(first, second);
            assert_eq!(first.err(), is_refused.then(|| refusal.clone()));
            assert_eq!(harness.stat("a").unwrap().revision, if is_refused { 1 } else { 2 });
            assert_eq!(harness.store.level(), FeatureLevel::FIRST);
        }
    }

    #[test]
    fn a_long_refusal_keeps_its_code_and_the_front_of_its_text() {
        let answer = Harness::new().run(declined(&"é".repeat(2000)).stand_in(), b"");
        assert_eq!(answer, Err(declined(&"é".repeat(MAX_DETAIL / 2))));
    }

    /// Logs and snapshots hold it, and later releases have to read it.
    #[test]
    fn the_name_of_a_stand_in_is_a_format() {
        let file = "//declined:\u{37}\ttoo_large\u{2}no".to_owned();
        assert_eq!(declined("no").stand_in(), Command::Append { file });
    }

    #[test]
    fn an_answer_is_recalled_by_its_key_or_its_serial_number_without_a_change() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"").unwrap();
        let queries = [Query::RecallKey(KEY), Query::RecallSerial { session: 1, serial: 9 }];
        for query in &queries {
            assert_eq!(harness.query(query), Ok(Answer::Unanswered));
        }
        let first = harness.apply(request(9, append("a")).encode_keyed(KEY, b"x"));
        let hash = harness.store.state_hash();
        for query in &queries {
            assert_eq!(harness.query(query), first);
        }
        let other = Query::RecallKey(IdempotencyKey { fingerprint: 8, ..KEY });
        assert_eq!(harness.query(&other), Err(Refusal::KeyReused { serial: 1 }));
        assert_eq!(harness.store.state_hash(), hash);
    }
}
