//! Flags of the `account` commands that act on one account.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use domain::sso::role::Role;

use crate::args::{Change, Confirm, Connection};
use crate::commands::both_lines::LineFlags;

/// Commands for one account. Removing access is immediate. Granting access creates a change
/// request, which a second person approves.
#[derive(Debug, Clone, Subcommand)]
pub enum AccountCommand {
    /// Show one account, with its authenticators and recovery codes.
    #[command(after_help = "Example:\n  tidemark account show C00001U1")]
    Show(Show),
    /// List an account's authenticators, and count its recovery codes.
    #[command(after_help = "Example:\n  tidemark account authenticators C00001U1")]
    Authenticators(Show),
    /// List accounts.
    #[command(
        after_help = "Example:\n  tidemark account list --participant C00001 --status locked"
    )]
    List(List),
    /// Block an account and end its tokens immediately.
    #[command(
        after_help = "Example:\n  tidemark account suspend C00001U1 --reason \"left the firm\""
    )]
    Suspend(Suspend),
    /// Shut a thief out immediately: suspend the account, and end its logins, credentials, recovery
    /// codes and waiting requests. Shows the way back for the owner.
    #[command(
        after_help = "Example:\n  tidemark account stolen C00001U1 --both-lines --reason phishing"
    )]
    Stolen(Suspend),
    /// Revoke an account's smartcard and end its tokens immediately.
    #[command(
        after_help = "Example:\n  tidemark account revoke-card C00001U1 --reason \"card lost\""
    )]
    RevokeCard(Removal),
    /// Remove one authenticator and end the account's tokens immediately. After the last one, the
    /// person needs a recovery code, or `account reset-channel`.
    #[command(
        after_help = "Example:\n  tidemark account revoke-authenticator C00001U1 1686391260000 \
         --reason \"key lost\""
    )]
    RevokeAuthenticator(RevokeAuthenticator),
    /// Revoke an account's two-factor login (its password, and every authenticator and recovery
    /// code) on the main line immediately, even while a branch is serving. Without --both-lines, it
    /// takes the resource name only.
    #[command(
        after_help = "Example:\n  tidemark account revoke-otp participants/C00001/users/C00001U1 \
         --reason \"phone stolen\""
    )]
    RevokeOtp(Removal),
    /// Remove a role immediately, and log the person out of that application's client.
    #[command(
        after_help = "Example:\n  tidemark account remove-role C00001U1 trading/dealer --reason \
         \"changed desk\""
    )]
    RemoveRole(RemoveRole),
    /// Remove a machine's key immediately, and end the tokens that it got. The participant can never
    /// add that key again.
    #[command(
        after_help = "Example:\n  tidemark account remove-key C00001M1 9f3c41d2 --reason \"key leaked\""
    )]
    RemoveKey(RemoveKey),
    /// End all of an account's tokens immediately.
    #[command(
        after_help = "Example:\n  tidemark account end-tokens C00001U1 --reason \"terminal left \
         open\""
    )]
    EndTokens(Removal),
    /// Issue a spoken code, which a person without a smartcard needs to set up two-factor
    /// authentication. Where a passkey is required, it also lets a person with only codes add one.
    /// Whoever entered or approved a new person's e-mail address cannot issue it.
    #[command(after_help = "Example:\n  tidemark account issue-code C00001A1 --as carol")]
    IssueCode(AccountChange),
    /// Change the account holder's name.
    #[command(after_help = "Example:\n  tidemark account rename C00001A1 \"Chan Tai Man\"")]
    Rename(Rename),
    /// Request a new account. Operators create delegated administrators, who create their firm's
    /// users.
    #[command(after_help = "Example:\n  tidemark account create \
         participants/C00001/delegatedAdmins/C00001A1 --title \"Ada Chan\" --email \
         ada@example.com --reason \"new firm\"")]
    Create(Create),
    /// Request a new or replacement smartcard.
    #[command(
        after_help = "Example:\n  tidemark account register-card C00001U1 --card K100000077 \
         --card-verifier-file card.phc --reason \"card expired\""
    )]
    RegisterCard(RegisterCard),
    /// Request a role for a delegated administrator. Users get roles from their firm's
    /// administrators, or by `account import-roles`. Hotline staff need `tidemark/help-desk`,
    /// and a read-only auditor `tidemark/auditor`.
    #[command(
        after_help = "Example:\n  tidemark account grant-role C00001A1 billing/viewer --reason \
         \"pays the invoices\""
    )]
    GrantRole(GrantRole),
    /// Request that a suspension be lifted.
    #[command(
        after_help = "Example:\n  tidemark account resume C00001A1 --reason \"back from leave\""
    )]
    Resume(ConditionalChange),
    /// Request that an account locked by failed logins be unlocked.
    #[command(
        after_help = "Example:\n  tidemark account unlock C00001A1 --method otp --reason \
         \"verified by phone\""
    )]
    Unlock(Unlock),
    /// Request a new registered e-mail address.
    #[command(
        after_help = "Example:\n  tidemark account set-email C00001A1 ada@example.com --reason \
         \"new domain\""
    )]
    SetEmail(SetEmail),
    /// Request a reset of the password for two-factor login. The authenticators stay.
    #[command(
        after_help = "Example:\n  tidemark account reset-password C00001A1 --reason forgotten"
    )]
    ResetPassword(Replace),
    /// Request the removal of every authenticator, including passkeys, and every recovery code. The
    /// password stays.
    #[command(
        after_help = "Example:\n  tidemark account reset-channel C00001A1 --lost --reason \
         \"phone lost\""
    )]
    ResetChannel(Replace),
    /// Request the removal of the password for two-factor login, and of every authenticator and
    /// recovery code. The person sets up again.
    #[command(after_help = "Example:\n  tidemark account reset C00001A1 --reason \"both lost\"")]
    Reset(ConditionalChange),
    /// Request permanent deletion of an account. Its id cannot be reused.
    #[command(
        after_help = "Example:\n  tidemark account delete C00001A1 --reason \"left the firm\""
    )]
    Delete(Delete),
}

/// Flags of `account show` and `account authenticators`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// The user id, a login name, or the resource name.
    pub account: String,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `account list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// Only this participant's accounts.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant)]
    pub participant: Option<String>,
    /// Only accounts of this class.
    #[arg(long, value_enum)]
    pub class: Option<Class>,
    /// Only accounts with this status.
    #[arg(long, value_enum)]
    pub status: Option<Status>,
    /// Only accounts at this stage of the migration. `initiated` means set up, with a smartcard too.
    #[arg(long, value_enum)]
    pub stage: Option<Stage>,
    /// Only the holders of this role.
    #[arg(long, value_name = "APPLICATION/ROLE")]
    pub role: Option<Role>,
    /// Only accounts with a passkey, or only those without.
    #[arg(long, value_enum)]
    pub passkey: Option<YesNo>,
    /// Only people and machines that were not created, resumed or used in this many days.
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u32).range(1..))]
    pub unused_days: Option<u32>,
    #[command(flatten)]
    pub connection: Connection,
}

/// The value of a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum YesNo {
    /// Has at least one.
    Yes,
    /// Has none.
    No,
}

/// The class of an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Class {
    /// Users of the CCMS portal.
    User,
    /// Delegated administrators.
    Da,
    /// Machines. Without this or --role, the list has none.
    Machine,
}

/// Whether an account may be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Status {
    /// Can log in.
    Active,
    /// Suspended by an administrator or operator.
    Suspended,
    /// Locked after failed logins.
    Locked,
    /// On hold after a rollover.
    Held,
    /// Permanently deleted.
    Deleted,
}

/// An account's stage in the migration to 2FA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Stage {
    /// Has a card but no e-mail address, so cannot set up two-factor authentication.
    #[value(alias = "smartcard only", alias = "no e-mail")]
    SmartcardOnly,
    /// Has an e-mail address, but has not set up two-factor authentication.
    #[value(alias = "e-mail registered", alias = "not initiated")]
    EmailRegistered,
    /// Has set up two-factor authentication, and still has a card.
    Initiated,
    /// Has set up two-factor authentication, and has no card.
    #[value(alias = "2FA only")]
    TwoFactorOnly,
}

/// A login method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Method {
    /// Smartcard login: the card and its password.
    Smartcard,
    /// Two-factor login: a password and a code, or a passkey.
    Otp,
}

/// A change to one account.
#[derive(Debug, Clone, Args)]
pub struct AccountChange {
    /// The user id, a login name, or the resource name.
    pub account: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// A removal of one account's access.
#[derive(Debug, Clone, Args)]
pub struct Removal {
    #[command(flatten)]
    pub on: AccountChange,
    #[command(flatten)]
    pub lines: LineFlags,
}

/// A change that can be made conditional on the account's version.
#[derive(Debug, Clone, Args)]
pub struct ConditionalChange {
    #[command(flatten)]
    pub of: AccountChange,
    /// Apply only if the account still has this etag, from `account show --output json`.
    #[arg(long)]
    pub etag: Option<String>,
}

/// A change that replaces a credential or an address.
#[derive(Debug, Clone, Args)]
pub struct Replace {
    #[command(flatten)]
    pub on: ConditionalChange,
    /// The old one is lost or compromised. Without this flag, it works again if a rollover, a
    /// promotion or a restore drops this change.
    #[arg(long)]
    pub lost: bool,
}

/// Flags of `account suspend` and `account stolen`.
#[derive(Debug, Clone, Args)]
pub struct Suspend {
    /// Apply to the main line, so that the change survives rollover. Default: the line that is
    /// serving, which may be a branch.
    #[arg(long, conflicts_with = "both_lines")]
    pub main_line: bool,
    #[command(flatten)]
    pub on: AccountChange,
    #[command(flatten)]
    pub lines: LineFlags,
}

/// Flags of `account grant-role`.
#[derive(Debug, Clone, Args)]
pub struct GrantRole {
    #[command(flatten)]
    pub on: ConditionalChange,
    /// The role, as APPLICATION/ROLE.
    pub role: Role,
}

/// Flags of `account remove-role`.
#[derive(Debug, Clone, Args)]
pub struct RemoveRole {
    /// Apply to the main line, so that the change survives rollover. Default: the line that is
    /// serving, which may be a branch.
    #[arg(long, conflicts_with = "both_lines")]
    pub main_line: bool,
    #[command(flatten)]
    pub on: AccountChange,
    /// The role, as APPLICATION/ROLE.
    pub role: Role,
    #[command(flatten)]
    pub lines: LineFlags,
}

/// Flags of `account revoke-authenticator`.
#[derive(Debug, Clone, Args)]
pub struct RevokeAuthenticator {
    /// Apply to the main line, so that the change survives rollover. Default: the line that is
    /// serving, which may be a branch.
    #[arg(long, conflicts_with = "both_lines")]
    pub main_line: bool,
    #[command(flatten)]
    pub on: AccountChange,
    /// The authenticator's id, from `account authenticators`.
    pub authenticator: u64,
    #[command(flatten)]
    pub lines: LineFlags,
}

/// Flags of `account remove-key`.
#[derive(Debug, Clone, Args)]
pub struct RemoveKey {
    #[command(flatten)]
    pub on: AccountChange,
    /// The key's id from `account show`, or its first 8 digits or more.
    pub key: String,
}

/// Flags of `account rename`.
#[derive(Debug, Clone, Args)]
pub struct Rename {
    #[command(flatten)]
    pub on: ConditionalChange,
    /// The person's name.
    pub title: String,
}

/// Flags of `account create`.
#[derive(Debug, Clone, Args)]
pub struct Create {
    /// `participants/{p}/delegatedAdmins/{d}`, or `participants/{p}/users/{u}`.
    pub name: String,
    /// The person's name.
    #[arg(long)]
    pub title: String,
    /// The registered e-mail address.
    #[arg(long)]
    pub email: Option<String>,
    /// A role for the person. Repeatable.
    #[arg(long, value_name = "APPLICATION/ROLE")]
    pub role: Vec<Role>,
    /// The smartcard's number, if any. Requires --card-verifier-file.
    #[arg(long, requires = "card_verifier_file")]
    pub card: Option<String>,
    #[command(flatten)]
    pub secret: CardSecret,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// The initial password hash of a card.
#[derive(Debug, Clone, Args)]
pub struct CardSecret {
    /// A file with the hash of the card's initial password (`$argon2id$…`), from the issuer.
    #[arg(long, value_name = "FILE", requires = "card")]
    pub card_verifier_file: Option<PathBuf>,
}

/// Flags of `account register-card`.
#[derive(Debug, Clone, Args)]
pub struct RegisterCard {
    #[command(flatten)]
    pub on: ConditionalChange,
    /// The number of the card.
    #[arg(long)]
    pub card: String,
    #[command(flatten)]
    pub secret: CardSecret,
}

/// Flags of `account unlock`.
#[derive(Debug, Clone, Args)]
pub struct Unlock {
    /// The login method to unlock. `otp` is two-factor login.
    #[arg(long, value_enum)]
    pub method: Method,
    #[command(flatten)]
    pub on: ConditionalChange,
}

/// Flags of `account set-email`.
#[derive(Debug, Clone, Args)]
pub struct SetEmail {
    #[command(flatten)]
    pub of: Replace,
    /// The new address.
    pub email: String,
}

/// Flags of `account delete`.
#[derive(Debug, Clone, Args)]
pub struct Delete {
    #[command(flatten)]
    pub on: ConditionalChange,
    #[command(flatten)]
    pub confirm: Confirm,
}
