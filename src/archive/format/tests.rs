use futures_util::FutureExt;

use super::catalogue::Lifetime;
use super::pack_id::PackId;
use super::*;
use crate::store::MemoryBucket;

fn archive() -> (Archive, Arc<MemoryBucket>) {
    let bucket = Arc::new(MemoryBucket::default());
    (Archive::new(bucket.clone(), "k".repeat(32).parse().unwrap()), bucket)
}

fn now<T>(work: impl Future<Output = T>) -> T {
    work.now_or_never().unwrap()
}

#[test]
fn the_latest_catalogue_is_found_without_a_listing_among_few_that_are_kept() {
    let (archive, bucket) = archive();
    let mut kept = Vec::new();
    for sequence in 1..600 {
        kept.push(Version { term: 3, sequence });
        kept.retain(|it| it.leads_to(sequence));
        assert!(kept.len() <= 17);
        *bucket.objects() = kept.iter().map(|it| (it.name_in("s"), "x".into())).collect();
        let stale = Version { term: 2, sequence: 9 };
        assert_eq!(now(archive.latest("s", 7, stale)).unwrap(), kept[kept.len() - 1]);
    }
}

/// A leader that took the series for empty would delete all of its packs.
#[test]
fn a_series_that_is_listed_but_not_found_is_not_empty() {
    let listed = [Version { term: 3, sequence: 2 }].into();
    let found = now(archive().0.listed_catalogue("s", &listed));
    assert!(matches!(found, Err(Error::Unavailable(_))), "{found:?}");
}

#[test]
fn a_catalogue_is_small_and_opens_only_as_it_was_written() {
    let (archive, bucket) = archive();
    let mut catalogue = Catalogue::default();
    for number in (0..10_000).filter(|it| *it != 77) {
        let life = Lifetime { first: 1, end: (number == 5).then_some(2), unneeded_since: None };
        catalogue.packs.insert(PackId { term: 1, writer: 9, number }, life);
    }
    let sealed = archive.seal_catalogue("a", Uuid::max(), &catalogue);
    assert!(sealed.len() < 100);
    let read_as = |name: &str, bytes: Bytes| {
        bucket.objects().insert(name.to_owned(), bytes);
        now(archive.catalogue(name))
    };
    assert_eq!(read_as("a", sealed.clone()).unwrap(), Some(catalogue));
    assert!(read_as("b", sealed.clone()).is_err());
    for place in 0..sealed.len() {
        let mut flipped = sealed.to_vec();
        flipped[place] ^= 1;
        assert!(
            read_as("a", flipped.into()).is_err() && read_as("a", sealed.slice(..place)).is_err()
        );
    }
}

#[test]
fn a_catalogue_that_lists_too_many_packs_is_refused() {
    let (archive, bucket) = archive();
    let half = (PackId::default(), catalogue::MAX_PACKS as u32 / 2 + 1, Lifetime::OVER);
    // The four zeros are the empty fields before the runs.
    let plain = postcard::to_stdvec(&([0_u8; 4], vec![half, half])).unwrap();
    bucket.objects().insert("a".to_owned(), archive.seal("a", &[0; SALT_BYTES], &plain));
    assert!(matches!(now(archive.catalogue("a")), Err(Error::Damaged(_))));
}

#[test]
fn an_index_whose_chunks_end_beyond_4_gib_is_refused() {
    let (archive, _) = archive();
    let open_index_with = |length: u32| {
        let salt = [0; SALT_BYTES];
        let entry = [&[1; 32][..], &length.to_le_bytes()].concat();
        let mut front = [&salt[..], &1_u32.to_le_bytes()].concat();
        archive.key.cipher(&salt, "a").seal(0, &entry, &mut front);
        archive.open_index("a", &front)
    };
    let overhead = open_index_with(0).unwrap().object_size() as u32;
    assert!(open_index_with(u32::MAX - overhead).is_ok());
    assert!(matches!(open_index_with(u32::MAX - overhead + 1), Err(Error::Damaged(_))));
}

#[test]
fn a_key_is_read_as_people_save_it() {
    let hex = "0f".repeat(16);
    let mark = |text: &str| text.parse::<Key>().unwrap().mark("");
    for text in [format!("# offsite\r\n\"{hex}\"\r\n"), hex.to_uppercase()] {
        assert_eq!(mark(&text), mark(&hex));
    }
    assert_ne!(mark(&format!("{hex}x")), mark(&format!("{hex}X")));
}

#[test]
fn another_key_and_a_later_format_are_refused() {
    let (archive, bucket) = archive();
    bucket
        .objects()
        .insert(format!("catalogues/{}/1-1", archive.series_name("01234567", "ours")), "x".into());
    let check = |key: &str| {
        now(Archive::new(bucket.clone(), key.repeat(32).parse().unwrap()).check(Uuid::max()))
    };
    check("k\r\n").unwrap();
    assert!(check("q").unwrap_err().to_string().contains("another key"));
    for corrupted in ["jangada-arch", "jangada-archive-3\n"] {
        bucket.objects().insert("format".into(), corrupted.into());
        check("k").unwrap();
    }
    bucket.objects().insert("format-3".into(), "\n".into());
    assert!(check("k").unwrap_err().to_string().ends_with("upgrade jangada"));
}
