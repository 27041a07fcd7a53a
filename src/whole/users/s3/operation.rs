//! An [`Operation`] is an S3 request together with its specification, by which its reply is judged.
//!
//! In each state of the store, some rules may give reasons to refuse the request, and a server may
//! name any of them. If there is none, the request is answered from that state, or leads to the
//! next one.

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

type Rule<From, To> = Rc<dyn Fn(&From) -> Option<To>>;
type SideEffect = Rc<dyn Fn(&Transition) -> bool>;

pub(super) struct Operation {
    pub(super) request: Request,
    demands: Demands,
    /// The refusals that a state allows, but does not demand.
    excuses: Vec<Rule<State, Refusal>>,
    answer: Rule<State, Expected>,
    effect: Option<Rule<Transition, Expected>>,
    /// What each attempt may do besides, at any time.
    side_effects: Vec<SideEffect>,
    /// Whether the store remembers the outcome for a retry.
    pub(super) is_remembered: bool,
    /// Whether no other call can have the same effect.
    pub(super) is_unique: bool,
    /// The object that it downloads. If that is public, a valid key needs no right.
    pub(super) downloads: Option<Object>,
}

/// What a request demands of its key, and of the rest of the state.
#[derive(Clone, Default)]
struct Demands {
    is_anonymous: bool,
    rights: Vec<(&'static str, Access)>,
    rules: Vec<Rule<State, Refusal>>,
}

impl Operation {
    pub(super) fn new(method: Method, path: &str) -> Self {
        Self {
            request: Request::new(method, path),
            demands: Demands::default(),
            excuses: Vec::new(),
            answer: Rc::new(|_| None),
            effect: None,
            side_effects: Vec::new(),
            is_remembered: false,
            is_unique: false,
            downloads: None,
        }
    }

    /// Begins an operation on a bucket, or on a path in it, with the right that its method needs.
    pub(super) fn within(bucket: &'static str, method: Method, path: &str) -> Self {
        let access = if method.is_safe() { Access::Read } else { Access::Write };
        let mut operation = Self::new(method, path);
        operation.needs_bucket(bucket, access);
        operation
    }

    pub(super) fn on(method: Method, object: &Object) -> Self {
        Self::within(object.bucket, method, &object.name)
    }

    /// Begins an operation that is sent without a signature.
    pub(super) fn anonymous(method: Method, path: &str) -> Self {
        let mut operation = Self::new(method, path);
        operation.request.sender = Sender::Anybody;
        operation.demands.is_anonymous = true;
        operation
    }

    pub(super) fn needs_right(&mut self, bucket: &'static str, access: Access) {
        self.demands.rights.push((bucket, access));
    }

    pub(super) fn needs_bucket(&mut self, bucket: &'static str, access: Access) {
        self.needs_right(bucket, access);
        self.refuses_if((404, "NoSuchBucket"), move |state| !has_bucket(state, bucket));
    }

    pub(super) fn needs_object(&mut self, object: &Object) {
        let name = object.name.clone();
        self.refuses_if(NO_SUCH_KEY, move |state| state.file(&name).is_none());
    }

    /// Demands that the limit for one file allows the size that the result would have. A quota may
    /// refuse it, too; the history checks that none is overrun.
    pub(super) fn needs_size(&mut self, size: impl Fn(&State) -> Option<u64> + 'static) {
        let size = Rc::new(size);
        let (bucket, _) = self.demands.rights[0];
        let added = Rc::clone(&size);
        self.may_refuse_if((403, "QuotaExceeded"), move |state| {
            added(state).is_some_and(|added| state.exceeds_quota(bucket, added))
        });
        let exceeds = move |state: &State| size(state) > Some(state.usage.capacity.file_bytes);
        self.refuses_if((400, "EntityTooLarge"), exceeds);
    }

    pub(super) fn refuses(&mut self, rule: impl Fn(&State) -> Option<Refusal> + 'static) {
        self.demands.rules.push(Rc::new(rule));
    }

    pub(super) fn refuses_if(&mut self, refusal: Refusal, test: impl Fn(&State) -> bool + 'static) {
        self.refuses(move |state| test(state).then_some(refusal));
    }

    /// Allows a refusal for something that is tested before the change, and not with it.
    pub(super) fn may_refuse_if(
        &mut self,
        refusal: Refusal,
        test: impl Fn(&State) -> bool + 'static,
    ) {
        self.excuses.push(Rc::new(move |state| test(state).then_some(refusal)));
    }

    /// Gives the reply for each state in which the request succeeds without a change.
    pub(super) fn answers(self, answer: impl Fn(&State) -> Option<Expected> + 'static) -> Self {
        Self { answer: Rc::new(answer), ..self }
    }

    /// Gives the reply for each transition that does what the request means.
    pub(super) fn makes(self, effect: impl Fn(&Transition) -> Option<Expected> + 'static) -> Self {
        Self { effect: Some(Rc::new(effect)), is_remembered: true, ..self }
    }

    pub(super) fn may_also(&mut self, effect: impl Fn(&Transition) -> bool + 'static) {
        self.side_effects.push(Rc::new(effect));
    }

    /// Adds a mistake to the request, for which it must be refused.
    pub(super) fn spoil(&mut self, rng: &mut Rng) {
        let request = &mut self.request;
        let refusals: &[Refusal] = if request.method.is_safe() || rng.chance(0.2) {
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
        self.is_remembered = false;
    }

    /// Accounts for the final reply to a request that the key with this id has signed.
    pub(super) fn judge(&self, call: &Call<'_>, key: &str, reply: &Reply) -> Check {
        let demands = &self.demands;
        if !reply.is_success() {
            return call.saw(reply, |state| {
                let excuses = self.excuses.iter().filter_map(|rule| rule(state));
                demands.refusals(state, key).chain(excuses).any(|it| reply.is(it))
            });
        }
        // A revocation affects a read only if that begins later.
        let states = call.states();
        let refusal = demands.refusal_of_key(&states[0], key);
        let explains = |state: &State| {
            let is_public = self.downloads.as_ref().is_some_and(|it| it.is_public(state));
            refusal.is_none_or(|it| it == ACCESS_DENIED && is_public)
                && demands.rules.iter().all(|rule| rule(state).is_none())
                && (self.answer)(state).is_some_and(|it| reply.matches(&it))
        };
        let Some(effect) = &self.effect else { return call.saw(reply, explains) };
        if states.iter().any(|state| explains(state)) {
            self.allow_effect(call, key, states[states.len() - 1].index);
            return Ok(());
        }
        call.changed(reply, |it| {
            effect(it).is_some_and(|it| reply.matches(&it)) && demands.are_met(&it.before, key)
        })
    }

    /// Accounts for a request that may or may not take effect, up to the index `last`.
    pub(super) fn allow_effect(&self, call: &Call<'_>, key: &str, last: u64) {
        let Some(effect) = self.effect.clone() else { return };
        let demands = self.demands.clone();
        let key = key.to_owned();
        call.may_change(move |it| {
            it.after.index <= last && effect(it).is_some() && demands.are_met(&it.before, &key)
        });
    }

    pub(super) fn allow_side_effects(&self, call: &Call<'_>, attempts: u32) {
        for effect in (0..attempts).flat_map(|_| self.side_effects.clone()) {
            call.may_change(move |it| effect(it));
        }
    }

    /// Counts how often a unique request was applied. The history does that only for files.
    pub(super) fn check_applied_once(&self, since: &[Rc<Transition>], reply: &Reply) -> Check {
        let Some(effect) = self.effect.as_ref().filter(|_| self.is_unique) else { return Ok(()) };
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

impl Demands {
    fn are_met(&self, state: &State, key: &str) -> bool {
        self.refusals(state, key).next().is_none()
    }

    fn refusals(&self, state: &State, key: &str) -> impl Iterator<Item = Refusal> {
        self.rules.iter().filter_map(move |rule| rule(state)).chain(self.refusal_of_key(state, key))
    }

    fn refusal_of_key(&self, state: &State, id: &str) -> Option<Refusal> {
        if self.is_anonymous {
            return None;
        }
        let Some(key) = state.access_keys.iter().find(|key| key.id == id) else {
            return Some((403, "InvalidAccessKeyId"));
        };
        let granted = |bucket: &str| key.grants.get(bucket).max(key.grants.get("*"));
        let lacks = self.rights.iter().any(|(bucket, access)| granted(bucket) < Some(access));
        lacks.then_some(ACCESS_DENIED)
    }
}
