//! Properties of a command's output that must be known before it runs.

use super::Verb;
use crate::commands::access::audit::args::Audit;
use crate::commands::access::caller::args::Caller;
use crate::commands::access::log::args::Log;
use crate::commands::access::script::args::Script;
use crate::commands::cluster::key::args::Key;
use crate::commands::cluster::node::args::Node;
use crate::commands::directory::account::args::Account;
use crate::commands::directory::account::person_args;
use crate::commands::directory::participant::args::Participant;
use crate::commands::directory::request::args::Request;
use crate::commands::directory::revocation::args::Revocation;
use crate::commands::directory::token::args::Token;
use crate::commands::sessions::calendar::args::Calendar;
use crate::commands::sessions::session::args::Session;

impl Verb {
    /// Whether the command prints a list, and so supports `--output csv`.
    pub(crate) fn prints_list(&self) -> bool {
        matches!(
            self,
            Self::Account(
                Account::Readiness(_)
                    | Account::Reviews(_)
                    | Account::Person(person_args::Act::List(_))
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
