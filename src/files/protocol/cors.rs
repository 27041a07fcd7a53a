//! The rules by which a bucket lets web pages of other origins use it from a browser (CORS). The
//! store only keeps them; the S3 port enforces them.

use serde::{Deserialize, Serialize};

use super::name::printable;

/// The HTTP methods that a rule can allow.
const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];

/// Lets pages of some origins send requests to a bucket, and read the responses. It grants no
/// right: such a request still needs a signature, unless it reads what is public.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct CorsRule {
    /// A name for people, which may be empty.
    pub id: String,
    /// Origins such as `https://app.example.org`. One `*` in each stands for any text.
    pub origins: Vec<String>,
    /// Some of `GET`, `HEAD`, `PUT`, `POST` and `DELETE`.
    pub methods: Vec<String>,
    /// The headers that a page may send. One `*` in each stands for any text.
    pub headers: Vec<String>,
    /// The headers of responses that a page may read, besides those that browsers always show.
    pub expose_headers: Vec<String>,
    /// For how many seconds a browser may remember the answer to its preflight request.
    pub max_age: Option<u32>,
}

impl CorsRule {
    /// Returns a rule that lets pages of these origins use every method and header. It also lets
    /// them read the `ETag` header, which a page needs to complete a multipart upload.
    pub fn for_origins(origins: Vec<String>) -> Self {
        Self {
            id: String::new(),
            origins,
            methods: METHODS.map(String::from).into(),
            headers: vec!["*".to_owned()],
            expose_headers: vec!["ETag".to_owned()],
            max_age: Some(3600),
        }
    }

    /// Returns whether a page of this origin may send a request with this method and these headers.
    pub fn allows(&self, origin: &str, method: &str, headers: &[&str]) -> bool {
        let is_among =
            |patterns: &[String], text: &str| patterns.iter().any(|it| matches(it, text));
        self.methods.iter().any(|allowed| allowed == method)
            && is_among(&self.origins, origin)
            && headers.iter().all(|header| is_among(&self.headers, header))
    }

    /// Validates the rule. The error describes the first problem.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.origins.is_empty() || self.methods.is_empty() {
            return Err("it needs an origin and a method".to_owned());
        }
        if let Some(method) = self.methods.iter().find(|it| !METHODS.contains(&it.as_str())) {
            return Err(format!("`{}` is none of {}", printable(method), METHODS.join(", ")));
        }

        // Each origin and each header must be a single word, and not a comma-separated list.
        let is_word = |text: &str| {
            !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
        };
        let mut words = self.origins.iter().chain(&self.headers).chain(&self.expose_headers);
        match words.find(|word| !is_word(word) || word.matches('*').count() > 1) {
            Some(word) => Err(format!(
                "`{}` must be one origin or header in ASCII, with at most one `*`",
                printable(word)
            )),
            None => Ok(()),
        }
    }
}

/// Compares a text with a pattern that may have one `*`, ignoring case.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, end)) = pattern.split_once('*') else {
        return pattern.eq_ignore_ascii_case(text);
    };
    let text = text.as_bytes();
    text.len() >= start.len() + end.len()
        && text[..start.len()].eq_ignore_ascii_case(start.as_bytes())
        && text[text.len() - end.len()..].eq_ignore_ascii_case(end.as_bytes())
}
