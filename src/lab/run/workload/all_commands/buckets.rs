//! Generates random bucket settings, and the tags that their rules match, for simulated clients.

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
            change = BucketSettings::default().into();
        } else {
            // Choose a quota that is nearly used up or already exceeded. Usually, though, lift the
            // quota with 0.
            let quota = (self.state.bucket(&name).bytes + self.below(2000)).saturating_sub(500);
            change.quota = Some(if self.one_in(3) { quota } else { 0 });
            change.public_read = self.maybe(Self::prefixes);
            change.public_list = self.maybe(Self::prefixes);
            change.public_acls = self.maybe(|this| this.one_in(2));
            change.has_public_acl = self.maybe(|this| this.one_in(2));
            change.cors = self.maybe(|this| vec![CorsRule::for_origins(vec![this.text()])]);
            change.tags = self.maybe(Self::tags);
            change.expiry = (!self.one_in(4)).then(|| vec![self.rule(), self.rule()]);
        }
        self.kind("configure bucket", Command::ConfigureBucket { name, change: Box::new(change) })
    }

    pub(super) fn tags(&mut self) -> Tags {
        let tags =
            *self.choose(&[&[][..], &[("a", "1")], &[("a", "2")], &[("a", "1"), ("&", "=")]]);
        tags.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn prefix(&mut self) -> String {
        (*self.choose(&["", "", "d", "d/", "x"])).to_owned()
    }

    fn prefixes(&mut self) -> Vec<String> {
        Vec::from_iter(self.maybe(Self::prefix))
    }

    /// Generates an expiry rule that is due at once, or only after the clocks have jumped. A rule
    /// of 0 days is deliberately invalid.
    fn rule(&mut self) -> ExpiryRule {
        let mut rule = ExpiryRule::default();
        rule.prefix = self.prefix();
        rule.disabled = self.one_in(8);
        if self.one_in(3) {
            rule.days = Some(*self.choose(&[0, 1, 1, 1, 7, 8]));
        } else {
            rule.date = Some((FIRST_DATE / DAY + self.choose(&[0, 0, 0, 1, 9])) * DAY);
        }
        match self.below(6) {
            0 => rule.tags = self.tags(),
            1 => rule.larger_than = Some(1024),
            2 => rule.smaller_than = Some(1024),
            _ => rule.upload_days = self.maybe(|this| *this.choose(&[1, 7, 8])),
        }
        rule
    }
}
