//! A connection to a host over HTTP/1.1, which works in the task that uses it.
//!
//! **Problem.** If connections have tasks of their own, each request and each response passes from task to task, and
//! that costs more than the work itself. **Idea.** The caller polls the connection together with what it waits for: the
//! response, and then its body. **Invariant.** Whoever waits polls the connection, so signals between the two wake
//! nobody.

use crate::connect::Stream;
use crate::joined::JoinedStream;
use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use hyper::body::{Frame, Incoming};
use hyper::client::conn::TrySendError;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use quorate_types::Lock;
use std::error::Error;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use tokio::task::unconstrained;

/// What a connection can send. Bodies of responses know their connection, so it cannot know their type.
pub trait RequestBody:
    Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static
{
}

impl<B> RequestBody for B where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static
{
}

pub(crate) struct Connection<B> {
    sender: SendRequest<B>,
    driver: Driver,
}

/// Reads and writes when it is polled.
struct Driver {
    /// `None` when the connection has ended.
    work: Option<Pin<Box<dyn Future<Output = hyper::Result<()>> + Send>>>,
    task: Arc<WaitingTask>,
    /// Wakes `task`.
    waker: Waker,
}

/// The task to wake when the connection can continue.
#[derive(Default)]
struct WaitingTask {
    /// Not while the task is polling, and not while nobody uses the connection.
    is_waiting: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl<B: RequestBody> Connection<B> {
    pub(crate) async fn new(stream: Stream) -> hyper::Result<Connection<B>> {
        let (sender, work) = http1::handshake(TokioIo::new(JoinedStream::new(stream))).await?;
        let task = Arc::new(WaitingTask::default());
        let waker = Waker::from(task.clone());
        Ok(Connection { sender, driver: Driver { work: Some(Box::pin(work.with_upgrades())), task, waker } })
    }

    /// Sends a request, and returns the head of the response. Its body arrives by [`Connection::poll_frame`].
    ///
    /// # Errors
    /// If there is no response. The error contains the request if nothing of it was sent.
    pub(crate) async fn send(
        &mut self,
        request: Box<Request<B>>,
    ) -> Result<Response<Incoming>, TrySendError<Request<B>>> {
        // With a budget, it could be pending although the response is there, and then nobody would wake this task.
        let mut response = pin!(unconstrained(self.sender.try_send_request(*request)));
        let response = poll_fn(|context| {
            self.driver.work_for(context);
            response.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        });
        let response = response.await;
        self.driver.task.rest();
        response
    }

    /// Receives the next part of the body of the response.
    pub(crate) fn poll_frame(
        &mut self,
        body: &mut Incoming,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let mut nobody = Context::from_waker(Waker::noop());
        self.driver.task.rest();
        let frame = Pin::new(&mut *body).poll_frame(&mut nobody);
        if frame.is_ready() {
            return frame;
        }
        self.driver.work_for(context);
        Pin::new(body).poll_frame(&mut nobody)
    }

    /// After a response that changes the protocol: gives the stream to whoever waits for the upgrade.
    pub(crate) async fn upgrade(&mut self) {
        if let Some(work) = self.driver.work.take() {
            // An error reaches them, too.
            drop(work.await);
        }
    }

    /// Whether the response is complete, and another request can follow.
    pub(crate) fn is_reusable(&mut self) -> bool {
        self.driver.task.rest();
        if !self.sender.is_ready() {
            self.driver.work();
        }
        self.driver.work.is_some() && self.sender.is_ready()
    }

    /// Whether the host has not closed this unused connection.
    pub(crate) fn is_open(&mut self) -> bool {
        self.driver.work();
        self.driver.work.is_some()
    }
}

impl Driver {
    /// Lets the connection work, and wakes the task of `context` when it can continue. Only this produces responses and
    /// their bodies, so their own signals need to wake nobody.
    fn work_for(&mut self, context: &Context<'_>) {
        self.task.wait(context.waker());
        self.work();
    }

    fn work(&mut self) {
        let mut context = Context::from_waker(&self.waker);
        // An error reaches the request or the body, too.
        if self.work.as_mut().is_some_and(|work| work.as_mut().poll(&mut context).is_ready()) {
            self.work = None;
        }
    }
}

impl WaitingTask {
    fn wait(&self, task: &Waker) {
        let mut waker = self.waker.hold();
        if !waker.as_ref().is_some_and(|waker| waker.will_wake(task)) {
            *waker = Some(task.clone());
        }
        self.is_waiting.store(true, Ordering::Release);
    }

    /// The task is awake, or nobody uses the connection.
    fn rest(&self) {
        self.is_waiting.store(false, Ordering::Release);
    }
}

impl Wake for WaitingTask {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_waiting.swap(false, Ordering::AcqRel) {
            let waker = self.waker.hold();
            waker.iter().for_each(Waker::wake_by_ref);
        }
    }
}
