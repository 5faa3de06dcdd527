//! Downloads one file over HTTP/1.1, within limits on its size, its time and its redirects.

mod redirect;

use std::io::{self, Read as _};
use std::net::IpAddr;
use std::time::Duration;

use credential::pki::revocation::LIST_BYTES_MAX;
use flate2::read::MultiGzDecoder;
use http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, DATE, ETAG, IF_MODIFIED_SINCE, IF_NONE_MATCH, LAST_MODIFIED,
    LOCATION,
};
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use outbound::http::{AddressGuard, Error as HttpError, HttpClient, Response};

use crate::config::revocation_lists::ListUrl;

const REDIRECTS_MAX: usize = 5;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Why a download failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DownloadError {
    #[error(transparent)]
    Http(HttpError),
    #[error("the server returned HTTP {0}")]
    Status(StatusCode),
    #[error("the server redirects more than {REDIRECTS_MAX} times; configure the final URL")]
    TooManyRedirects,
    #[error("the server redirects to something that is not an http or https URL without a user")]
    BadRedirect,
    #[error("the server redirects from https to http; configure the http URL if it is right")]
    Downgrade,
    #[error("it is a loopback or link-local address; configure its URL if it is right")]
    LocalRedirect,
    /// Names only the server, because the rest of a redirect's target can hold a secret.
    #[error("after a redirect to {server}: {cause}")]
    Redirected { server: String, cause: Box<Self> },
    #[error("the response is damaged gzip: {0}")]
    Gzip(io::Error),
    #[error("the response is larger than {} MiB", LIST_BYTES_MAX >> 20)]
    TooLarge,
    #[error("the download took longer than {0} s (revocation_lists.timeout_seconds)")]
    Timeout(u64),
}

impl From<HttpError> for DownloadError {
    fn from(error: HttpError) -> Self {
        if matches!(error, HttpError::Address) {
            Self::LocalRedirect
        } else if matches!(error, HttpError::TooLarge) {
            Self::TooLarge
        } else {
            Self::Http(error)
        }
    }
}

/// Identifies a downloaded file, so that the server can report that it has not changed.
#[derive(Debug, Clone)]
pub(super) struct Version {
    /// The URL that returned the file. The conditions mean nothing at any other.
    url: String,
    conditions: Vec<(HeaderName, HeaderValue)>,
}

impl Version {
    fn from_response(url: &ListUrl, headers: &HeaderMap) -> Self {
        let tag = headers.get(ETAG);
        // A file that was changed in the second of the response can change again in that second.
        let modified = headers.get(LAST_MODIFIED);
        let modified = modified.filter(|time| headers.get(DATE) != Some(*time));
        let conditions = [(IF_NONE_MATCH, tag), (IF_MODIFIED_SINCE, modified)].into_iter();
        let conditions = conditions.filter_map(|(name, value)| Some((name, value?.clone())));
        Self {
            url: url.text.clone(),
            conditions: conditions.collect(),
        }
    }
}

/// The result of a successful download.
#[derive(Debug)]
pub(super) enum Download {
    /// The file, decompressed.
    File(Vec<u8>, Version),
    /// The server still has the version that the caller named.
    Unchanged,
}

/// The response to one request.
enum Hop {
    Final(Download),
    Redirect(HeaderValue),
}

/// Downloads files, and follows their redirects.
pub(super) struct Downloader {
    http: HttpClient,
    timeout: Duration,
}

impl Downloader {
    pub(super) fn new(http: HttpClient, timeout: Duration) -> Self {
        Self { http, timeout }
    }

    /// Downloads the file, unless it still has the version `known`. The timeout includes name
    /// resolution and all redirects.
    pub(super) async fn get(
        &self,
        url: &ListUrl,
        known: Option<&Version>,
    ) -> Result<Download, DownloadError> {
        let download = Box::pin(self.follow(url, known));
        let result = tokio::time::timeout(self.timeout, download).await;
        result.map_err(|_| DownloadError::Timeout(self.timeout.as_secs()))?
    }

    async fn follow(
        &self,
        url: &ListUrl,
        known: Option<&Version>,
    ) -> Result<Download, DownloadError> {
        let (mut url, mut referrer) = (url.clone(), None::<IpAddr>);
        for redirects in 0..=REDIRECTS_MAX {
            let is_allowed = move |to| redirect::is_allowed(referrer, to);
            let guard = (redirects > 0).then_some::<AddressGuard<'_>>(&is_allowed);
            let result = self.request(&url, guard, known).await;
            let (server, hop) = result.map_err(|cause| match guard {
                Some(_) => DownloadError::Redirected {
                    server: url.server.to_string(),
                    cause: Box::new(cause),
                },
                None => cause,
            })?;
            match hop {
                Hop::Final(download) => return Ok(download),
                Hop::Redirect(location) => url = redirect::target(&url, location.as_bytes())?,
            }
            referrer = server;
        }
        Err(DownloadError::TooManyRedirects)
    }

    /// Sends one request. Also returns the server's address, unless a proxy hides it.
    async fn request(
        &self,
        url: &ListUrl,
        guard: Option<AddressGuard<'_>>,
        known: Option<&Version>,
    ) -> Result<(Option<IpAddr>, Hop), DownloadError> {
        let mut head = Request::get(&url.uri)
            .header(ACCEPT_ENCODING, "gzip")
            .header(CACHE_CONTROL, "no-cache");
        let known = known.filter(|known| known.url == url.text);
        let conditions = known.map_or(&[][..], |known| &known.conditions);
        for (name, value) in conditions {
            head = head.header(name, value);
        }
        let response = self.http.send_guarded(head, Vec::new(), guard).await?;
        let server = response.server();
        Ok((
            server,
            read_response(response, url, !conditions.is_empty()).await?,
        ))
    }
}

async fn read_response(
    mut response: Response,
    url: &ListUrl,
    is_conditional: bool,
) -> Result<Hop, DownloadError> {
    let status = response.status();
    if status == StatusCode::NOT_MODIFIED && is_conditional {
        return Ok(Hop::Final(Download::Unchanged));
    }
    if let Some(location) = response.headers().get(LOCATION)
        && status.is_redirection()
    {
        return Ok(Hop::Redirect(location.clone()));
    }
    if status != StatusCode::OK {
        return Err(DownloadError::Status(status));
    }
    let version = Version::from_response(url, response.headers());
    let body = response.body(LIST_BYTES_MAX).await?;
    // No list begins with these bytes. Unlike `Content-Encoding`, they also identify a `.gz` file.
    if body.starts_with(&GZIP_MAGIC) {
        let inflated = tokio::task::spawn_blocking(move || inflate(&body)).await;
        let file = inflated.map_err(|error| DownloadError::Gzip(error.into()))??;
        return Ok(Hop::Final(Download::File(file, version)));
    }
    Ok(Hop::Final(Download::File(body, version)))
}

fn inflate(compressed: &[u8]) -> Result<Vec<u8>, DownloadError> {
    let mut file = Vec::new();
    let mut limited = MultiGzDecoder::new(compressed).take(LIST_BYTES_MAX as u64 + 1);
    limited
        .read_to_end(&mut file)
        .map_err(DownloadError::Gzip)?;
    if file.len() > LIST_BYTES_MAX {
        return Err(DownloadError::TooLarge);
    }
    Ok(file)
}

#[cfg(test)]
mod tests;
