//! Keeps an S3 client from timing out while a copy or a `CompleteMultipartUpload` verifies many
//! stored bytes.
//!
//! If such an operation takes long, the server does what Amazon S3 does. It sends the status 200
//! before it knows the result, and then a space from time to time. The XML document with the result
//! follows when the operation ends. That document may describe an error despite the status 200,
//! which the SDKs expect for these operations.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use http02::header::CONTENT_TYPE;
use tokio::time::{Instant, Sleep, sleep, timeout};

use crate::codes::S3Result;
use crate::host::Body;
use crate::response::{Response, WithHeader, of_error};
use crate::xml::DECLARATION;

/// The longest time without sending anything. The shortest read timeout among the SDKs is 30
/// seconds.
const MAX_SILENCE: Duration = Duration::from_secs(20);

type RunningOperation = Pin<Box<dyn Future<Output = S3Result<Response>>>>;

/// The body of a response whose status was sent early. It yields the XML declaration, then spaces
/// while the operation runs, and finally the result.
struct DelayedDocument {
    /// `None` once the document was sent.
    operation: Option<RunningOperation>,
    /// Fires when the next space is due.
    keep_alive_timer: Pin<Box<Sleep>>,
    has_sent_declaration: bool,
}

/// Runs an operation and returns its response. If it takes longer than `MAX_SILENCE`, returns a
/// response with the status 200 instead, whose body keeps running the operation.
pub(crate) async fn respond_in_time(mut operation: RunningOperation) -> S3Result<Response> {
    if let Ok(result) = timeout(MAX_SILENCE, &mut operation).await {
        return result;
    }

    let document = DelayedDocument {
        operation: Some(operation),
        keep_alive_timer: Box::pin(sleep(MAX_SILENCE)),
        has_sent_declaration: false,
    };
    let response = Response::new(Body::Chunked(Box::pin(document)));
    Ok(response.with(CONTENT_TYPE.as_str(), "application/xml"))
}

impl Stream for DelayedDocument {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Send the XML declaration first, because no white space may precede it.
        if !self.has_sent_declaration {
            self.has_sent_declaration = true;
            return Poll::Ready(Some(Ok(DECLARATION.into())));
        }

        let Some(operation) = &mut self.operation else { return Poll::Ready(None) };
        if let Poll::Ready(result) = operation.as_mut().poll(context) {
            self.operation = None;
            return Poll::Ready(Some(root_element(result)));
        }

        ready!(self.keep_alive_timer.as_mut().poll(context));
        self.keep_alive_timer.as_mut().reset(Instant::now() + MAX_SILENCE);
        Poll::Ready(Some(Ok(" ".into())))
    }
}

/// Returns the document that describes a result, without its declaration.
fn root_element(result: S3Result<Response>) -> io::Result<Bytes> {
    let response = result.unwrap_or_else(|error| of_error(&error, None, None));
    match response.into_body() {
        Body::Full(document) if document.starts_with(DECLARATION.as_bytes()) => {
            Ok(document.slice(DECLARATION.len()..))
        }
        _ => Err(io::Error::other("the operation has not returned a small XML document")),
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use jangada_engine::{ClockKind, run};

    use super::*;
    use crate::codes::s3_error;
    use crate::response::document;

    /// Returns the pieces of the response to an operation that ends after 65 seconds.
    fn pieces_of(result: S3Result<Response>) -> Vec<Bytes> {
        let operation = async {
            sleep(Duration::from_secs(65)).await;
            result
        };
        let main = async {
            let response = respond_in_time(Box::pin(operation)).await.unwrap();
            assert_eq!(response.status(), 200);
            let Body::Chunked(mut body) = response.into_body() else { panic!("it is not early") };
            let mut pieces = Vec::new();
            while let Some(piece) = poll_fn(|context| body.as_mut().poll_next(context)).await {
                pieces.push(piece.unwrap());
            }
            pieces
        };
        run(ClockKind::Virtual, main).unwrap()
    }

    #[test]
    fn white_space_precedes_a_late_result_or_error() {
        let result = pieces_of(Ok(document("Done", |_| {})));
        assert_eq!(result[..3], [DECLARATION, " ", " "]);
        assert!(result[3].starts_with(b"<Done ") && result.len() == 4, "{result:?}");

        let error = pieces_of(Err(s3_error!(InternalError, "corrupted")));
        assert!(error[3].starts_with(b"<Error><Code>InternalError</Code>"), "{error:?}");
    }
}
