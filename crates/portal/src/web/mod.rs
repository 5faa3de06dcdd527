//! What all pages share: cookies, form protection, the layout and error handling.
//!
//! Every page is a GET, and every POST ends in a redirect, also when it fails. The back button,
//! a reload and the language switch therefore never send a form again.

mod assets;
mod calls;
mod check;
mod cookies;
mod failure;
mod fields;
mod form;
pub(crate) mod format;
mod layout;
mod middleware;
mod session;
mod site;
mod submissions;
mod turns;
mod upload;
mod visit;
mod waiting;

pub use assets::Assets;
pub(crate) use check::FormCheck;
pub(crate) use cookies::{CookieJar, unix_seconds};
pub use failure::{Failure, Reply};
pub use fields::FieldErrors;
pub use layout::{Layout, Notice, Tone, Width};
pub use middleware::secure_headers;
pub(crate) use middleware::{
    AUTHORIZE_PATH, END_SESSION_PATH, PeerAddress, allow_any_form_target, allow_framing_by,
    handle_page,
};
pub(crate) use session::{Area, LOGIN_SCOPE, Login, LoginCookie};
pub(crate) use site::Site;
pub(crate) use upload::{ACCESS_REVIEW_PATH, UPLOAD_PATH, read_form, uploaded_file};
pub use visit::Visit;
pub use waiting::WaitingRoom;
