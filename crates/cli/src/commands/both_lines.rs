//! `--both-lines`: removes access on the branch and on the main line, and reports each result.
//!
//! Nothing replicates between lines, so these are two changes. They run concurrently, so that a
//! line that hangs does not delay the other.

use clap::Args;
use proto::ErrorReason;
use proto::header;
use proto::line::v1::CarryForward;
use proto::operator::v1::{CentreRole, GetStatusResponse};
use serde_json::{Value, json};

use crate::args::{Change, Connection};
use crate::exit::{Exit, Failure};
use crate::operator::Operator;
use crate::render::Output;

/// The flag of every command with which one operator removes access.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct LineFlags {
    /// Apply to the main line, and to the branch of a session at the secondary. Exits with 6 if
    /// only one of them was reached.
    #[arg(long)]
    pub both_lines: bool,
}

/// Names the line that took a retirement, for JSON. Warns if it was the branch.
pub(crate) fn note_line(carry: CarryForward, output: Output) -> &'static str {
    if carry != CarryForward::DiscardedAtRollover {
        return header::MAIN;
    }
    output.note(
        "warning: the main line has no leader, so this applies to the branch only\n  next: run the \
         command again when the primary is back, or repeat its must-repeat item at rollover",
    );
    header::BRANCH
}

/// The result of a removal on one line.
enum LineOutcome {
    Done,
    Already(Failure),
    /// The line does not have the target, for example an authenticator that was added on the other.
    Absent(Failure),
    NoBranch,
    Failed(Failure),
}

impl LineOutcome {
    fn from_result(result: Result<(), Failure>) -> Self {
        let Err(failure) = result else {
            return Self::Done;
        };
        match failure.known_reason() {
            Some(ErrorReason::BranchOnly) => Self::NoBranch,
            Some(ErrorReason::NoSuchAccount | ErrorReason::NoSuchAuthenticator) => {
                Self::Absent(failure)
            }
            _ if failure.exit == Exit::Already => Self::Already(failure),
            _ => Self::Failed(failure),
        }
    }

    fn text(&self, dry_run: bool) -> String {
        match self {
            Self::Done if dry_run => "would be done".to_owned(),
            Self::Done => "done".to_owned(),
            Self::Already(_) => "already done".to_owned(),
            Self::Absent(failure) => format!("nothing to remove: {}", failure.what),
            Self::NoBranch => "none serves in place of the main line".to_owned(),
            Self::Failed(failure) if failure.exit == Exit::Unknown => {
                format!("UNKNOWN: {}", failure.what)
            }
            Self::Failed(failure) => format!("NOT DONE: {}", failure.what),
        }
    }

    fn document(&self) -> Value {
        let (result, failure) = match self {
            Self::Done => ("done", None),
            Self::Already(_) => ("already", None),
            Self::Absent(failure) => ("absent", Some(failure)),
            Self::NoBranch => ("none", None),
            Self::Failed(failure) if failure.exit == Exit::Unknown => ("unknown", Some(failure)),
            Self::Failed(failure) => ("failed", Some(failure)),
        };
        json!({
            "result": result,
            "error": failure.map(|failure| &failure.what),
            "reason": failure.and_then(|failure| failure.reason.as_ref()),
        })
    }
}

/// Runs `remove` once for each line, with a connection that is directed to it. `act` describes the
/// removal in the imperative.
pub(crate) async fn run<Fut: Future<Output = Result<(), Failure>>>(
    (connection, change): (&Connection, &Change),
    act: &str,
    output: Output,
    remove: impl Fn(Operator) -> Fut,
) -> Result<(), Failure> {
    let outcomes = BothOutcomes::collect(connection, remove).await?;
    let dry_run = change.dry_run;
    output.data(&outcomes.document(act, dry_run), || {
        outcomes.text(act, dry_run)
    })?;
    outcomes.verdict(dry_run)
}

/// The results of one removal on both lines.
pub(crate) struct BothOutcomes {
    branch: LineOutcome,
    main: LineOutcome,
}

impl BothOutcomes {
    /// Applies the removal as [`run`] does, but prints nothing.
    pub(crate) async fn collect<Fut: Future<Output = Result<(), Failure>>>(
        connection: &Connection,
        remove: impl Fn(Operator) -> Fut,
    ) -> Result<Self, Failure> {
        let first = Box::pin(Operator::connect(connection)).await?;
        let status = Box::pin(first.status()).await?;
        let (known, remove) = ((&first, &status), &remove);
        let apply = |role: CentreRole, line: &'static str| {
            Box::pin(async move {
                match connect(connection, known, role).await {
                    Ok(Some(node)) => {
                        LineOutcome::from_result(Box::pin(remove(node.on_line(line))).await)
                    }
                    Ok(None) => LineOutcome::NoBranch,
                    Err(failure) => LineOutcome::Failed(failure),
                }
            })
        };
        let (mut branch, main) = futures::future::join(
            apply(CentreRole::Secondary, header::BRANCH),
            apply(CentreRole::Primary, header::MAIN),
        )
        .await;
        // A branch may have forked just before the main line took the change.
        if matches!((&branch, &main), (LineOutcome::NoBranch, LineOutcome::Done)) {
            branch = apply(CentreRole::Secondary, header::BRANCH).await;
        }
        Ok(Self { branch, main })
    }

    pub(crate) fn document(&self, act: &str, dry_run: bool) -> Value {
        let lines = json!({ "branch": self.branch.document(), "main": self.main.document() });
        json!({ "act": act, "dry_run": dry_run, "lines": lines })
    }

    pub(crate) fn text(&self, act: &str, dry_run: bool) -> String {
        let (branch, main) = (self.branch.text(dry_run), self.main.text(dry_run));
        format!("{act}\n  branch:    {branch}\n  main line: {main}")
    }

    /// Combines both results into the command's.
    pub(crate) fn verdict(self, dry_run: bool) -> Result<(), Failure> {
        use LineOutcome::{Absent, Already, Done, Failed, NoBranch};
        let partial = |what: &str, next: &str| Err(Failure::new(Exit::Loss, what).next(next));
        match (self.branch, self.main) {
            (Failed(failure), _) | (_, Failed(failure))
                if failure.exit == Exit::Unknown || dry_run =>
            {
                Err(failure)
            }
            (Done | Already(_), Failed(_)) => partial(
                "done on the branch only",
                "run the command again when the primary is back, or repeat its must-repeat item \
                 at rollover",
            ),
            (Failed(_), Done | Already(_)) => partial(
                "done on the main line only: the access may still work at the secondary",
                "check the secondary with tidemark status, then run the command again",
            ),
            (_, Failed(failure)) | (Failed(failure), _) => Err(failure),
            (Done, _) | (_, Done) => Ok(()),
            (_, Already(failure)) | (Already(failure), _) => Err(failure),
            (_, Absent(failure)) | (Absent(failure), _) => Err(failure),
            (NoBranch, NoBranch) => Err(Failure::internal("the node reports no main line")),
        }
    }
}

/// Connects to the centre with this role, because the link between the centres may be down. Returns
/// `None` if there is no secondary.
async fn connect(
    connection: &Connection,
    (first, status): (&Operator, &GetStatusResponse),
    role: CentreRole,
) -> Result<Option<Operator>, Failure> {
    let is_primary = role == CentreRole::Primary;
    let centre = status.centres.iter().find(|centre| centre.role() == role);
    let centre = centre.map_or("", |centre| centre.centre.as_str());
    let nodes: Vec<_> = status
        .nodes
        .iter()
        .filter(|node| node.centre == centre)
        .collect();
    if nodes.is_empty() && !is_primary {
        return Ok(None);
    }
    if connection.node.is_some() || centre == status.node_centre {
        return Ok(Some(first.clone()));
    }
    match Operator::connect_at(connection, centre).await {
        // Any node forwards to the main line's leader.
        Err(_) if is_primary && nodes.iter().any(|node| node.reachable) => Ok(Some(first.clone())),
        Err(failure) if failure.exit == Exit::PreCheck => Err(Failure {
            what: format!("no node of {centre} responds"),
            ..failure
        }),
        connected => connected.map(Some),
    }
}
