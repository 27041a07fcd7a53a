//! Predicts the outcome of writes without making them, for dry runs and warnings.
//!
//! A `PlanRequest` describes the intended writes. [`Facts`] holds the relevant state of the
//! cluster, and the permissions of the access token that would make the writes. From these,
//! `Facts::judge` computes a `Plan`, which has:
//!
//! - a `Verdict` for each file: whether it would be refused, become public, or expire;
//! - the *obstacles*: the limits and quotas that the writes together would exceed.
//!
//! A token's *scope* is the set of name prefixes that it may use. A bucket's *rules* are its
//! settings that make files public or let them expire.

use jangada_files::{Bucket, BucketSettings, ByteSize, FeatureLevel, FileName, Refusal, Timestamp};

use crate::api::{
    Expiry, Growth, NewLimits, Plan, PlanRequest, PlannedFile, PlannedRefusal, StoreLimits, Verdict,
};

/// The state of the cluster and the permissions of the token that determine a write's outcome.
pub struct Facts {
    /// The present time.
    pub now: Timestamp,
    /// The feature level of the cluster.
    pub level: FeatureLevel,
    /// Whether the token has the role `write`.
    pub may_write: bool,
    /// Whether the token has the role `admin`.
    pub is_administrator: bool,
    /// The name prefixes that the token may use. Empty if it may use all names.
    pub scope: Vec<String>,
    /// The buckets that have settings.
    pub buckets: Vec<Bucket>,
    /// The limits of the store, and its usage. If this is `None`, no limit is checked.
    pub limits: Option<StoreLimits>,
    /// The existing file that the request asks about in `PlanRequest::stored`, if there is one.
    pub stored: Option<PlannedFile>,
}

impl Facts {
    /// Returns the facts of a cluster without rules and limits, and of a token that may do
    /// anything.
    pub fn new(now: Timestamp) -> Self {
        Self {
            now,
            level: FeatureLevel::NEWEST,
            may_write: true,
            is_administrator: true,
            scope: Vec::new(),
            buckets: Vec::new(),
            limits: None,
            stored: None,
        }
    }

    /// Predicts the outcome of the writes in a request. The plan reveals nothing about names
    /// outside the token's scope.
    pub fn judge(&self, request: &PlanRequest) -> Plan {
        let mut plan = Plan { now: self.now.seconds(), ..Plan::default() };

        // Collect the rules of each bucket that the request touches.
        let names = request.files.iter().map(|file| &file.name).chain(&request.stored);
        for bucket in names.filter_map(|name| bucket_of(name)) {
            if !plan.rules.contains_key(bucket)
                && let Some(rules) = self.rules_in_scope(bucket)
            {
                plan.rules.insert(bucket.to_owned(), rules);
            }
        }

        // Judge each file by the rules of its bucket, and check whether it would be refused.
        let verdict_on = |file: &PlannedFile| {
            let rules = bucket_of(&file.name).and_then(|bucket| plan.rules.get(bucket));
            let verdict = match rules {
                Some(rules) if self.covers(&file.name) => apply_rules(rules, file, self.now),
                _ => Verdict::default(),
            };

            let mut refusal = self.refusal_of(&file.name);
            if refusal.is_none() && request.is_upload {
                refusal = self.refusal_of_upload(file);
            }
            Verdict { refusal, ..verdict }
        };
        plan.files = request.files.iter().map(verdict_on).collect();
        plan.stored = self.stored.as_ref().map(verdict_on);

        // Check what concerns the writes as a whole.
        plan.settings_refusal = self.settings_refusal();
        if let Some(growth) = &request.growth {
            plan.obstacles = self.exceeded_limits(growth);
            plan.obstacles.extend(self.exceeded_quotas(growth));
        }
        plan
    }

    /// Returns whether `name` is in the token's scope.
    fn covers(&self, name: &str) -> bool {
        self.scope.is_empty() || self.scope.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Returns whether some name with this prefix is in the scope. For example, the scope `a/b/`
    /// overlaps the prefix `a/`, although it does not cover it.
    fn overlaps(&self, prefix: &str) -> bool {
        self.covers(prefix) || self.scope.iter().any(|own| own.starts_with(prefix))
    }

    /// Returns those rules of a bucket that can publish or delete a file in the token's scope, or
    /// `None` if there are no such rules.
    fn rules_in_scope(&self, bucket: &str) -> Option<BucketSettings> {
        let settings = &self.buckets.iter().find(|it| it.name == bucket)?.settings;
        let applies = |prefix: &str| self.overlaps(&format!("{bucket}/{prefix}"));

        let mut rules = BucketSettings::default();
        rules.public_read = settings.public_read.iter().filter(|it| applies(it)).cloned().collect();
        rules.public_list = settings.public_list.iter().filter(|it| applies(it)).cloned().collect();
        // Whether files can be made public by their own ACLs is a setting of the whole bucket,
        // which has the empty prefix.
        rules.public_acls = settings.public_acls && applies("");
        rules.has_public_acl = settings.has_public_acl && rules.public_acls;
        rules.expiry =
            settings.expiry.iter().filter(|rule| applies(&rule.prefix)).cloned().collect();
        (rules != BucketSettings::default()).then_some(rules)
    }

    /// Returns why any write to this name would be refused, if it would be.
    fn refusal_of(&self, name: &str) -> Option<PlannedRefusal> {
        let is_folder_marker = name.ends_with('/');
        if !self.may_write {
            Some(forbidden("the token lacks the role `write`"))
        } else if !self.covers(name) {
            Some(forbidden("the name is outside the scope of the token"))
        } else if self.level < FeatureLevel::ATTRIBUTES
            && !is_folder_marker
            && FileName::new(name).is_err()
        {
            // Below that feature level, a name must satisfy the stricter rules of `FileName::new`.
            Some(needs_level("the name", FeatureLevel::ATTRIBUTES))
        } else {
            None
        }
    }

    /// Returns why an upload of this file would be refused because of its modification time or its
    /// size, if it would be.
    fn refusal_of_upload(&self, file: &PlannedFile) -> Option<PlannedRefusal> {
        if file.modified_ns.is_some() && self.level < FeatureLevel::ATTRIBUTES {
            return Some(needs_level("a modification time", FeatureLevel::ATTRIBUTES));
        }

        let limit = self.limits?.file_bytes;
        if file.size <= limit {
            return None;
        }
        let refusal = Refusal::FileTooLarge { file: file.name.clone(), size: file.size, limit };
        let detail = format!("{refusal} (see `jangada limits`)");
        Some(PlannedRefusal { status: 413, code: "too_large".to_owned(), detail })
    }

    /// Returns why a change of bucket settings would be refused, if it would be.
    fn settings_refusal(&self) -> Option<PlannedRefusal> {
        if !self.is_administrator {
            Some(forbidden("the token lacks the role `admin`"))
        } else if self.level < FeatureLevel::BUCKET_SETTINGS {
            Some(needs_level("a bucket with settings", FeatureLevel::BUCKET_SETTINGS))
        } else {
            None
        }
    }

    /// Returns a message for each limit of the store that `growth` would exceed. `growth` says how
    /// much the writes add to the store, and may propose new limits to be set before them.
    fn exceeded_limits(&self, growth: &Growth) -> Vec<String> {
        let Some(current) = self.limits else { return Vec::new() };
        let added_bytes = growth.bytes.values().copied().fold(0, u64::saturating_add);

        // Only an administrator may propose new limits. Any other token could discover the usage
        // outside its scope by trying different ones.
        let proposed = if self.is_administrator { growth.limits } else { NewLimits::default() };
        let max_file_bytes = proposed.file_bytes.unwrap_or(current.file_bytes);
        let max_store_bytes = proposed.store_bytes.unwrap_or(current.store_bytes);
        let max_files = proposed.files.unwrap_or(current.files);

        let mut exceeded = Vec::new();
        for (name, used, added, limit) in [
            // This limit applies to each file on its own, so nothing of it is used yet.
            ("file-size", 0, growth.largest, max_file_bytes),
            ("store-size", current.used_bytes, added_bytes, max_store_bytes),
            ("files", current.used_files, growth.files, max_files),
        ] {
            let needed = used.saturating_add(added);
            if added == 0 || needed <= limit {
                continue;
            }

            // Do not reveal the usage to a scoped token, because it includes other files.
            let remedy = if self.scope.is_empty() {
                format!("run `jangada limits --{name} {needed}`, or set a higher limit")
            } else {
                format!("ask an administrator to raise the limit `{name}`")
            };
            exceeded.push(format!("not all files fit in the file store: {remedy}"));
        }
        exceeded
    }

    /// Returns a message for each bucket quota that `growth` would exceed. A quota of 0 is
    /// unlimited.
    fn exceeded_quotas(&self, growth: &Growth) -> Vec<String> {
        let mut exceeded = Vec::new();
        for Bucket { name, bytes, settings, .. } in &self.buckets {
            let folder = format!("{name}/");
            let added = growth.bytes.get(name).copied().unwrap_or(0);
            let new_quota = if self.is_administrator { growth.quotas.get(name) } else { None };
            let quota = new_quota.copied().unwrap_or(settings.quota);
            let needed = bytes.saturating_add(added);
            let is_exceeded = added > 0 && quota > 0 && needed > quota;
            if !is_exceeded || !self.overlaps(&folder) {
                continue;
            }

            // Reveal the bucket's usage only to a token whose scope includes the whole bucket.
            let remedy = if self.covers(&folder) {
                format!("raise the quota of `{name}` above {}", ByteSize(needed))
            } else {
                format!("ask an administrator to raise the quota of `{name}`")
            };
            exceeded.push(format!("not all files fit: {remedy}"));
        }
        exceeded
    }
}

/// Returns what the rules of its bucket do to a file that is written at the time `now`.
pub fn apply_rules(rules: &BucketSettings, file: &PlannedFile, now: Timestamp) -> Verdict {
    let (_, key) = file.name.split_once('/').unwrap_or_default();
    let is_public = rules.lets_everybody_read(key) || (rules.public_acls && file.has_public_acl);
    // A name that ends in `/` is an empty file that marks a folder. It has no content to publish.
    let is_marker = file.name.ends_with('/');

    // Compute when each rule would delete the file. The earliest date counts.
    let modified = file.modified_ns.map_or(now, Timestamp::from_nanos);
    let expiries = rules.expiry.iter().enumerate().filter_map(|(index, rule)| {
        let date = rule.expiry_of(&file.name, file.size, Some(modified), &file.tags)?;
        Some(Expiry { date: date.seconds(), rule: index })
    });

    Verdict {
        refusal: None,
        is_public: is_public && !is_marker,
        is_listed: rules.lets_everybody_list(key) && !is_marker,
        expiry: expiries.min(),
    }
}

/// Returns the bucket of a file, which is the part of its name before the first `/`. Returns `None`
/// if the name has no `/`.
pub(crate) fn bucket_of(name: &str) -> Option<&str> {
    Some(name.split_once('/')?.0)
}

fn forbidden(detail: &str) -> PlannedRefusal {
    PlannedRefusal { status: 403, code: "forbidden".to_owned(), detail: detail.to_owned() }
}

/// Returns the refusal that says that `what` needs a higher feature level than the cluster has.
pub(crate) fn needs_level(what: &str, level: FeatureLevel) -> PlannedRefusal {
    let detail = format!("{what} needs feature level {level}; see `jangada upgrade`");
    PlannedRefusal { status: 409, code: "needs_upgrade".to_owned(), detail }
}
