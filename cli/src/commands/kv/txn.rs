//! `quorate kv txn`.

use quorate_command::confirmation::Confirmation;
use std::io::{self, Read, Write};

use quorate_client::pb::response_op::Response;
use quorate_client::{Client, Txn, pb};
use serde_json::{Value, json};

use super::json::{delete_json, put_json, range_json, revision};
use super::txn_text;
use quorate_command::failure::Failure;
use quorate_command::output::{print_json, text};

/// Execute several operations atomically, if conditions hold
///
/// Conditions and operations are options, or lines on standard input in three parts, separated by
/// empty lines: the conditions, the operations to execute if they hold, and the operations to
/// execute if not.
///
/// A condition is FIELD(KEY) OP VALUE, where FIELD is version, create, mod, value or lease, and OP
/// is =, !=, < or >. An operation is a command with its options: put, get or delete.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate kv txn --if 'version(lock) = 0' --then 'put lock me' --else 'get lock'
  quorate kv txn --if 'value(\"a key\") = \"old\"' --then 'put \"a key\" new'
  quorate kv txn < transfer.txt

For example, transfer.txt can contain:

  mod(balance) = 17

  put balance 250
  put audit/17 \"balance set to 250\"

  get balance")]
pub(crate) struct Args {
    /// A condition; all conditions must hold
    #[arg(long = "if", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// Operation to execute if the conditions hold
    #[arg(long = "then", value_name = "OPERATION")]
    success: Vec<String>,
    /// Operation to execute if a condition does not hold
    #[arg(long = "else", value_name = "OPERATION")]
    failure: Vec<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Args {
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let from_stdin =
            self.conditions.is_empty() && self.success.is_empty() && self.failure.is_empty();
        let txn = if from_stdin {
            let mut script = String::new();
            io::stdin().lock().read_to_string(&mut script)?;
            txn_text::parse_script(&script)
        } else {
            self.txn_of_options()
        };
        let txn = txn.map_err(Failure::Usage)?;
        let request = pb::TxnRequest::from(txn.clone());
        let deletes =
            request.success.iter().chain(&request.failure).filter_map(|operation| match &operation
                .request
            {
                Some(pb::request_op::Request::RequestDeleteRange(delete)) => Some(delete),
                _ => None,
            });
        super::delete::confirm_ranges(client, &deletes.collect::<Vec<_>>(), self.confirmation)
            .await?;
        let response = client.txn(txn).await?;
        if json {
            return Ok(print_json(&txn_json(&response))?);
        }
        let mut out = io::stdout().lock();
        let verdict =
            if response.succeeded { "the conditions held" } else { "the conditions did not hold" };
        writeln!(out, "{verdict}, revision {}", revision(response.header.as_ref()))?;
        Ok(print_responses(&mut out, &response)?)
    }

    fn txn_of_options(&self) -> Result<Txn, String> {
        let mut txn = Txn::new();
        for line in &self.conditions {
            txn = txn.when(txn_text::parse_condition(line)?);
        }
        for line in &self.success {
            txn = txn.then(txn_text::parse_operation(line)?);
        }
        for line in &self.failure {
            txn = txn.or_else(txn_text::parse_operation(line)?);
        }
        Ok(txn)
    }
}

fn print_responses(out: &mut impl Write, response: &pb::TxnResponse) -> io::Result<()> {
    for part in response.responses.iter().filter_map(|op| op.response.as_ref()) {
        match part {
            Response::ResponsePut(_) => writeln!(out, "put: OK")?,
            Response::ResponseDeleteRange(deleted) => {
                writeln!(out, "delete: {} deleted", deleted.deleted)?;
            }
            Response::ResponseRange(range) => {
                writeln!(out, "get: {} found", range.count)?;
                for kv in &range.kvs {
                    writeln!(out, "{}\t{}", text(&kv.key), text(&kv.value))?;
                }
            }
            Response::ResponseTxn(nested) => print_responses(out, nested)?,
        }
    }
    Ok(())
}

fn txn_json(response: &pb::TxnResponse) -> Value {
    let part = |op: &pb::ResponseOp| match &op.response {
        Some(Response::ResponsePut(put)) => json!({ "put": put_json(put) }),
        Some(Response::ResponseRange(range)) => json!({ "get": range_json(range) }),
        Some(Response::ResponseDeleteRange(deleted)) => json!({ "delete": delete_json(deleted) }),
        Some(Response::ResponseTxn(nested)) => json!({ "txn": txn_json(nested) }),
        None => Value::Null,
    };
    json!({
        "revision": revision(response.header.as_ref()),
        "succeeded": response.succeeded,
        "responses": response.responses.iter().map(part).collect::<Vec<_>>(),
    })
}
