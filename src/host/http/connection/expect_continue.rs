//! With `Expect: 100-continue`, a client asks for permission before it sends a large body. This
//! module lets the handler decide, so that a refused body is never sent.
//!
//! The request is handled like any other, and `100 Continue` is sent when the handler begins to
//! read the body. If it responds earlier, for example with an error, that response is sent instead.
//!
//! actix-http handles such a request in two calls, and sends `100 Continue` between them unless the
//! first call fails. The first call goes to `start`, which runs the handler until it reads the
//! body. The second call goes to `resume`, which continues the same handler.
//!
//! A request without a body always gets `100 Continue`, for the sake of boto3, the AWS SDK for
//! Python. If boto3 gets a final response instead, it keeps that status, and wrongly applies it to
//! the next response, too.

use std::cell::Cell;
use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use actix_http::{ConnectionType, HttpMessage, Payload, Request};
use actix_service::Service;
use actix_web::Error;
use actix_web::dev::ServiceResponse;
use actix_web::error::{InternalError, PayloadError};
use bytes::Bytes;
use futures_core::Stream;

pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Result<ServiceResponse, Error>>>>;

/// A body that the client sends only after `100 Continue`.
struct LazyPayload {
    payload: Payload,
    demand: Rc<Demand>,
}

/// Tells the connection's task when the handler first reads the body.
#[derive(Default)]
struct Demand {
    /// Whether the handler has begun to read the body.
    is_wanted: Cell<bool>,
    /// Wakes the connection's task, which waits for `is_wanted`. The handler may read the body in
    /// another task.
    connection: Cell<Option<Waker>>,
}

/// Begins to handle a request that has the header `Expect`.
///
/// When the handler first reads the body, the future resolves to a placeholder request, from which
/// [`resume`] continues the handler. If the handler responds before that, the future resolves to an
/// error that wraps the response, which actix-http then sends instead of `100 Continue`.
pub(crate) fn start<S>(
    mut request: Request,
    app: &S,
) -> Pin<Box<dyn Future<Output = Result<Request, Error>>>>
where
    S: Service<Request, Future = ResponseFuture>,
{
    let payload = request.take_payload();
    if matches!(payload, Payload::None) {
        // There is no body. Let actix-http send `100 Continue`, and `resume` start the handler.
        return Box::pin(ready(Ok(request)));
    }

    // Start the handler with a body that records when it is first read.
    let demand = Rc::<Demand>::default();
    let lazy = LazyPayload { payload, demand: Rc::clone(&demand) };
    *request.payload() = Payload::Stream { payload: Box::pin(lazy) };
    let mut response = app.call(request);

    Box::pin(async move {
        // Run the handler until it responds or asks for the body.
        let early_response = poll_fn(|context| match response.as_mut().poll(context) {
            Poll::Ready(answer) => Poll::Ready(Some(answer)),
            Poll::Pending if demand.is_wanted.get() => Poll::Ready(None),
            Poll::Pending => {
                demand.connection.set(Some(context.waker().clone()));
                Poll::Pending
            }
        })
        .await;

        match early_response {
            Some(Ok(mut answer)) => {
                if !demand.is_wanted.get() {
                    // The client need not send the body any more, but actix-http would mistake the
                    // next request for that body. So close the connection after this response.
                    answer.response_mut().head_mut().set_connection_type(ConnectionType::Close);
                }
                Err(Error::from(InternalError::from_response("", answer.into())))
            }
            Some(Err(error)) => Err(error),
            None => {
                // actix-http now sends `100 Continue`. This placeholder carries the running handler
                // to `resume`.
                let request = Request::new();
                request.extensions_mut().insert(response);
                Ok(request)
            }
        }
    })
}

/// Handles a request, or continues with a response that [`start`] has begun.
pub(crate) fn resume<S>(request: Request, app: &S) -> ResponseFuture
where
    S: Service<Request, Future = ResponseFuture>,
{
    let begun = request.extensions_mut().remove::<ResponseFuture>();
    begun.unwrap_or_else(|| app.call(request))
}

impl Stream for LazyPayload {
    type Item = Result<Bytes, PayloadError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        this.demand.is_wanted.set(true);
        if let Some(connection) = this.demand.connection.take() {
            connection.wake();
        }
        Pin::new(&mut this.payload).poll_next(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use actix_service::fn_service;
    use tokio::time::{Instant, pause, timeout};

    use super::*;

    #[actix_rt::test]
    async fn a_body_is_asked_for_at_once_when_another_task_reads_it() {
        pause();
        let app = fn_service(|mut request: Request| -> ResponseFuture {
            let mut payload = request.take_payload();
            actix_rt::spawn(poll_fn(move |context| Pin::new(&mut payload).poll_next(context)));
            Box::pin(pending())
        });
        let request = Request::with_payload(Bytes::from("body").into());
        let began = Instant::now();
        assert!(timeout(Duration::from_secs(5), start(request, &app)).await.unwrap().is_ok());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
