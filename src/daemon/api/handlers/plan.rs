//! The handler of `POST /v1/plan`, which is a dry run for writes. The client describes the files
//! that it intends to write. The response, the *plan*, predicts the effects of those writes, and
//! lists the *obstacles* that would make them fail, such as full disks. The handler changes
//! nothing.
//!
//! The handler reads the settings of buckets and the usage of the store regardless of the sender's
//! scope (the name prefixes that its token may access). The response only covers names in that
//! scope.

use actix_web::HttpResponse;
use jangada_client::internal::Facts;
use jangada_client::internal::api::{MAX_PLAN_BYTES, PlanRequest, PlannedFile};
use jangada_engine::Consistency;
use jangada_files::internal::Scope;
use jangada_files::{ByteSize, FeatureLevel, Timestamp};
use jangada_host::internal::{Call, Problem, Role, Token, parse_json};

use crate::api::FileApi;
use crate::api::headers::prefer::with_wait;
use crate::queries::{configured_buckets, unless_refused};

impl FileApi {
    /// Responds with the plan for the writes that the request body describes.
    pub(crate) async fn plan(&self, call: Call<'_>) -> Result<HttpResponse, Problem> {
        let Call { request, payload, auth } = call;
        let token = auth.token.as_deref();
        let writes: PlanRequest = {
            let (body, _memory) = self.large_body(request, payload, token, MAX_PLAN_BYTES).await?;
            parse_json(&body)?
        };

        // Collect the facts that the plan depends on, beginning with the sender's rights.
        let now = self.shared.config.environment.now().as_secs();
        let mut facts = Facts::new(Timestamp::from_seconds(now.cast_signed()));
        facts.is_administrator = auth.has_role(Role::Admin);
        if let Some(scope) = token.and_then(Token::scope) {
            facts.scope = Scope::new(scope).prefixes().map(str::to_owned).collect();
        }

        // Read the buckets' settings and the store's usage, regardless of the sender's scope.
        let store = with_wait(self.store.reader(Consistency::Linearizable), request);
        if self.has_level(FeatureLevel::BUCKET_SETTINGS).await? {
            facts.buckets = configured_buckets(&store).await?;
        }
        // `has_level` has refreshed the cached feature level if it was too low.
        facts.level = self.level.get();
        // The store's limits matter only for the size of uploaded files, and for the total that the
        // writes add (`growth`). If the store refuses the query, the limits stay unknown.
        if writes.is_upload || writes.growth.is_some() {
            facts.limits = unless_refused(store.capacity().await)?.map(Into::into);
        }

        // The request may name a file that is already stored, to learn which rules of its bucket
        // apply. Look that file up within the sender's scope. A lock does not count as a file.
        if let Some(name) = &writes.stored
            && !facts.buckets.is_empty()
        {
            let scoped = with_wait(self.reader(request, Consistency::Linearizable), request);
            let file = unless_refused(scoped.details(name).await)?.filter(|it| it.lock.is_none());
            facts.stored = file.map(|it| PlannedFile::new(name, it.info.size, &it.attributes));
        }

        // Make the plan, and add an obstacle if the disks lack the space for it.
        let mut plan = facts.judge(&writes);
        // `lack_of_space` names the disks that are too full, if there is no majority with enough
        // space. With `true`, it includes the space that the servers are about to free.
        if let Some(growth) = writes.growth
            && growth.disk_bytes > 0
            && let Some(disks) = self.shared.admin.lack_of_space(growth.disk_bytes, true).await?
        {
            let size = ByteSize(growth.disk_bytes);
            // A token with a scope must learn nothing about the servers, so omit the list of disks.
            let disks = if facts.scope.is_empty() { format!(" ({disks})") } else { String::new() };
            plan.obstacles.push(format!("{size} do not fit{disks}: enlarge the disks"));
        }
        self.large_json(token, &plan)
    }
}
