//! These handlers read and change two kinds of records in the replicated store:
//!
//! - A *procedure* is an operation of many steps, such as a restore. Its record exists for as long
//!   as the procedure is unfinished.
//! - A *revocation* records that a credential has been revoked.
//!
//! All changes are idempotent, so they need no idempotency key.

use actix_web::{HttpRequest, HttpResponse};
use jangada_client::internal::api::{
    OWNER, ProcedureList, ProcedureUpdate, RESTORE_PROCEDURE, Revocations,
};
use jangada_engine::Consistency;
use jangada_files::{Command, FeatureLevel};
use jangada_host::internal::{Call, Code, Problem, Role, Token, json, parse_json};

use crate::api::FileApi;
use crate::queries;

/// The size limit of a JSON body with revocations, in bytes.
const MAX_REVOCATIONS_BYTES: usize = 256 << 10;
/// The maximum number of unfinished restores for a token without the role `admin`.
const MAX_RESTORES_OF_A_TOKEN: usize = 20;

impl FileApi {
    /// Responds with the unfinished procedures.
    pub(crate) async fn procedures(&self) -> Result<HttpResponse, Problem> {
        let procedures = queries::procedures(&self.store.reader(Consistency::Linearizable)).await?;
        Ok(json(HttpResponse::Ok(), &ProcedureList { procedures }))
    }

    /// Records the progress or the end of any procedure.
    pub(crate) async fn update_procedure(&self, call: Call<'_>) -> Result<HttpResponse, Problem> {
        let update = parse_json(&self.worker.small_body(call.request, call.payload).await?)?;
        self.change_record(call.request, command_for(update)).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    /// Records the progress or the end of a restore. Unlike `update_procedure`, this also serves
    /// tokens without the role `admin`.
    pub(crate) async fn update_restore(&self, call: Call<'_>) -> Result<HttpResponse, Problem> {
        let Call { request, payload, auth } = call;
        let mut update: ProcedureUpdate =
            parse_json(&self.worker.small_body(request, payload).await?)?;
        if !update.procedure.name.starts_with(RESTORE_PROCEDURE) {
            let detail = format!("the name of a restore must begin with `{RESTORE_PROCEDURE}`");
            return Err(Problem::new(Code::BadBody, detail));
        }

        let unfinished = queries::procedures(&self.store.reader(Consistency::Linearizable)).await?;
        let names = unfinished.into_iter().map(|procedure| procedure.name);

        if !auth.has_role(Role::Admin) {
            // Append the token's name to the record's name, as in `NAME.by-TOKEN` (`OWNER` is the
            // separator `.by-`). This keeps the token from finishing the restore of another token.
            // It also lets us count the token's records, so that one token cannot use up all the
            // records that the store allows.
            let suffix = format!("{OWNER}{}", auth.owner());
            update.procedure.name += &suffix;
            let other_restores =
                names.filter(|name| name.ends_with(&suffix) && *name != update.procedure.name);
            if !update.is_finished && other_restores.count() >= MAX_RESTORES_OF_A_TOKEN {
                let detail =
                    format!("this token has {MAX_RESTORES_OF_A_TOKEN} unfinished restores");
                return Err(Problem::new(Code::StoreFull, detail));
            }
        } else if update.is_finished {
            // An administrator may finish a restore that another token has begun.
            let prefix = format!("{}{OWNER}", update.procedure.name);
            for name in names.filter(|name| name.starts_with(&prefix)) {
                self.change_record(request, Command::FinishProcedure { name }).await?;
            }
        }

        self.change_record(request, command_for(update)).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    /// Responds with all recorded revocations.
    pub(crate) async fn revocations(&self, token: Option<&Token>) -> Result<HttpResponse, Problem> {
        let store = self.store.reader(Consistency::Linearizable);
        self.large_json(token, &queries::revocations(&store).await?)
    }

    /// Adds the revocations from a backup to those that the cluster has.
    pub(crate) async fn restore_revocations(
        &self,
        call: Call<'_>,
    ) -> Result<HttpResponse, Problem> {
        let Call { request, payload, auth } = call;
        let token = auth.token.as_deref();
        let (body, _memory) =
            self.large_body(request, payload, token, MAX_REVOCATIONS_BYTES).await?;
        let saved: Revocations = parse_json(&body)?;

        // Skip the revocations that are recorded already, so that a retry resumes where the last
        // attempt stopped.
        let current = queries::revocations(&self.store.reader(Consistency::Linearizable)).await?;
        let recorded = Vec::from_iter(current.records());
        for revocation in saved.records().filter(|it| !recorded.contains(it)) {
            self.change_record(request, Command::RecordRevocation { revocation }).await?;
        }
        Ok(HttpResponse::NoContent().finish())
    }

    /// Proposes a command that changes a record, with the request's sender as its author. The
    /// token's scope (the name prefixes that it may access) is not applied, because the records lie
    /// outside every scope.
    async fn change_record(&self, request: &HttpRequest, command: Command) -> Result<(), Problem> {
        self.require_level(FeatureLevel::RECOVERY).await?;
        self.unscoped_writer(request)?.propose(command).await?;
        Ok(())
    }
}

fn command_for(ProcedureUpdate { procedure, is_finished }: ProcedureUpdate) -> Command {
    if is_finished {
        Command::FinishProcedure { name: procedure.name }
    } else {
        Command::RecordProcedure { procedure: Box::new(procedure) }
    }
}
