//! Reads a form's body. A form with a file becomes an ordinary one, so that it is checked alike.

use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use data_encoding::BASE64URL_NOPAD;
use multer::Multipart;

use super::Visit;

/// The only page whose form may be large or have a file.
pub(crate) const UPLOAD_PATH: &str = "/dms/requests/upload";
const UPLOAD_BYTES_MAX: usize = 1024 * 1024;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);
const FORM_BYTES_MAX: usize = 16 * 1024;
/// Its forms name up to 500 accounts.
pub(crate) const ACCESS_REVIEW_PATH: &str = "/dms/access-review";
/// A step of a flow may carry a new passkey with its certificates.
const FLOW_FORM_BYTES_MAX: usize = 48 * 1024;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
const FILE_FIELD: &str = "file";

/// Returns the URL-encoded fields; `None` if the body is too large, too slow or damaged.
pub(crate) async fn read_form(request: &Parts, body: Body) -> Option<Bytes> {
    let is_upload = request.uri.path() == UPLOAD_PATH;
    let (bytes_max, limit) = match is_upload {
        true => (UPLOAD_BYTES_MAX, UPLOAD_TIMEOUT),
        false if request.uri.path().contains("/continue/") => (FLOW_FORM_BYTES_MAX, FORM_TIMEOUT),
        false if request.uri.path().starts_with(ACCESS_REVIEW_PATH) => {
            (FLOW_FORM_BYTES_MAX, FORM_TIMEOUT)
        }
        false => (FORM_BYTES_MAX, FORM_TIMEOUT),
    };
    let body = tokio::time::timeout(limit, to_bytes(body, bytes_max));
    let body = body.await.ok()?.ok()?;
    let kind = request.headers.get(CONTENT_TYPE).filter(|_| is_upload);
    match kind.and_then(|kind| multer::parse_boundary(kind.to_str().ok()?).ok()) {
        Some(boundary) => flatten(body, boundary).await,
        None => Some(body),
    }
}

async fn flatten(body: Bytes, boundary: String) -> Option<Bytes> {
    let mut parts = Multipart::new(Body::from(body).into_data_stream(), boundary);
    let mut fields = Vec::new();
    while let Some(part) = parts.next_field().await.ok()? {
        let name = part.name()?.to_owned();
        let value = match name == FILE_FIELD {
            true => BASE64URL_NOPAD.encode(&part.bytes().await.ok()?),
            false => part.text().await.ok()?,
        };
        fields.push((name, value));
    }
    let mut form = url::form_urlencoded::Serializer::new(String::new());
    Some(form.extend_pairs(fields).finish().into())
}

/// The file of the submitted form; `None` if there is none, or it is empty.
pub(crate) fn uploaded_file(v: &Visit) -> Option<Vec<u8>> {
    let file = BASE64URL_NOPAD.decode(v.field(FILE_FIELD).as_bytes());
    file.ok().filter(|file| !file.is_empty())
}
