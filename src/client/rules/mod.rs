//! Predicts what writes would do, for dry runs and warnings: which writes are refused, which files
//! become public, and which files expire.
//!
//! The prediction is called a *plan*. It has one *verdict* (the predicted outcome) per file. The
//! *rules* are the settings of a bucket that make its files public or let them expire.
//!
//! Normally a server computes the plan with [`judge`], from its complete state. If the server is
//! too old or the token may not ask, the client runs the same code on the state that it can read.
//! [`effects`] summarizes the verdicts.

pub(crate) mod effects;
pub(crate) mod judge;

use easy_ext::ext;
use jangada_engine::Consistency;
use jangada_files::{FeatureLevel, Timestamp};

use self::effects::RuleEffects;
use self::judge::{Facts, bucket_of};
use crate::FileDetails;
use crate::api::{
    Growth, MAX_PLAN_BYTES, Overview, PLAN, Plan, PlanRequest, PlannedFile, PlannedRefusal,
};
use crate::call::Client;
use crate::call::request::Request;
use crate::error::{Error, Refusal, if_available, is_unavailable};
use crate::tokens::ClientScopeExt;

/// Methods of [`Client`] that are internal to jangada's crates, and not part of the public API.
#[ext(ClientRulesExt)]
pub impl Client {
    /// Returns the plan for the writes in `request`. `now` is used only if the client has to
    /// compute the plan itself.
    async fn plan(&self, request: &PlanRequest, now: Timestamp) -> Result<Plan, Error> {
        match self.call_recent_route(Request::idempotent(PLAN).json(request)).await {
            // An older server lacks the route, and a token without the role `write` may not use it.
            Err(error) if is_unavailable(&error) => {
                Ok(self.readable_facts(request, now).await?.judge(request))
            }
            answer => answer?.json(),
        }
    }

    /// Returns a message for each limit or quota that would be exceeded if the store grew by
    /// `growth`: the numbers of files and bytes that the writes add. A plan calls these messages
    /// *obstacles*. `is_planned` returns whether a name is among the files to be written.
    async fn obstacles_to(
        &self,
        growth: Growth,
        is_planned: &(dyn Fn(&str) -> bool + Sync),
        now: Timestamp,
    ) -> Result<Vec<String>, Error> {
        let mut request = PlanRequest { growth: Some(growth.clone()), ..PlanRequest::default() };
        if self.plan(&request, now).await?.obstacles.is_empty() {
            return Ok(Vec::new());
        }

        // An earlier run may have left unfinished uploads of the planned files. The store's usage
        // already includes those uploads, so subtract them from the growth, and ask again.
        let remaining = request.growth.insert(growth);
        for upload in if_available(self.uploads("").await)?.unwrap_or_default() {
            if !is_planned(&upload.name) {
                continue;
            }
            remaining.files = remaining.files.saturating_sub(1);
            remaining.disk_bytes = remaining.disk_bytes.saturating_sub(upload.bytes);
            let bucket = bucket_of(&upload.name).unwrap_or_default();
            if let Some(bytes) = remaining.bytes.get_mut(bucket) {
                *bytes = bytes.saturating_sub(upload.bytes);
            }
        }
        Ok(self.plan(&request, now).await?.obstacles)
    }

    /// Returns what the rules do to a stored file, or to the files in a folder. Returns `None` if
    /// the bucket has rules, but the file does not exist or this client may not list the folder.
    async fn effects_on(&self, name: &str, now: Timestamp) -> Result<Option<RuleEffects>, Error> {
        let request = PlanRequest { stored: Some(name.to_owned()), ..PlanRequest::default() };
        let plan = self.plan(&request, now).await?;
        let mut effects = RuleEffects::default();
        // The bucket has no rules, so none of its files is affected.
        if plan.rules.is_empty() {
            return Ok(Some(effects));
        }

        // A name without a trailing slash is a single file, whose verdict is already in the plan.
        if !name.ends_with('/') {
            let Some(verdict) = &plan.stored else { return Ok(None) };
            effects.add_from(&plan, name, verdict);
            return Ok(Some(effects));
        }

        // For a folder, list its files, and request a plan for each batch of them.
        let mut list = self.list(name, Consistency::Linearizable);
        loop {
            let page = match list.next_page().await {
                Ok(Some(page)) => page,
                Ok(None) => return Ok(Some(effects)),
                Err(error) if error.code() == "forbidden" => return Ok(None),
                Err(error) => return Err(error),
            };
            for request in in_batches(page.files.iter().filter_map(planned)) {
                let plan = self.plan(&request, now).await?;
                for (file, verdict) in request.files.iter().zip(&plan.files) {
                    effects.add_from(&plan, &file.name, verdict);
                }
            }
        }
    }
}

impl Client {
    /// Collects the inputs for computing a plan on the client: the token's permissions, and the
    /// cluster's feature level, rules and limits. Whatever the client cannot read keeps a default
    /// that allows the writes.
    async fn readable_facts(&self, request: &PlanRequest, now: Timestamp) -> Result<Facts, Error> {
        let mut facts = Facts::new(now);
        if let Some(Overview { roles, prefixes, .. }) = self.overview().await? {
            facts.may_write = roles.iter().any(|role| role == "write");
            facts.is_administrator = roles.iter().any(|role| role == "admin");
            facts.scope = prefixes;
        }
        if let Some(level_info) = if_available(self.level().await)? {
            facts.level = FeatureLevel::new(level_info.level);
        }
        let buckets = self.configured_buckets(Consistency::Linearizable).await;
        facts.buckets = if_available(buckets)?.unwrap_or_default();

        // Read the store's limits only if the request is to be checked against them, and if the
        // token is not restricted to a `scope` of name prefixes.
        let needs_limits = request.is_upload || request.growth.is_some();
        let may_use_all_names = facts.scope.is_empty();
        if needs_limits && may_use_all_names {
            facts.limits = if_available(self.limits().await)?;
        }

        // Look up the stored file that the request asks about, unless the name is a folder.
        if let Some(name) = &request.stored
            && !name.ends_with('/')
        {
            facts.stored = match self.details(name, None, Consistency::Linearizable).await {
                Err(Error::Refused(_)) => None,
                found => planned(&found?),
            };
        }
        Ok(facts)
    }
}

impl From<PlannedRefusal> for Error {
    fn from(refusal: PlannedRefusal) -> Self {
        Refusal::predicted(refusal.status, &refusal.code, refusal.detail)
    }
}

/// Converts a stored file into the input for a plan. Returns `None` for a lock (a file with a
/// `ttl_ms`), because no rule deletes a lock.
pub fn planned(details: &FileDetails) -> Option<PlannedFile> {
    let FileDetails { file, attributes, ttl_ms, .. } = details;
    ttl_ms.is_none().then(|| PlannedFile::new(&file.name, file.size, attributes))
}

/// Splits files into batches, each of which fits into one plan request.
pub fn in_batches(files: impl Iterator<Item = PlannedFile>) -> impl Iterator<Item = PlanRequest> {
    let mut files = files.fuse();
    std::iter::from_fn(move || {
        let mut request = PlanRequest::default();
        let mut bytes = 0;
        // Stop at a quarter of the limit. The rest is enough for the last file added, however long
        // its name and tags are.
        while bytes < MAX_PLAN_BYTES / 4
            && let Some(file) = files.next()
        {
            bytes += serde_json::to_vec(&file).expect("invariant: a file serializes").len();
            request.files.push(file);
        }
        (bytes > 0).then_some(request)
    })
}
