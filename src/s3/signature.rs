//! Has s3s verify signatures, of requests and of chunks.
//!
//! The operations do not go through the trait [`S3`]: its inputs leave out conditions of copies and
//! renames, and refuse values that S3 accepts. A route that matches everything hands the verified
//! request back instead.

use http::{Extensions, HeaderMap, Method, Uri};
use s3s::auth::{S3Auth, SecretKey};
use s3s::route::S3Route;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{S3, S3Error, S3ErrorCode, S3Request, S3Response, S3Result, s3_error};

use crate::gate::{Claim, Domains, Head};
use crate::secret::RootKey;
use crate::xml;

pub(crate) struct Verifier(S3Service);

/// Takes every request that has a valid signature, and answers with its body.
struct HandBack;

/// The access key that s3s has found to have signed.
#[derive(Clone)]
struct Signer(String);

impl Verifier {
    pub(crate) fn new(root: RootKey, domains: Domains) -> Self {
        let mut builder = S3ServiceBuilder::new(HandBack);
        builder.set_auth(root);
        builder.set_host(domains);
        builder.set_route(HandBack);
        Self(builder.build())
    }

    /// Verifies the signature of a request. `chunks` are its signed chunks, or nothing: the result
    /// is their data, as far as their signatures are valid. Whether the key exists is not checked.
    pub(crate) async fn verify(
        &self,
        head: &Head,
        claim: &Claim,
        chunks: s3s::Body,
    ) -> S3Result<s3s::Body> {
        let verified = self.verify_as(head.uri.clone(), head, claim, chunks).await;
        // With version 2, boto3 sends `/bucket` but signs `/bucket/`, which means the same.
        let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default());
        if verified.is_err()
            && claim.is_version_2
            && head.key.is_empty()
            && !path.ends_with('/')
            && let Ok(uri) = format!("{path}/?{query}").parse()
        {
            return self.verify_as(uri, head, claim, s3s::Body::empty()).await;
        }
        verified
    }

    async fn verify_as(
        &self,
        uri: Uri,
        head: &Head,
        claim: &Claim,
        body: s3s::Body,
    ) -> S3Result<s3s::Body> {
        let mut request = http::Request::new(body);
        *request.method_mut() = head.method.clone();
        *request.uri_mut() = uri;
        *request.headers_mut() = head.headers.clone();
        let response = self.0.call(request).await.map_err(|_| S3ErrorCode::InternalError)?;
        match response.extensions().get() {
            Some(Signer(signer)) if *signer == claim.access_key => Ok(response.into_body()),
            _ => Err(error_of(response.body())),
        }
    }
}

/// Reads back an error that s3s has already written.
fn error_of(body: &s3s::Body) -> S3Error {
    let (mut code, mut message) = (None, None);
    let parsed = xml::parse(&body.bytes().unwrap_or_default(), "Error", |parser, name| {
        xml::field(parser, if name == b"Code" { &mut code } else { &mut message }, xml::any)
    });
    match parsed.ok().and(code).and_then(|code| S3ErrorCode::from_bytes(code.as_bytes())) {
        Some(S3ErrorCode::SignatureDoesNotMatch) | None => s3_error!(
            SignatureDoesNotMatch,
            "the signature is wrong: check the secret, and that no proxy changes the request"
        ),
        Some(code) => S3Error::with_message(code, message.unwrap_or_default()),
    }
}

impl S3 for HandBack {}

#[async_trait::async_trait]
impl S3Route for HandBack {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    async fn call(&self, request: S3Request<s3s::Body>) -> S3Result<S3Response<s3s::Body>> {
        let credentials = request.credentials.ok_or(S3ErrorCode::AccessDenied)?;
        let mut response = S3Response::new(request.input);
        response.extensions.insert(Signer(credentials.access_key));
        Ok(response)
    }
}

#[async_trait::async_trait]
impl S3Auth for RootKey {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        Ok(self.secret(access_key).into())
    }
}
