//! Tests listings with prefixes, delimiters and pages.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::testing::objects::typed;
use crate::testing::{Harness, cases};
use crate::{Answer, Attributes, FileName, MAX_HEADERS, Query};

fn browse(harness: &Harness, selection: &Selection) -> Listing {
    match harness.query(&Query::Browse(selection.clone())) {
        Ok(Answer::Listing(listing)) => listing,
        other => panic!("{other:?}"),
    }
}

/// Returns the names and the folders of a page, in order.
fn entries(listing: &Listing) -> Vec<String> {
    let names = listing.files.iter().map(|file| file.info.name.to_string());
    let mut all: Vec<_> = names.chain(listing.folders.iter().map(|it| it.prefix.clone())).collect();
    all.sort();
    all
}

#[test]
fn a_page_of_large_attributes_ends_early_and_an_empty_one_has_no_next() {
    let mut harness = Harness::with_attributes();
    for number in 0..600 {
        harness.put(&format!("{number:03}"), b"", typed(&"t".repeat(MAX_HEADERS))).unwrap();
    }
    let first = browse(&harness, &Selection::new(""));
    let second = browse(&harness, &Selection { after: first.next, ..Selection::new("") });
    assert!(!second.files.is_empty() && first.files.len() + second.files.len() == 600);
    assert_eq!(browse(&harness, &Selection { limit: 0, ..Selection::new("") }), Listing::default());
}

#[test]
fn a_folder_is_skipped_whatever_its_last_character() {
    assert_eq!(first_after_prefix("a/").unwrap(), "a0");
    assert_eq!(first_after_prefix("a\u{d7ff}").unwrap(), "a\u{e000}");
    assert_eq!(first_after_prefix("a\u{10ffff}").unwrap(), "b");
    assert_eq!(first_after_prefix("\u{10ffff}"), None);
}

proptest! {
    #![proptest_config(cases(256))]

    /// The pages of files and of uploads in parts have each name or its folder once, in order.
    #[test]
    fn pages_add_up_to_what_a_filter_of_all_names_gives(
        names in prop::collection::btree_set("[ab/é\u{10ffff}]{1,4}", 0..30),
        prefix in "[ab/]{0,1}",
        delimiter in prop::option::of("[a/\u{10ffff}]{0,2}"),
        after in prop::option::of("[ab/]{0,3}"),
        limit in 1..5_u64,
    ) {
        let mut harness = Harness::with_attributes();
        let mut expected = BTreeSet::new();
        for name in names.iter().filter(|name| FileName::extended(name).is_ok()) {
            harness.put(name, b"", Attributes::default()).unwrap();
            harness.begin(name);
            let Some(rest) = name.strip_prefix(&prefix) else { continue };
            let cut = delimiter.iter().filter(|it| !it.is_empty()).find_map(|delimiter| {
                Some(format!("{prefix}{}{delimiter}", rest.split_once(delimiter)?.0))
            });
            expected.extend(Some(cut.unwrap_or(name.clone())).filter(|it| Some(it) > after.as_ref()));
        }
        let mut selection = Selection { prefix, delimiter, after, limit };
        let mut found = Vec::new();
        loop {
            let page = browse(&harness, &selection);
            let query = Query::Multiparts { selection: selection.clone(), after_id: None };
            let Ok(Answer::Multiparts(open)) = harness.query(&query) else { panic!("refused") };
            let mut uploads = open.folders;
            uploads.extend(open.uploads.into_iter().map(|it| it.upload.name));
            uploads.sort();
            prop_assert_eq!((uploads, open.more), (entries(&page), page.next.is_some()));
            found.extend(entries(&page));
            if page.next.is_none() {
                break;
            }
            prop_assert_eq!(entries(&page).len() as u64, limit);
            prop_assert!(found.len() < expected.len());
            selection.after = page.next;
        }
        prop_assert_eq!(found, Vec::from_iter(expected));
    }
}
