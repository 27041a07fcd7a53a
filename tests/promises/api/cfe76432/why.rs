//! `jangada_why` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_why = jangada::why: { Answer, Cause, ChainLink, Verdict }
}
