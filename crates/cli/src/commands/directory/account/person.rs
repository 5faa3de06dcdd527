//! The `account` commands that change one account. Removing access is immediate. Granting access
//! creates a change request for a second person to approve (S34).

use input::file::InputFile;
use proto::account::v1::{Account, ChangeReason, Method as ApiMethod};
use proto::admin::v1::change_act::Act as RequestedAct;
use proto::admin::v1::{
    ChangeAct, CreateChangeRequestRequest, EndAccountTokensRequest, IssueActivationCodeRequest,
    NewAccount, NewCard, Plain, RemoveRoleRequest, RevokeAuthenticatorRequest, RevokeCardRequest,
    SuspendAccountRequest, UpdateAccountRequest,
};
use proto::operator::v1::{
    RemoveRoleOnMainLineRequest, RevokeAuthenticatorOnMainLineRequest,
    RevokeFactorOnMainLineRequest, SuspendOnMainLineRequest,
};

use super::authenticators::Inventory;
use super::flow::AccountFlow;
use super::removal::{self, AccountRemoval};
use crate::args::{Change, Connection, read_input};
use crate::commands::already;
use crate::commands::directory::account::person_args::{
    AccountChange, AccountCommand, CardSecret, ConditionalChange, Create, Delete, Method,
    RegisterCard, RemoveRole, Rename, Replace, RevokeAuthenticator, SetEmail, Suspend, Unlock,
};
use crate::commands::directory::warning;
use crate::commands::directory::with_next_step;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::Output;

const PLAIN: Plain = Plain {};
/// For changes where routine and lost credentials are treated alike.
const NO_REASON: ChangeReason = ChangeReason::Unspecified;

/// Runs the command.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn run(act: &AccountCommand, output: Output) -> Result<(), Failure> {
    let plain =
        |flags, requested| Box::pin(request_for_account(flags, (requested, NO_REASON), output));
    let both = |flags, what| Box::pin(removal::on_both_lines(flags, what, output));
    let (change, done) = match act {
        AccountCommand::Show(flags) => return super::shown::show(flags, output).await,
        AccountCommand::Authenticators(flags) => {
            return Box::pin(super::shown::authenticators(flags, output)).await;
        }
        AccountCommand::List(flags) => return super::shown::list(flags, output).await,
        AccountCommand::Suspend(flags) if flags.lines.both_lines => {
            return both(&flags.on, AccountRemoval::Suspension).await;
        }
        AccountCommand::RevokeCard(flags) if flags.lines.both_lines => {
            return both(&flags.on, AccountRemoval::Card).await;
        }
        AccountCommand::RevokeOtp(flags) if flags.lines.both_lines => {
            return both(&flags.on, AccountRemoval::Otp).await;
        }
        AccountCommand::EndTokens(flags) if flags.lines.both_lines => {
            return both(&flags.on, AccountRemoval::Tokens).await;
        }
        AccountCommand::RevokeAuthenticator(flags) if flags.lines.both_lines => {
            return both(
                &flags.on,
                AccountRemoval::Authenticator(flags.authenticator),
            )
            .await;
        }
        AccountCommand::RemoveRole(flags) if flags.lines.both_lines => {
            return both(&flags.on, AccountRemoval::Role(&flags.role)).await;
        }
        AccountCommand::Stolen(flags) => (
            &flags.on.change,
            Box::pin(super::stolen::run(flags, output)).await,
        ),
        AccountCommand::Suspend(flags) => (&flags.on.change, suspend(flags, output).await),
        AccountCommand::RevokeCard(flags) => {
            (&flags.on.change, revoke_card(&flags.on, output).await)
        }
        AccountCommand::RevokeOtp(flags) => (&flags.on.change, revoke_otp(&flags.on, output).await),
        AccountCommand::RevokeAuthenticator(flags) => (
            &flags.on.change,
            Box::pin(revoke_authenticator(flags, output)).await,
        ),
        AccountCommand::RemoveRole(flags) => {
            (&flags.on.change, Box::pin(remove_role(flags, output)).await)
        }
        AccountCommand::RemoveKey(flags) => (
            &flags.on.change,
            Box::pin(super::machine_keys::remove(flags, output)).await,
        ),
        AccountCommand::GrantRole(flags) => (
            &flags.on.of.change,
            plain(&flags.on, RequestedAct::GrantRole(flags.role.to_string())).await,
        ),
        AccountCommand::EndTokens(flags) => (&flags.on.change, end_tokens(&flags.on, output).await),
        AccountCommand::IssueCode(flags) => (&flags.change, issue_code(flags, output).await),
        AccountCommand::Rename(flags) => (&flags.on.of.change, rename(flags, output).await),
        AccountCommand::Create(flags) => (&flags.change, create(flags, output).await),
        AccountCommand::RegisterCard(flags) => {
            (&flags.on.of.change, register_card(flags, output).await)
        }
        AccountCommand::Resume(flags) => (
            &flags.of.change,
            plain(flags, RequestedAct::Resume(PLAIN)).await,
        ),
        AccountCommand::Unlock(flags) => (&flags.on.of.change, unlock(flags, output).await),
        AccountCommand::SetEmail(flags) => (&flags.of.on.of.change, set_email(flags, output).await),
        AccountCommand::ResetPassword(flags) => (
            &flags.on.of.change,
            Box::pin(replace(flags, RequestedAct::ResetPassword(PLAIN), output)).await,
        ),
        AccountCommand::ResetChannel(flags) => (
            &flags.on.of.change,
            Box::pin(replace(flags, RequestedAct::ResetChannel(PLAIN), output)).await,
        ),
        AccountCommand::Reset(flags) => (
            &flags.of.change,
            plain(flags, RequestedAct::ResetBoth(PLAIN)).await,
        ),
        AccountCommand::Delete(flags) => (&flags.on.of.change, delete(flags, output).await),
    };
    already(change, done.map_err(with_next_step), output)
}

async fn suspend(flags: &Suspend, output: Output) -> Result<(), Failure> {
    if flags.main_line {
        return suspend_main(flags, output).await;
    }
    let flow = AccountFlow::open(&flags.on, output).await?;
    let message = SuspendAccountRequest {
        name: flow.name(),
        ..Default::default()
    };
    let answer = flow.send(message).await?;
    flow.done(("suspend", "suspended"), &answer.notice)
}

async fn suspend_main(flags: &Suspend, output: Output) -> Result<(), Failure> {
    let flow = AccountFlow::on_main_line(&flags.on, output).await?;
    let message = SuspendOnMainLineRequest {
        name: flow.name(),
        ..Default::default()
    };
    let answer = flow.send(message).await?;
    flow.done(
        ("suspend on the main line", "suspended on the main line"),
        &answer.notice,
    )
}

async fn revoke_card(flags: &AccountChange, output: Output) -> Result<(), Failure> {
    let flow = AccountFlow::open(flags, output).await?;
    let message = RevokeCardRequest {
        name: flow.name(),
        ..Default::default()
    };
    let answer = flow.send(message).await?;
    flow.done(
        ("revoke the card of", "revoked the card of"),
        &answer.notice,
    )
}

async fn revoke_otp(flags: &AccountChange, output: Output) -> Result<(), Failure> {
    let flow = AccountFlow::on_main_line(flags, output).await?;
    let message = RevokeFactorOnMainLineRequest {
        name: flow.name(),
        ..Default::default()
    };
    let answer = flow.send(message).await?;
    let what = (
        "revoke the two-factor login of",
        "revoked the two-factor login of",
    );
    flow.done(what, &answer.notice)
}

async fn revoke_authenticator(flags: &RevokeAuthenticator, output: Output) -> Result<(), Failure> {
    let (change, id) = (&flags.on.change, flags.authenticator.to_string());
    let reason = change.reason.clone().unwrap_or_default();
    let (flow, notice) = if flags.main_line {
        let flow = AccountFlow::on_main_line(&flags.on, output).await?;
        let message = RevokeAuthenticatorOnMainLineRequest {
            name: flow.name(),
            authenticator_id: id.clone(),
            reason,
            ..Default::default()
        };
        let answer = flow.send(message).await?;
        (flow, answer.notice)
    } else {
        let flow = AccountFlow::open(&flags.on, output).await?;
        output.note(&Inventory::new(&flow.account).text());
        if matches!(flow.account.authenticators.as_slice(), [only] if only.authenticator_id == id) {
            output.note(&format!(
                "warning: this is the last authenticator. Without it, the person needs a recovery \
                 code, or tidemark account reset-channel {}",
                flow.account.user_id
            ));
        }
        let message = RevokeAuthenticatorRequest {
            name: flow.name(),
            authenticator_id: id.clone(),
            reason,
            ..Default::default()
        };
        let answer = flow.send(message).await?;
        (flow, answer.notice)
    };
    let (what, was) = (
        format!("revoke authenticator {id} of"),
        format!("revoked authenticator {id} of"),
    );
    flow.done((&what, &was), &notice)
}

async fn remove_role(flags: &RemoveRole, output: Output) -> Result<(), Failure> {
    let (change, role) = (&flags.on.change, &flags.role);
    let reason = change.reason.clone().unwrap_or_default();
    let (flow, notice) = if flags.main_line {
        let flow = AccountFlow::on_main_line(&flags.on, output).await?;
        let message = RemoveRoleOnMainLineRequest {
            name: flow.name(),
            role: role.to_string(),
            reason,
            ..Default::default()
        };
        let answer = flow.send(message).await?;
        (flow, answer.notice)
    } else {
        let flow = AccountFlow::open(&flags.on, output).await?;
        let message = RemoveRoleRequest {
            name: flow.name(),
            role: role.to_string(),
            reason,
            ..Default::default()
        };
        let answer = flow.send(message).await?;
        (flow, answer.notice)
    };
    let (what, was) = (
        format!("remove {role} from"),
        format!("removed {role} from"),
    );
    flow.done((&what, &was), &notice)
}

async fn end_tokens(flags: &AccountChange, output: Output) -> Result<(), Failure> {
    let flow = AccountFlow::open(flags, output).await?;
    let message = EndAccountTokensRequest {
        name: flow.name(),
        ..EndAccountTokensRequest::default()
    };
    let answer = flow.send(message).await?;
    let notice = format!("{} tokens were ended", answer.ended_count);
    let what = ("end the tokens of", "ended the tokens of");
    flow.done(what, &notice)
}

async fn issue_code(flags: &AccountChange, output: Output) -> Result<(), Failure> {
    let flow = AccountFlow::open(flags, output).await?;
    let message = IssueActivationCodeRequest {
        name: flow.name(),
        ..Default::default()
    };
    let answer = flow.send(message).await?;
    if flags.change.dry_run {
        let what = ("issue a spoken code for", "issued a spoken code for");
        return flow.done(what, &answer.notice);
    }
    let document = serde_json::json!({
        "account": flow.account.name, "second_half": answer.second_half, "notice": answer.notice,
    });
    output.data(&document, || {
        format!(
            "spoken code for {}, to pass on by voice: {}\n{}",
            flow.account.name,
            answer.second_half,
            warning(&answer.notice)
        )
    })
}

async fn rename(flags: &Rename, output: Output) -> Result<(), Failure> {
    let on = &flags.on.of;
    let flow = AccountFlow::open(on, output).await?;
    let message = UpdateAccountRequest {
        account: Some(Account {
            name: flow.name(),
            title: flags.title.clone(),
            // Not the current etag: a retry must send identical bytes.
            etag: flags.on.etag.clone().unwrap_or_default(),
            ..Account::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["title".to_owned()],
        }),
        ..Default::default()
    };
    let answer = flow.send(message).await?;
    flow.done(("rename", "renamed"), &answer.notice)
}

/// Creates a change request for an existing account.
async fn request_for_account(
    flags: &ConditionalChange,
    requested: (RequestedAct, ChangeReason),
    output: Output,
) -> Result<(), Failure> {
    let on = &flags.of;
    let flow = AccountFlow::open(on, output).await?;
    let seen = (flow.account.name.as_str(), flags.etag.as_deref());
    request(&flow.node, &on.change, seen, requested, output).await
}

/// Creates a request to replace a credential or address, marked as routine or lost.
async fn replace(flags: &Replace, requested: RequestedAct, output: Output) -> Result<(), Failure> {
    let why = if flags.lost {
        ChangeReason::LostOrCompromised
    } else {
        ChangeReason::Routine
    };
    request_for_account(&flags.on, (requested, why), output).await
}

/// Makes a change request, and prints its name for the checker.
async fn request(
    node: &Operator,
    change: &Change,
    (account, etag): (&str, Option<&str>),
    (requested, change_reason): (RequestedAct, ChangeReason),
    output: Output,
) -> Result<(), Failure> {
    let Some(reason) = change.reason.clone() else {
        return Err(Failure::usage(
            "a change request needs a reason for its approver; add --reason TEXT",
        ));
    };
    let message = CreateChangeRequestRequest {
        account: account.to_owned(),
        act: Some(ChangeAct {
            act: Some(requested),
        }),
        reason,
        etag: etag.unwrap_or_default().to_owned(),
        change_reason: change_reason.into(),
        ..Default::default()
    };
    let answer = node.submit(message, change).await?;
    if change.dry_run {
        output.note("dry run: no request was created");
        let document = serde_json::json!({ "dry_run": true, "account": account });
        return output.data(&document, || {
            format!("would create a change request for {account}")
        });
    }
    let document = serde_json::json!({
        "account": account, "request": answer.name, "notice": answer.notice,
    });
    output.data(&document, || {
        format!(
            "{}\nNothing is changed until another person approves it: tidemark request approve \
             {} --as OPERATOR\n{}",
            answer.name,
            answer.name,
            warning(&answer.notice)
        )
    })
}

async fn create(flags: &Create, output: Output) -> Result<(), Failure> {
    let card = match &flags.card {
        Some(number) => Some(card(number, &flags.secret)?),
        None => None,
    };
    let requested = RequestedAct::Create(NewAccount {
        title: flags.title.clone(),
        email: flags.email.clone().unwrap_or_default(),
        card,
        roles: flags.role.iter().map(ToString::to_string).collect(),
        leaving_date: String::new(),
        key: None,
    });
    let node = Operator::serving(&flags.connection).await?;
    let seen = (flags.name.as_str(), None);
    request(&node, &flags.change, seen, (requested, NO_REASON), output).await
}

/// Reads the hash of a card's first password, as its issuer supplied it. Operators never choose or
/// see the password (S25).
fn card(number: &str, secret: &CardSecret) -> Result<NewCard, Failure> {
    let Some(file) = &secret.card_verifier_file else {
        return Err(
            Failure::usage("a card needs the hash of its initial password")
                .next("pass the file from the card's issuer: --card-verifier-file FILE"),
        );
    };
    let text = read_input(InputFile::Secret, file)?;
    Ok(NewCard {
        number: number.to_owned(),
        verifier: text.trim().to_owned(),
    })
}

async fn register_card(flags: &RegisterCard, output: Output) -> Result<(), Failure> {
    let card = card(&flags.card, &flags.secret)?;
    let requested = RequestedAct::RegisterCard(card);
    request_for_account(&flags.on, (requested, NO_REASON), output).await
}

/// Requests that a login method be turned on again for an account.
pub(in crate::commands) async fn allow_method(
    connection: &Connection,
    change: &Change,
    (account, etag): (&str, Option<&str>),
    method: ApiMethod,
    output: Output,
) -> Result<(), Failure> {
    let node = Operator::serving(connection).await?;
    let requested = (RequestedAct::AllowMethod(method.into()), NO_REASON);
    request(&node, change, (account, etag), requested, output).await
}

async fn unlock(flags: &Unlock, output: Output) -> Result<(), Failure> {
    let method = match flags.method {
        Method::Smartcard => ApiMethod::Smartcard,
        Method::Otp => ApiMethod::Otp,
    };
    let requested = RequestedAct::Unlock(method.into());
    request_for_account(&flags.on, (requested, NO_REASON), output).await
}

async fn set_email(flags: &SetEmail, output: Output) -> Result<(), Failure> {
    replace(
        &flags.of,
        RequestedAct::SetEmail(flags.email.clone()),
        output,
    )
    .await
}

async fn delete(flags: &Delete, output: Output) -> Result<(), Failure> {
    let on = &flags.on.of;
    let change = &on.change;
    let flow = AccountFlow::open(on, output).await?;
    flow.confirm(
        &flags.confirm,
        "Deleting an account is permanent unless a backup has it, and its id cannot be reused.",
    )?;
    let seen = (flow.account.name.as_str(), flags.on.etag.as_deref());
    let requested = (RequestedAct::Delete(PLAIN), NO_REASON);
    request(&flow.node, change, seen, requested, output).await
}
