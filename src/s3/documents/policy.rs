//! Reads and writes the one kind of bucket policy that is supported: everybody may get, or list,
//! the objects below some prefixes. Any other statement is refused, because ignoring a `Deny` or a
//! condition would make more public than was meant.

use jangada_files::{BucketChange, BucketSettings};
use serde_json::{Map, Value, json};

use crate::codes::{S3Error, S3Result, s3_error};
use crate::host::Body;
use crate::response::{Response, WithHeader};

/// The largest policy, in bytes.
const MAX_POLICY: usize = 20 << 10;
/// The start of every S3 resource name. `BUCKET` or `BUCKET/PATTERN` follows.
const ARN: &str = "arn:aws:s3:::";

/// The prefixes below which everybody may get objects, and may list them.
#[derive(Default)]
struct Grants {
    read: Vec<String>,
    list: Vec<String>,
}

/// Parses a policy into the change that sets the bucket's public prefixes. The change also stores
/// the policy's text, its *wording*, so that a client reads back what it put.
pub(super) fn parse(bucket: &str, body: &[u8]) -> S3Result<BucketChange> {
    if body.len() > MAX_POLICY {
        return Err(s3_error!(MalformedPolicy, "a policy may have at most {MAX_POLICY} bytes"));
    }

    // Parse the JSON, without a leading byte order mark.
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let policy: Value = serde_json::from_slice(body)
        .map_err(|error| s3_error!(MalformedPolicy, "the policy is not JSON: {error}"))?;
    // The JSON parser keeps only the last value of a duplicate field, which could drop a `Deny`.
    // If that has happened, the parsed policy has fewer fields than the original text.
    if count_fields(body) != count_fields(policy.to_string().as_bytes()) {
        return Err(s3_error!(
            MalformedPolicy,
            "a JSON object in the policy has a duplicate field"
        ));
    }
    check_object(&policy, &["Version", "Id", "Statement"])?;

    let mut grants = Grants::default();
    for statement in one_or_more(&policy["Statement"]) {
        grants.add(bucket, statement)?;
    }
    if grants.read.is_empty() && grants.list.is_empty() {
        return Err(s3_error!(MalformedPolicy, "the policy grants nothing: delete it instead"));
    }

    let mut change = BucketChange::default();
    change.public_read = Some(grants.read);
    change.public_list = Some(grants.list);
    change.s3_wording.insert("policy".to_owned(), String::from_utf8_lossy(body).into());
    Ok(change)
}

impl Grants {
    /// Adds the prefixes that one statement makes public.
    fn add(&mut self, bucket: &str, statement: &Value) -> S3Result {
        check_allows_everybody(statement)?;
        let condition = &statement["Condition"];

        // A resource is either the bucket itself or a pattern of its objects.
        let mut patterns = Vec::new();
        let mut names_bucket = false;
        for resource in texts(statement, "Resource")? {
            match resource.strip_prefix(ARN).and_then(|rest| rest.strip_prefix(bucket)) {
                Some("") => names_bucket = true,
                Some(rest) if rest.starts_with('/') => patterns.push(&rest[1..]),
                _ => {
                    return Err(s3_error!(MalformedPolicy, "{resource:?} is not in {ARN}{bucket}"));
                }
            }
        }

        // `s3:GetObject` needs object patterns as its resources, and `s3:ListBucket` needs the
        // bucket itself.
        for action in texts(statement, "Action")? {
            match action.to_ascii_lowercase().as_str() {
                "s3:getobject" if !is_empty(condition) => {
                    return Err(unsupported("a condition on reading"));
                }
                "s3:getobject" if !patterns.is_empty() => {
                    for pattern in &patterns {
                        self.read.push(prefix_of(pattern)?);
                    }
                }
                "s3:listbucket" if names_bucket => self.add_listing(condition)?,
                "s3:getobject" | "s3:listbucket" => {
                    return Err(s3_error!(
                        MalformedPolicy,
                        "{action} applies to no resource of its statement"
                    ));
                }
                // Common policies include these actions, which reveal nothing more.
                "s3:getobjectversion" | "s3:getbucketlocation" => {}
                _ => return Err(unsupported(&format!("the action {action:?}"))),
            }
        }
        Ok(())
    }

    /// Adds the prefixes that a statement lets everybody list. `StringEquals` grants as much as
    /// `StringLike` with a final `*`, because listing a prefix reveals all names below it.
    fn add_listing(&mut self, condition: &Value) -> S3Result {
        if is_empty(condition) {
            // The empty prefix covers the whole bucket.
            self.list.push(String::new());
            return Ok(());
        }

        // The only supported form is `{"StringLike": {"s3:prefix": VALUES}}`, or the same with
        // `StringEquals`.
        let prefix_condition = only_entry(condition).filter(|(_, operands)| {
            only_entry(operands).is_some_and(|(key, _)| key == "s3:prefix")
        });
        let Some((operator @ ("StringEquals" | "StringLike"), operands)) = prefix_condition else {
            return Err(unsupported("a condition on anything but `s3:prefix`"));
        };
        for value in texts(operands, "s3:prefix")? {
            let is_pattern = operator == "StringLike" && value.contains(['*', '?']);
            self.list.push(if is_pattern { prefix_of(value)? } else { value.to_owned() });
        }
        Ok(())
    }
}

/// The special characters of a pattern, each with its escape sequence in a policy.
const ESCAPES: [(&str, &str); 3] = [("$", "${$}"), ("*", "${*}"), ("?", "${?}")];

/// Returns the unescaped prefix of a pattern, such as `logs/` for `logs/*`. Fails unless the
/// pattern ends in `*`, and has no other wildcard and no policy variable such as `${aws:username}`.
fn prefix_of(pattern: &str) -> S3Result<String> {
    let prefix = pattern.trim_end_matches('*');
    let without_escapes =
        ESCAPES.iter().fold(prefix.to_owned(), |text, (_, code)| text.replace(code, " "));
    let has_inner_wildcard = without_escapes.contains(['*', '?']);
    let has_variable = without_escapes.contains("${");
    if prefix == pattern || has_inner_wildcard || has_variable {
        return Err(unsupported(&format!("the pattern {pattern:?}")));
    }
    // Unescape `$` last, so that the resulting `$` cannot begin another escape sequence.
    Ok(ESCAPES.iter().rfold(prefix.to_owned(), |text, (plain, code)| text.replace(code, plain)))
}

/// Returns the policy as the client put it, if that `wording` still describes the settings.
/// Otherwise returns a generated policy.
pub(super) fn show(bucket: &str, settings: &BucketSettings, wording: &str) -> Response {
    let BucketSettings { public_read, public_list, .. } = settings;
    let is_current = parse(bucket, wording.as_bytes()).is_ok_and(|parsed| {
        parsed.public_read.as_ref() == Some(public_read)
            && parsed.public_list.as_ref() == Some(public_list)
    });
    let text = if is_current { wording.to_owned() } else { generate(bucket, settings).to_string() };
    Response::new(Body::Full(text.into())).with("content-type", "application/json")
}

/// Builds a policy with one statement for each prefix that everybody may read or list.
fn generate(bucket: &str, settings: &BucketSettings) -> Value {
    let pattern = |prefix: &String| {
        ESCAPES.iter().fold(prefix.clone(), |text, (plain, code)| text.replace(plain, code)) + "*"
    };
    let allow = |action: &str, resource: String| json!({ "Effect": "Allow", "Principal": "*", "Action": action, "Resource": resource });
    let reads = settings
        .public_read
        .iter()
        .map(|prefix| allow("s3:GetObject", format!("{ARN}{bucket}/{}", pattern(prefix))));
    let lists = settings.public_list.iter().map(|prefix| {
        let mut statement = allow("s3:ListBucket", format!("{ARN}{bucket}"));
        if !prefix.is_empty() {
            statement["Condition"] = json!({ "StringLike": { "s3:prefix": pattern(prefix) } });
        }
        statement
    });
    json!({ "Version": "2012-10-17", "Statement": reads.chain(lists).collect::<Vec<_>>() })
}

/// Checks that a statement allows something to everybody. No other statement is supported.
fn check_allows_everybody(statement: &Value) -> S3Result {
    let negations = ["NotPrincipal", "NotAction", "NotResource"];
    if statement["Effect"] == "Deny" || negations.iter().any(|name| statement.get(name).is_some()) {
        return Err(unsupported("a denial or an exception"));
    }
    check_object(statement, &["Sid", "Effect", "Principal", "Action", "Resource", "Condition"])?;

    let principal = &statement["Principal"];
    if statement["Effect"] != "Allow" || principal.is_null() {
        return Err(s3_error!(
            MalformedPolicy,
            "a statement needs a `Principal`, and the `Effect` `Allow`"
        ));
    }
    // Everybody is written as `"*"` or as `{"AWS": "*"}`.
    if one_or_more(principal.get("AWS").unwrap_or(principal)) != ["*"] {
        return Err(unsupported("a principal other than `*`"));
    }
    Ok(())
}

/// Checks that a value is an object with no other fields than these.
fn check_object(value: &Value, fields: &[&str]) -> S3Result {
    if value
        .as_object()
        .is_some_and(|object| object.keys().all(|key| fields.contains(&key.as_str())))
    {
        Ok(())
    } else {
        Err(s3_error!(MalformedPolicy, "expected an object with only the fields {fields:?}"))
    }
}

/// Counts the fields in valid JSON, by counting the colons outside strings.
fn count_fields(json: &[u8]) -> usize {
    // Without the escaped backslashes and quotes, each remaining quote starts or ends a string.
    // Splitting at the quotes then yields text outside and inside of strings in turn.
    let unescaped = String::from_utf8_lossy(json).replace(r"\\", "").replace(r#"\""#, "");
    unescaped.split('"').step_by(2).map(|outside| outside.matches(':').count()).sum()
}

/// Treats a single value as a list of one, as policies do.
fn one_or_more(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns the strings of a field that is a string or a list of strings.
fn texts<'a>(object: &'a Value, field: &str) -> S3Result<Vec<&'a str>> {
    let texts: Option<_> = one_or_more(&object[field]).iter().map(Value::as_str).collect();
    texts.ok_or_else(|| {
        s3_error!(MalformedPolicy, "`{field}` must be a string or a list of strings")
    })
}

/// Returns the name and the value of a JSON object's field, if it has exactly one.
fn only_entry(object: &Value) -> Option<(&str, &Value)> {
    let (name, value) = object.as_object().filter(|it| it.len() == 1)?.iter().next()?;
    Some((name, value))
}

fn is_empty(condition: &Value) -> bool {
    condition.is_null() || condition.as_object().is_some_and(Map::is_empty)
}

fn unsupported(what: &str) -> S3Error {
    s3_error!(
        NotImplemented,
        "{what} is not supported: a policy can only allow `*` to `s3:GetObject` or `s3:ListBucket` \
         for patterns of the form PREFIX*"
    )
}
