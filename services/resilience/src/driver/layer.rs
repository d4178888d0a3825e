//! The policies around a `tower` service.

use crate::Outcome;
use crate::driver::caller::{Caller, NoResponse, Options};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tower_layer::Layer;
use tower_service::Service;

/// Says what the policies need to know about the requests and responses of a protocol.
pub trait Classify<Request, Response, Error>: Clone {
    fn options(&self, request: &Request) -> Options;
    fn outcome(&self, result: &Result<Response, Error>) -> Outcome;
}

/// Puts all policies of an upstream around a service. There is one layer for all of them, so they
/// cannot be in a harmful order.
#[derive(Clone, Debug)]
pub struct ResilienceLayer<C> {
    caller: Arc<Caller>,
    classify: C,
}

impl<C> ResilienceLayer<C> {
    pub fn new(caller: Arc<Caller>, classify: C) -> ResilienceLayer<C> {
        ResilienceLayer { caller, classify }
    }
}

impl<S, C: Clone> Layer<S> for ResilienceLayer<C> {
    type Service = Resilient<S, C>;

    fn layer(&self, inner: S) -> Resilient<S, C> {
        Resilient { caller: self.caller.clone(), classify: self.classify.clone(), inner }
    }
}

/// A service behind the policies.
#[derive(Clone, Debug)]
pub struct Resilient<S, C> {
    caller: Arc<Caller>,
    classify: C,
    inner: S,
}

/// Why a request failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ServiceError<E> {
    #[error(transparent)]
    NoResponse(#[from] NoResponse),
    /// The service's own error.
    #[error(transparent)]
    Service(E),
}

impl<S, C, Request> Service<Request> for Resilient<S, C>
where
    S: Service<Request> + Clone + Send + Sync + 'static,
    S::Future: Send,
    S::Response: Send,
    S::Error: Send,
    C: Classify<Request, S::Response, S::Error> + Send + Sync + 'static,
    Request: Clone + Send + Sync + 'static,
{
    type Response = S::Response;
    type Error = ServiceError<S::Error>;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, Self::Error>> + Send>>;

    /// Always ready: overload is a reason to refuse a request, and not to keep it waiting.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let Resilient { caller, classify, inner } = self.clone();
        Box::pin(async move {
            let options = classify.options(&request);
            let result = caller.call(options, |_| {
                let mut inner = inner.clone();
                let classify = classify.clone();
                let request = request.clone();
                async move {
                    let result = match poll_fn(|context| inner.poll_ready(context)).await {
                        Ok(()) => inner.call(request).await,
                        Err(error) => Err(error),
                    };
                    let outcome = classify.outcome(&result);
                    (result, outcome)
                }
            });
            result.await?.map_err(ServiceError::Service)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Classify, ResilienceLayer, ServiceError};
    use crate::driver::caller::{Caller, NoResponse, Options};
    use crate::{Outcome, Policy, Refusal};
    use std::future::{Ready, ready};
    use std::sync::Arc;
    use std::task::{Context, Poll};
    use tower_layer::Layer;
    use tower_service::Service;

    #[derive(Clone)]
    struct Broken;

    impl Service<u32> for Broken {
        type Response = u32;
        type Error = &'static str;
        type Future = Ready<Result<u32, &'static str>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: u32) -> Self::Future {
            ready(Err("broken"))
        }
    }

    #[derive(Clone)]
    struct ErrorsFail;

    impl Classify<u32, u32, &'static str> for ErrorsFail {
        fn options(&self, _: &u32) -> Options {
            Options::default()
        }

        fn outcome(&self, result: &Result<u32, &'static str>) -> Outcome {
            if result.is_ok() { Outcome::Succeeded } else { Outcome::Failed }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_broken_service_is_spared_after_a_while() {
        let caller = Arc::new(Caller::new(Policy::default(), &["db".into()], 1).expect("valid"));
        let mut service = ResilienceLayer::new(caller.clone(), ErrorsFail).layer(Broken);
        assert_eq!(service.call(1).await, Err(ServiceError::Service("broken")));
        for _ in 0..100 {
            let _ = service.call(1).await;
        }
        let counts = caller.upstream().counts();
        assert!(counts.refused_by_breaker > 50 && counts.attempts < 50, "{counts:?}");
        let refused = service.call(1).await;
        assert!(matches!(
            refused,
            Err(ServiceError::NoResponse(NoResponse::Refused(Refusal::BreakerOpen { .. })))
        ));
    }
}
