//! The header `If-Lock` fences a request: the store carries it out only while that lock is held.
//!
//! A server that predates locks ignores the unknown header, and would make the change no matter who
//! holds the lock. But it does refuse unknown query parameters. A fenced change of a file must
//! therefore have both the header and `fenced=true`, and this server refuses either one without the
//! other. So any client that works with this server is also safe with older servers.

use actix_web::HttpRequest;
use jangada_client::internal::api::IF_LOCK;
use jangada_files::LockToken;
use jangada_host::internal::{Code, Problem};

/// Returns the fencing token in `If-Lock`, if the request has that header.
///
/// # Errors
/// Fails if the token is malformed, or if the header is repeated.
pub(crate) fn token(request: &HttpRequest) -> Result<Option<LockToken>, Problem> {
    let mut values = request.headers().get_all(IF_LOCK);
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(bad("`If-Lock` is given more than once, but a request can have only one lock"));
    }
    let token = String::from_utf8_lossy(value.as_bytes()).trim().parse::<LockToken>();
    token.map(Some).map_err(|error| bad(format!("`If-Lock`: {error}")))
}

/// Returns the fencing token in `If-Lock`, and fails if the header is missing.
pub(crate) fn required(request: &HttpRequest) -> Result<LockToken, Problem> {
    token(request)?
        .ok_or_else(|| bad("this request needs the header `If-Lock` with the token of a lock"))
}

/// Returns the fencing token of a change to a file. `fenced` is the value of the query parameter,
/// which must be true exactly if the request has `If-Lock`.
pub(crate) fn of_change(request: &HttpRequest, fenced: bool) -> Result<Option<LockToken>, Problem> {
    if fenced {
        return required(request).map(Some);
    }
    let detail = "`If-Lock` needs `?fenced=true`: an older server would ignore the header, but \
                  refuses the parameter";
    match token(request)? {
        Some(_) => Err(Problem::new(Code::BadParameter, detail)),
        None => Ok(None),
    }
}

fn bad(detail: impl Into<String>) -> Problem {
    Problem::new(Code::BadHeader, detail)
}
