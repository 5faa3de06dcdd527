//! Fetches revocation lists on a schedule, and stores those that are new.
//!
//! Every node downloads the lists, so that a blocked network path is noticed before a failover
//! needs it. The download server is not trusted: its lists pass the same checks as those that
//! operators upload.

mod download;

use std::path::Path;
use std::time::Duration;

use consensus::replication::line;
use consensus::{Line, Proposal};
use credential::pki::revocation;
use domain::apply::{outcome, rules};
use domain::auth::revocation::{List, check_update};
use domain::{Actor, Command, LineId, Rejection};
use futures::future::join_all;
use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use tokio::sync::Semaphore;

use self::download::{DownloadError, Downloader};
use crate::config::revocation_lists::{ListUrl, RevocationLists};
use crate::edge::Edge;
use crate::transport::listener::{self, read_certificates, unusable};

/// The maximum number of concurrent downloads. It bounds their memory use.
const CONCURRENT_MAX: usize = 4;
/// The maximum number of configured intermediate CAs. It bounds the search for a chain to a trust
/// anchor.
const INTERMEDIATES_MAX: usize = 32;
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
        "the list is not signed by a card anchor; check the URL, and add an intermediate \
         authority to revocation_lists.intermediates"
    )]
    UnknownSigner,
    #[error("{0}")]
    Invalid(String),
    #[error("the server's list has number {fetched}, which is not above the stored list's")]
    Older { fetched: String },
    #[error("the server's list is overdue: the authority has not published the next one")]
    Overdue,
    #[error("nodes cannot store lists until every node has been upgraded")]
    UpgradeIncomplete,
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

/// Downloads the configured revocation lists on a schedule.
pub(crate) struct ListFetcher {
    urls: Vec<ListUrl>,
    interval: Duration,
    downloader: Downloader,
    intermediates: Vec<CertificateDer<'static>>,
    permits: Semaphore,
}

impl ListFetcher {
    /// Reads the files that the settings name. Returns `None` if no URL is configured.
    pub(crate) fn from_config(config: &RevocationLists) -> Result<Option<Self>, listener::Error> {
        if config.urls.is_empty() {
            return Ok(None);
        }
        let mut roots = RootCertStore::empty();
        match &config.anchors {
            Some(path) => {
                let (_, damaged) = roots.add_parsable_certificates(read_pem(path, usize::MAX)?);
                if damaged > 0 {
                    return Err(unusable(path, "one of its certificates is damaged"));
                }
            }
            None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
        }
        let intermediates = match &config.intermediates {
            Some(path) => read_pem(path, INTERMEDIATES_MAX)?,
            None => Vec::new(),
        };
        Ok(Some(Self {
            urls: config.urls.clone(),
            interval: Duration::from_secs(config.interval_seconds),
            downloader: Downloader::new(roots, Duration::from_secs(config.timeout_seconds)),
            intermediates,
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
        edge.revocation_fetches().record(&url.text, false);
        // Give each node a slightly different interval. Usually one node then finds and stores a
        // new list before the others try.
        let percent = u32::try_from(edge.node().id().0 % 10).unwrap_or(0);
        let interval = self.interval - self.interval * percent / 100;
        let mut retry = FIRST_RETRY;
        loop {
            while !can_store(edge) {
                tokio::time::sleep(LEADER_POLL).await;
            }
            let result = self.fetch(edge, url).await;
            edge.revocation_fetches().record(&url.text, result.is_err());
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

    async fn fetch(&self, edge: &Edge, url: &ListUrl) -> Result<(), FetchError> {
        // The semaphore is never closed.
        let _permit = self.permits.acquire().await;
        let file = self.downloader.get(url).await?;
        let (anchors, intermediates) = (edge.parts().anchors_pem.get(), self.intermediates.clone());
        let verify = move || revocation::read_with_intermediates(&file, &anchors, &intermediates);
        let list = match tokio::task::spawn_blocking(verify).await {
            Ok(Ok(list)) => list,
            Ok(Err(revocation::Error::Signature)) => return Err(FetchError::UnknownSigner),
            Ok(Err(error)) => return Err(FetchError::Invalid(error.to_string())),
            Err(error) => return Err(FetchError::Invalid(error.to_string())),
        };
        store(edge, &list).await?;
        if list.next_update <= edge.now(&edge.node().main().state()) {
            return Err(FetchError::Overdue);
        }
        Ok(())
    }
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
    let held = list.counterpart(&state);
    let is_due = held.is_none_or(|held| held.next_update <= edge.now(&state));
    match on_main {
        Err(FetchError::Line(_)) => store_on(edge, &serving, list).await,
        Ok(()) if is_due => store_on(edge, &serving, list).await,
        Ok(()) | Err(_) => on_main,
    }
}

async fn store_on(edge: &Edge, line: &Line, list: &List) -> Result<(), FetchError> {
    // Check before proposing, so that an unchanged or invalid list adds nothing to the log.
    let state = line.state();
    let rejection = match check_update(&state, edge.now(&state), list) {
        Err(rejection) => rejection,
        Ok(()) if !state.has_rules(rules::V3) => return Err(FetchError::UpgradeIncomplete),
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

fn read_pem(path: &Path, max: usize) -> Result<Vec<CertificateDer<'static>>, listener::Error> {
    let (_, certificates) = read_certificates(path)?;
    if certificates.len() > max {
        let problem = format!("it holds more than {max} certificates");
        return Err(unusable(path, problem));
    }
    Ok(certificates)
}
