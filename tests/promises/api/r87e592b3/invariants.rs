//! `jangada_invariants` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_invariants: { Property }
}

variants! {
    Property { Figure2 }
}
