//! Fetches revocation lists on a schedule, and stores those that are new.
//!
//! Every node downloads the lists, so that a blocked network path is noticed before a failover
//! needs it. The download server is not trusted: its lists pass the same checks as those that
//! operators upload.

mod download;

use std::sync::Arc;
use std::time::Duration;

use consensus::replication::line;
use consensus::{Line, Proposal};
use credential::pki::card::Anchors;
use credential::pki::revocation;
use domain::apply::outcome;
use domain::auth::revocation::{List, check_update};
use domain::{Actor, Command, LineId, Rejection};
use futures::future::join_all;
use outbound::proxy::Proxy;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::download::{Download, DownloadError, Downloader, Version};
use crate::config::revocation_lists::{ListUrl, RevocationLists};
use crate::edge::Edge;
use crate::transport::listener;

/// The maximum number of concurrent downloads. It bounds their memory use.
const CONCURRENT_MAX: usize = 4;
/// The time after which a list is downloaded in full, in case the server or a cache wrongly reports
/// it as unchanged.
const UNCHANGED_MAX: Duration = Duration::from_secs(6 * 3_600);
/// How long a delta list waits for its full list, which is usually downloaded at the same time.
const BASE_WAIT: Duration = Duration::from_secs(5);
/// The delay before the first retry. It doubles with each further failure, up to the configured
/// download interval.
const FIRST_RETRY: Duration = Duration::from_secs(30);
const LEADER_POLL: Duration = Duration::from_millis(250);

/// Why a revocation list could not be updated. The stored list then stays in force.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Download(#[from] DownloadError),
    #[error(
        "the list is not signed by a card anchor; check the URL, and add the certificate of an \
         intermediate authority or a new key to revocation_lists.intermediates"
    )]
    UnknownSigner,
    #[error("{0}")]
    Invalid(String),
    #[error("the server's list has number {fetched}, which is not above the stored list's")]
    Older { fetched: String },
    #[error("the server's list is overdue: the authority has not published the next one")]
    Overdue,
    #[error("cannot store the list: {0}")]
    Line(#[from] line::Error),
}

impl FetchError {
    fn from_rejection(rejection: &Rejection, list: &List) -> Self {
        if let Rejection::RevocationListOlder { .. } = rejection {
            let fetched = list.number_text();
            Self::Older { fetched }
        } else if let Rejection::BadValues(problems) = rejection {
            Self::Invalid(format!("the list is refused: {}", problems.join("; ")))
        } else {
            Self::Invalid(format!("the list is refused: {}", rejection.code()))
        }
    }
}

/// The last successful download from one URL.
struct LastFetch {
    version: Version,
    at: Instant,
    /// The list, without its entries.
    summary: List,
    /// The certificates that the list was verified with.
    anchors: Arc<Anchors>,
}

impl LastFetch {
    /// Whether the same file would change nothing and raise no error now. Only then may the request
    /// be conditional.
    fn is_settled(&self, edge: &Edge) -> bool {
        let main = edge.node().main().state();
        let serving = edge.router().serving_line().state();
        let is_stored = self.summary.counterpart(&main).is_some_and(|stored| {
            stored.number_text() == self.summary.number_text() && stored.signer.is_some()
        });
        is_stored
            && self.at.elapsed() < UNCHANGED_MAX
            && Arc::ptr_eq(&self.anchors, &edge.parts().anchors.get())
            && edge.now(&main) < self.summary.next_update
            && !self.summary.is_due(&serving, edge.now(&serving))
    }
}

/// Downloads the configured revocation lists on a schedule.
pub(crate) struct ListFetcher {
    urls: Vec<ListUrl>,
    interval: Duration,
    downloader: Downloader,
    permits: Semaphore,
}

impl ListFetcher {
    /// Reads the files that the settings name. Returns `None` if no URL is configured.
    pub(crate) fn from_config(
        config: &RevocationLists,
        proxy: Option<&Proxy>,
    ) -> Result<Option<Self>, listener::Error> {
        if config.urls.is_empty() {
            return Ok(None);
        }
        let anchors = config.anchors.as_deref();
        let client = super::trust::http_client("revocation_lists.anchors", anchors, proxy)?;
        Ok(Some(Self {
            urls: config.urls.clone(),
            interval: Duration::from_secs(config.interval_seconds),
            downloader: Downloader::new(client, Duration::from_secs(config.timeout_seconds)),
            permits: Semaphore::new(CONCURRENT_MAX),
        }))
    }

    /// Fetches every list until the node stops.
    pub(crate) async fn run(self, edge: Edge) {
        tokio::select! {
            _ = join_all(self.urls.iter().map(|url| self.fetch_periodically(&edge, url))) => {}
            () = edge.stopped() => {}
        }
    }

    async fn fetch_periodically(&self, edge: &Edge, url: &ListUrl) {
        let record = |error: Option<String>| {
            let now = edge.now(&edge.node().main().state());
            edge.revocation_fetches().record(&url.text, error, now);
        };
        record(None);
        // Give each node a slightly different interval. Usually one node then finds and stores a
        // new list before the others try.
        let percent = u32::try_from(edge.node().id().0 % 10).unwrap_or(0);
        let interval = self.interval - self.interval * percent / 100;
        let mut retry = FIRST_RETRY;
        let mut last = None;
        loop {
            while !can_store(edge) {
                tokio::time::sleep(LEADER_POLL).await;
            }
            let result = Box::pin(self.fetch(edge, url, &mut last)).await;
            record(result.as_ref().err().map(ToString::to_string));
            let wait = match result {
                Ok(()) => {
                    retry = FIRST_RETRY;
                    interval
                }
                Err(error) => {
                    tracing::warn!(url = %url.text, "cannot update a revocation list: {error}");
                    let wait = retry.min(interval);
                    retry = wait * 2;
                    wait
                }
            };
            tokio::time::sleep(wait).await;
        }
    }

    async fn fetch(
        &self,
        edge: &Edge,
        url: &ListUrl,
        last: &mut Option<LastFetch>,
    ) -> Result<(), FetchError> {
        // The semaphore is never closed.
        let permit = self.permits.acquire().await;
        *last = last.take().filter(|last| last.is_settled(edge));
        let known = last.as_ref().map(|last| &last.version);
        let Download::File(file, version) = self.downloader.get(url, known).await? else {
            return Ok(());
        };
        *last = None;
        let anchors = edge.parts().anchors.get();
        let (trusted, now) = (Arc::clone(&anchors), edge.now(&edge.node().main().state()));
        let verify = move || revocation::read_at(&file, &trusted, now);
        let mut list = match tokio::task::spawn_blocking(verify).await {
            Ok(Ok(list)) => list,
            Ok(Err(revocation::Error::Signature)) => return Err(FetchError::UnknownSigner),
            Ok(Err(error)) => return Err(FetchError::Invalid(error.to_string())),
            Err(error) => return Err(FetchError::Invalid(error.to_string())),
        };
        if lacks_base(edge, &list) {
            // The full list's download may be waiting for this permit.
            drop(permit);
        }
        let deadline = Instant::now() + BASE_WAIT;
        while lacks_base(edge, &list) && Instant::now() < deadline {
            tokio::time::sleep(LEADER_POLL).await;
        }
        store(edge, &list).await?;
        if list.next_update <= edge.now(&edge.node().main().state()) {
            return Err(FetchError::Overdue);
        }
        list.serials = Vec::new();
        list.holds = Vec::new();
        *last = Some(LastFetch {
            version,
            at: Instant::now(),
            summary: list,
            anchors,
        });
        Ok(())
    }
}

fn lacks_base(edge: &Edge, list: &List) -> bool {
    list.lacks_base(&edge.node().main().state())
}

fn can_store(edge: &Edge) -> bool {
    let line = edge.router().serving_line();
    line.state().founding().is_some() && edge.router().has_leader(&line)
}

/// Stores a list on the main line, whose revocations apply on a branch too.
///
/// Storing a list on a branch adds an item to the must-repeat list, which operators must resolve at
/// rollover. So a branch gets the list only if the main line is unreachable, or if the branch's own
/// list is missing or overdue.
async fn store(edge: &Edge, list: &List) -> Result<(), FetchError> {
    let on_main = store_on(edge, &edge.node().main(), list).await;
    let serving = edge.router().serving_line();
    if serving.reference().line == LineId::Main {
        return on_main;
    }
    let state = serving.state();
    let is_due = list.is_due(&state, edge.now(&state));
    match on_main {
        Err(FetchError::Line(_)) => store_on(edge, &serving, list).await,
        // A delta list follows its full list, if only the branch could store that.
        Err(_) if lacks_base(edge, list) => store_on(edge, &serving, list).await,
        Ok(()) if is_due => store_on(edge, &serving, list).await,
        Ok(()) | Err(_) => on_main,
    }
}

async fn store_on(edge: &Edge, line: &Line, list: &List) -> Result<(), FetchError> {
    // Check before proposing, so that an unchanged or invalid list adds nothing to the log.
    let state = line.state();
    let rejection = match check_update(&state, edge.now(&state), list) {
        Err(rejection) => rejection,
        Ok(()) => {
            let proposal = Proposal {
                actor: Actor::Node(edge.node().id()),
                request: None,
                command: Command::SetRevocationList(Box::new(list.clone())),
                address: None,
            };
            match line.propose(proposal).await?.result {
                outcome::Result::Rejected(rejection) => rejection,
                outcome::Result::Done(_) | outcome::Result::FailedAttempt(_) => return Ok(()),
            }
        }
    };
    if rejection == Rejection::AlreadySo {
        return Ok(());
    }
    Err(FetchError::from_rejection(&rejection, list))
}
