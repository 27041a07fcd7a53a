//! These handlers read and change the records of unfinished procedures and of revocations. Each
//! change can be repeated without an idempotency key.

use actix_web::{HttpRequest, HttpResponse};
use jangada_client::internal::api::{
    ProcedureList, ProcedureUpdate, RESTORE_PROCEDURE, Revocations,
};
use jangada_engine::Consistency;
use jangada_files::{Command, FeatureLevel};
use jangada_host::internal::{Call, Code, Problem, Token, json, parse_json};

use crate::api::FileApi;
use crate::queries;

/// The largest revocations as JSON, in bytes.
const MAX_REVOCATIONS_BYTES: usize = 256 << 10;

impl FileApi {
    pub(crate) async fn procedures(&self) -> Result<HttpResponse, Problem> {
        let procedures = queries::procedures(&self.store.reader(Consistency::Linearizable)).await?;
        Ok(json(HttpResponse::Ok(), &ProcedureList { procedures }))
    }

    pub(crate) async fn update_procedure(&self, call: Call<'_>) -> Result<HttpResponse, Problem> {
        let update = parse_json(&self.worker.small_body(call.request, call.payload).await?)?;
        self.change_record(call.request, command_for(update)).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    pub(crate) async fn update_restore(&self, call: Call<'_>) -> Result<HttpResponse, Problem> {
        let Call { request, payload, auth } = call;
        let mut update: ProcedureUpdate =
            parse_json(&self.worker.small_body(request, payload).await?)?;
        if !update.procedure.name.starts_with(RESTORE_PROCEDURE) {
            let detail = format!("the name of a restore must begin with `{RESTORE_PROCEDURE}`");
            return Err(Problem::new(Code::BadBody, detail));
        }

        // A token with a scope has one record, so it can neither fill the table nor finish the
        // procedure of another.
        if auth.token.as_deref().and_then(Token::scope).is_some() {
            update.procedure.name = format!("{RESTORE_PROCEDURE}-by-a-token.{}", auth.owner());
        }
        self.change_record(request, command_for(update)).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    pub(crate) async fn revocations(&self, token: Option<&Token>) -> Result<HttpResponse, Problem> {
        let store = self.store.reader(Consistency::Linearizable);
        self.large_json(token, &queries::revocations(&store).await?)
    }

    pub(crate) async fn restore_revocations(
        &self,
        call: Call<'_>,
    ) -> Result<HttpResponse, Problem> {
        let Call { request, payload, auth } = call;
        let token = auth.token.as_deref();
        let (body, _memory) =
            self.large_body(request, payload, token, MAX_REVOCATIONS_BYTES).await?;
        let saved: Revocations = parse_json(&body)?;

        // A repeated request goes on where the last one has stopped.
        let present = queries::revocations(&self.store.reader(Consistency::Linearizable)).await?;
        let present = Vec::from_iter(present.records());
        for revocation in saved.records().filter(|it| !present.contains(it)) {
            self.change_record(request, Command::RecordRevocation { revocation }).await?;
        }
        Ok(HttpResponse::NoContent().finish())
    }

    /// Sends a command in the sender's name. The records are outside every scope.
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
