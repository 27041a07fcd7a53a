//! What programs, scripts and dashboards that were written against a release rely on. A later
//! release may add to it, but neither removes nor changes anything.

mod api;
