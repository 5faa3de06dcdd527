//! The failover-and-return drill: a switchover to the secondary, a stay there, and one back.
//!
//! The files `home`, `there` and `back` record the progress.

use evidence::run::CheckStage;
use proto::operator::v1::{CheckSwitchoverRequest, CheckSwitchoverResponse, Verdict};

use super::evidence::record_refusal;
use super::operation::Operation;
use super::probing::Probing;
use super::runner::Runner;
use super::{checks, proofs};
use toolkit::exit::{Exit, Failure};
use toolkit::operator::{Operator, read_response};
use toolkit::poll::timed_out;

/// Runs the phases that are left.
pub(super) async fn run(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    to: &str,
) -> Result<(), Failure> {
    let result = Box::pin(there_and_back(runner, probing, to)).await;
    let has_begun =
        runner.has_done(&switch_title(to)) || !matches!(runner.folder.read("there"), Ok(None));
    if !has_begun && let Err(failure) = &result {
        Box::pin(record_refusal(runner, failure)).await;
    }
    result
}

async fn there_and_back(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    to: &str,
) -> Result<(), Failure> {
    probing.resume(runner)?;
    let found = check(runner, to).await?;
    let home = match runner.folder.read("home")? {
        Some(home) => home.trim().to_owned(),
        None if found.primary == to => {
            let what = format!("{to} is the primary already; nothing was changed");
            return Err(Failure::pre_check(what).next("name the other centre"));
        }
        None => {
            let line = format!("{}\n", found.primary);
            runner.folder.write("home", line.as_bytes())?;
            found.primary.clone()
        }
    };
    if runner.folder.read("there")?.is_none() {
        if found.primary != to {
            require_ready(runner, &found, to)?;
            probing.set_up(runner).await?;
            checks::start(runner, CheckStage::Before, &home);
            checks::wait(runner).await;
            Box::pin(switch(runner, to)).await?;
        }
        runner.folder.write("there", b"")?;
    }
    if !is_back(runner)? {
        if until_ready(runner, &home).await?.primary == to {
            until_healthy(runner, &format!("{to} is the primary; not switching back")).await?;
            probing.await_login(runner, to).await?;
            Box::pin(stay(runner, to)).await;
            let found = check(runner, &home).await?;
            if found.primary == to {
                require_ready(runner, &found, &home)?;
                Box::pin(switch(runner, &home)).await?;
            }
        }
        runner.folder.write("back", b"")?;
    }
    until_ready(runner, to).await?;
    until_healthy(runner, &format!("{home} is the primary again")).await?;
    runner.report(&format!("{home} is the primary again"));
    probing.await_login(runner, &home).await?;
    Box::pin(proofs::main_line(runner)).await?;
    checks::start(runner, CheckStage::After, &home);
    checks::wait(runner).await;
    Ok(())
}

/// Stays at `centre` for `--stay`. Without that flag, the stay lasts as long as the check.
async fn stay(runner: &mut Runner<'_>, centre: &str) {
    let time = runner.flags.stay;
    let over = tokio::time::sleep(time);
    checks::start(runner, CheckStage::During, centre);
    if time.is_zero() {
        checks::wait(runner).await;
    } else {
        let _still_running = tokio::time::timeout(time, checks::wait(runner)).await;
        checks::stop(runner, "the switchover back was due").await;
    }
    over.await;
}

/// Whether both switchovers are done.
pub(super) fn is_back(runner: &Runner<'_>) -> Result<bool, Failure> {
    Ok(runner.folder.read("back")?.is_some())
}

async fn check(runner: &Runner<'_>, to: &str) -> Result<CheckSwitchoverResponse, Failure> {
    let node = Operator::connect(&runner.flags.connection).await?;
    let message = CheckSwitchoverRequest {
        centre: to.to_owned(),
    };
    let request = node.request(message, None);
    let found = read_response(node.centre().check_switchover(request).await);
    found.map_err(|failure| Failure {
        exit: Exit::PreCheck,
        ..failure
    })
}

fn errors(found: &CheckSwitchoverResponse) -> Vec<&str> {
    let checks = found.checks.iter();
    let failed = checks.filter(|check| check.verdict() == Verdict::Error);
    failed.map(|check| check.text.as_str()).collect()
}

/// A switchover with an unknown outcome is retried unchanged. Any other is checked first.
fn require_ready(
    runner: &Runner<'_>,
    found: &CheckSwitchoverResponse,
    to: &str,
) -> Result<(), Failure> {
    let errors = errors(found);
    if errors.is_empty() || (Operation::Switchover { to }).is_pending(runner) {
        return Ok(());
    }
    let errors = errors.join("\n  ");
    let what = format!("a check failed, so the switchover to {to} was not started:\n  {errors}");
    Err(Failure::pre_check(what).next("fix it, then run this command again"))
}

fn switch_title(to: &str) -> String {
    format!("Switch over to {to}")
}

async fn switch(runner: &mut Runner<'_>, to: &str) -> Result<(), Failure> {
    let step = runner.begin(switch_title(to));
    let switchover = Operation::Switchover { to };
    switchover.perform(runner).await?;
    runner.end(step, true, &format!("{to} is the primary"))?;
    switchover.require_protected()
}

/// Waits until the centre is the primary, or is ready to become it.
async fn until_ready(
    runner: &mut Runner<'_>,
    centre: &str,
) -> Result<CheckSwitchoverResponse, Failure> {
    let (mut poller, mut last) = (runner.poller(runner.flags.settle), None);
    while poller.tick().await {
        runner.status().await?;
        last = Some(match check(runner, centre).await {
            Ok(found) if found.primary == centre || errors(&found).is_empty() => return Ok(found),
            Ok(found) => Failure::pre_check(errors(&found).join("; ")),
            Err(failure) => failure,
        });
    }
    Err(timed_out(&format!("{centre} to catch up"), last))
}

async fn until_healthy(runner: &mut Runner<'_>, situation: &str) -> Result<(), Failure> {
    let mut poller = runner.poller(runner.flags.settle);
    let mut last = Failure::pre_check("no node responds");
    while poller.tick().await {
        let Some(status) = runner.status().await? else {
            continue;
        };
        if matches!(status.verdict(), Verdict::Ok | Verdict::Warning) {
            return Ok(());
        }
        last = Failure::new(Exit::Loss, status.summary);
    }
    last.what = format!("{situation}, but the cluster is unhealthy: {}", last.what);
    Err(last.next("tidemark doctor"))
}
