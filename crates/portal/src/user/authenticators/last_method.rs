//! How this browser last logged in, which decides the main action of the login pages.
//!
//! The cluster must not reveal what an account has, so only the browser can know. The cookie names
//! no account, and is set only after a success.

use crate::web::Visit;

const COOKIE: &str = "method";
const COOKIE_SECONDS: i64 = 365 * 86_400;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::user) enum LastMethod {
    /// The password, then a code from an app or a mail.
    Code,
    /// A passkey alone.
    Passkey,
    PasswordAndPasskey,
}

impl LastMethod {
    fn name(self) -> &'static str {
        match self {
            Self::Code => "code",
            Self::Passkey => "passkey",
            Self::PasswordAndPasskey => "password-passkey",
        }
    }

    pub(in crate::user) fn remember(self, v: &Visit) {
        let name = self.name().to_owned();
        v.jar().set(COOKIE, name, Some(COOKIE_SECONDS));
    }

    pub(in crate::user) fn is_remembered(self, v: &Visit) -> bool {
        v.jar().get(COOKIE) == Some(self.name())
    }
}
