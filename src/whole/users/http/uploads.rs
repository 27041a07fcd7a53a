//! Lets a simulated HTTP user run multipart uploads: out of order, with parts that are replaced or
//! left out, and with interruptions. Some uploads are never finished.
//!
//! Each outcome is checked against the *history*, the sequence of states that the committed log has
//! produced. `Change::account` does that for a change, and `account_for_read` for a read.
//! `User::make` both sends a change and checks it.

use std::collections::BTreeMap;

use bytes::Bytes;
use jangada_client::{Part, Upload};
use serde_json::from_value;

use super::User;
use super::change::{Action, Change, parts_of};
use super::client::PART_BYTES;
use super::outcome::{self, Outcome};
use super::reads::View;
use crate::users::names;
use crate::violation::Check;

impl User<'_> {
    /// Puts a file so large that the client sends it in parts. Cancels the call after a short time,
    /// and then has the client resume the upload.
    pub(super) async fn put_in_parts(&mut self) -> Check {
        let size = PART_BYTES + 1 + names::size(self.rng);
        let put =
            Action::Put { content: self.rng.bytes(size), attributes: self.random_attributes() };
        let mut change = Change::new(&names::name(self.rng), put);
        // `false` means that the request does not need an existing file.
        change.condition = self.random_condition(&change.name, false);

        // Make the first attempt, and check its outcome.
        let call = self.begin(&change);
        let timeout = self.rng.millis(0..300);
        let outcome = self.change_within(&change, timeout).await?;
        self.note(&call, &outcome);
        change.account(&call, &outcome)?;

        // If it has not succeeded, repeat the same put, which resumes the upload.
        if outcome.is_err() {
            let second_outcome = self.make(&change).await?;
            if second_outcome.is_ok() {
                self.cluster.count("HTTP puts in parts resumed");
            }
        }
        Ok(())
    }

    /// Begins an upload, and then sends parts, lists them, completes or aborts in a random order.
    pub(super) async fn upload_step_by_step(&mut self) -> Check {
        let name = names::name(self.rng);
        let size = self.rng.chance(0.5).then(|| names::size(self.rng) as u64);
        let begin = Action::Begin { size, attributes: self.random_attributes() };
        let Ok(begun) = self.make(&Change::new(&name, begin)).await? else { return Ok(()) };
        let upload: Upload = from_value(begun).expect("invariant: the answer was checked");

        // Take random steps, sometimes even after the upload has been completed or aborted. `sent`
        // holds the acknowledged parts with their contents, by part number.
        let mut sent = BTreeMap::<u32, (Part, Bytes)>::new();
        let mut is_open = true;
        while self.goes_on().await && (is_open || self.rng.chance(0.3)) {
            let upload = upload.clone();
            match self.rng.below(16) {
                0 => self.list_parts(&upload).await?,
                1 => {
                    let prefix = self.random_prefix();
                    self.list_uploads(&prefix).await.map(drop)?;
                }
                2 => {
                    let aborted = self.make(&Change::new(&name, Action::Abort { upload })).await?;
                    if aborted.is_ok() {
                        is_open = false;
                    }
                }
                3..7 if !sent.is_empty() => {
                    let completion = self.random_completion(upload, &sent);
                    if self.make(&completion).await?.is_ok() {
                        is_open = false;
                    }
                    // Forget the parts, so that no second completion names the same ones. Without
                    // an idempotency key, the server would treat that as a retry of the first.
                    sent.clear();
                    // Multipart files are rare, so make more requests about this one. Setting
                    // `last_name` makes the random requests likely to pick it.
                    for _ in 0..3 {
                        self.last_name = Some(name.clone());
                        self.change_anything().await?;
                        self.download_anything().await?;
                    }
                }
                // Abandon the upload.
                7..9 if !sent.is_empty() => break,
                // Send a part. Its offset `at` is the total size of the parts with lower numbers.
                _ => {
                    let number = *self.rng.pick(&[1, 2, 3, 10_000]);
                    let content = self.random_content();
                    let at = sent.range(..number).map(|(_, (part, _))| part.size).sum();
                    let put = Action::PutPart { upload, number, at, content: content.clone() };
                    if let Ok(part) = self.make(&Change::new(&name, put)).await? {
                        let part = from_value(part).expect("invariant: the answer was checked");
                        sent.insert(number, (part, content));
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns a request that completes the upload, sometimes without its first part.
    fn random_completion(&mut self, upload: Upload, sent: &BTreeMap<u32, (Part, Bytes)>) -> Change {
        let omits_first_part = sent.len() > 1 && self.rng.chance(0.2);
        let left_out = usize::from(omits_first_part);
        let (parts, contents): (Vec<_>, Vec<_>) = sent.values().skip(left_out).cloned().unzip();
        let name = upload.name.clone();
        // `false` means that the request does not need an existing file.
        let condition = self.random_condition(&upload.name, false);
        let action = Action::Complete { upload, parts, content: contents.concat().into() };
        Change { name, condition, action }
    }

    /// Lists the parts of an upload, and checks the response.
    async fn list_parts(&self, upload: &Upload) -> Check {
        let call = self.begin(format_args!("list the parts of `{:.40}`", upload.name));
        let outcome = outcome::of_call(self.client.parts(upload).await)?;
        self.account_for_read(call, View::default(), &outcome, |state, answer| {
            if state.uploads.contains_key(&upload.id) {
                answer == Ok(&parts_of(state, upload))
            } else {
                answer == Err("no_such_upload")
            }
        })
    }

    /// Lists the unfinished uploads whose names begin with `prefix`, and checks the response.
    pub(super) async fn list_uploads(&self, prefix: &str) -> Check<Outcome<Vec<Upload>>> {
        let call = self.begin(format_args!("list the uploads in `{prefix:.40}`"));
        let outcome = outcome::of_call(self.client.uploads(prefix).await)?;
        self.account_for_read(call, View::default(), &outcome, |state, answer| {
            let all = state.uploads.values().map(|it| Upload::from(it.upload.clone()));
            let mut expected: Vec<_> = all.filter(|it| it.name.starts_with(prefix)).collect();
            expected.sort_by(|left, right| left.name.cmp(&right.name));
            answer == Ok(&expected)
        })?;
        Ok(outcome)
    }
}
