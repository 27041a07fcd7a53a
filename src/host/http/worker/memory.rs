//! Counts the memory that the bodies of requests and responses hold, and divides it between
//! clients.
//!
//! **Limits.** All bodies together have one limit. Each *direction*, which means either requests or
//! responses, may use three quarters of that limit.
//!
//! **Shares.** No client may take all of the memory. A client is an [`Owner`], which is a token or
//! an access key. Its *share* of each limit is three quarters of the memory that the other owners
//! are not holding. For example, of 64 MiB that are available, the first owner can take 48 MiB, and
//! a second owner can then still take 12 MiB of the remaining 16 MiB.
//!
//! **No deadlock.** A request waits for memory only before its body is read, while it holds none.
//! The memory that it then gets is enough to finish. An upload may take [spare](Purpose::Spare)
//! memory to be faster, but only if that is available without waiting. So a half-received body
//! never waits for memory that another body holds.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};

use jangada_net::internal::lock;
use tokio::sync::oneshot;

/// The client that holds some memory. That memory counts towards the client's share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Owner {
    /// A token, by the hash of its name.
    Token(u64),
    /// An access key of the S3 port, by the hash of its ID.
    AccessKey(u64),
    /// All uploads without a token, together.
    WithoutToken,
    /// Downloads without a token. They are not limited to a share, and may use all memory for
    /// responses.
    Nobody,
}

impl Owner {
    /// Returns the owner that stands for the token with this name.
    pub fn token(name: &str) -> Self {
        Self::Token(hash_of(name))
    }

    /// Returns the owner that stands for the access key with this ID.
    pub fn access_key(id: &str) -> Self {
        Self::AccessKey(hash_of(id))
    }
}

/// Hashes the name of an owner. `Owner` holds the hash, so that a request need not allocate a copy
/// of the name.
fn hash_of(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

/// What memory is used for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// The minimum memory that a request needs to read its body.
    Request,
    /// Like `Request`, but for a small request, which need not wait when the normal memory is
    /// exhausted. It uses a separate reserve, a sixteenth of the limit in size, that does not count
    /// towards the limit.
    SmallRequest,
    /// Additional chunks that make an upload faster. The upload can finish without them.
    Spare,
    /// The body of a response.
    Response,
}

/// The memory for the bodies of all workers.
pub(crate) struct BodyMemory {
    /// The limit for all bodies together, in bytes.
    limit: usize,
    ledger: Mutex<Ledger>,
}

/// Records which owners hold memory, and which requests wait for it.
#[derive(Default)]
struct Ledger {
    total: Usage,
    /// The usage of each owner. An owner that holds no memory has no entry.
    by_owner: BTreeMap<Owner, Usage>,
    /// The queue of each owner that has waiting requests. The keys are ticket numbers, which
    /// increase in the order of arrival.
    waiting: BTreeMap<Owner, BTreeMap<u64, Waiter>>,
    last_ticket: u64,
}

/// The bytes that are held for each [`Purpose`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Usage {
    requests: usize,
    small_requests: usize,
    spare: usize,
    responses: usize,
}

/// A request that is waiting for memory.
struct Waiter {
    bytes: usize,
    /// Hands the memory to the request when its turn has come.
    admit: oneshot::Sender<Reservation>,
}

/// Memory that is reserved for a body. Dropping the reservation frees the memory.
pub struct Reservation {
    memory: Arc<BodyMemory>,
    owner: Owner,
    purpose: Purpose,
    bytes: usize,
}

/// The place of a request in the queue of its owner. Dropping the ticket removes the request from
/// the queue.
struct Ticket<'a> {
    memory: &'a Arc<BodyMemory>,
    owner: Owner,
    number: u64,
}

impl BodyMemory {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, ledger: Mutex::default() })
    }

    /// Returns the limit that applies separately to request bodies and to response bodies. Without
    /// it, clients that never read their responses could hold all memory, and so block all writes,
    /// even if their tokens are read-only.
    pub(crate) fn direction_limit(&self) -> usize {
        self.limit / 4 * 3
    }

    /// Returns how many bytes all bodies hold.
    pub(crate) fn held_bytes(&self) -> usize {
        let total = lock(&self.ledger).total;
        total.in_both_directions() + total.small_requests
    }

    /// Returns a reservation of no bytes, which can [grow](Reservation::try_resize).
    pub(crate) fn empty(self: &Arc<Self>, owner: Owner, purpose: Purpose) -> Reservation {
        Reservation { memory: Arc::clone(self), owner, purpose, bytes: 0 }
    }

    /// Reserves memory without waiting. Returns `None` if the owner cannot have it now.
    pub(crate) fn try_reserve(
        self: &Arc<Self>,
        owner: Owner,
        purpose: Purpose,
        bytes: usize,
    ) -> Option<Reservation> {
        let mut reservation = self.empty(owner, purpose);
        reservation.try_resize(bytes).then_some(reservation)
    }

    /// Waits for the memory of a request, behind the earlier requests of the same owner.
    pub(crate) async fn wait_for(self: &Arc<Self>, owner: Owner, bytes: usize) -> Reservation {
        let (admit, admitted) = oneshot::channel();
        let _ticket = self.enqueue(owner, Waiter { bytes, admit });
        admitted.await.expect("invariant: a waiter stays in the queue until it is admitted")
    }

    fn enqueue(self: &Arc<Self>, owner: Owner, waiter: Waiter) -> Ticket<'_> {
        let mut ledger = lock(&self.ledger);
        ledger.last_ticket += 1;
        let number = ledger.last_ticket;
        ledger.waiting.entry(owner).or_default().insert(number, waiter);

        // Memory may have been freed since the caller's `try_reserve` failed, so check at once.
        self.admit_waiters(ledger);
        Ticket { memory: self, owner, number }
    }

    /// Gives memory to the waiting requests that fit now, first to the owners that hold least.
    fn admit_waiters(self: &Arc<Self>, mut ledger: MutexGuard<'_, Ledger>) {
        let mut admitted = Vec::new();
        while let Some((owner, ticket)) = self.next_to_admit(&ledger) {
            let waiter = ledger.dequeue(owner, ticket).expect("invariant: it was just found");
            ledger.record(owner, Purpose::Request, 0, waiter.bytes);

            let mut reservation = self.empty(owner, Purpose::Request);
            reservation.bytes = waiter.bytes;
            admitted.push((waiter.admit, reservation));
        }

        // Release the lock before sending. If a request has just stopped waiting, `send` fails and
        // its reservation is dropped here, which takes the same lock.
        drop(ledger);
        for (admit, reservation) in admitted {
            drop(admit.send(reservation));
        }
    }

    /// Returns the owner and the ticket of the waiting request that gets memory next, if any fits.
    ///
    /// Only the first request in each owner's queue is a candidate. The owner that holds the least
    /// memory for requests wins, and the earlier request breaks a tie.
    fn next_to_admit(&self, ledger: &Ledger) -> Option<(Owner, u64)> {
        let candidates = ledger.waiting.iter().filter_map(|(&owner, queue)| {
            let (&ticket, first) = queue.first_key_value()?;
            self.fits(ledger, owner, Purpose::Request, first.bytes).then_some((owner, ticket))
        });
        candidates.min_by_key(|&(owner, ticket)| (ledger.usage_of(owner).in_requests(), ticket))
    }

    /// Returns whether an owner may reserve `bytes` more for this purpose.
    fn fits(&self, ledger: &Ledger, owner: Owner, purpose: Purpose, bytes: usize) -> bool {
        let own = ledger.usage_of(owner);

        // Checks one limit, and the owner's share of it. `held` selects the bytes that count
        // towards the limit.
        let fits_into = |limit: usize, held: fn(&Usage) -> usize| {
            let Some(free_after) = limit.checked_sub(held(&ledger.total) + bytes) else {
                return false;
            };
            // The first body of an owner may exceed its share, or a large one might never fit.
            let is_exempt_from_share = owner == Owner::Nobody || held(&own) == 0;
            // An owner that holds three quarters leaves one quarter free. So it is within its share
            // if it holds at most three times what stays free: 48 MiB, if 16 MiB stay free.
            is_exempt_from_share || held(&own) + bytes <= free_after.saturating_mul(3)
        };
        // Checks the limit of one direction (requests or responses), and the overall limit.
        let fits_into_direction = |held| {
            fits_into(self.direction_limit(), held)
                && fits_into(self.limit, Usage::in_both_directions)
        };

        match purpose {
            Purpose::SmallRequest => fits_into(self.limit / 16, |usage| usage.small_requests),
            Purpose::Response => fits_into_direction(|usage| usage.responses),
            Purpose::Request => fits_into_direction(Usage::in_requests),
            // Spare memory must not make new uploads wait. So an owner must leave as much memory
            // free as it holds in spare memory. For example, an owner with 2 MiB of spare memory
            // may add 3 MiB only if 8 MiB are free: 3 MiB to take, and 5 MiB to leave free. That
            // is why `bytes` counts twice.
            Purpose::Spare => {
                let needed = ledger.total.in_requests() + own.spare + 2 * bytes;
                needed <= self.direction_limit() && fits_into_direction(Usage::in_requests)
            }
        }
    }
}

impl Ledger {
    fn usage_of(&self, owner: Owner) -> Usage {
        self.by_owner.get(&owner).copied().unwrap_or_default()
    }

    /// Records that a reservation has changed its size from `before` to `after` bytes.
    fn record(&mut self, owner: Owner, purpose: Purpose, before: usize, after: usize) {
        let own = self.by_owner.entry(owner).or_default();
        for usage in [&mut self.total, &mut *own] {
            let held = usage.for_purpose(purpose);
            *held = *held - before + after;
        }
        if *own == Usage::default() {
            self.by_owner.remove(&owner);
        }
    }

    fn dequeue(&mut self, owner: Owner, ticket: u64) -> Option<Waiter> {
        let queue = self.waiting.get_mut(&owner)?;
        let waiter = queue.remove(&ticket);
        if queue.is_empty() {
            self.waiting.remove(&owner);
        }
        waiter
    }
}

impl Usage {
    fn for_purpose(&mut self, purpose: Purpose) -> &mut usize {
        match purpose {
            Purpose::Request => &mut self.requests,
            Purpose::SmallRequest => &mut self.small_requests,
            Purpose::Spare => &mut self.spare,
            Purpose::Response => &mut self.responses,
        }
    }

    /// Returns the bytes that count towards the limit for request bodies. Small requests are left
    /// out, because they have their own reserve.
    fn in_requests(&self) -> usize {
        self.requests + self.spare
    }

    fn in_both_directions(&self) -> usize {
        self.in_requests() + self.responses
    }
}

impl Reservation {
    /// Changes the size of the reservation without waiting. Returns `false`, and changes nothing,
    /// if it cannot grow now.
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        if bytes == self.bytes {
            return true;
        }
        let mut ledger = lock(&self.memory.ledger);

        let grows = bytes > self.bytes;
        if grows {
            // Do not take memory ahead of the same owner's waiting requests.
            let would_overtake = matches!(self.purpose, Purpose::Request | Purpose::Spare)
                && ledger.waiting.contains_key(&self.owner);
            let growth = bytes - self.bytes;
            if would_overtake || !self.memory.fits(&ledger, self.owner, self.purpose, growth) {
                return false;
            }
        }

        ledger.record(self.owner, self.purpose, self.bytes, bytes);
        self.bytes = bytes;
        if !grows {
            // The freed memory may be enough for a waiting request.
            self.memory.admit_waiters(ledger);
        }
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.try_resize(0);
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut ledger = lock(&self.memory.ledger);
        // If the request is still queued, it has stopped waiting without getting memory. The next
        // request in the queue may be smaller, and so may fit now.
        if ledger.dequeue(self.owner, self.number).is_some() {
            self.memory.admit_waiters(ledger);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    const MIB: usize = 1 << 20;
    const LIMIT: usize = 256 * MIB;

    type Waiting<'a> = Pin<Box<dyn Future<Output = Reservation> + 'a>>;

    fn poll(waiting: &mut Waiting<'_>) -> Poll<Reservation> {
        waiting.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }

    fn enqueue(memory: &Arc<BodyMemory>, owner: Owner, bytes: usize) -> Waiting<'_> {
        let mut waiting: Waiting<'_> = Box::pin(memory.wait_for(owner, bytes));
        assert!(poll(&mut waiting).is_pending());
        waiting
    }

    /// Takes all that an owner can get, in reservations of 1 MiB.
    fn take_all(memory: &Arc<BodyMemory>, key: &str, purpose: Purpose) -> Vec<Reservation> {
        std::iter::from_fn(|| memory.try_reserve(Owner::access_key(key), purpose, MIB)).collect()
    }

    #[test]
    fn each_owner_gets_three_quarters_of_what_the_others_leave() {
        for (purpose, shares) in [
            (Purpose::Request, [144, 36, 9]),
            (Purpose::Response, [144, 36, 9]),
            (Purpose::SmallRequest, [12, 3, 1]),
            (Purpose::Spare, [96, 48, 24]),
        ] {
            let memory = BodyMemory::new(LIMIT);
            let held = ["a", "b", "c"].map(|key| take_all(&memory, key, purpose));
            assert_eq!(held.each_ref().map(Vec::len), shares, "{purpose:?}");
        }
    }

    #[test]
    fn uploads_and_downloads_of_one_owner_leave_memory_for_both() {
        let memory = BodyMemory::new(LIMIT);
        let held = [Purpose::Response, Purpose::Request].map(|it| take_all(&memory, "a", it));
        assert_eq!(held.each_ref().map(Vec::len), [144, 48]);
        assert!(!take_all(&memory, "b", Purpose::Request).is_empty());
        assert!(!take_all(&memory, "b", Purpose::Response).is_empty());
    }

    #[test]
    fn a_request_waits_only_behind_those_of_its_own_owner() {
        let memory = BodyMemory::new(LIMIT);
        let owner = Owner::access_key("a");
        let mut held = take_all(&memory, "a", Purpose::Request);
        let large = enqueue(&memory, owner, 8 * MIB);
        let mut small = enqueue(&memory, owner, MIB);

        held.truncate(140);
        assert!(poll(&mut small).is_pending());
        assert!(memory.try_reserve(owner, Purpose::Spare, MIB).is_none());
        assert!(memory.try_reserve(Owner::access_key("b"), Purpose::Request, MIB).is_some());

        drop(large);
        assert!(poll(&mut small).is_ready());
    }

    /// Runs random sequences of reservations, waits, cancellations and releases.
    #[test]
    fn no_sequence_exceeds_a_limit_forgets_a_waiter_or_leaks() {
        const PURPOSES: [Purpose; 4] =
            [Purpose::Request, Purpose::SmallRequest, Purpose::Spare, Purpose::Response];

        for seed in 0..100 {
            let mut draws = 0;
            let mut below = |end: usize| {
                draws += 1;
                hash_of(&format!("{seed} {draws}")) as usize % end
            };
            let memory = BodyMemory::new(32 * MIB);
            let mut held = Vec::new();
            let mut waiting: Vec<Waiting<'_>> = Vec::new();

            for _ in 0..300 {
                let owner = Owner::Token(below(1 + seed % 5) as u64);
                let bytes = 1 + below([MIB / 4, MIB, 8 * MIB][seed % 3]);
                match below(8) {
                    0..3 => held.extend(memory.try_reserve(owner, PURPOSES[below(4)], bytes)),
                    3..5 => waiting.push(Box::pin(memory.wait_for(owner, bytes))),
                    5 if !waiting.is_empty() => drop(waiting.remove(below(waiting.len()))),
                    6 if !held.is_empty() => drop(held.remove(below(held.len()))),
                    _ => waiting.retain_mut(|it| poll(it).map(|it| held.push(it)).is_pending()),
                }

                let ledger = lock(&memory.ledger);
                assert!(ledger.total.in_both_directions() <= 32 * MIB, "seed {seed}");
                assert!(ledger.total.in_requests() <= 24 * MIB, "seed {seed}");
                assert!(ledger.total.responses <= 24 * MIB, "seed {seed}");
                assert!(ledger.total.small_requests <= 2 * MIB, "seed {seed}");
                assert_eq!(memory.next_to_admit(&ledger), None, "seed {seed}");
            }

            // As the bodies end, every request that still waits gets its turn.
            drop(held);
            for _ in 0..waiting.len() {
                waiting.retain_mut(|it| poll(it).is_pending());
            }
            assert!(waiting.is_empty(), "seed {seed}");
            assert_eq!(memory.held_bytes(), 0, "seed {seed}");
            assert!(lock(&memory.ledger).by_owner.is_empty(), "seed {seed}");
        }
    }
}
