//! Calls a PKCS#11 module in a child process, so that a module that hangs or crashes cannot harm
//! a node, and the node never reads the PIN.

use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use data_encoding::BASE64;
use rustix::process::{self, DumpableBehavior, Signal};
use supervisor::Program;
use zeroize::Zeroizing;

use crate::error::Error;
use crate::hook;
use crate::pkcs11::{self, Token, Uri};

/// The child's first argument. The operation and the URI follow.
const FLAG: &str = "--pkcs11-child";
/// Starts the line of the response, because a module may also print to stdout.
const MARK: &str = "tidemark-pkcs11 ";
const INPUT_BYTES_MAX: u16 = 8192;

/// Runs `operation`, which is `wrap` or `unwrap`, in a child. Input and output are base64.
pub(crate) fn call(uri: &Uri, operation: &str, input: &str) -> Result<Zeroizing<String>, Error> {
    let failed = |problem: &str| Error::Source(format!("the PKCS#11 call {problem}"));
    // This link still works after an upgrade has replaced the binary.
    let mut binary = PathBuf::from("/proc/self/exe");
    if !binary.exists() {
        binary = std::env::current_exe().unwrap_or(binary);
    }
    let mut command = Command::new(binary);
    command.arg0("tidemark");
    command.args([FLAG, operation]).arg(uri.to_string());
    let output = hook::run(Program::unsupervised(command), input, hook::TIME_LIMIT);
    let output = output.map_err(|problem| failed(&problem))?;
    let response = output.lines().find_map(|line| line.strip_prefix(MARK));
    match response.and_then(|line| line.split_once(' ')) {
        Some(("ok", value)) => Ok(Zeroizing::new(value.to_owned())),
        Some(("pin", message)) => Err(Error::PinRejected(message.to_owned())),
        Some(("key", _)) => Err(Error::WrongKey),
        Some((_, message)) => Err(Error::Source(message.to_owned())),
        None => Err(failed("ended without a response")),
    }
}

/// Serves one PKCS#11 call if this process was started for that. A binary that opens key files
/// must call this first in `main`, and exit with the returned code.
#[must_use]
pub fn run_if_child() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    arguments.next().filter(|first| first == FLAG)?;
    let (operation, uri) = (arguments.next()?, arguments.next()?);
    // A core dump would hold the PIN, and a hung module must not outlive the node.
    let _best_effort = process::set_dumpable_behavior(DumpableBehavior::NotDumpable);
    let _best_effort = process::set_parent_process_death_signal(Some(Signal::KILL));
    let mut line = Zeroizing::new(String::with_capacity(usize::from(INPUT_BYTES_MAX)));
    let mut stdin = io::stdin().take(u64::from(INPUT_BYTES_MAX));
    stdin.read_to_string(&mut line).ok()?;
    let input = BASE64.decode(line.trim().as_bytes()).map(Zeroizing::new);
    let result = input.map(|input| serve(operation == "wrap", &uri.to_string_lossy(), &input));
    let (outcome, text) = match result {
        Ok(Ok(bytes)) => ("ok", BASE64.encode(&bytes)),
        Ok(Err(error)) if error.is_pin_rejected() => ("pin", error.to_string()),
        Ok(Err(error)) if !error.is_wrong_key() => ("error", error.to_string()),
        Ok(Err(_)) | Err(_) => ("key", String::new()),
    };
    let text = Zeroizing::new(text);
    let written = writeln!(io::stdout(), "\n{MARK}{outcome} {}", text.as_str());
    Some(written.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
}

fn serve(wrap: bool, uri: &str, input: &[u8]) -> Result<Zeroizing<Vec<u8>>, pkcs11::Error> {
    let token = Token::open(&uri.parse::<Uri>()?)?;
    if wrap {
        token.encrypt(input).map(Zeroizing::new)
    } else {
        token.decrypt(input)
    }
}
