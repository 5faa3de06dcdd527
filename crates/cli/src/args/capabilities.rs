//! Properties of a command's output that must be known before it runs.

use super::account::Account;
use super::audit::Audit;
use super::calendar::Calendar;
use super::caller::Caller;
use super::key::Key;
use super::log::Log;
use super::node::Node;
use super::participant::Participant;
use super::request::Request;
use super::revocation::Revocation;
use super::script::Script;
use super::session::Session;
use super::token::Token;
use super::{Verb, person};

impl Verb {
    /// Whether the command prints a list, and so supports `--output csv`.
    pub(crate) fn prints_list(&self) -> bool {
        matches!(
            self,
            Self::Account(
                Account::Readiness(_) | Account::Reviews(_) | Account::Person(person::Act::List(_))
            ) | Self::Audit(Audit::List(_))
                | Self::Calendar(Calendar::Lint(_))
                | Self::Caller(Caller::List(_))
                | Self::Doctor(_)
                | Self::Key(Key::List(_))
                | Self::Log(Log::List(_))
                | Self::Node(Node::List(_))
                | Self::Participant(Participant::List(_))
                | Self::Request(Request::List(_))
                | Self::Revocation(Revocation::Show(_))
                | Self::Script(Script::List(_))
                | Self::Session(Session::List(_))
                | Self::Token(Token::List(_))
        ) || matches!(self, Self::Account(Account::Remind(flags)) if flags.change.dry_run)
            || matches!(self, Self::Calendar(Calendar::Show(flags)) if !flags.timetable)
    }

    /// Whether the command only prints, until it is stopped.
    pub(crate) fn is_watch(&self) -> bool {
        matches!(
            self,
            Self::Audit(Audit::Watch(_)) | Self::Token(Token::Watch(_))
        ) || matches!(self, Self::Status(flags) if flags.watch)
    }
}
