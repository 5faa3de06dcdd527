//! Issues spoken codes, for one account or for several with one step-up.

use std::collections::BTreeSet;
use std::sync::Arc;

use consensus::Line;
use credential::keys::associated::{ActivationHalf, AssociatedData};
use credential::otp::code::Half;
use domain::auth::factor::Ciphertext;
use domain::auth::token::TokenId;
use domain::directory::account::spoken_codes::BATCH_MAX;
use domain::directory::account::{Account, Command};
use domain::primitives::id::AccountId;
use domain::{Answer, Rejection, State};
use proto::admin::v1 as admin;

use super::{borrow_account, find_account};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::factor;
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge, WriteMode};
use crate::rpc::scope::AdminScope;

type Call = RpcCall<admin::IssueActivationCodeRequest>;

pub(super) async fn issue(
    edge: &Edge,
    call: RpcCall<admin::IssueActivationCodeRequest>,
) -> Result<admin::IssueActivationCodeResponse, Refusal> {
    if call.body.names.is_empty() {
        issue_one(edge, &call).await
    } else {
        Box::pin(issue_many(edge, &call)).await
    }
}

/// Returns a new code, and its encrypted form for this account.
fn new_code(edge: &Edge, account: &AccountId) -> Result<(Half, Ciphertext), Refusal> {
    let code = Half::random(edge.entropy());
    let associated = AssociatedData::activation(account, ActivationHalf::Spoken);
    let encrypted = factor::encrypt(edge, code.as_bytes(), &associated)?;
    Ok((code, encrypted))
}

fn response(edge: &Edge, answer: &Answer) -> Result<admin::IssueActivationCodeResponse, Refusal> {
    let Answer::HalfIssued { carry, ends_at } = *answer else {
        return Err(edge::unexpected(answer));
    };
    Ok(admin::IssueActivationCodeResponse {
        expire_time: Some(convert::time(ends_at)),
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
        ..Default::default()
    })
}

async fn issue_one(
    edge: &Edge,
    call: &Call,
) -> Result<admin::IssueActivationCodeResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(call, &body.request_id, &body.client_address)?;
    let find = |state: &State| find_account(call, state, &body.name, edge.now(state));
    let (line, account) = edge.router().find(call, find).await?;
    let (code, encrypted) = new_code(edge, &account.id)?;
    let command = Command::IssueActivationCode {
        account: account.id.clone(),
        token: call.admin_token()?,
        code: encrypted,
    };
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    let applied = edge
        .propose_or_validate(call, &line, request, domain::Command::Account(command))
        .await
        .map_err(|refusal| explain_no_code(&account, refusal))?;
    let mut response = response(edge, &applied.answer)?;
    // A dry run stores no code, so it returns none.
    if !body.validate_only {
        response.second_half = factor::plain(&code.text());
    }
    Ok(response)
}

/// Explains to the administrator why a person who is set up gets no spoken code.
fn explain_no_code(account: &Account, refusal: Refusal) -> Refusal {
    if !refusal.is(&Rejection::AlreadyInitiated) {
        return refusal;
    }
    let otp = account.otp.as_ref();
    let message = if otp.is_some_and(|otp| otp.has_authenticator()) {
        "the account is already set up, and needs no spoken code"
    } else {
        "the account's last authenticator was revoked, but no reset has followed"
    };
    let next = "a person with no working authenticator uses a recovery code, or needs a reset: \
                tidemark account reset-channel";
    refusal.explained(Some(message.to_owned()), next)
}

/// Checks that a list can be the accounts of one step-up.
pub(crate) fn check_batch(names: &[String], field: &'static str) -> Result<(), Refusal> {
    let different: BTreeSet<_> = names.iter().collect();
    if (1..=BATCH_MAX).contains(&names.len()) && different.len() == names.len() {
        return Ok(());
    }
    let should_be = format!("a list of 1 to {BATCH_MAX} different accounts");
    Err(Refusal::malformed(Field::Other(field), &should_be))
}

/// One administrator's call for several accounts, with the state that it was checked against.
struct CodeBatch<'a> {
    edge: &'a Edge,
    call: &'a Call,
    line: Line,
    state: Arc<State>,
    token: TokenId,
}

impl CodeBatch<'_> {
    fn new_code(&self, name: &str) -> Result<(Half, (AccountId, Ciphertext)), Refusal> {
        let now = self.edge.now(&self.state);
        let id = &borrow_account(self.call, &self.state, name, now)?.id;
        let (code, encrypted) = new_code(self.edge, id)?;
        Ok((code, (id.clone(), encrypted)))
    }

    fn command(&self, codes: Vec<(AccountId, Ciphertext)>) -> domain::Command {
        let token = self.token;
        domain::Command::Account(Command::IssueActivationCodes { codes, token })
    }

    /// Returns the refusal that this account would get. `apply` checks the step-up last, so an
    /// account that lacks only the step-up has passed every other check.
    fn refusal(&self, name: &str) -> Option<Refusal> {
        let checked = self.new_code(name).and_then(|(_, code)| {
            let at = (&self.line, Arc::clone(&self.state));
            (self.edge).validate(self.call, at, None, self.command(vec![code]))
        });
        checked
            .err()
            .filter(|it| !it.is(&Rejection::StepUpRequired))
    }

    /// Adds the first account that gets this refusal to its message.
    fn name_account(&self, refusal: Refusal) -> Refusal {
        let has_it = |name: &&String| {
            let own = self.refusal(name);
            own.is_some_and(|own| own.rejection().is_some_and(|why| refusal.is(why)))
        };
        match self.call.body.names.iter().find(has_it) {
            Some(name) => about(name, refusal),
            None => refusal,
        }
    }
}

fn about(name: &str, refusal: Refusal) -> Refusal {
    let shown: String = name.escape_debug().take(200).collect();
    let message = format!("{shown} was refused, so no code was issued");
    refusal.explained(
        Some(message),
        "leave that account out, and step up for the rest",
    )
}

async fn issue_many(
    edge: &Edge,
    call: &Call,
) -> Result<admin::IssueActivationCodeResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(call, &body.request_id, &body.client_address)?;
    if !body.name.is_empty() {
        let should_be = "empty if `names` is set";
        return Err(Refusal::malformed(Field::Other("name"), should_be));
    }
    check_batch(&body.names, "names")?;
    let (line, state) = edge.router().read_latest(call).await?;
    let now = edge.now(&state);
    AdminScope::of_caller(call, &state, now)?;
    let token = call.admin_token()?.ok_or_else(|| Refusal::NotAllowed {
        why: "operators need no step-up, and issue one code at a time".to_owned(),
    })?;
    let batch = CodeBatch {
        edge,
        call,
        line,
        state,
        token,
    };
    if body.validate_only {
        (edge.reads()).record(call, &batch.state, "validate only", body.names.len())?;
        let checks = body.names.iter().map(|name| admin::SpokenCode {
            name: name.clone(),
            second_half: String::new(),
            refusal: batch.refusal(name).map(Refusal::reason).unwrap_or_default(),
        });
        let carry = batch.line.reference().line.carry();
        return Ok(admin::IssueActivationCodeResponse {
            codes: checks.collect(),
            carry_forward: convert::carry(carry).into(),
            notice: edge.notice_text(carry),
            ..Default::default()
        });
    }
    let (mut codes, mut encrypted) = (Vec::new(), Vec::new());
    for name in &body.names {
        let (code, stored) = batch.new_code(name).map_err(|why| about(name, why))?;
        codes.push(code);
        encrypted.push(stored);
    }
    let applied = edge
        .propose(call, &batch.line, Some(key), batch.command(encrypted))
        .await
        .map_err(|refusal| batch.name_account(refusal))?;
    let mut response = response(edge, &applied.answer)?;
    let issued = body.names.iter().zip(codes);
    response
        .codes
        .extend(issued.map(|(name, code)| admin::SpokenCode {
            name: name.clone(),
            second_half: factor::plain(&code.text()),
            refusal: String::new(),
        }));
    Ok(response)
}
