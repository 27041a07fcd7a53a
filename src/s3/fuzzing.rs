//! The entry points for the targets `s3_gate` and `s3_form` in `tests/fuzz/`, which the crate's
//! tests also call.

use std::collections::VecDeque;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures_core::Stream;
use http02::request::Parts;

use crate::documents;
use crate::form::Policy;
use crate::gate::{Claim, Domains, Head, Operation, signature};
use crate::operations::parse_documents;
use crate::payload::form_body::FormBody;
use crate::payload::{Payload, Wire};

/// A request body for tests, as a stream that yields these pieces without ever waiting.
pub(crate) struct Pieces(pub(crate) VecDeque<io::Result<Bytes>>);

impl Pieces {
    /// Splits `body` into pieces of at most `size` bytes.
    pub(crate) fn of(body: &[u8], size: usize) -> Self {
        Self(body.chunks(size).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect())
    }
}

impl Stream for Pieces {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(self.0.pop_front())
    }
}

/// Parses `data` as a request: `METHOD TARGET`, a line for each header, an empty line, the body.
///
/// # Panics
/// If the input reveals one of these bugs:
///
/// - A signature is accepted, although the fuzzer does not know the secret.
/// - A request for another operation, such as a copy, is accepted as a plain `PutObject`.
/// - The decoded content depends on how the body is split into pieces.
pub fn gate(data: &[u8]) {
    let head_end = data.windows(2).position(|pair| pair == b"\n\n").unwrap_or(data.len());
    let raw_head = &data[..head_end];
    let body = data.get(head_end + 2..).unwrap_or_default();

    // Run the parsers. They may return errors, but must not panic.
    parse_documents(body);
    let domains = Domains(vec!["s3.test".to_owned()]);
    let Some(Ok(head)) = parts_of(raw_head).map(|parts| Head::parse(parts, &domains)) else {
        return;
    };
    let operation = Operation::of(&head);
    for subresource in head.query.keys() {
        drop(documents::parse(subresource, &head, body));
    }

    // A request that is admitted as a plain write must not ask for anything else.
    if operation == Operation::PutObject && operation.admit(&head).is_ok() {
        for name in ["uploadId", "partNumber", "renameObject", "acl", "tagging", "append"] {
            assert_eq!(head.parameter(name), None);
        }
        for name in ["x-amz-copy-source", "x-amz-rename-source", "content-range"] {
            assert_eq!(head.header(name), None);
        }
    }

    // No input knows the secret, so no signature may be valid.
    if let Ok(claim) = Claim::of(&head, 1_800_000_000) {
        let secret = || "known to no input".to_owned();
        assert!(signature::Verifier::default().verify(&head, &claim, secret).is_err());
    }

    // Decode the body as if the signature were valid, once as a whole and once byte by byte. Both
    // must give the same content.
    let [whole, bytewise] = [usize::MAX, 1].map(|size| {
        let wire = Wire::new(&head, None, Box::pin(Pieces::of(body, size))).ok()?;
        let mut payload = Payload::new(&head, operation, wire, None).ok()?;
        let content = at_once(payload.collect(body.len())).ok()?;
        assert!(payload.length().is_none_or(|length| length == content.len() as u64));
        Some(content)
    });
    assert_eq!(whole, bytewise);
}

/// Uses `data` in three ways: as a form's policy, as the body of a form with the boundary `B`, and
/// as the file inside a valid form.
///
/// # Panics
/// If the result depends on how the body is split into pieces, or the file is not read back intact.
pub fn form(data: &[u8]) {
    drop(Policy::parse(data));
    let read = |body: &[u8], size| {
        at_once(async {
            let mut form =
                FormBody::new("multipart/form-data; boundary=B", Box::pin(Pieces::of(body, size)))
                    .ok()?;
            let fields = form.fields().await.ok()?;
            let mut file = Vec::new();
            while let Some(piece) = form.next().await.ok()? {
                file.extend(piece);
            }
            Some((fields, file))
        })
    };

    // Wrap `data` as the file of a valid form. It must be read back intact, unless it contains the
    // boundary.
    let wrapped =
        [b"--B\r\nContent-Disposition: form-data; name=file\r\n\r\n", data, b"\r\n--B--"].concat();
    let has_boundary = data.windows(5).any(|it| it == b"\r\n--B");
    for size in [1, 7] {
        assert_eq!(read(data, size), read(data, usize::MAX));
        assert!(has_boundary || read(&wrapped, size).is_some_and(|(_, file)| file == data));
    }
}

/// Parses the request line and the header lines.
fn parts_of(head: &[u8]) -> Option<Parts> {
    let mut lines = head.split(|&byte| byte == b'\n');
    let (method, target) = str::from_utf8(lines.next()?).ok()?.split_once(' ')?;
    let mut request = http02::Request::builder().method(method).uri(target);
    for line in lines {
        let (name, value) = line.split_at(line.iter().position(|&byte| byte == b':')?);
        request = request.header(name, value[1..].trim_ascii());
    }
    Some(request.body(()).ok()?.into_parts().0)
}

/// Returns the output of a future that never has to wait.
fn at_once<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("all of the body is there"),
    }
}
