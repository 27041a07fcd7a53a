//! `jangada_node::sqlite` of commit 52a9c40a. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_node::sqlite: {
        Database, Error, Rows, Schema, SqlError, Sqlite, SqliteMachine, Statement, Value, sql,
    }
}

/// A schema needs only these two constants, and no other trait.
struct Notes(Rc<()>);

impl Schema for Notes {
    const NAME: &str = "notes";
    const MIGRATIONS: &[&str] = &[];
}

aliases! {
    Sqlite<Notes> = machine::OnDisk<SqliteMachine<Notes>>;
}

fields! {
    Rows { columns: Vec<String>, rows: Vec<Vec<Value>>, changes: u64, last_insert_rowid: i64 };
    SqlError { code: i32, message: String };
}

variants! {
    Error { Sql(SqlError), Cluster(machine::Error), Decode(String) }
    Value { Null, Integer(i64), Real(f64), Text(String), Blob(Bytes) }
}

implements! {
    impl[S: Schema] for Database<S> { Send + Sync + Unpin + Clone + Debug }
    for Database<Notes> { Auto }
    for Error { crate::api::Value + StdError + From<SqlError> + From<machine::Error> }
    for Rows { Auto + Clone + PartialEq + Debug + Default + Serde }
    for SqlError { crate::api::Value + StdError + Serde }
    impl[S: Schema] for SqliteMachine<S> { Send + Unpin + Debug + machine::DiskMachine }
    impl[S: Schema] for Sqlite<S> {
        machine::AnyMachine<
            Command = Vec<Statement>, Reply = Result<Vec<Rows>, SqlError>,
            Query = Statement, Answer = Result<Rows, SqlError>,
        >
    }
    for Statement { Auto + Clone + PartialEq + Debug + Serde }
    for Value {
        Auto + Clone + PartialEq + Debug + Serde + From<bool> + From<i8> + From<i16> + From<i32>
            + From<i64> + From<u8> + From<u16> + From<u32> + From<f32> + From<f64> + From<String>
            + for<'a> From<&'a String> + for<'a> From<&'a str> + From<Bytes> + From<Vec<u8>>
            + for<'a> From<&'a [u8]>
    }
}

fn from_option<T: Into<Value>>(value: Option<T>) -> Value {
    Value::from(value)
}

functions! { Database:
    fn new[S: Schema](client: machine::Client<Sqlite<S>>) -> Database<S>;
    fn with_timeout[S: Schema](it: &Database<S>, timeout: Duration) -> Database<S>;
    send async fn execute[S: Schema](it: &Database<S>, statement: Statement) -> Result<Rows, Error>;
    send async fn transaction[S: Schema, I: IntoIterator<Item = Statement>](it: &Database<S>,
        statements: I) -> Result<Vec<Rows>, Error>;
    send async fn query[S: Schema](it: &Database<S>, statement: Statement) -> Result<Rows, Error>;
}

functions! { Rows:
    fn decode[T: DeserializeOwned](it: &Rows) -> Result<Vec<T>, Error>;
}

functions! { SqlError:
    fn is_constraint(it: &SqlError) -> bool;
}

functions! { Statement:
    fn bind(it: Statement, value: impl Into<Value>) -> Statement;
    fn must_change(it: Statement, rows: u64) -> Statement;
}

functions! {
    fn sql(text: impl Into<String>) -> Statement;
}
