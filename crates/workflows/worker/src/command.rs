//! The command of one task, and what its end says about the task.
//!
//! A command has a process group of its own, so Ctrl-C does not interrupt an operation halfway.

use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use quorate_client::worker::Failure;
use quorate_job::Job;
use quorate_states_language::execution::{WORKER_FAILED, WORKER_KILLED};
use quorate_states_language::json::{self, DATA_BYTES_MAX};
use rustix::process::Signal;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use crate::{Report, Reporter};

/// How long a command may take to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);
/// How much of the end of standard error becomes the cause.
const CAUSE_BYTES_MAX: usize = 8192;
/// The API's limit on the name of an error.
const ERROR_BYTES_MAX: usize = 256;

/// A command. If it is dropped before it has finished, it is killed with all that it has started.
pub(crate) struct Running(Job);

impl Running {
    pub fn start(mut command: Command, operation_id: &str) -> Result<Self, Failure> {
        command.env("QUORATE_OPERATION_ID", operation_id).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let failed = |error| Failure::refused(WORKER_FAILED, format!("cannot start the command: {error}"));
        Job::start(&mut command).map(Self).map_err(failed)
    }

    /// Gives the command its input, and waits for the task's output.
    pub async fn finish(&mut self, input: &str, report: &Reporter) -> Result<String, Failure> {
        let (mut stdin, stdout, stderr) = self.0.pipes().ok_or_else(|| Failure::unknown("the command has no pipes"))?;
        let feed = async move {
            let _ = stdin.write_all(format!("{input}\n").as_bytes()).await; // it need not read its input
        };
        // Room for the line breaks and indentation of a result that fits without them.
        let (output, errors) = (tail(stdout, 16 * DATA_BYTES_MAX), tail(stderr, CAUSE_BYTES_MAX));
        let ((), output, errors, status) = tokio::join!(feed, output, errors, self.0.wait());
        let errors = String::from_utf8_lossy(&errors?.0).trim().to_owned();
        if !errors.is_empty() {
            report(Report::ErrorOutput(&errors));
        }
        outcome(status?, output?, errors)
    }

    pub async fn terminate(&mut self) {
        let _ = self.0.stop(GRACE).await; // its task is over, however it ends
    }
}

fn outcome(status: ExitStatus, (output, is_whole): (Vec<u8>, bool), errors: String) -> Result<String, Failure> {
    let text = String::from_utf8_lossy(&output);
    let text = Some(text.trim()).filter(|text| !text.is_empty()).unwrap_or("null");
    let value = json::parse(text);
    if !status.success() {
        let error = if was_killed(status) { WORKER_KILLED } else { WORKER_FAILED };
        let cause = if errors.is_empty() { status.to_string() } else { errors };
        let name =
            value.as_ref().ok().and_then(|value| value["Error"].as_str()).filter(|name| name.len() <= ERROR_BYTES_MAX);
        return Err(Failure::refused(name.unwrap_or(error), cause));
    }
    match value {
        Ok(_) if is_whole && text.len() <= DATA_BYTES_MAX => Ok(text.into()),
        Ok(value) if is_whole && json::fits(&value, DATA_BYTES_MAX) => Ok(json::text(&value)),
        // The command has had its effect, and a failed task would not be compensated.
        Err(_) if is_whole && json::fits(&text.into(), DATA_BYTES_MAX) => Ok(json::text(&text.into())),
        _ => Err(Failure::refused(
            "Quorate.Worker.InvalidOutput",
            format!("The command printed more than {DATA_BYTES_MAX} bytes."),
        )),
    }
}

/// Whether a command had no say in its end. A shell reports the signal that ended its child as 128 more than the signal's number.
fn was_killed(status: ExitStatus) -> bool {
    let signals = [Signal::ABORT, Signal::KILL, Signal::SEGV, Signal::TERM];
    status.code().is_none_or(|code| signals.iter().any(|signal| code == 128 + signal.as_raw()))
}

/// Reads to the end. Returns the last bytes, and whether they are all.
async fn tail(mut pipe: impl AsyncRead + Unpin, bytes_max: usize) -> std::io::Result<(Vec<u8>, bool)> {
    let (mut bytes, mut is_whole) = (Vec::new(), true);
    while (&mut pipe).take(bytes_max as u64).read_to_end(&mut bytes).await? > 0 {
        is_whole &= bytes.len() <= bytes_max;
        bytes.drain(..bytes.len().saturating_sub(bytes_max));
    }
    Ok((bytes, is_whole))
}

/// Whether a program of this name exists, and may be executed.
#[must_use]
pub fn is_program(name: &OsStr) -> bool {
    let is_executable =
        |path: &Path| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    if name.as_encoded_bytes().contains(&b'/') {
        return is_executable(Path::new(name));
    }
    let folders = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    std::env::split_paths(&folders).any(|folder| is_executable(&folder.join(name)))
}
