//! `token`: lists, inspects, ends and watches access tokens, by digest.

pub mod args;

use std::io::{IsTerminal as _, Read as _};

use proto::account::v1::{Channel, Method, Portal};
use proto::admin::v1::watch_account_tokens_response::Event;
use proto::admin::v1::{
    AccountToken, EndAccountTokensRequest, GetAccountTokenRequest, ListAccountTokensRequest,
    WatchAccountTokensRequest,
};
use zeroize::Zeroizing;

use super::account::shown::find;
use crate::commands::both_lines;
use crate::commands::directory::token::args::{End, Introspect, List, Token, Watch};
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::refusal::read_failure;
use crate::render::wire;
use crate::render::{Output, Table};

/// Most bytes that are read of a token on stdin.
const TYPED_BYTES_MAX: u64 = 1_024;

/// Lists, shows, ends or watches.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Token, output: Output) -> Result<(), Failure> {
    match flags {
        Token::List(flags) => list(flags, output).await,
        Token::Introspect(flags) => introspect(flags, output).await,
        Token::End(flags) => end(flags, output).await,
        Token::Watch(flags) => watch(flags, output).await,
    }
}

fn portal(token: &AccountToken) -> &'static str {
    match token.portal() {
        Portal::Ccms => "ccms",
        Portal::Dms => "dms",
        Portal::Unspecified => "-",
    }
}

fn method(token: &AccountToken) -> &'static str {
    match (token.method(), token.channel()) {
        (Method::Smartcard, _) => "smartcard",
        (Method::Otp, Channel::Email) => "otp by e-mail",
        (Method::Otp, Channel::Passkey) => "passkey",
        (Method::Otp, Channel::Authenticator | Channel::Unspecified) => "otp",
        (Method::Unspecified, _) => "-",
    }
}

fn document(token: &AccountToken) -> serde_json::Value {
    serde_json::json!({
        "digest": token.token_id, "account": token.account, "portal": portal(token), "method": method(token),
        "scopes": token.scopes, "front_end": token.front_end, "client_address": token.client_address,
        "created": wire::local(token.create_time.as_ref()),
        "ends": wire::local(token.expire_time.as_ref()),
        "ends_without_activity": wire::local(token.idle_expire_time.as_ref()),
    })
}

fn table(tokens: &[AccountToken]) -> Table {
    let mut table = Table::new(&[
        "DIGEST",
        "ACCOUNT",
        "PORTAL",
        "METHOD",
        "FRONT END",
        "FROM",
        "SINCE",
        "ENDS",
        "IDLE UNTIL",
    ]);
    for token in tokens {
        table.row([
            token.token_id.clone(),
            token.account.clone(),
            portal(token).to_owned(),
            method(token).to_owned(),
            token.front_end.clone(),
            token.client_address.clone(),
            wire::local(token.create_time.as_ref()),
            wire::local(token.expire_time.as_ref()),
            wire::local(token.idle_expire_time.as_ref()),
        ]);
    }
    table
}

async fn list(flags: &List, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let account = find(&node, &flags.account).await?;
    let message = ListAccountTokensRequest { name: account.name };
    let request = node.request(message, None);
    let answer = read_response(node.account().list_account_tokens(request).await)?;
    let documents: Vec<_> = answer.tokens.iter().map(document).collect();
    output.list(&serde_json::json!({ "tokens": documents }), || {
        table(&answer.tokens)
    })
}

/// Reads a token from a prompt or stdin, and returns its digest. The token itself is never sent.
async fn typed_digest(output: Output) -> Result<String, Failure> {
    let text = if std::io::stdin().is_terminal() {
        Zeroizing::new(crate::commands::interrupt::ask_hidden(output, "The token:").await?)
    } else {
        let mut bytes = Zeroizing::new(Vec::new());
        let mut input = std::io::stdin().lock().take(TYPED_BYTES_MAX);
        input
            .read_to_end(&mut bytes)
            .and_then(|_| decode::text::decode(&bytes).map_err(std::io::Error::other))
            .map_err(|error| Failure::usage(format!("cannot read the token: {error}")))?
    };
    let token = credential::secret::Token::parse(text.trim())
        .map_err(|wrong| Failure::usage(format!("the input is not a token: it {wrong}")))?;
    Ok(token.digest().to_string())
}

async fn introspect(flags: &Introspect, output: Output) -> Result<(), Failure> {
    let token_id = match &flags.digest {
        Some(digest) => digest.clone(),
        None => typed_digest(output).await?,
    };
    let node = Operator::serving(&flags.connection).await?;
    let message = GetAccountTokenRequest { token_id };
    let request = node.request(message, None);
    let answer = read_response(node.account().get_account_token(request).await)?;
    let token = answer.token.unwrap_or_default();
    output.data(&document(&token), || {
        table(std::slice::from_ref(&token)).text()
    })
}

/// Ends the tokens. Returns the account's resource name and their number.
async fn end_at(node: &Operator, flags: &End) -> Result<(String, u32), Failure> {
    let account = find(node, &flags.account).await?;
    let message = EndAccountTokensRequest {
        name: account.name.clone(),
        token_id: flags.token.clone().unwrap_or_default(),
        ..EndAccountTokensRequest::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    Ok((account.name, answer.ended_count))
}

async fn end(flags: &End, output: Output) -> Result<(), Failure> {
    if flags.lines.both_lines {
        let remove = |node: Operator| async move { end_at(&node, flags).await.map(drop) };
        let act = format!("end tokens of {}", flags.account);
        return both_lines::run((&flags.connection, &flags.change), &act, output, remove).await;
    }
    let node = Operator::serving(&flags.connection).await?;
    let (account, count) = end_at(&node, flags).await?;
    let dry = flags.change.dry_run;
    let document = serde_json::json!({ "dry_run": dry, "account": account, "ended": count });
    output.data(&document, || match dry {
        true => format!("would end {count} tokens of {account}"),
        false => format!("ended {count} tokens of {account}"),
    })
}

async fn watch(flags: &Watch, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let message = WatchAccountTokensRequest {
        position: flags.position.clone().unwrap_or_default(),
    };
    // A watch has no deadline: it does not end by itself.
    let request = tonic::Request::new(message);
    let mut events = read_response(node.account().watch_account_tokens(request).await)?;
    loop {
        let next = events.message().await.map_err(read_failure)?;
        let Some(next) = next else {
            return Ok(());
        };
        let (document, text) = match &next.event {
            Some(Event::TokenId(digest)) => (
                serde_json::json!({ "position": next.position, "ended": digest }),
                format!("{} ended", digest),
            ),
            Some(Event::Participant(name)) => (
                serde_json::json!({ "position": next.position, "ended_of": name }),
                format!("all of {name} ended"),
            ),
            Some(Event::AllEnded(line)) => (
                serde_json::json!({
                    "position": next.position, "all_ended": true, "epoch": line.epoch,
                }),
                "all ended: the line changed, or the position was too old".to_owned(),
            ),
            None => continue,
        };
        output.event(&document, || text)?;
    }
}
