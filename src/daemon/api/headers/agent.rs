//! Recognizes the clients of earlier releases by their `User-Agent`.

use actix_web::HttpRequest;
use actix_web::http::header::USER_AGENT;

const UP_TO_0_1_2: [&str; 3] = ["jangada/0.1.0", "jangada/0.1.1", "jangada/0.1.2"];

/// Returns whether a request comes from jangada's own client, in release 0.1.2 or an earlier one.
pub(crate) fn is_up_to_0_1_2(request: &HttpRequest) -> bool {
    let agent = request.headers().get(USER_AGENT);
    agent.is_some_and(|agent| UP_TO_0_1_2.iter().any(|it| agent == it))
}
