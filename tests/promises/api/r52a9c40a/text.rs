//! `jangada_text` of commit 52a9c40a. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_text: { months_or_minutes }
}

functions! {
    fn months_or_minutes(text: &str) -> Option<&str>;
}
