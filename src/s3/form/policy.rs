//! Parses and checks the policy of a browser upload form (`PostObject`). The signed policy says
//! until when the form may be sent, which values its fields may have, and how large its file may
//! be. An unknown condition is refused, and so is a field that no condition covers.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;

use crate::codes::{S3Error, S3Result, s3_error};
use crate::payload::form_body::Fields;
use crate::text::{number, parse_date};

/// The fields that hold the policy and its signature. They need no condition in the policy.
const SIGNING_FIELDS: [&str; 4] = ["policy", "signature", "x-amz-signature", "awsaccesskeyid"];
/// Fields with these prefixes need no condition either. `x-ignore-*` has no effect, and a checksum
/// can only cause a corrupted upload to be refused.
const HARMLESS_PREFIXES: [&str; 2] = ["x-ignore-", "x-amz-checksum-"];

pub(crate) struct Policy {
    /// The Unix time, in seconds, from which the form is refused.
    expiration: u64,
    conditions: Vec<Condition>,
    /// The allowed sizes of the file, in bytes.
    pub(super) sizes: RangeInclusive<u64>,
}

/// Requires that a field equals `value`, or begins with it. A missing field counts as empty.
struct Condition {
    field: String,
    value: String,
    is_prefix: bool,
}

impl Policy {
    /// Decodes and parses the form field `policy`, which is JSON in Base64.
    pub(super) fn decode(text: &str) -> S3Result<Self> {
        let json = BASE64.decode(text.replace(['\r', '\n'], ""));
        Self::parse(&json.map_err(|_| invalid("it is not Base64"))?)
    }

    pub(crate) fn parse(json: &[u8]) -> S3Result<Self> {
        let json: Value = serde_json::from_slice(json)
            .map_err(|error| invalid(&format!("it is not JSON: {error}")))?;
        // `parse_date` also accepts HTTP dates, which contain spaces. A policy must use ISO 8601.
        let expiration =
            json["expiration"].as_str().filter(|it| !it.contains(' ')).and_then(parse_date);
        let expiration = expiration
            .ok_or_else(|| invalid("`expiration` must be a time such as 2030-12-01T12:00:00Z"))?;

        let has_two_fields = json.as_object().is_some_and(|object| object.len() == 2);
        let conditions = match json["conditions"].as_array() {
            Some(conditions) if has_two_fields => conditions,
            _ => {
                return Err(invalid(
                    "it must have a list `conditions`, and no other field except `expiration`",
                ));
            }
        };

        let mut policy = Self { expiration, conditions: Vec::new(), sizes: 0..=u64::MAX };
        for condition in conditions {
            policy
                .add(condition)
                .ok_or_else(|| invalid(&format!("the condition {condition} is invalid")))?;
        }
        Ok(policy)
    }

    /// Adds a condition, which is `{"field": "value"}` or a list such as `["starts-with", "$field",
    /// "value"]`. Returns `None` if the condition is invalid.
    fn add(&mut self, condition: &Value) -> Option<()> {
        let (field, value, is_prefix) = match condition {
            Value::Object(object) if object.len() == 1 => {
                object.iter().next().map(|(field, value)| (field.as_str(), value, false))?
            }
            _ => {
                let [operator, first, second] = &condition.as_array()?[..] else { return None };
                let field = || first.as_str()?.strip_prefix('$');
                match operator.as_str()?.to_ascii_lowercase().as_str() {
                    "eq" => (field()?, second, false),
                    "starts-with" => (field()?, second, true),
                    "content-length-range" => return self.narrow_sizes(first, second),
                    _ => return None,
                }
            }
        };
        self.conditions.push(Condition {
            field: field.to_ascii_lowercase(),
            value: text(value)?,
            is_prefix,
        });
        Some(())
    }

    /// Restricts the allowed file sizes to a range. Returns `None` if a bound is not a number, or
    /// if no size remains.
    fn narrow_sizes(&mut self, min: &Value, max: &Value) -> Option<()> {
        let min_size = number::<u64>(&text(min)?)?;
        let max_size = number::<u64>(&text(max)?)?;

        // Intersect the new range with the current one.
        self.sizes = min_size.max(*self.sizes.start())..=max_size.min(*self.sizes.end());
        (!self.sizes.is_empty()).then_some(())
    }

    /// Checks that the policy has not expired, and allows these fields. `fields` must include
    /// `bucket`, and must have `${filename}` already replaced. `now` is in seconds since 1970.
    pub(super) fn check(&self, fields: &Fields, now: u64) -> S3Result {
        // These messages begin with Amazon's words, which programs look for.
        let denied =
            |why: String| Err(s3_error!(AccessDenied, "Invalid according to Policy: {why}"));
        if now >= self.expiration {
            return denied("Policy expired.".to_owned());
        }

        if let Some(Condition { field, value, is_prefix }) =
            self.conditions.iter().find(|condition| !condition.holds(fields))
        {
            let verb = if *is_prefix { "begin with" } else { "be" };
            return denied(format!(
                "Policy Condition failed: the field {field:?} must {verb} {value:?}"
            ));
        }

        // Refuse any field that the signer of the policy has not allowed with a condition.
        let is_covered = |name: &String| {
            SIGNING_FIELDS.contains(&name.as_str())
                || HARMLESS_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
                || self.conditions.iter().any(|condition| condition.field == *name)
        };
        match fields.keys().find(|name| !is_covered(name)) {
            Some(name) => denied(format!("Extra input fields: {name}")),
            None => Ok(()),
        }
    }
}

impl Condition {
    fn holds(&self, fields: &Fields) -> bool {
        let found = fields.get(&self.field).map_or("", String::as_str);
        match self.field.as_str() {
            _ if !self.is_prefix => found == self.value,
            // Check every type in a list: a browser uses the last one, so it would render
            // `image/png, text/html` as HTML.
            "content-type" => found.split(',').all(|kind| kind.trim().starts_with(&self.value)),
            _ => found.starts_with(&self.value),
        }
    }
}

/// Converts a JSON string or unsigned integer to text. Returns `None` for any other value.
fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned).or_else(|| value.as_u64().map(|number| number.to_string()))
}

fn invalid(why: &str) -> S3Error {
    s3_error!(InvalidPolicyDocument, "the policy of the form is not valid: {why}")
}
