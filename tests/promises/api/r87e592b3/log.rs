//! `jangada_log` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    log: { PairsInText, leave_pairs_to_the_logger, pairs_as_text }
}

structs! {
    PairsInText;
}

implements! {
    for PairsInText { Auto + log::Log }
}

functions! {
    fn leave_pairs_to_the_logger();
    fn pairs_as_text(record: &log::Record<'_>) -> String;
}
