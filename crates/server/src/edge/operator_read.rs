//! What operators look at of the main line: the policy, the calendar, sessions, the audit.
//!
//! A look waits as every answer of the main line does, until the other centre has what it shows.
//! But it is wanted most of all when nobody can say that: then it is soon answered as this node has
//! it, and the answer says so (docs/decisions/013).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use domain::State;

use crate::edge::Edge;
use crate::edge::request::Ask;

/// How long a look waits for a leader that was heard a moment ago.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Whether what was looked at is what the main line answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Word {
    /// It is: nothing newer was answered anywhere before.
    Confirmed,
    /// Nobody said so in time: it is what this node has. There may be newer, and what the other
    /// centre lacks of it may be lost.
    AsHere,
}

/// The main line as somebody looks at it.
#[derive(Debug)]
pub(crate) struct Look {
    /// Its state.
    pub(crate) state: Arc<State>,
    /// Whether that is confirmed.
    pub(crate) word: Word,
}

impl Look {
    /// How many records of the audit may be told: those that are confirmed, or all that are here.
    pub(crate) fn records(&self) -> u64 {
        match self.word {
            Word::Confirmed => self.state.header().audit.sequence,
            Word::AsHere => u64::MAX,
        }
    }
}

/// What a call's look came to, for the metadata of its answer; nothing for a call that had none.
#[derive(Debug, Clone, Default)]
pub(crate) struct Looked(Arc<OnceLock<Word>>);

impl Looked {
    /// The word, if there was a look.
    pub(crate) fn word(&self) -> Option<Word> {
        self.0.get().copied()
    }
}

impl Edge {
    /// The main line for the answer to a call, which then says whether it is confirmed.
    pub(crate) async fn look<B>(&self, ask: &Ask<B>) -> Look {
        let look = self.look_now().await;
        // A call looks once.
        let _first = ask.looked.0.set(look.word);
        look
    }

    /// As `look`, where the answer says by itself whether it is confirmed.
    pub(crate) async fn look_now(&self) -> Look {
        let main = self.node().main();
        // Who hears no leader need not wait for its word.
        if self.answers(&main)
            && let Ok(Ok(state)) = tokio::time::timeout(WAIT_MAX, main.read_state()).await
        {
            let word = Word::Confirmed;
            return Look { state, word };
        }
        Look {
            state: main.state(),
            word: Word::AsHere,
        }
    }
}
