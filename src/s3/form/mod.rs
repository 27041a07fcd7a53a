//! The S3 operation `PostObject`, with which a browser uploads a file from a form. The form's
//! fields include a *policy*, which restricts what may be uploaded, and a signature of that policy.
//! Once both are verified, the fields become the headers of an ordinary `PutObject`, and only then
//! is the file read.

mod policy;

use http02::{HeaderMap, HeaderName, StatusCode};
use jangada_files::internal::MAX_TAGS;

pub(crate) use self::policy::Policy;
use crate::codes::{S3Result, s3_error};
use crate::documents::tagging;
use crate::gate::signature::verify_policy;
use crate::gate::{Head, split_credential};
use crate::host::RequestBody;
use crate::operations::is_stored;
use crate::payload::form_body::{Fields, FormBody};
use crate::response::{Response, WithHeader, empty, of_xml};
use crate::text::url_encode;
use crate::xml::Xml;

/// The form fields that make up a signature of AWS Signature Version 4.
const V4_FIELDS: [&str; 4] =
    ["x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature"];

/// In any field, this stands for the name of the uploaded file.
const FILE_NAME: &str = "${filename}";
/// The most occurrences of `FILE_NAME` in a form. Without a limit, a small form could expand to
/// megabytes.
const MAX_NAMES: usize = 32;

/// The fields of a form.
pub(crate) struct Form(Fields);

impl Form {
    /// Reads the fields that precede the file, and sets the object key in `head`. The returned body
    /// continues with the content of the file.
    pub(crate) async fn read(head: &mut Head, body: RequestBody) -> S3Result<(Self, FormBody)> {
        let mut body = FormBody::new(head.header("content-type").unwrap_or_default(), body)?;
        body.length = head.number_header("content-length")?.unwrap_or(0);
        let (fields, path) = body.fields().await?;
        let mut form = Self(fields);

        // Some browsers send the whole path of the file. Keep only its last component.
        let name = path.rsplit(['/', '\\']).next().unwrap_or_default();
        if name.is_empty() && form.field("key")?.contains(FILE_NAME) {
            return Err(s3_error!(
                InvalidArgument,
                "the file of the form has no name: choose a file"
            ));
        }
        form.insert_file_name(name)?;
        head.key = form.field("key")?.to_owned();

        // The policy's conditions treat the bucket as a field, so add the bucket from the URL as
        // one. If the form already had that field, the two must agree.
        let bucket_field = form.0.insert("bucket".to_owned(), head.bucket.clone());
        if bucket_field.is_some_and(|bucket| bucket != head.bucket) {
            return Err(s3_error!(
                AccessDenied,
                "the form field `bucket` does not match the bucket in the URL"
            ));
        }
        Ok((form, body))
    }

    /// Replaces `${filename}` in all fields, before the policy is checked against them.
    fn insert_file_name(&mut self, name: &str) -> S3Result {
        let occurrences: usize =
            self.0.values().map(|value| value.matches(FILE_NAME).count()).sum();
        if occurrences > MAX_NAMES {
            return Err(s3_error!(
                InvalidArgument,
                "a form may use `{FILE_NAME}` at most {MAX_NAMES} times"
            ));
        }

        for (field, value) in self.0.iter_mut().filter(|(_, value)| value.contains(FILE_NAME)) {
            // The user chooses the name, so escape it in the fields that hold a URL or XML.
            let escaped_name = match field.as_str() {
                "redirect" | "success_action_redirect" => url_encode(name).into_owned(),
                "tagging" => name.replace('&', "&amp;").replace('<', "&lt;"),
                _ => name.to_owned(),
            };
            *value = value.replace(FILE_NAME, &escaped_name);
        }
        Ok(())
    }

    /// Verifies the signature of the policy. `secret_of` looks up the secret of an access key.
    ///
    /// Returns the access key that the form names, and an inner result that says whether the
    /// signature is correct. The outer result is an error if the fields are missing or malformed,
    /// or if the lookup fails.
    pub(crate) async fn verify(
        &self,
        secret_of: impl AsyncFn(&str) -> S3Result<String>,
    ) -> S3Result<(&str, S3Result)> {
        // The fields show whether the signature is of version 2 or 4. Only version 4 has a scope,
        // which is `DAY/REGION/s3/aws4_request`.
        let has = |name: &&str| self.0.contains_key(*name);
        let (access_key, scope, signature) = if ["awsaccesskeyid", "signature"].iter().any(has) {
            (self.field("awsaccesskeyid")?, None, self.field("signature")?)
        } else if V4_FIELDS.iter().any(has) {
            let [algorithm, credential, date, signature] = V4_FIELDS.map(|name| self.field(name));
            let ("AWS4-HMAC-SHA256", Some((access_key, scope))) =
                (algorithm?, split_credential(credential?, date?))
            else {
                return Err(s3_error!(
                    InvalidArgument,
                    "a form needs the algorithm AWS4-HMAC-SHA256, and a credential \
                     ID/DAY/REGION/s3/aws4_request with the day of `x-amz-date`"
                ));
            };
            (access_key, Some(scope), signature?)
        } else {
            return Err(s3_error!(
                AccessDenied,
                "a form needs a policy that an access key has signed"
            ));
        };

        let policy = self.field("policy")?;
        let secret = secret_of(access_key).await?;
        Ok((access_key, verify_policy(policy, scope, signature, &secret)))
    }

    /// Checks the fields against the policy. It also passes the policy's size limits to `body`,
    /// which enforces them while the file is read. `now` is in seconds since 1970.
    pub(crate) fn check_policy(&self, body: &mut FormBody, now: u64) -> S3Result {
        let policy = Policy::decode(self.field("policy")?)?;
        body.sizes = policy.sizes.clone();
        policy.check(&self.0, now)
    }

    /// Returns the `PutObject` request that is equivalent to the form. It has none of the headers
    /// of the original request, because those are not signed.
    pub(crate) fn to_put(&self, head: &Head) -> S3Result<Head> {
        let mut headers = HeaderMap::new();
        for (field, value) in &self.0 {
            let (name, value) = match field.as_str() {
                "acl" => ("x-amz-acl", value.clone()),
                "tagging" => {
                    let tags = tagging::parse(value.as_bytes(), MAX_TAGS)?;
                    ("x-amz-tagging", query(tags.iter().map(|(key, value)| (&**key, &**value))))
                }
                name if V4_FIELDS.contains(&name) => continue,
                name if name.starts_with("x-amz-") || is_stored(name) || name == "content-md5" => {
                    (name, value.clone())
                }
                _ => continue,
            };
            let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), value.parse()) else {
                return Err(s3_error!(
                    InvalidArgument,
                    "the form field {field:?} is not valid as an HTTP header"
                ));
            };
            headers.insert(name, value);
        }
        Ok(head.as_put(headers))
    }

    /// Turns the response to the form's `PutObject` into the response that the form asks for.
    pub(crate) fn respond(&self, head: &Head, put: &Response) -> Response {
        let etag = put.headers().get("etag").and_then(|it| it.to_str().ok()).unwrap_or_default();
        let redirect =
            self.field("success_action_redirect").or_else(|_| self.field("redirect")).ok();
        let is_url = |url: &&str| {
            ["http://", "https://"].iter().any(|scheme| url.starts_with(scheme))
                && !url.contains(char::is_control)
        };

        // A valid redirect takes precedence over `success_action_status`.
        let mut location = head.url();
        let mut response = match (redirect.filter(is_url), self.field("success_action_status")) {
            (Some(url), _) => {
                // Add the object's details to the query of the URL, in front of any `#fragment`.
                let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
                let query = query([("bucket", &*head.bucket), ("key", &head.key), ("etag", etag)]);
                let separator = if url.contains('?') { "&" } else { "?" };
                location = [url, separator, &query, fragment].concat();
                empty(StatusCode::SEE_OTHER)
            }
            (None, Ok("200")) => empty(StatusCode::OK),
            (None, Ok("201")) => {
                let mut response = of_xml(Xml::without_namespace("PostResponse", |xml| {
                    xml.text("Location", &location);
                    xml.text("Bucket", &head.bucket);
                    xml.text("Key", &head.key);
                    xml.text("ETag", etag);
                }));
                *response.status_mut() = StatusCode::CREATED;
                response
            }
            (None, _) => empty(StatusCode::NO_CONTENT),
        };

        response.headers_mut().extend(put.headers().clone());
        response.with("location", &location)
    }

    /// Returns the value of a field, or an error if the field is missing or empty.
    fn field(&self, name: &str) -> S3Result<&str> {
        let value = self.0.get(name).map(String::as_str).filter(|value| !value.is_empty());
        value.ok_or_else(|| {
            s3_error!(InvalidArgument, "the form needs the field `{name}` before its file")
        })
    }
}

/// Encodes pairs as the query of a URL.
fn query<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = pairs.into_iter().map(|(name, value)| [name, value].map(url_encode).join("="));
    pairs.collect::<Vec<_>>().join("&")
}
