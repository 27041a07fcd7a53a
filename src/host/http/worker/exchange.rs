//! Every request, to the API or to the S3 port, counts as in flight while it is handled.
//! An `Exchange` is the guard that counts it. Once there is a response, `close_if_needed` decides
//! whether the connection can carry another request.

use std::rc::Rc;

use actix_web::http::ConnectionType;
use actix_web::http::header::TRANSFER_ENCODING;
use actix_web::{HttpRequest, HttpResponse};

use super::shared::Shared;
use crate::http::connection::{InFlight, RequestTracker};
use crate::http::message::body;

/// A guard that counts a request as in flight, both in the server's metrics and on its connection.
pub struct Exchange<'a> {
    shared: &'a Shared,
    _connection: Option<InFlight>,
}

impl Shared {
    /// Counts a request as in flight until the returned guard is dropped.
    pub fn begin(&self, request: &HttpRequest) -> Exchange<'_> {
        self.metrics.in_flight.inc();
        let requests = request.conn_data::<Rc<RequestTracker>>().cloned();
        Exchange { shared: self, _connection: requests.map(RequestTracker::begin) }
    }

    /// Marks the response as the last one of its connection, if the connection should not be
    /// reused.
    pub fn close_if_needed(&self, request: &HttpRequest, response: &mut HttpResponse) {
        // Send `Connection: close` in two cases:
        //
        // - The request has the header `Upgrade`. actix-web closes the connection after the
        //   response anyway, and the client must know not to reuse it.
        // - The server is running out of connections (`is_crowded`), and so keeps none alive.
        if request.head().upgrade() || self.is_crowded() {
            response.head_mut().set_connection_type(ConnectionType::Close);
        }

        // The client of a refused request may still be sending its body. The connection would take
        // that input for the headers of the next request, and refuse them if they seem too large.
        // `refuse` tells it that the input is a body, to which the limit on headers does not apply.
        if !response.status().is_success()
            && body::is_large(request)
            && let Some(requests) = request.conn_data::<Rc<RequestTracker>>()
        {
            requests.refuse();
            if request.headers().contains_key(TRANSFER_ENCODING) {
                // The connection cannot tell where a chunked body ends. actix-web would go on to
                // parse the next request, and no limit would apply to the headers of that request.
                // So allow no further request.
                response.head_mut().set_connection_type(ConnectionType::Close);
            }
        }
    }
}

impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        self.shared.metrics.in_flight.dec();
    }
}
