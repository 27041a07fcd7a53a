//! The entry point of the S3 API. The server passes each HTTP request to a [`Service`], which
//! parses it, verifies its signature, runs its operation, and turns any error into a response.
//!
//! Verifying a signature takes the secret of the access key. For a key in the store, that secret is
//! derived from the key's ID and the *root key*, which every server has. A *chosen* key is instead
//! defined in the server's settings, together with its secret.
//!
//! An unsigned request runs under the placeholder key `AccessKey::ANONYMOUS`, which may only read
//! public content. Anybody can send such requests, so they count against an *anonymous rate limit*.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use http02::{HeaderName, Method};
use jangada_files::AccessKey;

use crate::codes::{S3Error, S3ErrorCode, S3Result, s3_error};
use crate::cors;
use crate::error::{OrS3, unknown_key, unsigned};
use crate::form::Form;
use crate::gate::signature::{Chain, Verifier};
use crate::gate::{Claim, Domains, Head, Operation};
use crate::host::{Answer, Body, Host, RequestBody};
use crate::keep_alive::respond_in_time;
use crate::operations::{Call, Remembered};
use crate::payload::Wire;
use crate::refusal::Refusal;
use crate::response::{self, REGION, Response, WithHeader};
use crate::secret::{ChosenKey, RootKey};
use crate::text::hex;

/// The S3 API on one thread.
pub struct Service {
    host: Rc<dyn Host>,
    domains: Domains,
    root: RootKey,
    /// The root key from before a rotation. It is valid only for the access keys that were created
    /// while it was current.
    previous_root: Option<RootKey>,
    /// The access keys from the server's settings, by ID. They take precedence over keys in the
    /// store.
    chosen: BTreeMap<String, ChosenKey>,
    verifier: Verifier,
    /// The cache that the requests of this thread share.
    remembered: Remembered,
    /// The ID of the last request. It starts at the service's creation time in nanoseconds.
    request_id: Cell<u64>,
}

impl Service {
    /// Creates the service. With `s3.example.org` among the `domains`, the host
    /// `BUCKET.s3.example.org` names a bucket.
    pub fn new(host: Rc<dyn Host>, root: RootKey, domains: &[String]) -> Self {
        let request_id = Cell::new(host.now().as_nanos() as u64);
        Self {
            host,
            domains: Domains(domains.to_vec()),
            root,
            previous_root: None,
            chosen: BTreeMap::new(),
            verifier: Verifier::default(),
            remembered: Remembered::default(),
            request_id,
        }
    }

    /// Also accepts the access keys that were created with this root key, if there is one.
    #[must_use]
    pub fn with_previous_root(self, previous_root: Option<RootKey>) -> Self {
        Self { previous_root, ..self }
    }

    /// Also accepts these access keys.
    #[must_use]
    pub fn with_chosen_keys(self, keys: impl Iterator<Item = ChosenKey>) -> Self {
        Self { chosen: keys.map(|it| (it.key.id.clone(), it)).collect(), ..self }
    }

    /// Responds to a request, whose target must be exactly as it was sent. A request that arrived
    /// over TLS has [`Scheme::HTTPS`](http02::uri::Scheme::HTTPS) among its extensions, which may
    /// also hold the client's `IpAddr`. The body is read only after the signature was verified, and
    /// not always to its end.
    pub async fn answer(self: &Rc<Self>, request: http02::Request<RequestBody>) -> Answer {
        let (parts, body) = request.into_parts();
        let is_head_method = parts.method == Method::HEAD;

        self.request_id.set(self.request_id.get().wrapping_add(1));
        let mut request_id = hex(&self.request_id.get().to_be_bytes());
        request_id.make_ascii_uppercase();

        // Parse the head (the method, the URL and the headers), and carry out the request.
        // `respond` sets `signer` to the ID of the access key under which the request runs. That
        // happens only once the signature is verified, or an unsigned request has passed the
        // anonymous rate limit.
        let mut operation = Operation::Unknown;
        let mut signer = None;
        let (head, result) = match Head::parse(parts, &self.domains) {
            Ok(mut head) => {
                operation = Operation::of(&head);
                let result = self.respond(&mut head, operation, body, &mut signer).await;
                (Some(head), result)
            }
            Err(error) => (None, Err(error)),
        };

        // The CORS headers below depend on the bucket's rules. Only a request with a `signer` may
        // read them from the leader. Otherwise anybody could put unlimited load on the leader.
        let may_ask_leader = signer.is_some();

        // An error becomes a response for the client, and possibly a refusal for the caller to log.
        let signer = signer.filter(|key| key != AccessKey::ANONYMOUS);
        let (mut response, refusal) = match result {
            Ok(response) => (response, None),
            Err(error) => (
                response::of_error(&error, head.as_ref(), Some(&request_id)),
                Refusal::of(&error, head.as_ref(), signer),
            ),
        };

        // Add the request ID and the CORS headers. `cors::vary` sets `Vary: Origin`, and
        // `cors::share` lets the requesting page read the response if a rule allows that.
        const REQUEST_ID: HeaderName = HeaderName::from_static("x-amz-request-id");
        response
            .headers_mut()
            .insert(REQUEST_ID, request_id.parse().expect("invariant: it is digits"));
        cors::vary(&mut response);
        if let Some(head) = &head
            && let Some(origin) = head.header("origin")
            && operation != Operation::Preflight
        {
            Box::pin(cors::share(&*self.host, head, origin, may_ask_leader, &mut response)).await;
        }

        // Name the region in every response about a bucket, even in an error. SDKs discover the
        // region with an unsigned request, and read this header from the refusal.
        if head.is_some_and(|head| !head.bucket.is_empty() && head.key.is_empty()) {
            response.set("x-amz-bucket-region", REGION);
        }

        response::restrict_browsers(&mut response);
        // A response to `HEAD` announces the length of its body, but omits the body itself.
        if is_head_method && let Body::Full(bytes) = response.body() {
            *response.body_mut() = Body::Omitted(bytes.len() as u64);
        }
        Answer { operation: operation.name(), response, refusal }
    }

    /// Authenticates a request and runs its operation. Sets `signer` to the access key as soon as
    /// the signature is known to be valid, or an unsigned request is admitted.
    async fn respond(
        self: &Rc<Self>,
        head: &mut Head,
        operation: Operation,
        body: RequestBody,
        signer: &mut Option<String>,
    ) -> S3Result<Response> {
        let now = self.host.now();
        if operation == Operation::PostObject {
            return Box::pin(self.respond_to_form(head, body, signer, now)).await;
        }
        // A CORS preflight is always anonymous. It repeats the URL of the request that it asks
        // about, so any signature in that URL belongs to the other request.
        if operation == Operation::Preflight || Claim::is_missing(head) {
            return Box::pin(self.respond_to_anybody(head, operation, body, signer, now)).await;
        }

        let (access_key, chain) = self.authenticate(head, now.as_secs()).await?;
        let access_key = signer.insert(access_key);
        // `admit` refuses a request that asks for something that the operation would ignore. `Wire`
        // decodes the body when the operation reads it.
        operation.admit(head)?;
        let wire = Wire::new(head, chain, body)?;

        // Copies and `CompleteMultipartUpload` verify stored bytes, which can take longer than a
        // client's read timeout. `respond_in_time` then begins the response before they finish.
        if operation.reuses_stored_bytes() {
            // The operation may outlast this call, so its future must own its inputs.
            let service = Rc::clone(self);
            let head = head.clone();
            let access_key = access_key.clone();
            let running =
                async move { service.call(&head, &access_key, now).run(operation, wire).await };
            return respond_in_time(Box::pin(running)).await;
        }

        match self.call(head, access_key, now).run(operation, wire).await {
            // A key without rights in the bucket may still read whatever is public.
            Err(denied)
                if denied.code == S3ErrorCode::AccessDenied && operation.can_be_public() =>
            {
                let read = Box::pin(self.read_as_anybody(head, operation, now)).await;
                read.map_err(|error| if is_denial(&error) { denied } else { error })
            }
            outcome => outcome,
        }
    }

    /// Runs a read as if the request had no signature.
    async fn read_as_anybody(
        &self,
        head: &Head,
        operation: Operation,
        now: Duration,
    ) -> S3Result<Response> {
        self.call(head, AccessKey::ANONYMOUS, now).run(operation, Wire::empty()).await
    }

    /// Handles `PostObject`: verifies the form's signature and policy, and then stores its file.
    async fn respond_to_form(
        &self,
        head: &mut Head,
        body: RequestBody,
        signer: &mut Option<String>,
        now: Duration,
    ) -> S3Result<Response> {
        let (form, mut file) = Form::read(head, body).await?;
        let secret_of = async |id: &str| Ok(self.secret(self.root_of(id).await?, id));
        // `verified` is an error if the form's signature does not match.
        let (access_key, verified) = form.verify(secret_of).await?;
        if let Err(error) = verified {
            // A request with a wrong signature counts against the anonymous rate limit.
            let is_preflight = false;
            self.admit_anonymous(is_preflight)?;
            return Err(self.explain(error, access_key).await);
        }
        *signer = Some(access_key.to_owned());
        form.check_policy(&mut file, now.as_secs())?;

        // Store the file with the `PutObject` request that the form's fields stand for.
        let put = form.to_put(head)?;
        Operation::PutObject.admit(&put)?;
        let written =
            self.call(&put, access_key, now).run(Operation::PutObject, Wire::of_form(file)).await?;
        Ok(form.respond(head, &written))
    }

    /// Answers a request that is not authenticated: a CORS preflight, or a read of public content.
    async fn respond_to_anybody(
        &self,
        head: &Head,
        operation: Operation,
        body: RequestBody,
        signer: &mut Option<String>,
        now: Duration,
    ) -> S3Result<Response> {
        if operation != Operation::Preflight && !operation.can_be_public() {
            return Err(unsigned());
        }
        self.admit_anonymous(operation == Operation::Preflight)?;
        let anonymous = signer.insert(AccessKey::ANONYMOUS.to_owned());
        if operation == Operation::Preflight {
            return cors::preflight(&*self.host, head).await;
        }

        operation.admit(head)?;
        // Refuse `response-*` parameters, or a link could have any public object served as HTML.
        if head.query.keys().any(|name| name.starts_with("response-")) {
            return Err(s3_error!(
                InvalidRequest,
                "only a signed request can override the headers of its response"
            ));
        }
        let wire = Wire::new(head, None, body)?;
        let read = self.call(head, anonymous, now).run(operation, wire).await;
        read.map_err(|error| if is_denial(&error) { unsigned() } else { error })
    }

    /// Counts an unauthenticated request, and fails if it exceeds the rate limit. CORS preflights
    /// have a separate limit.
    fn admit_anonymous(&self, is_preflight: bool) -> S3Result {
        if self.host.admit_anonymous(is_preflight) {
            Ok(())
        } else {
            Err(s3_error!(
                SlowDown,
                "too many unsigned requests: the server's `s3-anonymous-rate` was exceeded"
            ))
        }
    }

    /// Returns the context in which an operation runs on behalf of `access_key`.
    fn call<'a>(&'a self, head: &'a Head, access_key: &'a str, now: Duration) -> Call<'a> {
        let chosen = self.chosen.get(access_key).map(|it| &it.key);
        Call { host: &*self.host, head, access_key, chosen, now, remembered: &self.remembered }
    }

    /// Verifies the request's signature. Returns the access key, and the `Chain` that verifies the
    /// chunks of the body.
    async fn authenticate(&self, head: &mut Head, now: u64) -> S3Result<(String, Option<Chain>)> {
        let claim = Claim::of(head, now)?;
        let access_key = claim.access_key.to_owned();
        let root = self.root_of(&access_key).await?;
        let secret = || self.secret(root, &access_key);
        let mut verified = self.verifier.verify(head, &claim, secret);

        // Amazon reads a `+` in a path as a space, and other stores as a plus. If the signature
        // does not match with a plus, try a space: the signature shows which the client means.
        if verified.is_err()
            && let Some(spaced) = head.with_plus_as_space()
            && let Ok(chain) = self.verifier.verify(&spaced, &Claim::of(&spaced, now)?, secret)
        {
            *head = spaced;
            verified = Ok(chain);
        }
        match verified {
            Ok(chain) => Ok((access_key, chain)),
            Err(error) => Err(self.explain(error, &access_key).await),
        }
    }

    /// Returns the secret of an access key, from the server's settings or else derived from `root`.
    fn secret(&self, root: &RootKey, access_key: &str) -> String {
        match self.chosen.get(access_key) {
            Some(chosen) => chosen.secret.clone(),
            None => root.secret(access_key),
        }
    }

    /// Returns the root key from which the secret of an access key is derived.
    ///
    /// After a rotation, this looks up which root key the access key was created with: an access
    /// key is stored with `check`, the fingerprint of that root key. Accepting a signature from
    /// either root key would be unsafe: whoever knows the previous root key could then sign for new
    /// access keys.
    async fn root_of(&self, access_key: &str) -> S3Result<&RootKey> {
        let Some(previous) = &self.previous_root else { return Ok(&self.root) };
        // The secret of a chosen key is not derived, so it does not matter which root is returned.
        if self.chosen.contains_key(access_key) {
            return Ok(&self.root);
        }
        Ok(match Box::pin(self.find_key(access_key)).await? {
            Some(key) if key.check == previous.check() => previous,
            _ => &self.root,
        })
    }

    /// Looks up an access key for a request that is not yet authenticated.
    async fn find_key(&self, id: &str) -> S3Result<Option<AccessKey>> {
        if let Ok(Some(key)) = self.host.local().access_key(id).await {
            return Ok(Some(key));
        }
        // This server may be behind, so ask the leader. Anybody can cause that query, so it is
        // rate-limited.
        let is_preflight = false;
        self.admit_anonymous(is_preflight)?;
        self.host.reader().access_key(id).await.or_s3()
    }

    /// Returns a more specific error for a wrong signature, if the access key is unknown or was
    /// created with another root key. A secret can be derived for any ID, even one that does not
    /// exist, so verification alone cannot tell these cases from a wrong secret.
    async fn explain(&self, error: S3Error, access_key: &str) -> S3Error {
        if self.chosen.contains_key(access_key) {
            return error;
        }
        // The sender is not authenticated, so ask only this server, and put no load on the leader.
        let mut roots = self.previous_root.iter().chain([&self.root]);
        match self.host.local().access_key(access_key).await {
            Ok(None) => unknown_key(),
            Ok(Some(key)) if roots.all(|root| key.check != root.check()) => s3_error!(
                InvalidAccessKeyId,
                "the access key was created with a different `s3-secret` than this server has"
            ),
            _ => error,
        }
    }
}

/// Returns whether `error` means that an anonymous read was denied.
fn is_denial(error: &S3Error) -> bool {
    // If the leader runs an older release without public reads, it takes the anonymous access key
    // for an unknown one, which results in `InvalidAccessKeyId`.
    matches!(error.code, S3ErrorCode::AccessDenied | S3ErrorCode::InvalidAccessKeyId)
}
