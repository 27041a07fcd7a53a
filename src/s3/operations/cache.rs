//! Caches two things that frequent S3 requests would otherwise have to query: whether the cluster's
//! feature level supports bucket settings, and the expiry rules of buckets. The rules only serve
//! the response header `x-amz-expiration`, so no authorization and no deletion depends on the
//! cache.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use jangada_engine::Client;
use jangada_files::{Answer, ExpiryRule, FeatureLevel, FileInfo, Query, Tags, Timestamp, Written};

use super::{Call, seconds};
use crate::codes::{S3Result, s3_error};
use crate::error::OrS3;
use crate::response::{Response, WithHeader};
use crate::text::{http_date, url_encode};

/// How long the expiry rules of a bucket stay in the cache.
const LIFETIME: Duration = Duration::from_secs(1);
/// The maximum number of buckets whose expiry rules are cached.
const MAX_BUCKETS: usize = 256;
/// The timeout for an optional read, such as a local one that only saves a round trip to the
/// leader.
pub(super) const LOCAL_READ_TIMEOUT: Duration = Duration::from_millis(100);

type Rules = Rc<[ExpiryRule]>;

/// The contents of the cache.
#[derive(Default)]
pub(crate) struct Remembered {
    /// Whether the cluster's feature level was found to support settings. The level never
    /// decreases.
    has_settings: Cell<bool>,
    /// Maps the name of a bucket to the time at which its expiry rules were read, and those rules.
    rules: RefCell<BTreeMap<String, (Duration, Rules)>>,
}

impl Call<'_> {
    /// Returns whether the cluster's feature level supports tags, ACLs and bucket settings.
    pub(super) async fn has_settings(&self) -> S3Result<bool> {
        let supports_settings = async |client: Client| {
            let answer = client.query(Query::Level).await.or_s3()?.answer;
            S3Result::Ok(
                matches!(answer, Answer::Level(level) if level >= FeatureLevel::BUCKET_SETTINGS),
            )
        };
        let cached = &self.remembered.has_settings;
        if cached.get() {
            return Ok(true);
        }

        // Try this server's local state first. The level never decreases, so a positive answer is
        // final. A negative answer may be out of date, so confirm it with a linearizable read.
        let is_supported_locally =
            supports_settings(self.host.local().with_timeout(LOCAL_READ_TIMEOUT))
                .await
                .unwrap_or(false);
        if is_supported_locally || supports_settings(self.host.reader()).await? {
            cached.set(true);
        }
        Ok(cached.get())
    }

    /// Fails unless the cluster [has settings](Self::has_settings).
    pub(super) async fn require_settings(&self) -> S3Result {
        if self.has_settings().await? {
            return Ok(());
        }
        Err(s3_error!(NotImplemented, "this needs feature level 4: run `jangada upgrade --raise`"))
    }

    /// Sets the header `x-amz-expiration` if an expiry rule applies to the object. If several rules
    /// apply, the earliest date counts.
    pub(super) async fn set_expiration(
        &self,
        response: &mut Response,
        file: &FileInfo,
        modified: Option<Timestamp>,
        tags: &Tags,
    ) {
        let rules = self.rules().await;
        let expiries = rules.iter().filter_map(|rule| {
            let date = rule.expiry_of(file.name.as_str(), file.size, modified, tags)?;
            Some((date, &rule.id))
        });
        if let Some((date, id)) = expiries.min() {
            let date = http_date(seconds(Some(date)));
            let id = url_encode(id);
            response.set("x-amz-expiration", &format!(r#"expiry-date="{date}", rule-id="{id}""#));
        }
    }

    /// Like `set_expiration`, for a write whose request did not carry the object's tags. If a rule
    /// needs the tags, they are read first; if that fails, the header is left out.
    pub(super) async fn set_expiration_of(&self, response: &mut Response, written: &Written) {
        let mut tags = Tags::new();
        if self.rules().await.iter().any(|rule| !rule.tags.is_empty()) {
            let reader = self.host.reader().with_timeout(LOCAL_READ_TIMEOUT);
            match reader.details(written.file.name.as_str()).await {
                Ok(file) if file.info.uuid == written.file.uuid => tags = file.attributes.tags(),
                _ => return,
            }
        }
        self.set_expiration(response, &written.file, written.modified, &tags).await;
    }

    /// Returns the bucket's expiry rules, from the cache if they are recent enough.
    async fn rules(&self) -> Rules {
        let cached = self.remembered.rules.borrow().get(&self.head.bucket).cloned();
        match cached {
            Some((read_at, rules)) if self.now.abs_diff(read_at) < LIFETIME => rules,
            _ => Box::pin(self.read_rules()).await,
        }
    }

    /// Reads the bucket's expiry rules from this server's local state, and caches them. A failed
    /// read counts as no rules.
    async fn read_rules(&self) -> Rules {
        let found = self
            .host
            .local()
            .with_timeout(LOCAL_READ_TIMEOUT)
            .bucket_details(&self.head.bucket)
            .await;
        self.remember_rules(found.unwrap_or_default().settings.expiry)
    }

    /// Caches the expiry rules of the request's bucket, and returns them. A full cache is emptied
    /// first.
    pub(super) fn remember_rules(&self, rules: Vec<ExpiryRule>) -> Rules {
        let mut cache = self.remembered.rules.borrow_mut();
        let rules = Rules::from(rules);
        if cache.len() >= MAX_BUCKETS {
            cache.clear();
        }
        cache.insert(self.head.bucket.clone(), (self.now, Rc::clone(&rules)));
        rules
    }
}
