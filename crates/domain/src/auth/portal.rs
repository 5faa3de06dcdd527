//! The two portals (for users and for administrators), and the login options as logins and tokens
//! store them (R20–R24).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::auth::factor::Method;
use crate::directory::account::Class;
use crate::primitives::id::{NAME_BYTES_MAX, well_formed};

/// The portal for users, or the one for delegated administrators. The variants are named after the
/// default applications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Portal {
    /// All applications for users.
    Ccms,
    /// The application for delegated administrators, under `/dms` (R20).
    Dms,
}

impl Portal {
    /// Names the people who log in at this portal, in the plural.
    #[must_use]
    pub fn people(self) -> &'static str {
        match self {
            Self::Ccms => "users",
            Self::Dms => "administrators",
        }
    }

    /// Returns the class of accounts that may log in at this portal (R50).
    #[must_use]
    pub fn class(self) -> Class {
        match self {
            Self::Ccms => Class::User,
            Self::Dms => Class::DelegatedAdmin,
        }
    }
}

impl fmt::Display for Portal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ccms => "CCMS",
            Self::Dms => "DMS",
        })
    }
}

/// The id of a login option. It is stored inline, so that a login or token needs no allocation for
/// it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct OptionId([u8; NAME_BYTES_MAX]);

impl OptionId {
    /// Returns the id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let text = self.0.split(|byte| *byte == 0).next().unwrap_or_default();
        str::from_utf8(text).unwrap_or_default()
    }
}

impl TryFrom<String> for OptionId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if !well_formed(&text) {
            return Err(format!(
                "an option id must be 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' or '.', \
                 starting with a letter or digit"
            ));
        }
        let mut bytes = [0; NAME_BYTES_MAX];
        for (slot, byte) in bytes.iter_mut().zip(text.bytes()) {
            *slot = byte;
        }
        Ok(Self(bytes))
    }
}

impl From<OptionId> for String {
    fn from(id: OptionId) -> Self {
        id.as_str().to_owned()
    }
}

impl fmt::Debug for OptionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The option that a person chose on the login page. The [institution](super::institution) defines
/// its scopes.
///
/// The built-in options keep their variants from release 0.1.0, so that stored digests do not
/// change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LandingOption {
    /// Smartcard login to both CCMS services: online functions and report download (R22).
    SmartcardOnlineAndReports,
    /// Smartcard login to DMS, for security management (R24).
    SmartcardSecurity,
    /// OTP login to the online functions of CCMS (R23).
    OtpOnline,
    /// OTP login to CCMS, to download overnight reports (R23).
    OtpReports,
    /// OTP login to DMS, for security management (R24).
    OtpSecurity,
    /// An option that the institution configured. It needs rules version 3 (see `apply::rules`).
    Configured {
        /// The option's id.
        id: OptionId,
        /// The portal that serves the option's application.
        portal: Portal,
        /// The option's login method.
        method: Method,
    },
    /// A user's login for an OpenID Connect client. It has no scope of the institution's, except
    /// through single sign-on. It needs rules version 5.
    SingleSignOn {
        /// The login method.
        method: Method,
    },
}

/// The options with which users log in for an OpenID Connect client. Administrators use their
/// console's options.
pub const SINGLE_SIGN_ON_OPTIONS: [LandingOption; 2] = [
    LandingOption::SingleSignOn {
        method: Method::Otp,
    },
    LandingOption::SingleSignOn {
        method: Method::Smartcard,
    },
];

/// The built-in login options.
pub const LANDING_OPTIONS: [LandingOption; 5] = [
    LandingOption::SmartcardOnlineAndReports,
    LandingOption::OtpOnline,
    LandingOption::OtpReports,
    LandingOption::SmartcardSecurity,
    LandingOption::OtpSecurity,
];

impl LandingOption {
    /// Returns the built-in option with these values if there is one, or else `Configured`.
    pub(crate) fn new(id: OptionId, portal: Portal, method: Method) -> Self {
        let same = |preset: &Self| {
            (preset.portal(), preset.method()) == (portal, method) && preset.id() == id.as_str()
        };
        let preset = LANDING_OPTIONS.into_iter().find(same);
        preset.unwrap_or(Self::Configured { id, portal, method })
    }

    /// The stable id.
    #[must_use]
    pub fn id(&self) -> &str {
        match self {
            Self::SmartcardOnlineAndReports => "ccms-smartcard-online-and-reports",
            Self::SmartcardSecurity => "dms-smartcard-security",
            Self::OtpOnline => "ccms-otp-online",
            Self::OtpReports => "ccms-otp-reports",
            Self::OtpSecurity => "dms-otp-security",
            Self::Configured { id, .. } => id.as_str(),
            // A configured id cannot contain a colon.
            Self::SingleSignOn { method } => match method {
                Method::Otp => "openid:otp",
                Method::Smartcard => "openid:smartcard",
            },
        }
    }

    /// Returns the option's portal.
    #[must_use]
    pub fn portal(self) -> Portal {
        match self {
            Self::SmartcardOnlineAndReports | Self::OtpOnline | Self::OtpReports => Portal::Ccms,
            Self::SmartcardSecurity | Self::OtpSecurity => Portal::Dms,
            Self::Configured { portal, .. } => portal,
            Self::SingleSignOn { .. } => Portal::Ccms,
        }
    }

    /// Returns the option's login method.
    #[must_use]
    pub fn method(self) -> Method {
        match self {
            Self::SmartcardOnlineAndReports | Self::SmartcardSecurity => Method::Smartcard,
            Self::OtpOnline | Self::OtpReports | Self::OtpSecurity => Method::Otp,
            Self::Configured { method, .. } | Self::SingleSignOn { method } => method,
        }
    }
}
