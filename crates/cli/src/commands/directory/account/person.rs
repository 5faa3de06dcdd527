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
use super::removal::{self, AccountRemoval};
use super::shown::{find, row, show_to};
use crate::args::{Change, Connection, read_input};
use crate::commands::directory::account::person_args::{
    AccountChange, AccountCommand, CardSecret, ConditionalChange, Create, Delete, Method,
    RegisterCard, RemoveRole, Rename, Replace, RevokeAuthenticator, SetEmail, Suspend, Unlock,
};
use crate::commands::directory::with_next_step;
use crate::commands::{already, confirmed};
use crate::exit::Failure;
use crate::operator::{Operator, send};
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

/// Reports an immediate change, or its dry run.
fn done(
    change: &Change,
    (what, was): (&str, &str),
    account: &Account,
    notice: &str,
    output: Output,
) -> Result<(), Failure> {
    if change.dry_run {
        output.note("dry run: nothing was changed");
        let document = serde_json::json!({
            "dry_run": true, "act": what, "account": row(account),
        });
        return output.data(&document, || format!("would {what} {}", account.name));
    }
    let document = serde_json::json!({
        "act": was, "account": account.name, "notice": notice,
    });
    output.data(&document, || format!("{was} {}\n{notice}", account.name))
}

/// The account, shown on stderr before anything is done to it.
pub(super) async fn before(
    node: &Operator,
    flags: &AccountChange,
    output: Output,
) -> Result<Account, Failure> {
    let account = find(node, &flags.account).await?;
    show_to(&account, output);
    Ok(account)
}

async fn suspend(flags: &Suspend, output: Output) -> Result<(), Failure> {
    let change = &flags.on.change;
    if flags.main_line {
        return suspend_main(flags, output).await;
    }
    let node = Operator::serving(&flags.on.connection).await?;
    let account = before(&node, &flags.on, output).await?;
    let message = SuspendAccountRequest {
        name: account.name.clone(),
        validate_only: change.dry_run,
        ..Default::default()
    };
    let answer = send!(node.account().suspend_account(message), change)?;
    done(
        change,
        ("suspend", "suspended"),
        &account,
        &answer.notice,
        output,
    )
}

/// Names the account without reading it: the serving centre may be unreachable while the main
/// line is not.
pub(super) fn main_line_account(flags: &AccountChange) -> Result<Account, Failure> {
    if !flags.account.starts_with("participants/") {
        return Err(Failure::usage(
            "a change to the main line needs the account's full resource name: \
             participants/{p}/users/{u}",
        ));
    }
    Ok(Account {
        name: flags.account.clone(),
        ..Account::default()
    })
}

async fn suspend_main(flags: &Suspend, output: Output) -> Result<(), Failure> {
    let change = &flags.on.change;
    let account = main_line_account(&flags.on)?;
    let node = Operator::connect(&flags.on.connection).await?;
    let message = SuspendOnMainLineRequest {
        name: account.name.clone(),
        validate_only: change.dry_run,
        ..Default::default()
    };
    let answer = send!(node.emergency().suspend_on_main_line(message), change)?;
    done(
        change,
        ("suspend on the main line", "suspended on the main line"),
        &account,
        &answer.notice,
        output,
    )
}

async fn revoke_card(flags: &AccountChange, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let account = before(&node, flags, output).await?;
    let message = RevokeCardRequest {
        name: account.name.clone(),
        validate_only: flags.change.dry_run,
        ..Default::default()
    };
    let answer = send!(node.account().revoke_card(message), &flags.change)?;
    done(
        &flags.change,
        ("revoke the card of", "revoked the card of"),
        &account,
        &answer.notice,
        output,
    )
}

async fn revoke_otp(flags: &AccountChange, output: Output) -> Result<(), Failure> {
    let account = main_line_account(flags)?;
    let node = Operator::connect(&flags.connection).await?;
    let message = RevokeFactorOnMainLineRequest {
        name: account.name.clone(),
        validate_only: flags.change.dry_run,
        ..Default::default()
    };
    let answer = send!(
        node.emergency().revoke_factor_on_main_line(message),
        &flags.change
    )?;
    let what = ("revoke the OTP of", "revoked the OTP of");
    done(&flags.change, what, &account, &answer.notice, output)
}

async fn revoke_authenticator(flags: &RevokeAuthenticator, output: Output) -> Result<(), Failure> {
    let (change, id) = (&flags.on.change, flags.authenticator.to_string());
    let reason = change.reason.clone().unwrap_or_default();
    let (account, notice) = if flags.main_line {
        let account = main_line_account(&flags.on)?;
        let node = Operator::connect(&flags.on.connection).await?;
        let message = RevokeAuthenticatorOnMainLineRequest {
            name: account.name.clone(),
            authenticator_id: id.clone(),
            reason,
            validate_only: change.dry_run,
            ..Default::default()
        };
        let answer = send!(
            node.emergency().revoke_authenticator_on_main_line(message),
            change
        )?;
        (account, answer.notice)
    } else {
        let node = Operator::serving(&flags.on.connection).await?;
        let account = before(&node, &flags.on, output).await?;
        output.note(&Inventory::new(&account).text());
        if matches!(account.authenticators.as_slice(), [only] if only.authenticator_id == id) {
            output.note(&format!(
                "warning: this is the last authenticator. Without it, the person needs a recovery \
                 code, or tidemark account reset-channel {}",
                account.user_id
            ));
        }
        let message = RevokeAuthenticatorRequest {
            name: account.name.clone(),
            authenticator_id: id.clone(),
            reason,
            validate_only: change.dry_run,
            ..Default::default()
        };
        let answer = send!(node.account().revoke_authenticator(message), change)?;
        (account, answer.notice)
    };
    let (what, was) = (
        format!("revoke authenticator {id} of"),
        format!("revoked authenticator {id} of"),
    );
    done(change, (&what, &was), &account, &notice, output)
}

async fn remove_role(flags: &RemoveRole, output: Output) -> Result<(), Failure> {
    let (change, role) = (&flags.on.change, &flags.role);
    let reason = change.reason.clone().unwrap_or_default();
    let (account, notice) = if flags.main_line {
        let account = main_line_account(&flags.on)?;
        let node = Operator::connect(&flags.on.connection).await?;
        let message = RemoveRoleOnMainLineRequest {
            name: account.name.clone(),
            role: role.to_string(),
            reason,
            validate_only: change.dry_run,
            ..Default::default()
        };
        let answer = send!(node.emergency().remove_role_on_main_line(message), change)?;
        (account, answer.notice)
    } else {
        let node = Operator::serving(&flags.on.connection).await?;
        let account = before(&node, &flags.on, output).await?;
        let message = RemoveRoleRequest {
            name: account.name.clone(),
            role: role.to_string(),
            reason,
            validate_only: change.dry_run,
            ..Default::default()
        };
        let answer = send!(node.account().remove_role(message), change)?;
        (account, answer.notice)
    };
    let (what, was) = (
        format!("remove {role} from"),
        format!("removed {role} from"),
    );
    done(change, (&what, &was), &account, &notice, output)
}

async fn end_tokens(flags: &AccountChange, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let account = before(&node, flags, output).await?;
    let message = EndAccountTokensRequest {
        name: account.name.clone(),
        validate_only: flags.change.dry_run,
        ..EndAccountTokensRequest::default()
    };
    let answer = send!(node.account().end_account_tokens(message), &flags.change)?;
    let notice = format!("{} tokens were ended", answer.ended_count);
    let what = ("end the tokens of", "ended the tokens of");
    done(&flags.change, what, &account, &notice, output)
}

async fn issue_code(flags: &AccountChange, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let account = before(&node, flags, output).await?;
    let message = IssueActivationCodeRequest {
        name: account.name.clone(),
        validate_only: flags.change.dry_run,
        ..Default::default()
    };
    let answer = send!(node.account().issue_activation_code(message), &flags.change)?;
    if flags.change.dry_run {
        let what = ("issue half a code for", "issued half a code for");
        return done(&flags.change, what, &account, &answer.notice, output);
    }
    let document = serde_json::json!({
        "account": account.name, "second_half": answer.second_half, "notice": answer.notice,
    });
    output.data(&document, || {
        format!(
            "second half for {}, to pass on by voice: {}\n{}",
            account.name, answer.second_half, answer.notice
        )
    })
}

async fn rename(flags: &Rename, output: Output) -> Result<(), Failure> {
    let on = &flags.on.of;
    let change = &on.change;
    let node = Operator::serving(&on.connection).await?;
    let account = before(&node, on, output).await?;
    let message = UpdateAccountRequest {
        account: Some(Account {
            name: account.name.clone(),
            title: flags.title.clone(),
            // Not the current etag: a retry must send identical bytes.
            etag: flags.on.etag.clone().unwrap_or_default(),
            ..Account::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["title".to_owned()],
        }),
        validate_only: change.dry_run,
        ..Default::default()
    };
    let answer = send!(node.account().update_account(message), change)?;
    done(
        change,
        ("rename", "renamed"),
        &account,
        &answer.notice,
        output,
    )
}

/// Creates a change request for an existing account.
async fn request_for_account(
    flags: &ConditionalChange,
    requested: (RequestedAct, ChangeReason),
    output: Output,
) -> Result<(), Failure> {
    let on = &flags.of;
    let node = Operator::serving(&on.connection).await?;
    let account = before(&node, on, output).await?;
    let seen = (account.name.as_str(), flags.etag.as_deref());
    request(&node, &on.change, seen, requested, output).await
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
        validate_only: change.dry_run,
        change_reason: change_reason.into(),
        ..Default::default()
    };
    let answer = send!(node.change_request().create_change_request(message), change)?;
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
            answer.name, answer.name, answer.notice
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
    let node = Operator::serving(&on.connection).await?;
    let account = before(&node, on, output).await?;
    if !change.dry_run {
        confirmed(
            &flags.confirm,
            &account.user_id,
            "Deleting an account is permanent, and its id cannot be reused.",
            output,
        )?;
    }
    let seen = (account.name.as_str(), flags.on.etag.as_deref());
    let requested = (RequestedAct::Delete(PLAIN), NO_REASON);
    request(&node, change, seen, requested, output).await
}
