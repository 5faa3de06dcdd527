//! Catches the signals that would end a command while it has something to undo.

use std::io::IsTerminal as _;

use futures::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::{Exit, Failure};
use crate::render::Output;

/// SIGINT, SIGTERM, SIGQUIT and SIGHUP, which a closed terminal sends.
///
/// Once this exists, these signals no longer end the process. One that arrives early is kept for
/// the next `recv`, and a repeated one cannot cut the clean-up short.
pub(crate) struct Interrupts(Vec<Signal>);

impl Interrupts {
    /// Call this before making the change that would have to be undone.
    pub(crate) fn catch() -> Result<Self, Failure> {
        let mut kinds = vec![
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::quit(),
        ];
        if !runs_under_nohup() {
            kinds.push(SignalKind::hangup());
        }
        let signals: std::io::Result<Vec<Signal>> = kinds.into_iter().map(signal).collect();
        let signals = signals
            .map_err(|error| Failure::internal(format!("cannot handle signals: {error}")))?;
        Ok(Self(signals))
    }

    /// Waits for the next signal.
    pub(crate) async fn recv(&mut self) {
        let signals = self.0.iter_mut().map(|signal| Box::pin(signal.recv()));
        select_all(signals).await;
    }
}

/// A handler for SIGHUP would defeat `nohup`, which ignores the signal and detaches stdin.
fn runs_under_nohup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // SIGHUP is signal 1, the lowest bit.
    mask.is_some_and(|mask| mask & 1 == 1) && !std::io::stdin().is_terminal()
}

/// Prompts for a secret. If the prompt is interrupted, the terminal's echo is switched back on.
pub(crate) async fn ask_hidden(output: Output, question: &'static str) -> Result<String, Failure> {
    let mut interrupts = Interrupts::catch()?;
    tokio::select! {
        typed = tokio::task::spawn_blocking(move || output.ask_hidden(question)) => {
            typed.map_err(|error| Failure::internal(format!("the prompt failed: {error}")))?
        }
        () = interrupts.recv() => {
            // This fails only if the terminal is gone.
            let _closed = std::process::Command::new("stty").arg("echo").status();
            output.note("");
            Err(Failure::new(Exit::Refused, "interrupted"))
        }
    }
}
