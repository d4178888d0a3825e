//! The replies of a starting node to Redis clients.
//!
//! Redis knows its passwords while it loads, and this node does not. So `AUTH` and `HELLO` get
//! `LOADING`, like all other commands. Only `INFO` works: some clients wait for its `loading:0`.

use super::{REQUEST_LEN_MAX_BYTES, refusal};
use quorate_health::StartPhase;
use quorate_resp::{Protocol, Reply, RequestLimits, RequestParser};
use std::io;
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

/// One read. Its replies are written together, and can be 70 times as long.
const READ_LEN_BYTES: usize = 1 << 10;

/// Serves a connection until it ends, or `must_close` returns.
pub(super) async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    phase: &watch::Receiver<StartPhase>,
    must_close: impl Future<Output = ()>,
) -> io::Result<()> {
    let mut parser = RequestParser::new(RequestLimits {
        argument_len_max_bytes: REQUEST_LEN_MAX_BYTES,
        request_len_max_bytes: REQUEST_LEN_MAX_BYTES,
        line_len_max_bytes: REQUEST_LEN_MAX_BYTES,
        ..RequestLimits::default()
    });
    let mut must_close = pin!(must_close);
    let mut input = [0; READ_LEN_BYTES];

    loop {
        let len_bytes = tokio::select! {
            read = stream.read(&mut input) => read?,
            () = &mut must_close => 0,
        };
        if len_bytes == 0 {
            return stream.shutdown().await;
        }

        parser.feed(&input[..len_bytes]);
        let mut replies = Vec::new();
        let is_valid = reply_to_all(&mut parser, *phase.borrow(), &mut replies);
        stream.write_all(&replies).await?;
        stream.flush().await?;
        if !is_valid {
            return stream.shutdown().await;
        }
    }
}

/// Appends a reply for each complete request. Returns false if the input cannot be parsed.
fn reply_to_all(parser: &mut RequestParser, phase: StartPhase, out: &mut Vec<u8>) -> bool {
    let loading = Reply::error(format!("LOADING {}", refusal(phase)));
    loop {
        match parser.next_request() {
            Ok(None) => return true,
            Ok(Some(request)) if request[0].eq_ignore_ascii_case(b"info") => {
                Reply::Bulk(info(phase).into()).write(Protocol::Resp2, out);
            }
            Err(error) if !error.is_skipped() => {
                error.reply().write(Protocol::Resp2, out);
                return false;
            }
            Ok(Some(_)) | Err(_) => loading.write(Protocol::Resp2, out),
        }
    }
}

/// The fields that Redis has while it loads.
fn info(phase: StartPhase) -> String {
    let (loaded_bytes, total_bytes) = match phase {
        StartPhase::Loading { loaded_bytes, total_bytes, .. } => (loaded_bytes, total_bytes),
        _ => (0, 0),
    };
    format!(
        "# Persistence\r\nloading:1\r\nloading_total_bytes:{total_bytes}\r\n\
         loading_loaded_bytes:{loaded_bytes}\r\nloading_loaded_perc:{}.00\r\n",
        phase.percent()
    )
}
