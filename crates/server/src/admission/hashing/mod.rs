//! The thread pool that hashes passwords.
//!
//! A hash takes 19 MiB and tens of milliseconds (S20), so dedicated threads keep it off the async
//! runtime. Each thread reuses one block of memory, and frees it when idle. A job that does not fit
//! in the queue is rejected at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use credential::Entropy;
use credential::password::phc::Params;
use credential::password::{self, Memory, Verdict, Verifier};
use credential::secret::Password;
use tokio::sync::oneshot;

mod huge_pages;
mod lanes;

pub(crate) use huge_pages::allow_huge_pages_for;
pub use huge_pages::restrict_huge_pages;
use huge_pages::with_huge_pages;
pub use lanes::Lane;
use lanes::{FairQueue, PushError};

/// How long an idle thread keeps its memory.
#[cfg(not(feature = "simulation"))]
const KEEP_MEMORY: std::time::Duration = std::time::Duration::from_secs(10);

/// An error from the hashing pool.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The queue is full.
    #[error("too many passwords are being checked; try again in a moment")]
    QueueFull,
    /// The threads have stopped.
    #[error("the hashing threads have stopped")]
    Stopped,
    /// Hashing failed.
    #[error(transparent)]
    Failed(#[from] password::Error),
}

type Reply<T> = oneshot::Sender<Result<T, Error>>;

enum Job {
    Verify(Box<PasswordCheck>, Reply<Verdict>),
    Hash(Box<Password>, Reply<Verifier>),
    MatchAny(Box<Password>, Vec<Verifier>, Reply<bool>),
}

impl Job {
    /// Whether its caller has gone.
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Verify(_, reply) => reply.is_closed(),
            Self::Hash(_, reply) => reply.is_closed(),
            Self::MatchAny(_, _, reply) => reply.is_closed(),
        }
    }

    /// Fails the job with an error.
    fn refuse(self, why: Error) {
        // Sending fails only if the caller has gone; ignore that.
        match self {
            Self::Verify(_, reply) => drop(reply.send(Err(why))),
            Self::Hash(_, reply) => drop(reply.send(Err(why))),
            Self::MatchAny(_, _, reply) => drop(reply.send(Err(why))),
        }
    }
}

/// A password to check against a stored hash (`verifier`). If there is none, a dummy hash is used,
/// so that the check takes the usual time (S23).
struct PasswordCheck {
    password: Password,
    verifier: Option<Verifier>,
    /// Receives a new hash if the password is right and the stored hash is outdated.
    rehash: Option<oneshot::Sender<Verifier>>,
}

/// A handle to the hashing threads. They stop when the last clone is dropped.
#[derive(Clone)]
pub struct HashingPool(Arc<PoolHandle>);

/// The pool's shared state. Dropping it closes the queue, which stops the threads.
struct PoolHandle {
    waiting: Arc<FairQueue<Job>>,
    /// The number of passwords verified or hashed so far.
    hashed: Arc<AtomicU64>,
}

impl Drop for PoolHandle {
    fn drop(&mut self) {
        self.waiting.close();
    }
}

impl std::fmt::Debug for HashingPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

impl HashingPool {
    /// Starts `threads` threads (one per core if 0), with a queue for `queue` jobs.
    ///
    /// # Errors
    /// `Failed` if the memory cannot be allocated, `Stopped` if a thread cannot be started.
    pub fn start(
        threads: usize,
        queue: usize,
        params: Params,
        entropy: Arc<dyn Entropy>,
    ) -> Result<Self, Error> {
        let count = match threads {
            0 => thread::available_parallelism().map_or(1, usize::from),
            some => some,
        };
        let waiting = Arc::new(FairQueue::new(queue));
        let hashed = Arc::new(AtomicU64::new(0));
        let pool = Self(Arc::new(PoolHandle {
            waiting: Arc::clone(&waiting),
            hashed: Arc::clone(&hashed),
        }));
        for index in 0..count {
            let mut memory = with_huge_pages(|| Memory::new(params))?;
            let dummy = Verifier::dummy(params, entropy.as_ref(), &mut memory)?;
            let worker = Worker {
                waiting: Arc::clone(&waiting),
                hashed: Arc::clone(&hashed),
                params,
                memory,
                dummy,
                entropy: Arc::clone(&entropy),
            };
            worker.spawn(index, count)?;
        }
        Ok(pool)
    }

    /// The number of passwords verified or hashed since the start.
    #[must_use]
    pub fn hashed(&self) -> u64 {
        self.0.hashed.load(Ordering::Relaxed)
    }

    /// Refuses a call whose job would not be queued, before any other work is spent on it.
    ///
    /// # Errors
    /// `QueueFull`.
    pub fn check_room(&self, lane: &Lane) -> Result<(), Error> {
        let has_room = self.0.waiting.has_room(lane);
        has_room.then_some(()).ok_or(Error::QueueFull)
    }

    /// Checks a password against a stored hash (`verifier`). Without a hash, the result is always
    /// `Wrong`. The check takes the standard time even if the hash is missing or cheaper (S23).
    ///
    /// If the password is right and the hash is outdated, a new hash is sent to `rehash` after the
    /// result is returned (S21). Otherwise nothing is sent.
    ///
    /// # Errors
    /// `QueueFull` if the queue is full, or if this job is evicted for one from a less busy source.
    pub async fn verify(
        &self,
        lane: &Lane,
        password: Password,
        verifier: Option<Verifier>,
        rehash: Option<oneshot::Sender<Verifier>>,
    ) -> Result<Verdict, Error> {
        let (reply, receiver) = oneshot::channel();
        let check = PasswordCheck {
            password,
            verifier,
            rehash,
        };
        self.enqueue(lane, Job::Verify(Box::new(check), reply))?;
        receiver.await.map_err(|_| Error::Stopped)?
    }

    /// Hashes a new password.
    ///
    /// # Errors
    /// `QueueFull` if the queue is full, or if this job is evicted for one from a less busy source.
    pub async fn hash(&self, lane: &Lane, password: Password) -> Result<Verifier, Error> {
        let (reply, receiver) = oneshot::channel();
        self.enqueue(lane, Job::Hash(Box::new(password), reply))?;
        receiver.await.map_err(|_| Error::Stopped)?
    }

    /// Whether the password matches any of these hashes. They are one job, so that in a rush a
    /// change of password waits for its turn once, and not once for each former password.
    ///
    /// # Errors
    /// `QueueFull` if the queue is full, or if this job is evicted for one from a less busy source.
    pub async fn matches_any(
        &self,
        lane: &Lane,
        password: Password,
        verifiers: Vec<Verifier>,
    ) -> Result<bool, Error> {
        let (reply, receiver) = oneshot::channel();
        self.enqueue(lane, Job::MatchAny(Box::new(password), verifiers, reply))?;
        receiver.await.map_err(|_| Error::Stopped)?
    }

    fn enqueue(&self, lane: &Lane, job: Job) -> Result<(), Error> {
        match self.0.waiting.push(lane, job) {
            Ok(None) => Ok(()),
            Ok(Some(evicted)) => {
                evicted.refuse(Error::QueueFull);
                Ok(())
            }
            Err((_, PushError::Full)) => Err(Error::QueueFull),
            Err((_, PushError::Closed)) => Err(Error::Stopped),
        }
    }
}

struct Worker {
    waiting: Arc<FairQueue<Job>>,
    hashed: Arc<AtomicU64>,
    params: Params,
    memory: Memory,
    dummy: Verifier,
    entropy: Arc<dyn Entropy>,
}

impl Worker {
    #[cfg(not(feature = "simulation"))]
    fn spawn(mut self, index: usize, threads: usize) -> Result<(), Error> {
        let threads = u32::try_from(threads).unwrap_or(u32::MAX);
        let run = move || {
            while let Some(job) = self.next_job(KEEP_MEMORY) {
                if job.is_abandoned() {
                    continue;
                }
                let began = std::time::Instant::now();
                // A panic fails this one request. The thread keeps no state between jobs.
                let _logged = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                    self.work(job);
                }));
                self.waiting.record(began.elapsed() / threads);
            }
        };
        let thread = thread::Builder::new().name(format!("hashing-{index}"));
        thread.spawn(run).map(drop).map_err(|_| Error::Stopped)
    }

    /// Waits for a job, and frees the Argon2 memory after `keep_memory` without one. The next job
    /// then waits for a new allocation. That delay does not depend on the account, so it reveals
    /// nothing (S23).
    #[cfg(not(feature = "simulation"))]
    fn next_job(&mut self, keep_memory: std::time::Duration) -> Option<Job> {
        if let Some(job) = self.waiting.pop_within(keep_memory) {
            return Some(job);
        }
        self.memory = Memory::default();
        let job = self.waiting.pop()?;
        // If this allocation fails, the job allocates again when it hashes, and reports the error.
        self.memory = with_huge_pages(|| Memory::new(self.params)).unwrap_or_default();
        Some(job)
    }

    /// Runs as a task with a fixed delay per job, because a simulation has only one thread.
    #[cfg(feature = "simulation")]
    #[allow(clippy::unnecessary_wraps, reason = "the threaded version can fail")]
    fn spawn(mut self, _index: usize, _threads: usize) -> Result<(), Error> {
        tokio::spawn(async move {
            while let Some(job) = self.waiting.next().await {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
                if !job.is_abandoned() {
                    self.work(job);
                }
            }
        });
        Ok(())
    }

    fn work(&mut self, job: Job) {
        // Ignore send errors: the caller may leave during hashing.
        match job {
            Job::Verify(check, reply) => {
                self.hashed.fetch_add(1, Ordering::Relaxed);
                let PasswordCheck {
                    password,
                    verifier,
                    rehash,
                } = *check;
                let verdict = self.verify(&password, verifier.as_ref());
                let needs_rehash = match verdict {
                    Ok(Verdict::Right) => {
                        verifier.is_some_and(|verifier| verifier.needs_rehash(&self.params))
                    }
                    Ok(Verdict::RightAsTyped) => true,
                    Ok(Verdict::Wrong) | Err(_) => false,
                };
                let _gone = reply.send(verdict.map_err(Error::from));
                // Rehash after replying, so that timing does not reveal a correct password.
                if let (true, Some(rehash)) = (needs_rehash, rehash) {
                    self.rehash_password(&password, rehash);
                }
            }
            Job::Hash(password, reply) => {
                self.hashed.fetch_add(1, Ordering::Relaxed);
                let _gone = reply.send(self.hash(&password).map_err(Error::from));
            }
            Job::MatchAny(password, verifiers, reply) => {
                // A match does not end the loop, so that the duration reveals nothing.
                let matched = verifiers.iter().try_fold(false, |matched, verifier| {
                    self.hashed.fetch_add(1, Ordering::Relaxed);
                    let verdict = self.verify(&password, Some(verifier))?;
                    Ok(matched || verdict != Verdict::Wrong)
                });
                let _gone = reply.send(matched);
            }
        }
    }

    fn verify(
        &mut self,
        password: &Password,
        verifier: Option<&Verifier>,
    ) -> Result<Verdict, password::Error> {
        let Some(verifier) = verifier else {
            return password::verify(password, &self.dummy, &mut self.memory)
                .map(|_| Verdict::Wrong);
        };
        let verdict = password::verify(password, verifier, &mut self.memory)?;
        if let Some(missing) = self.params.padding_after(verifier.work_kib()) {
            password::hash_for_padding(password, missing, &mut self.memory)?;
        }
        Ok(verdict)
    }

    fn hash(&mut self, password: &Password) -> Result<Verifier, password::Error> {
        password::hash(
            password,
            self.params,
            self.entropy.as_ref(),
            &mut self.memory,
        )
    }

    fn rehash_password(&mut self, password: &Password, rehash: oneshot::Sender<Verifier>) {
        match self.hash(password) {
            Ok(verifier) => {
                let _gone = rehash.send(verifier);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot rehash a password; the next login will retry")
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail loudly")]
mod tests {
    use super::*;
    use credential::SeededEntropy;

    fn password(text: &str) -> Password {
        Password::parse(text).ok().unwrap()
    }

    fn lane() -> Lane {
        Lane {
            caller: "front-end/web".to_owned(),
            address: "192.0.2.1".to_owned(),
            person: "U1".to_owned(),
        }
    }

    fn pool_params() -> Params {
        Params::new(256, 2, 1).unwrap_or(Params::STANDARD)
    }

    fn pool(threads: usize, queue: usize) -> HashingPool {
        HashingPool::start(
            threads,
            queue,
            pool_params(),
            Arc::new(SeededEntropy::new(1)),
        )
        .unwrap()
    }

    /// Hashes the password "low tide at noon" with these parameters.
    fn stored_verifier(params: Params) -> Verifier {
        let mut memory = Memory::new(params).unwrap();
        let entropy = SeededEntropy::new(2);
        let stored_verifier =
            password::hash(&password("low tide at noon"), params, &entropy, &mut memory);
        stored_verifier.ok().unwrap()
    }

    fn worker() -> Worker {
        let entropy: Arc<dyn Entropy> = Arc::new(SeededEntropy::new(1));
        let mut memory = Memory::new(pool_params()).unwrap();
        let dummy = Verifier::dummy(pool_params(), entropy.as_ref(), &mut memory);
        Worker {
            waiting: Arc::new(FairQueue::new(1)),
            hashed: Arc::default(),
            params: pool_params(),
            dummy: dummy.ok().unwrap(),
            memory,
            entropy,
        }
    }

    fn cheaper_params() -> Params {
        Params::new(96, 1, 1).unwrap_or(Params::STANDARD)
    }

    #[test]
    fn password_check_costs_the_same_for_a_standard_hash_a_cheaper_hash_or_no_hash_s23() {
        let mut worker = worker();
        let salted_sha = Verifier::parse("{SSHA}nY3XciKCG/gkt6gc1cJg5fs8Uo8nxDgH").unwrap();
        for verifier in [
            None,
            Some(stored_verifier(pool_params())),
            Some(stored_verifier(cheaper_params())),
            Some(salted_sha),
        ] {
            // If Unicode normalisation changes a password, it is hashed twice: normalised and as
            // typed. This holds for every kind of stored hash.
            for (text, forms) in [
                ("low tide at noon", 1),
                ("high tide", 1),
                ("ｌow tide at noon", 2),
                ("ｈigh tide", 2),
            ] {
                let before = worker.memory.worked_kib();
                worker.verify(&password(text), verifier.as_ref()).unwrap();
                let worked = worker.memory.worked_kib() - before;
                assert_eq!(worked, forms * pool_params().work_kib());
            }
        }
    }

    #[cfg(not(feature = "simulation"))]
    #[test]
    fn hashing_thread_frees_its_argon2_buffer_only_when_it_has_no_more_jobs() {
        let mut worker = worker();
        let job = Job::Hash(Box::new(password("low tide at noon")), oneshot::channel().0);
        assert!(worker.waiting.push(&lane(), job).is_ok());
        assert!(worker.next_job(KEEP_MEMORY).is_some());
        assert_eq!(worker.memory.worked_kib(), pool_params().work_kib());
        worker.waiting.close();
        assert!(worker.next_job(KEEP_MEMORY).is_none());
        assert_eq!(worker.memory.worked_kib(), 0, "the memory was replaced");
        let verifier = stored_verifier(pool_params());
        let verdict = worker.verify(&password("low tide at noon"), Some(&verifier));
        assert_eq!(verdict, Ok(Verdict::Right));
    }

    #[tokio::test]
    async fn correct_password_with_an_outdated_weak_hash_gets_a_new_hash_s21() {
        let lane = lane();
        let pool = pool(1, 4);
        for (text, params, expected) in [
            ("low tide at noon", cheaper_params(), true),
            ("high tide at noon", cheaper_params(), false),
            ("low tide at noon", pool_params(), false),
        ] {
            let (sender, rehash) = oneshot::channel();
            let verdict = pool.verify(
                &lane,
                password(text),
                Some(stored_verifier(params)),
                Some(sender),
            );
            verdict.await.unwrap();
            let rehash = rehash.await.ok();
            assert_eq!(rehash.is_some(), expected, "{text}");
            if let Some(rehash) = rehash {
                assert_eq!(rehash.work_kib(), pool_params().work_kib());
                let verdict = pool.verify(&lane, password(text), Some(rehash), None).await;
                assert_eq!(verdict, Ok(Verdict::Right));
            }
        }
    }

    #[tokio::test]
    async fn password_hash_verifies_only_the_password_that_it_was_made_from() {
        let lane = lane();
        let pool = pool(1, 4);
        let verifier = || async { pool.hash(&lane, password("low tide at noon")).await.ok() };
        let right = pool.verify(&lane, password("low tide at noon"), verifier().await, None);
        assert_eq!(right.await, Ok(Verdict::Right));
        let wrong = pool.verify(&lane, password("high tide at noon"), verifier().await, None);
        assert_eq!(wrong.await, Ok(Verdict::Wrong));
    }

    #[tokio::test]
    async fn former_passwords_take_one_place_in_the_queue_and_are_all_checked_s17() {
        let (pool, lane) = (pool(1, 1), lane());
        for (text, expected) in [("low tide at noon", true), ("high tide at noon", false)] {
            let former = Vec::from_iter((0..4).map(|_| stored_verifier(pool_params())));
            let before = pool.hashed();
            let matched = pool.matches_any(&lane, password(text), former).await;
            assert_eq!((matched, pool.hashed() - before), (Ok(expected), 4));
        }
    }

    #[tokio::test]
    async fn any_password_is_reported_as_wrong_if_the_account_has_no_password_hash_s23() {
        let lane = lane();
        let pool = pool(1, 4);
        let verdict = pool
            .verify(&lane, password("whatever it is"), None, None)
            .await;
        assert_eq!(verdict, Ok(Verdict::Wrong));
    }

    #[tokio::test]
    async fn full_hashing_queue_rejects_a_job_immediately() {
        // This pool has no threads, so jobs stay in the queue.
        let pool = HashingPool(Arc::new(PoolHandle {
            waiting: Arc::new(FairQueue::new(1)),
            hashed: Arc::default(),
        }));
        let lane = lane();
        let first = pool.verify(&lane, password("the first one"), None, None);
        let second = pool.hash(&lane, password("the second one"));
        tokio::select! {
            biased;
            _ = first => panic!("the first job has no worker and cannot finish"),
            evicted = second => assert_eq!(evicted.err(), Some(Error::QueueFull)),
        }
    }
}
