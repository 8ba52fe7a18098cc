//! Runs the operator's program that writes the records of the challenge DNS-01: `PROGRAM present NAME VALUE`, and later `cleanup`.
//!
//! These are the arguments of lego's provider `exec`, so its scripts work. The program writes into the proxy's standard error, and never
//! into a record, since what it says may quote the secret of a DNS provider.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use crate::record::Answer;

/// How long one run may take.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);

/// `action` is `present` or `cleanup`.
pub(crate) async fn run(program: &Path, action: &str, answer: &Answer) -> Result<(), String> {
    let name = format!("_acme-challenge.{}.", answer.domain.trim_start_matches("*."));
    let mut command = Command::new(Path::new(".").join(program)); // never one from PATH
    command.args([action, &name, &answer.key_authorization]);
    command.stdin(Stdio::null()).stdout(std::io::stderr()).kill_on_drop(true);
    // The proxy's own variables may have its password for the cluster.
    for (variable, _) in std::env::vars_os() {
        if ["QUORATE_", "ETCDCTL_"].iter().any(|own| variable.as_encoded_bytes().starts_with(own.as_bytes())) {
            command.env_remove(variable);
        }
    }
    let failed = |why: String| format!("`{} {action} {name}` {why}. Check acme.dns_command", program.display());
    match timeout(RUN_TIMEOUT, command.status()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(failed(format!("ends with {status}"))),
        Ok(Err(error)) => Err(failed(format!("cannot run: {error}"))),
        Err(_) => Err(failed("does not end".to_owned())),
    }
}
