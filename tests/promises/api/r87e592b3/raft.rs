//! `jangada_raft` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_raft: { ServerId, Term }
}

constants! {
    ServerId::MAX_NUMBER: u64;
}

functions! { ServerId:
    fn from_number(number: u64) -> Option<ServerId>;
}

functions! { Term:
    fn next(it: Term) -> Term;
}
