//! After it has executed a statement, the runner returns a `Flow`. The prompt or the scenario uses
//! it to decide whether to continue.

/// Whether execution goes on after a statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flow {
    /// Continue with the next statement.
    Next,
    /// Stop, because the statement was `quit`.
    Quit,
}
