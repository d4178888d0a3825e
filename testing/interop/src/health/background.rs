//! The causes of findings that must go on: a client that repeats its mistake, and the service that
//! sagas call.

use super::api::BODY_LEN_MAX_BYTES;
use http::StatusCode;
use quorate_http::Request;
use quorate_types::Lock as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// The address of the service, on the clients' side of the bridge.
pub const SERVICE: &str = "10.77.0.1:8080";
const PAUSE: Duration = Duration::from_millis(100);

pub struct Background {
    runtime: Handle,
    tasks: JoinSet<()>,
    /// The response of the service, once it runs.
    service: Option<Arc<Mutex<StatusCode>>>,
}

impl Background {
    pub fn new(runtime: Handle) -> Background {
        Background { runtime, tasks: JoinSet::new(), service: None }
    }

    /// Repeats a step up to ten times per second, whatever its outcome is. The step gets its
    /// number.
    pub fn repeat<F: Future + Send>(&mut self, step: impl Fn(u64) -> F + Send + 'static) {
        let task = async move {
            for number in 0..u64::MAX {
                step(number).await;
                tokio::time::sleep(PAUSE).await;
            }
        };
        self.tasks.spawn_on(task, &self.runtime);
    }

    /// Ends all repetitions.
    pub fn stop(&mut self) {
        self.tasks.abort_all();
    }

    /// Makes the service respond to all calls with `status`.
    pub fn respond_with(&mut self, status: StatusCode) -> Result<(), String> {
        if let Some(current) = &self.service {
            *current.hold() = status;
            return Ok(());
        }
        let listener = self.runtime.block_on(TcpListener::bind(SERVICE));
        let listener =
            listener.map_err(|source| format!("cannot listen on {SERVICE}: {source}"))?;
        let current = Arc::clone(self.service.insert(Arc::new(Mutex::new(status))));
        self.runtime.spawn(quorate_http::serve(listener, BODY_LEN_MAX_BYTES, move |_: Request| {
            let mut response = http::Response::new("{}".to_owned());
            *response.status_mut() = *current.hold();
            async { response }
        }));
        Ok(())
    }
}
