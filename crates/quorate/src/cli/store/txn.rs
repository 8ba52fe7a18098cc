//! `quorate txn`: a transaction whose conditions and operations are written as text.

use anyhow::bail;
use bytes::Bytes;
use quorate_command_line::{Line, Remote};
use quorate_etcd::client;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::kv_client::KvClient;
use quorate_kv::Txn;
use quorate_node::parse::{condition, operation, operation_id};

use super::keys::lines;

/// Reads and writes several keys at one revision, if all conditions hold.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate txn --if 'version(lock) = 0' --then 'put lock me' --else 'get lock'
  quorate txn --then 'put a 1' --then 'put b 1' --operation-id 19      safe to run again when no answer came
  quorate txn --if 'mod(a) = 7' --if 'value(b) != done' --then 'del a' --then 'put b done'

Conditions: version|create|mod|lease|value(KEY) = != < > OPERAND
Operations: put KEY VALUE, get KEY, get KEY --prefix, del KEY, del KEY --prefix; quote words as a shell does.")]
pub struct TxnArgs {
    /// A condition; all must hold. May be given many times.
    #[arg(long = "if", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// What to do when all hold. May be given many times.
    #[arg(long = "then", value_name = "OPERATION")]
    success: Vec<String>,
    /// What to do when one does not. May be given many times.
    #[arg(long = "else", value_name = "OPERATION")]
    failure: Vec<String>,
    /// Do it once, however often this is run with the same ID within some minutes: it prints the first answer again.
    #[arg(long, value_name = "ID", value_parser = operation_id)]
    operation_id: Option<Bytes>,
}

/// Runs `quorate txn`.
///
/// # Errors
/// When a condition or an operation cannot be read, no node answers, or the transaction is refused.
pub async fn txn(remote: &Remote, args: TxnArgs) -> anyhow::Result<()> {
    if args.success.is_empty() && args.failure.is_empty() && args.conditions.is_empty() {
        bail!("there is nothing to do: see `quorate txn --help` for examples");
    }
    let txn = Txn {
        compare: args.conditions.iter().map(|text| condition(text)).collect::<anyhow::Result<_>>()?,
        success: args.success.iter().map(|text| operation(text)).collect::<anyhow::Result<_>>()?,
        failure: args.failure.iter().map(|text| operation(text)).collect::<anyhow::Result<_>>()?,
    };
    let (request, id) = (client::txn(txn, false), args.operation_id.as_ref());
    let send = async |node| KvClient::new(node).txn(remote.request_once(request.clone(), id)).await;
    let answer = remote.call(send).await?;
    remote.output.print(&answer, || {
        let verdict = if answer.succeeded { "SUCCESS" } else { "FAILURE" };
        let mut out = vec![Line::from(verdict)];
        out.extend(answer.responses.iter().flat_map(answer_lines));
        out
    })
}

fn answer_lines(answer: &pb::ResponseOp) -> Vec<Line> {
    use pb::response_op::Response;
    match &answer.response {
        Some(Response::ResponseRange(range)) => range.kvs.iter().flat_map(lines).collect(),
        Some(Response::ResponsePut(_)) => vec!["OK".into()],
        Some(Response::ResponseDeleteRange(delete)) => vec![delete.deleted.to_string().into()],
        Some(Response::ResponseTxn(_)) | None => Vec::new(),
    }
}
