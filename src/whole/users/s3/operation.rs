//! An [`Operation`] is a simulated S3 request together with its specification, against which the
//! server's reply is checked.
//!
//! The *history* is the sequence of states that the committed log has produced, and a *transition*
//! is the step from one state to the next. The specification consists of closures that take a state
//! or a transition. These methods add them:
//!
//! - `refuses` and the `needs_` methods give the errors that a state requires. If several apply, a
//!   server may send any of them.
//! - `may_refuse_if` gives an error that a state permits, but does not require.
//! - `answers` gives the reply of a request that succeeds without changing the store.
//! - `makes` recognizes the transition that the request causes, and gives the reply for it.
//! - `may_also` permits a further transition, such as the creation of a bucket's marker file.
//!
//! A reply is correct if some state or transition during the call explains it. Conversely, the run
//! fails if a file changes and no call accounts for that. So the `allow_` methods tell the history
//! which transitions a call may have caused.

use std::rc::Rc;

use http::Method;
use jangada_files::Access;

use super::checksum::content_md5;
use super::object::{Object, has_bucket};
use super::reply::{Expected, Refusal, Reply};
use super::request::{Request, Sender};
use crate::history::{Call, State, Transition};
use crate::random::Rng;
use crate::violation::{Check, ensure};

pub(super) const ACCESS_DENIED: Refusal = (403, "AccessDenied");
pub(super) const NO_SUCH_KEY: Refusal = (404, "NoSuchKey");
pub(super) const NOT_IMPLEMENTED: Refusal = (501, "NotImplemented");

/// Returns a result for a state or transition, or `None` if the rule does not apply to it.
type Rule<From, To> = Rc<dyn Fn(&From) -> Option<To>>;
/// Returns whether a transition is a permitted side effect of the request.
type SideEffect = Rc<dyn Fn(&Transition) -> bool>;

pub(super) struct Operation {
    pub(super) request: Request,
    requirements: Requirements,
    /// The errors that a state permits, but does not require.
    optional_refusals: Vec<Rule<State, Refusal>>,
    /// The reply in a state in which the request succeeds without a change.
    answer: Rule<State, Expected>,
    /// The reply for the transition that the request causes. `None` if it never changes the store.
    effect: Option<Rule<Transition, Expected>>,
    /// Further transitions that each attempt may cause, at any time.
    side_effects: Vec<SideEffect>,
    /// Whether the store remembers the outcome, so that a retry gets the same reply.
    pub(super) is_remembered: bool,
    /// Whether no other call can have the same effect, so that every transition that `effect`
    /// recognizes must come from this request.
    pub(super) is_unique: bool,
    /// The object that the request downloads. If the object is public, any valid key may read it.
    pub(super) downloads: Option<Object>,
}

/// What a request requires of its access key and of the store, or else it must be refused.
#[derive(Clone, Default)]
struct Requirements {
    is_anonymous: bool,
    /// The access that the key needs, for each bucket. The request's own bucket comes first.
    rights: Vec<(&'static str, Access)>,
    /// The rules that return the error which a state requires.
    rules: Vec<Rule<State, Refusal>>,
}

impl Operation {
    pub(super) fn new(method: Method, path: &str) -> Self {
        Self {
            request: Request::new(method, path),
            requirements: Requirements::default(),
            optional_refusals: Vec::new(),
            answer: Rc::new(|_| None),
            effect: None,
            side_effects: Vec::new(),
            is_remembered: false,
            is_unique: false,
            downloads: None,
        }
    }

    /// Creates an operation on a bucket, or on a path in it. The bucket must exist, and the key
    /// needs read access for a safe method such as `GET`, and otherwise write access.
    pub(super) fn within(bucket: &'static str, method: Method, path: &str) -> Self {
        let access = if method.is_safe() { Access::Read } else { Access::Write };
        let mut operation = Self::new(method, path);
        operation.needs_bucket(bucket, access);
        operation
    }

    /// Creates an operation on an object, with the same requirements as `within`.
    pub(super) fn on(method: Method, object: &Object) -> Self {
        Self::within(object.bucket, method, &object.name)
    }

    /// Creates an operation that is sent without a signature.
    pub(super) fn anonymous(method: Method, path: &str) -> Self {
        let mut operation = Self::new(method, path);
        operation.request.sender = Sender::Anybody;
        operation.requirements.is_anonymous = true;
        operation
    }

    pub(super) fn needs_right(&mut self, bucket: &'static str, access: Access) {
        self.requirements.rights.push((bucket, access));
    }

    pub(super) fn needs_bucket(&mut self, bucket: &'static str, access: Access) {
        self.needs_right(bucket, access);
        self.refuses_if((404, "NoSuchBucket"), move |state| !has_bucket(state, bucket));
    }

    pub(super) fn needs_object(&mut self, object: &Object) {
        let name = object.name.clone();
        self.refuses_if(NO_SUCH_KEY, move |state| state.file(&name).is_none());
    }

    /// Adds the refusals for a write that is too large. `size` returns how many bytes the write
    /// results in for a given state, or `None` if that state has nothing to write.
    ///
    /// A size above the limit for one file must be refused. A size that would exceed the bucket's
    /// quota may be refused. The history checks separately that no quota is ever exceeded.
    pub(super) fn needs_size(&mut self, size: impl Fn(&State) -> Option<u64> + 'static) {
        let size = Rc::new(size);
        // The quota is that of the request's own bucket, which comes first in `rights`.
        let (bucket, _) = self.requirements.rights[0];
        let size_for_quota = Rc::clone(&size);
        self.may_refuse_if((403, "QuotaExceeded"), move |state| {
            size_for_quota(state).is_some_and(|added| state.exceeds_quota(bucket, added))
        });
        // `None` is less than any `Some`, so a state with nothing to write never exceeds the limit.
        let exceeds = move |state: &State| size(state) > Some(state.usage.capacity.file_bytes);
        self.refuses_if((400, "EntityTooLarge"), exceeds);
    }

    /// Requires the request to be refused in each state for which `rule` returns an error.
    pub(super) fn refuses(&mut self, rule: impl Fn(&State) -> Option<Refusal> + 'static) {
        self.requirements.rules.push(Rc::new(rule));
    }

    pub(super) fn refuses_if(&mut self, refusal: Refusal, test: impl Fn(&State) -> bool + 'static) {
        self.refuses(move |state| test(state).then_some(refusal));
    }

    /// Permits a refusal without requiring it. This suits a condition that the server checks before
    /// the change, and not atomically with it.
    pub(super) fn may_refuse_if(
        &mut self,
        refusal: Refusal,
        test: impl Fn(&State) -> bool + 'static,
    ) {
        self.optional_refusals.push(Rc::new(move |state| test(state).then_some(refusal)));
    }

    /// Sets the expected reply for each state in which the request succeeds without a change.
    pub(super) fn answers(self, answer: impl Fn(&State) -> Option<Expected> + 'static) -> Self {
        Self { answer: Rc::new(answer), ..self }
    }

    /// Sets the request's effect. `effect` returns the expected reply if a transition is the one
    /// that the request asks for.
    pub(super) fn makes(self, effect: impl Fn(&Transition) -> Option<Expected> + 'static) -> Self {
        Self { effect: Some(Rc::new(effect)), is_remembered: true, ..self }
    }

    /// Permits each attempt to cause one further transition that `effect` accepts.
    pub(super) fn may_also(&mut self, effect: impl Fn(&Transition) -> bool + 'static) {
        self.side_effects.push(Rc::new(effect));
    }

    /// Adds a mistake to the request, for which it must be refused.
    pub(super) fn spoil(&mut self, rng: &mut Rng) {
        let request = &mut self.request;
        let refusals: &[Refusal] = if request.method.is_safe() || rng.chance(0.2) {
            // Sign with a clock that is an hour behind. The signature then counts as skewed, or as
            // expired if the URL is presigned.
            request.clock_lag = 3600;
            &[(403, "RequestTimeTooSkewed"), ACCESS_DENIED]
        } else if let Some(checksum) = &mut request.checksum {
            *checksum = checksum.algorithm.checksum(b"another content");
            &[(400, "BadDigest")]
        } else if !request.body.is_empty() {
            request.header("content-md5", content_md5(b"another content"));
            &[(400, "BadDigest")]
        } else {
            request.header("x-amz-server-side-encryption", "AES256");
            &[NOT_IMPLEMENTED]
        };
        for refusal in refusals {
            self.refuses_if(*refusal, |_| true);
        }
        // The server may refuse this request without recording the outcome for a retry.
        self.is_remembered = false;
    }

    /// Checks the final reply against the history. `key` is the ID of the access key that signed
    /// the request.
    pub(super) fn judge(&self, call: &Call<'_>, key: &str, reply: &Reply) -> Check {
        let requirements = &self.requirements;

        // An error must be required or permitted by some state during the call.
        if !reply.is_success() {
            return call.saw(reply, |state| {
                let optional = self.optional_refusals.iter().filter_map(|rule| rule(state));
                requirements.refusals(state, key).chain(optional).any(|it| reply.is(it))
            });
        }

        // A success without a change needs a state that explains it. The key is checked in the
        // call's first state, because a revocation affects only the reads that begin later.
        let states = call.states();
        let key_refusal = requirements.refusal_of_key(&states[0], key);
        let explains = |state: &State| {
            let is_public = self.downloads.as_ref().is_some_and(|it| it.is_public(state));
            // A key that exists but lacks the right may still download a public object.
            let is_authorized = key_refusal.is_none_or(|it| it == ACCESS_DENIED && is_public);
            is_authorized
                && requirements.rules.iter().all(|rule| rule(state).is_none())
                && (self.answer)(state).is_some_and(|it| reply.matches(&it))
        };
        // A request that never changes the store has no other way to succeed.
        let Some(effect) = &self.effect else { return call.saw(reply, explains) };
        if states.iter().any(|state| explains(state)) {
            // This write may have succeeded without a change, but it may also have made one. The
            // reply does not reveal which, so permit a change up to the call's last state.
            self.allow_effect(call, key, states[states.len() - 1].index);
            return Ok(());
        }

        // Otherwise, the request must have caused a transition.
        call.changed(reply, |transition| {
            effect(transition).is_some_and(|expected| reply.matches(&expected))
                && requirements.are_met(&transition.before, key)
        })
    }

    /// Tells the history that the request may take effect once, at a log index up to `last`. `key`
    /// is the ID of the access key that signed the request.
    pub(super) fn allow_effect(&self, call: &Call<'_>, key: &str, last: u64) {
        let Some(effect) = self.effect.clone() else { return };
        let requirements = self.requirements.clone();
        let key = key.to_owned();
        call.may_change(move |transition| {
            transition.after.index <= last
                && effect(transition).is_some()
                && requirements.are_met(&transition.before, &key)
        });
    }

    /// Tells the history that each side effect may happen once for each of the `attempts`.
    pub(super) fn allow_side_effects(&self, call: &Call<'_>, attempts: u32) {
        for effect in (0..attempts).flat_map(|_| self.side_effects.clone()) {
            call.may_change(move |it| effect(it));
        }
    }

    /// Checks that the request has taken effect exactly once if it succeeded, and otherwise never.
    /// `since` has the transitions since the call began. Only an `is_unique` request can be
    /// checked.
    ///
    /// This check is for requests that change no file, such as the upload of a part. If a file
    /// changes twice, the history detects the duplicate by itself.
    pub(super) fn check_applied_once(&self, since: &[Rc<Transition>], reply: &Reply) -> Check {
        if !self.is_unique {
            return Ok(());
        }
        let Some(effect) = &self.effect else { return Ok(()) };
        let times = since.iter().filter_map(|it| effect(it)).count();
        ensure!(
            times == usize::from(reply.is_success()),
            "retry_is_applied_once",
            "{} got {reply:?}, and was applied {times} times",
            self.request
        );
        Ok(())
    }
}

impl Requirements {
    fn are_met(&self, state: &State, key: &str) -> bool {
        self.refusals(state, key).next().is_none()
    }

    /// Returns every error that applies in `state` to a request with the access key ID `key`.
    fn refusals(&self, state: &State, key: &str) -> impl Iterator<Item = Refusal> {
        self.rules.iter().filter_map(move |rule| rule(state)).chain(self.refusal_of_key(state, key))
    }

    /// Returns the error for an access key that does not exist in `state`, or that lacks a right.
    fn refusal_of_key(&self, state: &State, id: &str) -> Option<Refusal> {
        if self.is_anonymous {
            return None;
        }
        let Some(key) = state.access_keys.iter().find(|key| key.id == id) else {
            return Some((403, "InvalidAccessKeyId"));
        };
        // The key has the higher of its access to this bucket and its access to all buckets (`*`).
        // No access is `None`, which is less than any `Some`.
        let granted = |bucket: &str| key.grants.get(bucket).max(key.grants.get("*"));
        let lacks_right = self.rights.iter().any(|(bucket, access)| granted(bucket) < Some(access));
        lacks_right.then_some(ACCESS_DENIED)
    }
}
