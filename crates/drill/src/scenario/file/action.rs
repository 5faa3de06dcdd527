//! The actions that a drill step can perform, and their arguments.

use domain::{CentreName, OperatorId, SessionId};
use serde::Deserialize;

/// The name of an app key, if a step gives none.
pub(crate) const DEFAULT_APP_KEY: &str = "app";

/// The action of a step: its `do` table.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// An operator imports the drill's participants and accounts.
    Import(Import),
    /// An operator sets the drill's timetable, or a modified copy of it.
    SetTimetable(SetTimetable),
    /// An operator checks that the readiness report lists an account as not ready.
    Unready(Unready),
    /// A person logs in.
    Login(Login),
    /// A person logs out.
    Logout(Logout),
    /// A person requests an activation code. The response must be the same for everybody.
    AskActivation(AskActivation),
    /// An administrator issues the second half of an activation code, to pass on by voice.
    IssueHalf(IssueHalf),
    /// A person sets up password and OTP channel.
    Initiate(Initiate),
    /// A person changes the password of the token's method.
    ChangePassword(ChangePassword),
    /// A person replaces the OTP channel.
    ReplaceChannel(ReplaceChannel),
    /// A delegated administrator suspends a user.
    Suspend(Suspend),
    /// An operator suspends an account in an emergency, on the main line or the serving line.
    EmergencySuspend(EmergencySuspend),
    /// An operator reports an account as stolen, on the serving line.
    ReportStolen(AccountArgs),
    /// Two operators lift a delegated administrator's suspension.
    Resume(AccountArgs),
    /// A back end checks a token at every node of the serving centre.
    Introspect(Introspect),
    /// An operator approves the opening of a session.
    Approve(Approve),
    /// An operator opens a session.
    Open(SessionArgs),
    /// An operator closes a session.
    Close(SessionArgs),
    /// An operator rolls a session over.
    Rollover(Rollover),
    /// Proves that each node starts the branch from the main line's state at the boundary (I1).
    BranchIsBoundary(SessionArgs),
    /// Proves that the evidence lists exactly the drill's changes on the branch as discarded (I5).
    ForgottenIsDone(SessionArgs),
    /// Records which tokens the open branch accepts, and when each would expire.
    BranchTokensLive(NoArgs),
    /// Proves that no node holds the branch, and that no RPC accepts one of its tokens (I6). If
    /// `branch-tokens-live` ran, the tokens that it recorded are tried, and must not have expired.
    BranchSecretsDead(SessionArgs),
    /// Proves that all nodes have the same digests at one entry of the main line.
    NodesAgree(NoArgs),
    /// Proves that replaying the exported log gives the same account digest (I4).
    ReplayAgrees(NoArgs),
    /// Proves that the audit records show every login of the drill (R51, R56).
    MatrixAgrees(NoArgs),
}

/// The arguments of an action that takes none.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NoArgs {}

/// The arguments of `import`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Import {
    /// The operator. Default: the first one in the profile.
    pub operator: Option<OperatorId>,
}

/// The arguments of `set-timetable`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetTimetable {
    /// A text in the timetable and its replacement, to test that an invalid timetable is rejected.
    pub replace: Option<(String, String)>,
}

/// The arguments of `unready`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Unready {
    /// The person who must be listed.
    pub person: String,
}

/// The second factor of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Factor {
    /// The smartcard signs.
    Card,
    /// The authenticator app shows a code.
    App,
    /// A code comes by e-mail.
    Email,
}

/// The arguments of `login`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// The person's `id`.
    pub person: String,
    /// The landing option.
    pub option: String,
    /// The name of one of the person's passwords.
    pub password: String,
    /// The second factor.
    pub factor: Factor,
    /// The name of the app key. Default: `app`.
    pub key: Option<String>,
    /// The centre to connect to. Default: the serving centre.
    pub centre: Option<CentreName>,
    /// A name under which later steps can use the token.
    pub token: Option<String>,
    /// Whether "Function not available" must show (R27), or must not (R28).
    pub function_not_available: Option<bool>,
}

/// The arguments of `logout`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Logout {
    /// The token's name.
    pub token: String,
}

/// The arguments of `ask-activation`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AskActivation {
    /// The person's `id`.
    pub person: String,
    /// Whether to wait for a mailed code.
    pub mail: bool,
}

/// The arguments of `issue-half`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssueHalf {
    /// The `id` of the person who receives it.
    pub person: String,
    /// The token of the delegated administrator.
    pub token: String,
}

/// The proof that accompanies an activation code (S24).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InitiationProof {
    /// The person's password named `card`.
    CardPassword,
    /// The half that an administrator passed on by voice.
    SecondHalf,
}

/// The channel of one-time passwords.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OtpChannel {
    /// The authenticator app.
    App,
    /// The registered e-mail address.
    Email,
}

/// The arguments of `initiate`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Initiate {
    /// The person's `id`.
    pub person: String,
    /// The channel to set up.
    pub channel: OtpChannel,
    /// The proof that accompanies the activation code.
    pub proof: InitiationProof,
    /// The name of the password to set.
    pub password: String,
    /// A name for the new app key. Default: `app`.
    pub key: Option<String>,
}

/// The reason for changing a password or channel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ChangeCause {
    /// A voluntary change.
    #[default]
    Routine,
    /// The old one may be known to somebody else.
    LostOrCompromised,
}

/// The arguments of `change-password`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChangePassword {
    /// The name of the person's token.
    pub token: String,
    /// The name of the current password.
    pub current: String,
    /// The name of the new password.
    pub new: String,
    /// The reason. Default: `routine`.
    #[serde(default)]
    pub why: ChangeCause,
}

/// The arguments of `replace-channel`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplaceChannel {
    /// The name of the person's token.
    pub token: String,
    /// The name of the current password.
    pub current: String,
    /// The name of the current app key. Default: `app`.
    pub key: Option<String>,
    /// A name for the new app key.
    pub new_key: String,
    /// The reason. Default: `routine`.
    #[serde(default)]
    pub why: ChangeCause,
}

/// The arguments of `suspend`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Suspend {
    /// The `id` of the person to suspend.
    pub person: String,
    /// The token of the delegated administrator.
    pub token: String,
    /// The reason, for the audit trail.
    pub reason: String,
}

/// The line that an emergency suspension applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TargetLine {
    /// The main line. The suspension survives the rollover.
    Main,
    /// The line that serves logins now. The suspension takes effect at once.
    Serving,
}

/// The arguments of `emergency-suspend`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EmergencySuspend {
    /// The `id` of the person to suspend.
    pub person: String,
    /// The line to suspend the account on.
    pub on: TargetLine,
    /// The reason, for the audit trail.
    pub reason: String,
    /// The operator. Default: the first one in the profile.
    pub operator: Option<OperatorId>,
}

/// The arguments of `report-stolen` and `resume`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccountArgs {
    /// The `id` of the account's owner.
    pub person: String,
    /// The reason, for the audit trail.
    pub reason: String,
}

/// The arguments of `introspect`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Introspect {
    /// The token's name.
    pub token: String,
    /// The scope that it must have.
    pub scope: String,
    /// Whether it must be active. If not, every node must reject it within a second (S32).
    pub active: bool,
}

/// The arguments of `approve`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Approve {
    /// The session.
    pub session: SessionId,
    /// Which of the profile's operators: 1 or 2.
    pub operator: usize,
}

/// The arguments of `rollover`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rollover {
    /// The session.
    pub session: SessionId,
    /// The people whose must-repeat items are repeated on the main line.
    #[serde(default)]
    pub repeat: Vec<String>,
    /// The people whose must-repeat items are waived.
    #[serde(default)]
    pub waive: Vec<String>,
    /// Whether the session must already have been rolled over.
    #[serde(default)]
    pub already_done: bool,
}

/// The arguments of an action on one session.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SessionArgs {
    /// The session.
    pub session: SessionId,
}
