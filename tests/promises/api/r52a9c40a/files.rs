//! `jangada_files` of commit 52a9c40a. Never edit this file to make it compile.

use super::prelude::*;

constants! {
    files::FeatureLevel::SCOPES: files::FeatureLevel;
}
