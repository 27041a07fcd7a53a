//! Generates random bucket settings, and the tags that their rules match, for simulated clients.
//!
//! The clients consult `self.state`, which is the state of a reference model of the file store.
//!
//! The random choices use helpers of `AllCommands`. `below(n)` returns a number in `0..n`,
//! `one_in(n)` is true with a probability of 1/n, and `maybe(f)` returns either `None` or a value
//! from `f`. `kind(label, x)` returns `x`, and adds a label to `kinds`, under which the call is
//! counted in the statistics.

use bytes::Bytes;
use jangada_files::{BucketChange, BucketSettings, Command, CorsRule, ExpiryRule, Tags};

use super::AllCommands;
use crate::model::{DAY, FIRST_DATE};

impl AllCommands {
    /// Changes bucket settings in quick succession. This provokes a race: an expiry rule changes
    /// after the leader has found a file to be expired, but before the entry that deletes it is
    /// applied.
    pub(super) async fn keep_configuring(&mut self) {
        for _ in 0..12 {
            // Each command is a call of its own, so forget the labels of the previous one.
            self.kinds.clear();
            let command = self.configure_bucket();
            self.change(command, Bytes::new(), None).await;
        }
    }

    /// Generates a command that resets a bucket's settings, or changes a random subset of them.
    pub(super) fn configure_bucket(&mut self) -> Command {
        let name = self.bucket();
        let mut change = BucketChange::default();
        if self.one_in(8) {
            // Reset every setting to its default.
            change = BucketSettings::default().into();
        } else {
            // One time in three, set a quota close to the bucket's size, so that it is nearly used
            // up or already exceeded. Otherwise set 0, which means no quota.
            let used_bytes = self.state.bucket(&name).bytes;
            let quota = (used_bytes + self.below(2000)).saturating_sub(500);
            change.quota = Some(if self.one_in(3) { quota } else { 0 });

            change.public_read = self.maybe(Self::prefixes);
            change.public_list = self.maybe(Self::prefixes);
            change.public_acls = self.maybe(|this| this.one_in(2));
            change.has_public_acl = self.maybe(|this| this.one_in(2));
            change.cors = self.maybe(|this| vec![CorsRule::for_origins(vec![this.text()])]);
            change.tags = self.maybe(Self::tags);
            if !self.one_in(4) {
                change.expiry = Some(vec![self.rule(), self.rule()]);
            }
        }
        self.kind("configure bucket", Command::ConfigureBucket { name, change: Box::new(change) })
    }

    /// Chooses one of a few sets of tags. There are so few that the tags of a rule often match the
    /// tags of a file.
    pub(super) fn tags(&mut self) -> Tags {
        let tags =
            *self.choose(&[&[][..], &[("a", "1")], &[("a", "2")], &[("a", "1"), ("&", "=")]]);
        tags.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Chooses a prefix of the file names in a bucket. The empty prefix matches every file.
    fn prefix(&mut self) -> String {
        (*self.choose(&["", "", "d", "d/", "x"])).to_owned()
    }

    /// Generates a list of zero or one prefixes.
    fn prefixes(&mut self) -> Vec<String> {
        Vec::from_iter(self.maybe(Self::prefix))
    }

    /// Generates an expiry rule. A run lasts far less than a day, so the rule is either due at
    /// once, or only after the simulation has made the servers' clocks jump by days.
    fn rule(&mut self) -> ExpiryRule {
        let mut rule = ExpiryRule::default();
        rule.prefix = self.prefix();
        rule.disabled = self.one_in(8);

        // Let files expire either at an age or on a date.
        if self.one_in(3) {
            // An age of 0 days is deliberately invalid.
            rule.days = Some(*self.choose(&[0, 1, 1, 1, 7, 8]));
        } else {
            // Use midnight of the day on which the sandbox starts, or of 1 or 9 days later.
            rule.date = Some((FIRST_DATE / DAY + self.choose(&[0, 0, 0, 1, 9])) * DAY);
        }

        // Add a filter on tags or size, or perhaps an expiry for unfinished multipart uploads.
        match self.below(6) {
            0 => rule.tags = self.tags(),
            1 => rule.larger_than = Some(1024),
            2 => rule.smaller_than = Some(1024),
            _ => rule.upload_days = self.maybe(|this| *this.choose(&[1, 7, 8])),
        }
        rule
    }
}
