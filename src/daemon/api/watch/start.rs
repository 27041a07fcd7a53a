//! Finds the log index after which a watch begins. An index is meaningless once the cluster has
//! been bootstrapped again, so an index with a different bootstrap ID is refused.

use actix_web::HttpRequest;
use jangada_host::internal::{Code, Problem};
use uuid::Uuid;

/// The start position that a request names. Both parts are optional.
pub(super) struct Start {
    index: Option<u64>,
    /// The bootstrap ID of the cluster whose log `index` refers to.
    founding: Option<Uuid>,
}

impl Start {
    /// Returns the start from the header `Last-Event-ID`, which is `INDEX` or `INDEX@FOUNDING`,
    /// where `FOUNDING` is a bootstrap ID. The query parameters `from` and `founding` supply
    /// whatever the header does not.
    pub(super) fn of(
        request: &HttpRequest,
        from: Option<u64>,
        founding: Option<Uuid>,
    ) -> Result<Self, Problem> {
        let Some(id) = request.headers().get("last-event-id") else {
            return Ok(Self { index: from, founding });
        };
        let parse = |id: &str| {
            let (index, founding) = match id.split_once('@') {
                Some((index, founding)) => (index, Some(founding.parse().ok()?)),
                None => (id, founding),
            };
            Some(Self { index: Some(index.parse().ok()?), founding })
        };
        id.to_str().ok().map(str::trim).and_then(parse).ok_or_else(|| {
            let detail = "`Last-Event-ID` must be the ID of an event: a log index, optionally \
                          followed by `@` and the bootstrap ID";
            Problem::new(Code::BadHeader, detail)
        })
    }

    /// Returns the index, or `None` if the request names no index. Fails if the request names a
    /// bootstrap ID other than `own`, which is the bootstrap ID of this cluster.
    pub(super) fn index_in(self, own: Option<Uuid>) -> Result<Option<u64>, Problem> {
        let other = match self.founding {
            Some(named) if Some(named) != own => named,
            _ => return Ok(self.index),
        };
        let detail = format!(
            "the bootstrap ID {other} is not that of this cluster: the cluster has been \
             bootstrapped again, and does not have the earlier changes. List the files, and watch \
             from the index of that listing"
        );
        Err(Problem::new(Code::HistoryGone, detail))
    }
}
