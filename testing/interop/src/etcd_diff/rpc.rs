//! Sends the messages in the script, which are in protobuf's text format.
//!
//! etcd's client checks, completes and translates requests, so some requests are not possible with
//! its command line. Messages are described by their descriptors, so one function serves every
//! method of every service.

use super::SILENCE;
use super::mask::{Names, mask_message};
use super::script::{Invocation, Step};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

/// Timeout for requests without a stream.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of queued messages of a stream; no script comes near it.
const QUEUE_MESSAGES: usize = 1024;
/// Precedes the name of the token for a request.
const TOKEN_MARK: char = '@';
/// Precedes a message for the open stream.
const SEND_MARK: &str = "> ";

/// A direct connection to one system.
pub struct Rpc {
    runtime: Runtime,
    channel: Channel,
    pool: DescriptorPool,
    names: Names,
}

/// Whether this request is for [`Rpc`]: it starts with a service and a method.
pub fn is_direct(call: &Invocation) -> bool {
    call.text.starts_with(|c: char| c == TOKEN_MARK || c.is_ascii_uppercase())
}

impl Rpc {
    /// Creates a client for the server at `endpoint`, which need not be running yet.
    ///
    /// # Errors
    /// If the address is invalid, or there is no async runtime.
    pub fn new(endpoint: &str) -> Result<Self, String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|source| format!("cannot start the async runtime: {source}"))?;
        let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))
            .map_err(|source| format!("{endpoint:?} is not a valid address: {source}"))?;
        let channel = {
            let _inside = runtime.enter();
            endpoint.connect_lazy()
        };
        let pool = DescriptorPool::decode(quorate_proto::FILE_DESCRIPTOR_SET)
            .map_err(|source| format!("the definitions do not describe messages: {source}"))?;
        Ok(Rpc { runtime, channel, pool, names: Names::default() })
    }

    /// Sends the requests of a step. Returns the responses, with everything masked that may differ.
    ///
    /// # Errors
    /// If the step is invalid.
    pub fn run(&mut self, step: &Step) -> Result<String, String> {
        let response = match &step.meanwhile {
            None => self.runtime.block_on(self.call(&step.call))?,
            Some(meanwhile) => self.runtime.block_on(self.run_stream(&step.call, meanwhile))?,
        };
        if let Some(name) = &step.name
            && !self.names.bind_field(name, &response)
        {
            return Err(format!(
                "the response has no ID or token to name {name}: {}\n{response}",
                step.call.text
            ));
        }
        Ok(mask_message(&response, &self.names))
    }

    async fn call(&self, call: &Invocation) -> Result<String, String> {
        let (method, request) = self.request(call)?;
        if method.is_client_streaming() || method.is_server_streaming() {
            return Err(format!("streams begin with `&`: {}", call.text));
        }
        let mut grpc = self.grpc().await?;
        let response = grpc.unary(request, path(&method)?, Dynamic { response: method.output() });
        Ok(match timeout(CALL_TIMEOUT, response).await {
            Ok(Ok(response)) => written(response.get_ref()),
            Ok(Err(status)) => refusal(&status),
            Err(_) => "no response in time\n".to_owned(),
        })
    }

    /// Opens a stream and records the responses, to the first message and to each later one.
    async fn run_stream(
        &self,
        opening: &Invocation,
        meanwhile: &[Invocation],
    ) -> Result<String, String> {
        let (method, request) = self.request(opening)?;
        let (sender, mut incoming) = self.open(&method, request).await?;
        let mut page = heard(&mut incoming).await;
        for call in meanwhile {
            if let Some(fields) = call.text.strip_prefix(SEND_MARK) {
                page.extend([heard(&mut incoming).await, format!("> {fields}\n")]);
                // A stream that has ended accepts no messages, and has returned its status.
                let message = self.message(method.input(), fields)?;
                let sender =
                    sender.as_ref().ok_or_else(|| format!("{} takes one message", opening.text))?;
                let _ = sender.send(message).await;
                page += &heard(&mut incoming).await;
            } else {
                page += &format!("{}\n{}", call.text, self.call(call).await?);
            }
        }
        page += &heard(&mut incoming).await;
        let ended = incoming.is_closed() && incoming.is_empty();
        Ok(page + if ended { "ended\n" } else { "goes on\n" })
    }

    async fn open(
        &self,
        method: &MethodDescriptor,
        request: Request<DynamicMessage>,
    ) -> Result<(Option<Sender<DynamicMessage>>, Receiver<Result<DynamicMessage, Status>>), String>
    {
        let mut grpc = self.grpc().await?;
        let (sender, outgoing) = mpsc::channel(QUEUE_MESSAGES);
        let (forward, incoming) = mpsc::channel(QUEUE_MESSAGES);
        let path = path(method)?;
        let codec = Dynamic { response: method.output() };
        let (metadata, extensions, first) = request.into_parts();
        let request = Request::from_parts(metadata, extensions, ReceiverStream::new(outgoing));
        sender.try_send(first).map_err(|_| "a new queue is full".to_owned())?;
        // The response headers may only arrive after the first message, so another task waits for
        // them.
        tokio::spawn(async move {
            let mut stream = match grpc.streaming(request, path, codec).await {
                Ok(response) => response.into_inner(),
                Err(status) => return drop(forward.send(Err(status)).await),
            };
            while let Some(next) = stream.message().await.transpose() {
                let is_end = next.is_err();
                if forward.send(next).await.is_err() || is_end {
                    break;
                }
            }
        });
        // Closes the request stream of a method that takes one message.
        Ok((method.is_client_streaming().then_some(sender), incoming))
    }

    async fn grpc(&self) -> Result<Grpc<Channel>, String> {
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|source| format!("no connection: {source}"))?;
        Ok(grpc)
    }

    fn request(
        &self,
        call: &Invocation,
    ) -> Result<(MethodDescriptor, Request<DynamicMessage>), String> {
        let text = &call.text;
        let (token, rest) = match text.strip_prefix(TOKEN_MARK) {
            Some(marked) => {
                let (token, rest) =
                    marked.split_once(' ').ok_or_else(|| format!("no method: {text}"))?;
                (Some(self.names.insert(token)), rest)
            }
            None => (None, text.as_str()),
        };
        let (named, fields) = rest.split_once(' ').unwrap_or((rest, ""));
        let method = self.method(named).ok_or_else(|| format!("there is no method {named:?}"))?;
        let mut request = Request::new(self.message(method.input(), fields)?);
        if let Some(token) = token {
            let token = token.parse().map_err(|_| format!("{token:?} is no token"))?;
            request.metadata_mut().insert("token", token);
        }
        Ok((method, request))
    }

    fn method(&self, named: &str) -> Option<MethodDescriptor> {
        let (service, method) = named.split_once('.')?;
        let service = self.pool.services().find(|other| other.name() == service)?;
        service.methods().find(|other| other.name() == method)
    }

    fn message(
        &self,
        described: MessageDescriptor,
        fields: &str,
    ) -> Result<DynamicMessage, String> {
        let fields = self.names.insert(fields);
        DynamicMessage::parse_text_format(described, &fields)
            .map_err(|wrong| format!("{wrong}: {fields}"))
    }
}

fn path(method: &MethodDescriptor) -> Result<http::uri::PathAndQuery, String> {
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    path.parse().map_err(|_| format!("{path:?} is no path"))
}

/// Reads a stream until it is silent.
async fn heard(incoming: &mut Receiver<Result<DynamicMessage, Status>>) -> String {
    let mut page = String::new();
    while let Ok(Some(next)) = timeout(SILENCE, incoming.recv()).await {
        page += &next
            .map_or_else(|status| refusal(&status), |message| format!("<\n{}", written(&message)));
    }
    page
}

/// One field per line. Fields with default values are omitted, as in the encoding.
fn written(message: &DynamicMessage) -> String {
    let options = prost_reflect::text_format::FormatOptions::new().pretty(true);
    let text = message.to_text_format_with_options(&options);
    if text.is_empty() { "{}\n".to_owned() } else { text + "\n" }
}

fn refusal(status: &Status) -> String {
    format!("{:?}: {}\n", status.code(), status.message())
}

/// Messages described by their descriptors.
struct Dynamic {
    response: MessageDescriptor,
}

impl Codec for Dynamic {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Writes;
    type Decoder = Reads;

    fn encoder(&mut self) -> Writes {
        Writes
    }

    fn decoder(&mut self) -> Reads {
        Reads { response: self.response.clone() }
    }
}

struct Writes;

impl Encoder for Writes {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(out).map_err(|wrong| Status::internal(wrong.to_string()))
    }
}

struct Reads {
    response: MessageDescriptor,
}

impl Decoder for Reads {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let message = DynamicMessage::decode(self.response.clone(), from);
        message.map(Some).map_err(|wrong| Status::internal(wrong.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Rpc, is_direct};
    use crate::etcd_diff::script::parse;

    #[test]
    fn calls_are_distinguished_from_command_lines() {
        let check = |line: &str, expect: bool| {
            assert_eq!(is_direct(&parse(line)[0].call), expect, "{line}");
        };
        check("KV.Range key: \"a\"", true);
        check("@TOKEN KV.Range key: \"a\"", true);
        check("get a", false);
        check("--user root:x get a", false);
    }

    #[test]
    fn a_call_is_method_and_fields() {
        let rpc = Rpc::new("127.0.0.1:1").expect("an address");
        let check = |line: &str| rpc.request(&parse(line)[0].call);
        let (method, request) =
            check("KV.Range key: \"a\" range_end: \"\\0\" sort_order: 7").expect("well-formed");
        assert_eq!(super::path(&method).expect("a path"), "/etcdserverpb.KV/Range");
        assert_eq!(
            request.get_ref().to_text_format(),
            "key:\"a\",range_end:\"\\000\",sort_order:7"
        );
        let (_, request) = check("@word KV.Put").expect("well-formed");
        assert_eq!(request.metadata().get("token").expect("a token"), "word");
        assert!(check("KV.Rang key: \"a\"").is_err());
        assert!(check("KV.Range kee: \"a\"").is_err());
    }
}
