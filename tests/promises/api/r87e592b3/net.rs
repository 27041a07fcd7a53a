//! `jangada_net` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_net = jangada_engine: { CallError, Consistency, Response }
}
