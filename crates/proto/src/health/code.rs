//! The catalogue of findings: each code with its name, its check in `doctor` and its runbook.

macro_rules! catalogue {
    ($($(#[$doc:meta])* $code:ident = $name:literal, $check:literal, $runbook:literal;)*) => {
        /// The kind of a finding. Causes come before their effects, so that sorting by code puts
        /// the step that resolves several findings first.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $($(#[$doc])* $code,)*
        }

        impl Code {
            /// Every code, in order.
            pub const ALL: &[Self] = &[$(Self::$code,)*];

            /// Its stable name, such as `SERVICE_DOWN`.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                }
            }

            /// The name of the check under which `doctor` lists it.
            #[must_use]
            pub fn check(self) -> &'static str {
                match self {
                    $(Self::$code => $check,)*
                }
            }

            /// Its runbook, as a path in the repository. A finding may name a more specific one.
            #[must_use]
            pub fn runbook(self) -> &'static str {
                match self {
                    $(Self::$code => $runbook,)*
                }
            }
        }
    };
}

catalogue! {
    /// Nodes have different digests at the same log entry.
    ReplicasDiverged = "REPLICAS_DIVERGED", "digests",
        "docs/operate/findings.md#diverged-replicas";
    /// A session is due, and no reachable node serves it.
    ServiceDown = "SERVICE_DOWN", "status",
        "docs/runbooks/alerts.md#nobody-serves";
    /// The secondary opened a session alone while the primary was serving.
    BothCentresServed = "BOTH_CENTRES_SERVED", "status",
        "docs/runbooks/unplanned.md#both-centres-served";
    /// There are two promotion orders for one epoch.
    PromotionConflict = "PROMOTION_CONFLICT", "status",
        "docs/runbooks/promotion.md#two-promotion-orders-for-one-epoch";
    /// The responding node was removed, or has missed a promotion.
    NodeOutdated = "NODE_OUTDATED", "status",
        "docs/runbooks/nodes.md#a-promotion-left-a-node-behind";
    /// The primary lacks the secondary, and may not continue alone.
    PrimaryHalted = "PRIMARY_HALTED", "status",
        "docs/runbooks/witness.md#the-primary-has-lost-both-the-witness-and-the-secondary";
    /// A portal has no front end that the nodes accept.
    FrontEndMissing = "FRONT_END_MISSING", "callers",
        "docs/runbooks/alerts.md#callers-are-refused";
    /// There is no back end that the nodes accept.
    BackEndMissing = "BACK_END_MISSING", "callers",
        "docs/runbooks/alerts.md#callers-are-refused";
    /// Operators have turned off every account's login method, or suspended every firm.
    LoginsBlocked = "LOGINS_BLOCKED", "logins",
        "docs/runbooks/alerts.md#people-cannot-log-in";
    /// A public address does not lead to the service. The program that probes it reports this.
    AddressUnreachable = "ADDRESS_UNREACHABLE", "addresses",
        "docs/runbooks/alerts.md#a-public-address-is-unreachable";
    /// A node's disk is full, or nearly so.
    DiskFull = "DISK_FULL", "disks",
        "docs/runbooks/alerts.md#disk-space";
    /// A node's certificate or trust anchor has expired.
    CertificateExpired = "CERTIFICATE_EXPIRED", "status",
        "docs/runbooks/expired-certificates.md";
    /// A line's clock is so far ahead that logins fail.
    ClockAhead = "CLOCK_AHEAD", "clocks",
        "docs/runbooks/clock.md";
    /// A promotion was begun, and neither finished nor released.
    NodeFrozen = "NODE_FROZEN", "progress",
        "docs/runbooks/release.md";
    /// The secondary promoted itself, and the old primary is not reinstated.
    PromotedAutomatically = "PROMOTED_AUTOMATICALLY", "status",
        "docs/runbooks/witness.md#after-an-automatic-promotion";
    /// Operators promoted the secondary, and the old primary is not reinstated.
    ReinstatementPending = "REINSTATEMENT_PENDING", "status",
        "docs/runbooks/reinstate.md";
    /// Most nodes of a centre are unreachable.
    CentreUnreachable = "CENTRE_UNREACHABLE", "peers",
        "docs/runbooks/alerts.md#a-node-is-down";
    /// The responding node reaches no leader of the main line.
    NoLeader = "NO_LEADER", "status",
        "docs/runbooks/alerts.md#no-leader";
    /// A machine's clock differs from its peers'.
    ClockOffset = "CLOCK_OFFSET", "clocks",
        "docs/runbooks/alerts.md#clock-offset";
    /// A node cannot join the current main line by itself.
    NodeLeftBehind = "NODE_LEFT_BEHIND", "status",
        "docs/runbooks/nodes.md#a-promotion-left-a-node-behind";
    /// A node responds, but cannot do its work.
    NodeNotReady = "NODE_NOT_READY", "status",
        "docs/runbooks/alerts.md#a-node-is-stalled-or-not-ready";
    /// A node is behind, and makes no progress.
    NodeStalled = "NODE_STALLED", "progress",
        "docs/runbooks/alerts.md#a-node-is-stalled-or-not-ready";
    /// A minority of a centre's nodes is unreachable.
    NodeUnreachable = "NODE_UNREACHABLE", "peers",
        "docs/runbooks/alerts.md#a-node-is-down";
    /// A node is catching up.
    NodeBehind = "NODE_BEHIND", "lag",
        "docs/runbooks/alerts.md#a-node-is-stalled-or-not-ready";
    /// A node cannot use the witness.
    WitnessUnusable = "WITNESS_UNUSABLE", "witness",
        "docs/runbooks/witness.md#the-witness-is-unreachable";
    /// Operators overrode the witness, and it or the secondary does not know yet.
    WitnessOverridden = "WITNESS_OVERRIDDEN", "status",
        "docs/runbooks/witness.md#the-primary-has-lost-both-the-witness-and-the-secondary";
    /// The secondary is not acknowledging writes.
    ReplicationDegraded = "REPLICATION_DEGRADED", "protection",
        "docs/runbooks/protection.md#restore-protection";
    /// The secondary has not given up the old window of a changed session.
    WindowKept = "WINDOW_KEPT", "status",
        "docs/runbooks/abandon.md#a-withdrawn-session";
    /// A branch's rollover is overdue, or needs decisions.
    RolloverPending = "ROLLOVER_PENDING", "rollover",
        "docs/runbooks/alerts.md#the-rollover-is-overdue";
    /// A node's key file is unreadable or incomplete.
    KeyFileInvalid = "KEY_FILE_INVALID", "key files",
        "docs/runbooks/alerts.md#keys-cannot-be-unwrapped";
    /// A node cannot unwrap its key file.
    KeyUnwrapFailing = "KEY_UNWRAP_FAILING", "key wraps",
        "docs/runbooks/alerts.md#keys-cannot-be-unwrapped";
    /// A node runs on a recovery key.
    RecoveryKeyInUse = "RECOVERY_KEY_IN_USE", "key wraps",
        "docs/runbooks/lost-hsm.md";
    /// A restored cluster lacks a protection that the backup's cluster had.
    RestoreIncomplete = "RESTORE_INCOMPLETE", "status",
        "docs/runbooks/restore.md#bring-back-the-same-shape";
    /// The secondary would not promote itself, or not in every case.
    AutomaticPromotionOff = "AUTOMATIC_PROMOTION_OFF", "standing order",
        "docs/runbooks/alerts.md#automatic-promotion-is-off";
    /// A dropped removal of access must be repeated or waived.
    RemovalHeld = "REMOVAL_HELD", "holds",
        "docs/rules/removed-access.md#answer-the-items";
    /// Removals of access may be missing, because their records are.
    RemovalGap = "REMOVAL_GAP", "removal-gap",
        "docs/rules/removed-access.md#gaps";
    /// An approved recovery from a backup has not finished.
    RecoveryUnfinished = "RECOVERY_UNFINISHED", "status",
        "docs/runbooks/recover.md#what-can-go-wrong";
    /// A revocation list is overdue or missing.
    RevocationListOverdue = "REVOCATION_LIST_OVERDUE", "status",
        "docs/runbooks/alerts.md#revocation-lists";
    /// The nodes are refusing a front end, a back end or a script.
    CallerRefused = "CALLER_REFUSED", "callers",
        "docs/runbooks/alerts.md#callers-are-refused";
    /// A job's grant has expired, expires soon, or does not cover a due operation.
    GrantUnusable = "GRANT_UNUSABLE", "grants",
        "docs/runbooks/alerts.md#a-grant-has-expired";
    /// A certificate of a node, an anchor or a caller expires soon, or a caller's has expired.
    CertificateExpiring = "CERTIFICATE_EXPIRING", "certificates of nodes",
        "docs/runbooks/certificates.md";
    /// The backups have stopped, or the last one is old.
    BackupOverdue = "BACKUP_OVERDUE", "backup",
        "docs/runbooks/backup.md#take-one-by-hand";
    /// The timetable has a problem in the near future.
    TimetableProblem = "TIMETABLE_PROBLEM", "status",
        "docs/operate/timetable.md";
    /// A session at the secondary is due within a day, and nobody may open it.
    DrillUnapproved = "DRILL_UNAPPROVED", "status",
        "docs/operate/findings.md#unapproved-drills";
    /// The go-live date has come without approval.
    GoLiveUnapproved = "GO_LIVE_UNAPPROVED", "status",
        "docs/rules/accounts.md#go-live";
    /// The queue of notices is late or long, or a delivery has failed.
    MailLate = "MAIL_LATE", "mail",
        "docs/runbooks/alerts.md#mail-is-not-delivered";
    /// An application does not confirm its back-channel logouts.
    LogoutsUnconfirmed = "LOGOUTS_UNCONFIRMED", "status",
        "docs/runbooks/alerts.md#logouts-are-not-confirmed";
    /// A node ignores a forward step of its machine's clock.
    ClockStepHeld = "CLOCK_STEP_HELD", "clocks",
        "docs/runbooks/clock.md#prevention";
    /// One-time passwords are refused for a moment.
    CodesPaused = "CODES_PAUSED", "status",
        "docs/operate/findings.md#paused-codes";
    /// A session was opened without the primary.
    SessionUnplanned = "SESSION_UNPLANNED", "status",
        "docs/runbooks/unplanned.md#verify";
    /// A node's disk has little room, or fills within a month.
    DiskLow = "DISK_LOW", "disks",
        "docs/runbooks/alerts.md#disk-space";
    /// A node's fence hook is broken or missing.
    FenceHookUnusable = "FENCE_HOOK_UNUSABLE", "fence",
        "docs/runbooks/promotion.md#choosing-the-flags";
    /// The round trip between the centres is longer than supported.
    LinkSlow = "LINK_SLOW", "round trip",
        "docs/runbooks/switchover.md#what-can-go-wrong";
    /// The witness is not at a third site.
    WitnessMisplaced = "WITNESS_MISPLACED", "witness site",
        "docs/runbooks/witness.md#replace-the-witness";
    /// The nodes run different versions, or an unreachable one holds the new rules back.
    VersionsDiffer = "VERSIONS_DIFFER", "versions",
        "docs/runbooks/upgrade.md";
    /// No drill has passed within the policy's interval.
    DrillOverdue = "DRILL_OVERDUE", "drills",
        "docs/runbooks/alerts.md#no-drill-has-passed";
    /// No restore drill has passed within the policy's interval for those.
    RestoreDrillOverdue = "RESTORE_DRILL_OVERDUE", "restore drills",
        "docs/runbooks/restore-drill.md#what-can-go-wrong";
    /// A restore or a promotion placed a legal hold, so no audit record is archived.
    ArchivingHeld = "ARCHIVING_HELD", "retention",
        "docs/operate/audit-events.md#legal-holds";
    /// A node lacks an announced key, or values still need re-encryption.
    KeyRotationPending = "KEY_ROTATION_PENDING", "keys",
        "docs/operate/operations.md#rotating-keys";
    /// A setting of a node, an application or the policy weakens the service.
    SettingUnsafe = "SETTING_UNSAFE", "clients",
        "docs/operate/findings.md#upkeep";
    /// The policy asks for asynchronous replication.
    ReplicationAsync = "REPLICATION_ASYNC", "protection",
        "docs/runbooks/protection.md#change-the-mode";
    /// Operations await a second operator, or change requests are about to expire.
    ApprovalPending = "APPROVAL_PENDING", "approvals",
        "docs/operate/approvals.md";
    /// Removals of access await review by a second person.
    ReviewPending = "REVIEW_PENDING", "status",
        "docs/operate/operations.md#removing-access";
    /// A participant's access review is late.
    AccessReviewOverdue = "ACCESS_REVIEW_OVERDUE", "status",
        "docs/rules/access-reviews.md#a-late-review";
    /// A participant has accounts, but no active administrator.
    AdministratorMissing = "ADMINISTRATOR_MISSING", "status",
        "docs/operate/findings.md#a-firm-without-an-administrator";
    /// Canaries, or a participant's last two administrators, are unused but not suspended.
    UnusedAccountsSpared = "UNUSED_ACCOUNTS_SPARED", "status",
        "docs/rules/accounts.md#unused-accounts";
    /// A shadow drill runs beside production.
    ShadowDrillRunning = "SHADOW_DRILL_RUNNING", "status",
        "docs/runbooks/shadow-drill.md";
}

impl Code {
    /// Returns the code with this name; `None` for a code of a later release.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.as_str() == name)
    }
}

impl std::fmt::Display for Code {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.as_str())
    }
}
