//! Flags of `login`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Flags of `login`. There is none for a secret: other users of the machine can read flags.
#[derive(Debug, Clone, Args)]
pub struct Login {
    /// The person's user id or login name. Passwords and codes are read from a hidden prompt, or
    /// one per line from stdin.
    #[arg(value_parser = crate::value::user)]
    pub user: String,
    /// Log in to the institution's first application for users (or `ccms`), or for delegated
    /// administrators (or `dms`). Default: users, if the institution has an application for them.
    #[arg(long, value_enum)]
    pub portal: Option<Portal>,
    /// Log in to this application, through its first option with a code.
    #[arg(long, value_name = "ID", conflicts_with_all = ["portal", "option"])]
    pub application: Option<String>,
    /// Log in through this landing option. `tidemark institution show` lists them.
    #[arg(long, value_name = "ID", conflicts_with = "portal")]
    pub option: Option<String>,
    /// Set up two-factor authentication first.
    #[arg(long)]
    pub set_up: bool,
    /// With --set-up: the authenticator that the codes will come from.
    #[arg(long, value_enum, default_value_t, requires = "set_up")]
    pub channel: Channel,
    /// With --set-up: what the person presents besides the activation code. `second-half` is the
    /// spoken code.
    #[arg(long, value_enum, default_value_t, requires = "set_up")]
    pub proof: Proof,
    /// Read e-mailed codes from the nodes' outbox folders. For a local cluster without SMTP.
    #[arg(long)]
    pub outbox: bool,
    /// Print the access token.
    #[arg(long)]
    pub show_token: bool,
    /// A profile with a front end. The command acts as the first one.
    #[arg(long, env = "TIDEMARK_PROFILE", value_name = "FILE")]
    pub profile: PathBuf,
}

/// The audience of an application, as an institution file names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Portal {
    /// For users.
    #[value(alias = "ccms")]
    Users,
    /// For delegated administrators.
    #[value(alias = "dms")]
    Administrators,
}

/// The source of codes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Channel {
    /// An authenticator app.
    #[default]
    #[value(alias = "authenticator")]
    App,
    /// The registered e-mail address.
    #[value(alias = "e-mail")]
    Email,
}

/// The proof of identity for 2FA set-up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Proof {
    /// The spoken code from `tidemark account issue-code`.
    #[default]
    SecondHalf,
    /// The smartcard's password.
    CardPassword,
    /// The current password, if only the authenticators were reset.
    Password,
}
