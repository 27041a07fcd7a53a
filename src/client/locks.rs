//! The calls that acquire locks and observe their holders. A lock is a file with a TTL, which also
//! serves to elect a master, or to show that a program is alive. `guard.rs` renews a lock while it
//! is held.

use std::time::Duration;

use http::Method;
use jangada_engine::Consistency;
use jangada_engine::internal::Tenure;
use jangada_files::{LockToken, MAX_TTL, MIN_TTL};
use tokio::time::Instant;

use super::call::Client;
use super::error::{Error, Refusal};
use super::files::{check_name, valid_name};
use super::guard::Lock;
use crate::api::{Holder, LOCKS, MAX_VALUE_BYTES, RELEASE, RENEW, encode_path};
use crate::call::request::{Request, with_query};

/// How long one request may wait at a server for a lock or its holder. A longer wait is split into
/// several requests, to stay below the one-minute timeout of typical proxies.
const LONG_POLL: Duration = Duration::from_secs(50);

impl Client {
    /// Acquires a lock, which can also serve as a leader election, and keeps it until it is
    /// released or lost. `value` identifies the holder to other clients. If this program dies, the
    /// lock expires after `ttl`.
    ///
    /// If another client holds the lock, the call waits up to `wait`: [`Duration::ZERO`] tries
    /// once, and [`Duration::MAX`] waits indefinitely. If the future is dropped, the lock may have
    /// been granted already. Nobody renews it then, so it expires.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use jangada_client::{Client, Content, Error, Precondition};
    /// # async fn report(client: &Client) -> Result<(), Error> {
    /// let lock = client.lock("report.lock", "ada", Duration::from_secs(10), Duration::MAX).await?;
    /// let (fenced, content) = (client.if_lock(lock.token()), Content::from_bytes("all is well"));
    /// fenced.put("report", &content, Precondition::Always, |_| {}).await?;
    /// lock.release().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Error`]: `lock_held` if another client still holds the lock after `wait`, and
    /// `name_exists` if a file without a time to live has the name.
    pub async fn lock(
        &self,
        name: &str,
        value: &str,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Lock, Error> {
        self.acquire(name, value, ttl, wait, false).await
    }

    /// Announces that this program is alive, by creating a file that exists as long as the returned
    /// guard. Any existing file of that name is replaced, such as one from the program's previous
    /// run. Use [`holders`](Self::holders) or [`watch`](Self::watch) to observe a group of such
    /// files.
    pub async fn announce(&self, name: &str, value: &str, ttl: Duration) -> Result<Lock, Error> {
        self.acquire(name, value, ttl, Duration::ZERO, true).await
    }

    /// Releases the lock with this token, whoever has taken it.
    ///
    /// # Errors
    /// See [`Error`]: `lock_lost` if it is gone already.
    pub async fn unlock(&self, token: LockToken) -> Result<(), Error> {
        self.call(Request::keyed(Method::POST, RELEASE).if_lock(token)).await?.without_content()
    }

    /// Returns who holds a lock, if anybody does.
    pub async fn holder(&self, name: &str) -> Result<Option<Holder>, Error> {
        match self.ask_holder(name, Request::get(target(name)?)).await {
            Err(error) if error.code() == "no_such_file" => Ok(None),
            holder => holder.map(Some),
        }
    }

    /// Returns the holders of the locks whose names begin with `prefix`, sorted by name.
    pub async fn holders(&self, prefix: &str) -> Result<Vec<Holder>, Error> {
        let mut list = self.list(prefix, Consistency::Linearizable);
        let mut holders = Vec::new();
        while let Some(page) = list.next_page().await? {
            for lock in page.files.iter().filter(|it| it.ttl_ms.is_some()) {
                // The lock may have been released since it was listed.
                if let Some(holder) = self.holder(&lock.file.name).await? {
                    holders.push(holder);
                }
            }
        }
        Ok(holders)
    }

    /// Waits until a lock has a holder other than the `known` one, for example to observe an
    /// election. A holder that releases the lock before this call reads it is missed.
    pub async fn next_holder(&self, name: &str, known: Option<LockToken>) -> Result<Holder, Error> {
        // Use the connections that are reserved for locks, because the wait may be long.
        let client = self.for_locks();
        if let Some(known) = known {
            client.until_gone(name, known).await?;
        }

        // Poll until the lock exists. Once a server has responded, the requests are marked as
        // continuing, so that they are retried even while no server can be reached.
        let mut was_answered = known.is_some();
        loop {
            let request = Request::get(target(name)?).waiting(LONG_POLL).continuing(was_answered);
            match client.ask_holder(name, request).await {
                Err(error) if error.code() == "no_such_file" => was_answered = true,
                holder => return holder,
            }
        }
    }

    /// Waits until the lock `name` is no longer held with this token.
    pub(super) async fn until_gone(&self, name: &str, token: LockToken) -> Result<(), Error> {
        loop {
            // The server delays its response for up to `LONG_POLL` while the token holds the lock.
            let request = Request::get(target(name)?).if_lock(token).waiting(LONG_POLL);
            match self.ask_holder(name, request.continuing(true)).await {
                Err(error) if error.code() == "lock_lost" => return Ok(()),
                // A success means that the token still holds the lock, so poll again.
                holder => holder?,
            };
        }
    }

    /// Implements `lock` and `announce`. With `replace`, an existing file is overwritten instead of
    /// waited for.
    async fn acquire(
        &self,
        name: &str,
        value: &str,
        ttl: Duration,
        wait: Duration,
        replace: bool,
    ) -> Result<Lock, Error> {
        validate_value_and_ttl(value, ttl)?;
        let ttl_parameter = ("ttl", Some(format!("{}ns", ttl.as_nanos())));
        let replace_parameter = ("replace", replace.then(|| "true".to_owned()));
        let target = with_query(&target(name)?, &[ttl_parameter, replace_parameter]);

        // A long wait takes several requests, because proxies time out. The lock is also requested
        // again if it has expired before the client could confirm it. That request keeps the
        // idempotency key: an attempt that is delayed in the network takes an expired lock again,
        // unless a refusal has been saved under its own key.
        let client = self.for_locks();
        let began = Instant::now();
        let mut key = self.new_key();
        let mut was_answered = false;
        let mut was_granted = false;
        loop {
            let sent = Instant::now();
            let left = wait.saturating_sub(began.elapsed());
            let request = Request::keyed(Method::PUT, &target).with_key(&key);
            let mut request = request.text(value).continuing(was_answered);
            // A client from `if_lock` acquires this lock only while it holds that other lock.
            if let Some(fence) = self.fence {
                request = request.if_lock(fence);
            }
            match client.ask_holder(name, request.waiting(left.min(LONG_POLL))).await {
                // The lock was granted. Check that it has not expired since.
                Ok(Holder { token, .. }) => {
                    let confirmed = client.confirm_tenure(token, ttl, sent).await;
                    if let Some(tenure) = confirmed.map_err(after_grant)? {
                        return Ok(Lock::new(client, name, token, tenure));
                    }
                    was_granted = true;
                }
                // This request's wait has ended, but the caller's has not.
                Err(error) if error.code() == "lock_held" && left > LONG_POLL => {
                    key.advance();
                    was_granted = false;
                }
                Err(error) if was_granted => return Err(after_grant(error)),
                Err(error) => return Err(error),
            }

            // A server has responded, so retry further requests even while none can be reached.
            was_answered = true;
        }
    }

    /// Returns the tenure of a lock that was requested at `sent`, which says how long the lock is
    /// certainly held. Returns `None` if the lock has already expired.
    ///
    /// The client cannot know when the server granted the lock, so it must assume that the TTL
    /// started at `sent`. If the request has waited for long, little or nothing of the TTL is left
    /// by that count. The lock is then renewed first, until a renewal is confirmed in time.
    async fn confirm_tenure(
        &self,
        token: LockToken,
        ttl: Duration,
        sent: Instant,
    ) -> Result<Option<Tenure>, Error> {
        let mut tenure = Tenure::new(ttl, sent);
        // A tenure is fresh until its first renewal is due.
        let mut is_usable = tenure.is_fresh();
        while !is_usable {
            let renewal_sent = Instant::now();
            match self.call(Request::idempotent(RENEW).if_lock(token).continuing(true)).await {
                Err(error) if error.code() == "lock_lost" => return Ok(None),
                answer => answer?.without_content()?,
            }
            tenure.confirm(renewal_sent);
            is_usable = Instant::now() < tenure.deadline();
        }
        Ok(Some(tenure))
    }

    /// Sends a request that reads or acquires the lock `name`, and returns the holder from the
    /// response.
    async fn ask_holder(&self, name: &str, request: Request) -> Result<Holder, Error> {
        let answer = self.call(request).await.map_err(|error| match error {
            Error::Refused(refusal) if refusal.code == "no_such_route" => {
                let detail = format!(
                    "{refusal}. The server may be too old to support locks: if so, upgrade it"
                );
                Error::Refused(Refusal { detail, ..refusal })
            }
            error => error,
        })?;
        let holder: Holder = answer.json()?;
        check_name(&answer, &holder.name, name)?;
        Ok(holder)
    }
}

/// Converts an error after a lock was granted into `Error::Unknown`, because the caller may hold the
/// lock, or a delayed attempt may take it again. Only a final refusal rules that out.
fn after_grant(error: Error) -> Error {
    match &error {
        Error::Unknown(_) => error,
        Error::Refused(refusal) if refusal.is_final() => error,
        _ => Error::Unknown(error.to_string()),
    }
}

/// Returns the request path for a lock. Fails if the name is invalid.
fn target(name: &str) -> Result<String, Error> {
    Ok(format!("{LOCKS}{}", encode_path(valid_name(name)?)))
}

fn validate_value_and_ttl(value: &str, ttl: Duration) -> Result<(), Error> {
    if !(MIN_TTL..=MAX_TTL).contains(&ttl) {
        let reason = jangada_files::Refusal::BadTtl { ttl }.to_string();
        return Err(Error::InvalidRequest(reason));
    }

    let bytes = value.len();
    if bytes <= MAX_VALUE_BYTES {
        return Ok(());
    }
    let reason = format!("the lock's value has {bytes} bytes, but the limit is {MAX_VALUE_BYTES}");
    Err(Error::InvalidRequest(reason))
}
