//! `jangada_log` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    log: { debug, error, info, target, target_of, trace, warn }
}

functions! {
    fn target_of(module: &str) -> String;
}
