//! Shorthands with which the tests build their signed requests.

use super::{ADMIN, now, root_key};
use crate::fuzzing::Pieces;
use crate::host::RequestBody;
pub(super) use crate::signer::{Request, encode, sha256};

impl From<&str> for Request {
    fn from(line: &str) -> Self {
        Self::new(line)
    }
}

impl From<String> for Request {
    fn from(line: String) -> Self {
        Self::new(&line)
    }
}

impl Request {
    /// From a line such as `GET /box/key?partNumber=1`.
    pub(super) fn new(line: &str) -> Self {
        let (method, target) = line.split_once(' ').unwrap();
        let request = Self::with_key(method, target, (ADMIN, &root_key().secret(ADMIN)), now());
        request.header("host", "127.0.0.1:3501").body("")
    }

    pub(super) fn by(self, id: &str) -> Self {
        Self { key: (id.to_owned(), root_key().secret(id)), ..self }
    }

    pub(super) fn secret(self, secret: &str) -> Self {
        Self { key: (self.key.0.clone(), secret.to_owned()), ..self }
    }

    /// Signs as if it were so many seconds ago.
    pub(super) fn ago(self, seconds: u64) -> Self {
        Self { time: self.time - seconds, ..self }
    }

    /// Signs as if its clock were so many seconds ahead.
    pub(super) fn ahead(self, seconds: u64) -> Self {
        Self { time: self.time + seconds, ..self }
    }

    pub(super) fn region(self, region: &'static str) -> Self {
        Self { region, ..self }
    }

    pub(super) fn build(self) -> http02::Request<RequestBody> {
        let mut body = Pieces::of(&self.body, self.piece);
        body.0.extend(self.failure.map(|kind| Err(kind.into())));
        self.finish().unwrap().map(|_| Box::pin(body) as RequestBody)
    }
}
