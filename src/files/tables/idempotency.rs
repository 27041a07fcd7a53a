//! The table of idempotency keys remembers the responses to requests that carry a key. An HTTP
//! client has no session, and may retry at another server; by its key, it still gets the first
//! response, and the command is executed only once.
//!
//! A key consists of the client's ID, the *serial number* that the client gave the request, and a
//! *fingerprint*, which is a hash of the request.
//!
//! There are two *kinds* of clients: ordinary clients, and one-shot clients, which make a single
//! request and whose IDs start at `IdempotencyKey::ONE_SHOT`. The limits apply to each kind
//! separately, so that one kind cannot evict the other.

use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use smallvec::SmallVec;

use crate::content::checksum;
use crate::protocol::command::IdempotencyKey;
use crate::protocol::limits::{KEY_WINDOW, Limits};
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{EncodedReply, encode_inline, memory_cost};

/// The latest requests of a client.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyedClient {
    /// The log index of the last request that named the client.
    pub(crate) last_used: u64,
    /// All serial numbers below this one are forgotten.
    pub(crate) first: u64,
    /// The answers to the requests from `first` on, by serial number, at most [`KEY_WINDOW`]. Most
    /// clients make only one request.
    pub(crate) replies: SmallVec<[KeyedReply; 1]>,
}

/// The stored answer to one request, with the serial number and the fingerprint of that request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KeyedReply {
    pub(crate) serial: u64,
    pub(crate) fingerprint: u64,
    pub(crate) reply: EncodedReply,
}

/// All clients that use keys. The table depends on the log alone, so it is the same on all servers.
/// Clones of the table share the clients, with copy-on-write.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdempotencyKeys {
    clients: BTreeMap<u64, Rc<KeyedClient>>,
    /// For each kind, a map from `last_used` to the client's ID, so the least recently used client
    /// comes first. No two clients have the same `last_used`, because it is a log index.
    by_use: [BTreeMap<u64, u64>; 2],
    /// For each kind, the [memory cost](memory_cost) of its stored answers.
    bytes: [u64; 2],
    /// The sum of the checksums of everything in the table; 0 if it is empty.
    checksum: u64,
}

impl KeyedClient {
    fn checksum(&self, client: u64) -> u64 {
        checksum::of_words(&[client, self.last_used, self.first])
    }

    /// Returns the position in `replies` of the answer to the request `serial`. If there is no such
    /// answer, the `Err` has the position at which it would be inserted.
    fn place_of(&self, serial: u64) -> Result<usize, usize> {
        self.replies.binary_search_by_key(&serial, |stored| stored.serial)
    }
}

impl KeyedReply {
    fn checksum(&self, client: u64) -> u64 {
        checksum::mix(
            checksum::of_words(&[client, self.serial, self.fingerprint]),
            checksum::of(&self.reply),
        )
    }
}

impl IdempotencyKeys {
    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    /// Returns the stored answer to a retry, or a refusal if the key is forgotten or was used for
    /// another request. Returns `None` if the request should be executed.
    pub(crate) fn lookup(&self, key: IdempotencyKey) -> Option<EncodedReply> {
        let IdempotencyKey { client, serial, fingerprint } = key;
        let state = self.clients.get(&client)?;
        let refuse = |refusal| Some(encode_inline(&Err(refusal)));
        if serial < state.first {
            return refuse(Refusal::KeyForgotten { serial, first: state.first });
        }

        let position = state.place_of(serial).ok()?;
        let stored = &state.replies[position];
        if stored.fingerprint != fingerprint {
            return refuse(Refusal::KeyReused { serial });
        }
        // The bug museum can switch on this deliberate bug, which executes a retry again.
        if is_on(Bug::AppliesRetries) {
            return None;
        }
        Some(stored.reply.clone())
    }

    /// Marks the client as used at `index`, and [looks up](Self::lookup) its request. If there is
    /// no answer, the caller must execute the request and [record](Self::record) the answer. The
    /// least recently used clients of the same kind are evicted if there are too many, or if their
    /// answers take too much space.
    pub(crate) fn admit(
        &mut self,
        index: u64,
        key: IdempotencyKey,
        limits: &Limits,
    ) -> Option<EncodedReply> {
        let IdempotencyKey { client, serial, .. } = key;

        // Keep only the answers to the client's `KEY_WINDOW` highest serial numbers.
        let window_start = serial.saturating_sub(KEY_WINDOW - 1);
        self.change(client, |state| {
            state.last_used = index;
            state.first = state.first.max(window_start);
        });
        self.drop_old_replies(client);
        self.evict_oldest(client, limits);
        self.lookup(key)
    }

    /// Stores the answer to the request with this key.
    pub(crate) fn record(&mut self, key: IdempotencyKey, reply: EncodedReply) {
        let IdempotencyKey { client, serial, fingerprint } = key;
        let stored = KeyedReply { serial, fingerprint, reply };
        self.checksum = self.checksum.wrapping_add(stored.checksum(client));
        self.bytes[kind(client)] += memory_cost(&stored.reply);

        let state = Rc::make_mut(self.clients.entry(client).or_default());
        match state.place_of(serial) {
            Ok(position) => {
                let replaced = mem::replace(&mut state.replies[position], stored);
                self.subtract(client, &replaced);
            }
            Err(position) => state.replies.insert(position, stored),
        }
    }

    /// Adds a client from a snapshot, without its answers.
    pub(crate) fn restore(&mut self, client: u64, last_used: u64, first: u64) {
        self.change(client, |state| {
            state.last_used = last_used;
            state.first = first;
        });
    }

    /// Returns the lowest client ID, and that client.
    pub(crate) fn first(&self) -> Option<(u64, &KeyedClient)> {
        self.clients.first_key_value().map(|(&client, state)| (client, &**state))
    }

    /// Removes the client with the lowest ID, without updating the checksum or `bytes`. A snapshot
    /// calls this on its own clone of the table, after it has written that client.
    pub(crate) fn pop_first(&mut self) {
        if let Some((client, state)) = self.clients.pop_first() {
            self.by_use[kind(client)].remove(&state.last_used);
        }
    }

    /// Changes a client, creating it if needed, and keeps `by_use` and the checksum up to date.
    fn change(&mut self, client: u64, change: impl FnOnce(&mut KeyedClient)) {
        let state = self.clients.entry(client).or_insert_with(|| {
            let new_state = KeyedClient::default();
            self.checksum = self.checksum.wrapping_add(new_state.checksum(client));
            Rc::new(new_state)
        });
        let state = Rc::make_mut(state);

        self.checksum = self.checksum.wrapping_sub(state.checksum(client));
        let by_use = &mut self.by_use[kind(client)];
        by_use.remove(&state.last_used);

        change(state);

        by_use.insert(state.last_used, client);
        self.checksum = self.checksum.wrapping_add(state.checksum(client));
    }

    /// Drops the client's answers whose serial numbers are below its `first`.
    fn drop_old_replies(&mut self, client: u64) {
        let Some(state) = self.clients.get_mut(&client) else { return };
        let state = Rc::make_mut(state);
        let (Ok(old_count) | Err(old_count)) = state.place_of(state.first);
        let forgotten: SmallVec<[KeyedReply; 1]> = state.replies.drain(..old_count).collect();

        // Release spare capacity, because thousands of clients may each have had a burst of
        // requests.
        if state.replies.capacity() > 4 * (state.replies.len() + 1) {
            state.replies.shrink_to_fit();
        }

        for stored in &forgotten {
            self.subtract(client, stored);
        }
    }

    /// Drops the least recently used clients of the same kind while there are too many, or their
    /// answers take too much space. Never drops `client` itself, which may be retrying a request.
    fn evict_oldest(&mut self, client: u64, limits: &Limits) {
        let kind = kind(client);
        while self.by_use[kind].len() > limits.keyed_clients
            || self.bytes[kind] > limits.keyed_bytes
        {
            let Some((_, &oldest)) = self.by_use[kind].first_key_value() else { break };
            if oldest == client {
                break;
            }
            self.remove(oldest);
        }
    }

    fn remove(&mut self, client: u64) {
        let Some(state) = self.clients.remove(&client) else { return };
        self.by_use[kind(client)].remove(&state.last_used);
        self.checksum = self.checksum.wrapping_sub(state.checksum(client));
        for stored in &state.replies {
            self.subtract(client, stored);
        }
    }

    /// Subtracts an answer that is no longer stored from the checksum and from `bytes`.
    fn subtract(&mut self, client: u64, dropped: &KeyedReply) {
        self.checksum = self.checksum.wrapping_sub(dropped.checksum(client));
        self.bytes[kind(client)] -= memory_cost(&dropped.reply);
    }
}

/// Returns the index into `by_use` and `bytes` for this client ID: 0 for an ordinary client, and 1
/// for a one-shot client.
fn kind(client: u64) -> usize {
    usize::from(client >= IdempotencyKey::ONE_SHOT)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::testing::{Harness, append, create_from, uuid};
    use crate::{Answer, Command, MAX_DATA, Reply, Request};

    fn key(client: u64, serial: u64) -> IdempotencyKey {
        IdempotencyKey { client, serial, fingerprint: 7 }
    }

    impl Harness {
        /// Makes a request in another session each time, as through another server.
        fn keyed(&mut self, key: IdempotencyKey, command: Command, data: &[u8]) -> Reply {
            let session = self.open();
            let request = Request { session, serial: 1, acknowledged: 0, command };
            self.apply(request.encode_keyed(key, data))
        }

        /// Returns the next request in the same session.
        fn keyed_request(&mut self, key: IdempotencyKey, command: Command, data: &[u8]) -> Bytes {
            self.serial += 1;
            let Self { session, serial, .. } = *self;
            Request { session, serial, acknowledged: serial, command }.encode_keyed(key, data)
        }
    }

    fn harness() -> Harness {
        let mut harness = Harness::new();
        harness.create(1, "a", b"").unwrap();
        harness
    }

    #[test]
    fn repeated_key_is_deduplicated_across_sessions() {
        let mut harness = harness();
        let first = harness.keyed(key(5, 1), append("a"), b"x");
        assert!(matches!(first, Ok(Answer::Appended { size: 1, .. })));
        assert_eq!(harness.store.last_executed().map(|(_, serial)| serial), Some(1));
        assert_eq!(harness.keyed(key(5, 1), append("a"), b"x"), first);
        assert_eq!(harness.store.last_executed(), None);
        let refused = harness.keyed(key(5, 2), append("none"), b"x");
        harness.create(2, "none", b"").unwrap();
        assert_eq!(harness.keyed(key(5, 2), append("none"), b"x"), refused);
        harness.keyed(key(6, 1), append("a"), b"y").unwrap();
        assert_eq!(harness.cat("a").unwrap(), b"xy");
    }

    #[test]
    fn rejects_key_reused_for_another_request() {
        let mut harness = harness();
        harness.keyed(key(5, 1), append("a"), b"x").unwrap();
        let other = IdempotencyKey { fingerprint: 8, ..key(5, 1) };
        let reused = Err(Refusal::KeyReused { serial: 1 });
        assert_eq!(harness.keyed(other, append("a"), b"y"), reused);
        assert_eq!(harness.cat("a").unwrap(), b"x");
    }

    #[test]
    fn only_latest_answers_of_a_client_are_kept() {
        let mut harness = harness();
        for serial in [1, 2, KEY_WINDOW + 1] {
            harness.keyed(key(5, serial), append("a"), b"x").unwrap();
        }
        let forgotten = Err(Refusal::KeyForgotten { serial: 1, first: 2 });
        assert_eq!(harness.keyed(key(5, 1), append("a"), b"x"), forgotten);
        harness.keyed(key(5, 2), append("a"), b"x").unwrap();
        // One that arrives late, and was never executed, is executed.
        harness.keyed(key(5, 3), append("a"), b"y").unwrap();
        assert_eq!(harness.cat("a").unwrap(), b"xxxy");
        assert!(harness.keyed(key(5, u64::MAX), append("a"), b"z").is_ok());
    }

    #[test]
    fn forgotten_answers_free_their_memory() {
        let mut keys = IdempotencyKeys::default();
        let limits = Limits::default();
        for (index, serial) in (1..).zip((1..=KEY_WINDOW).chain([2 * KEY_WINDOW])) {
            keys.admit(index, key(5, serial), &limits);
            keys.record(key(5, serial), EncodedReply::new());
        }
        let replies = &keys.clients[&5].replies;
        assert_eq!((replies.len(), replies.spilled()), (1, false));
    }

    #[test]
    fn memory_is_kept_while_a_quarter_of_it_is_needed() {
        let mut keys = IdempotencyKeys::default();
        for serial in 1..=KEY_WINDOW {
            keys.admit(serial, key(5, serial), &Limits::default());
            keys.record(key(5, serial), EncodedReply::new());
        }

        // The admitted request needs room for its own answer too.
        let mut capacity_with = |answers: u64| {
            let serial = 2 * KEY_WINDOW - answers;
            keys.admit(serial, key(5, serial), &Limits::default());
            keys.clients[&5].replies.capacity()
        };
        assert_eq!([capacity_with(31), capacity_with(30)], [128, 30]);
    }

    #[test]
    fn answers_may_fill_their_limit_exactly() {
        let mut keys = IdempotencyKeys::default();
        keys.admit(1, key(5, 1), &Limits::default());
        keys.record(key(5, 1), EncodedReply::new());

        let mut is_kept_at = |keyed_bytes| {
            keys.admit(2, key(6, 1), &Limits { keyed_bytes, ..Limits::default() });
            keys.lookup(key(5, 1)).is_some()
        };
        assert!(is_kept_at(memory_cost(&[])));
        assert!(!is_kept_at(memory_cost(&[]) - 1));
    }

    #[test]
    fn least_recently_used_client_is_evicted() {
        let mut harness = Harness::with(Limits { keyed_clients: 2, ..Limits::default() });
        harness.create(1, "a", b"").unwrap();
        for client in [1, 2, 1, 3, 1, 2] {
            harness.keyed(key(client, 1), append("a"), &[b'0' + client as u8]).unwrap();
        }
        assert_eq!(harness.cat("a").unwrap(), b"1232", "2 was forgotten, 1 was not");
        for client in [
            IdempotencyKey::ONE_SHOT,
            IdempotencyKey::ONE_SHOT + 1,
            IdempotencyKey::ONE_SHOT + 2,
            1,
        ] {
            harness.keyed(key(client, 1), append("a"), b"x").unwrap();
        }
        assert_eq!(
            harness.cat("a").unwrap(),
            b"1232xxx",
            "1 was forgotten for those that ask once"
        );
    }

    #[test]
    fn clients_are_evicted_when_answers_take_too_much() {
        let mut harness = Harness::with(Limits { keyed_bytes: 3000, ..Limits::default() });
        let name = "x".repeat(1000);
        harness.create(1, &name, b"").unwrap();
        // Each answer contains the name. There is space for two of them, and for the latest.
        for client in [IdempotencyKey::ONE_SHOT, 1, 2, 3, 4, 3, 1, IdempotencyKey::ONE_SHOT] {
            harness.keyed(key(client, 1), append(&name), &[b'0' + client as u8]).unwrap();
        }
        assert_eq!(harness.cat(&name).unwrap(), b"012341", "only 1 was forgotten when it asked");
        harness.restart_from_snapshot();
        for serial in [1, 2, 3, 4, 1] {
            harness.keyed(key(5, serial), append(&name), b"5").unwrap();
        }
        assert_eq!(harness.cat(&name).unwrap(), b"0123415555", "nobody is forgotten while asking");
    }

    #[test]
    fn duplicate_batch_discards_its_uploads() {
        let mut harness = harness();
        let mut run = |upload| {
            harness.stage(upload, 0, b"abc").unwrap();
            let create = create_from(2, "b", 3, upload);
            let (command, data) = Command::batch([(append("a"), &b"x"[..]), (create, b"")]);
            let request = harness.keyed_request(key(5, 1), command, &data);
            (harness.apply(request).unwrap(), harness.store.size())
        };
        let first = run(9);
        assert_eq!(run(8), first, "no byte of the second upload is left");
    }

    /// Otherwise, it could be repeated to keep all servers busy.
    #[test]
    fn duplicate_request_hashes_no_upload() {
        let mut harness = harness();
        harness.keyed(key(5, 1), append("a"), b"x").unwrap();
        for offset in [0, MAX_DATA as u64] {
            harness.stage(9, offset, &vec![7; MAX_DATA]).unwrap();
        }
        let index = harness.log.len() as u64 + 1;
        let mut prepare = |key| {
            let file = "a".to_owned();
            let upload = uuid(9);
            let size = 2 * MAX_DATA as u64;
            let command = Command::AppendStaged { file, upload, size };
            let request = harness.keyed_request(key, command, b"");
            harness.store.prepare(index, &request)
        };
        assert!(!prepare(key(5, 1)));
        assert!(prepare(key(5, 2)));
    }

    /// Staged content is lost with its session: the client stages it again, and retries with the
    /// same key.
    #[test]
    fn missing_upload_refusal_is_not_recorded() {
        let mut harness = Harness::new();
        let request = |harness: &mut Harness, upload| {
            harness.keyed_request(key(5, 1), create_from(1, "a", 3, upload), b"")
        };
        let first = request(&mut harness, 9);
        let refused = Err(Refusal::NoSuchUpload { upload: uuid(9) });
        assert_eq!(harness.apply(first.clone()), refused);
        assert_eq!(harness.apply(first), refused);
        assert_eq!(harness.store.last_executed(), None, "the session has the answer");
        harness.restart_from_snapshot();
        harness.stage(9, 0, b"a").unwrap();
        let early = request(&mut harness, 9);
        assert!(matches!(harness.apply(early), Err(Refusal::UploadIncomplete { .. })));
        harness.stage(9, 1, b"bc").unwrap();
        let complete = request(&mut harness, 9);
        let created = harness.apply(complete);
        assert!(created.is_ok(), "{created:?}");
        let again = request(&mut harness, 8);
        assert_eq!(harness.apply(again), created);
    }

    #[test]
    fn state_hash_and_snapshot_cover_keys() {
        let mut harness = harness();
        let mut hashes = vec![harness.store.state_hash()];
        harness.keyed(key(5, 1), append("a"), b"x").unwrap();
        hashes.push(harness.store.state_hash());
        harness.restart_from_snapshot();
        assert_eq!(harness.store.state_hash(), hashes[1]);
        harness.keyed(key(5, 1), append("a"), b"x").unwrap();
        assert_eq!(harness.cat("a").unwrap(), b"x", "it was not forgotten");
        for number in 10..400 {
            harness.keyed(key(number, 1), append("a"), b"x").unwrap();
        }
        let hash = harness.store.state_hash();
        harness.restart_from_snapshot();
        assert_eq!(harness.store.state_hash(), hash);
        hashes.push(hash);
        hashes.dedup();
        assert_eq!(hashes.len(), 3);
    }

    #[test]
    fn removing_a_client_restores_the_checksum() {
        let limits = Limits { keyed_clients: 1, ..Limits::default() };
        let mut keys = IdempotencyKeys::default();
        for (index, serial) in (1..).zip([1, 2, 2, 500]) {
            keys.admit(index, key(5, serial), &limits);
            keys.record(key(5, serial), EncodedReply::from_slice(&[index as u8]));
        }
        keys.remove(5);
        assert_eq!((keys.checksum(), keys.bytes, keys.by_use[0].len()), (0, [0, 0], 0));
    }
}
