//! The clients of all services: `tests/generated.rs` writes one line per method, and `client!`
//! turns it into code.

/// A client of one service in a module of its own, like the ones that tonic generates.
macro_rules! client {
    ($module:ident::$client:ident { $($kind:ident $method:ident $path:literal $request:ident => $response:ident;)* }) => {
        pub mod $module {
            use tonic::client::{Grpc, GrpcService};
            use tonic::codegen::{Body, Bytes, StdError};
            use tonic::transport::{Channel, Endpoint, Error};

            #[derive(Debug, Clone)]
            pub struct $client<T> {
                inner: Grpc<T>,
            }

            impl $client<Channel> {
                /// Connects to an endpoint.
                pub async fn connect<D>(endpoint: D) -> Result<Self, Error>
                where
                    D: TryInto<Endpoint, Error: Into<StdError>>,
                {
                    Ok(Self::new(Endpoint::new(endpoint)?.connect().await?))
                }
            }

            impl<T> $client<T>
            where
                T: GrpcService<tonic::body::Body, Error: Into<StdError>>,
                T::ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
            {
                pub fn new(channel: T) -> Self {
                    Self { inner: Grpc::new(channel) }
                }

                /// Limits the length of a response; without this, to 4 MiB.
                #[must_use]
                pub fn max_decoding_message_size(self, limit: usize) -> Self {
                    Self { inner: self.inner.max_decoding_message_size(limit) }
                }

                $(method! { $kind $method $path $request => $response })*
            }
        }
    };
}

/// One method of a client. `$kind` is the name of tonic's method that sends the request.
macro_rules! method {
    (unary $method:ident $path:literal $request:ident => $response:ident) => {
        method! { unary $method $path (impl tonic::IntoRequest<super::$request>) into_request => super::$response }
    };
    (server_streaming $method:ident $path:literal $request:ident => $response:ident) => {
        method! {
            server_streaming $method $path
            (impl tonic::IntoRequest<super::$request>) into_request => tonic::Streaming<super::$response>
        }
    };
    (streaming $method:ident $path:literal $request:ident => $response:ident) => {
        method! {
            streaming $method $path
            (impl tonic::IntoStreamingRequest<Message = super::$request>) into_streaming_request
            => tonic::Streaming<super::$response>
        }
    };
    ($kind:ident $method:ident $path:literal ($argument:ty) $into:ident => $response:ty) => {
        pub async fn $method(&mut self, request: $argument) -> Result<tonic::Response<$response>, tonic::Status> {
            let ready = self.inner.ready().await;
            ready.map_err(|error| tonic::Status::unknown(format!("Service was not ready: {}", error.into())))?;
            let path = tonic::codegen::http::uri::PathAndQuery::from_static($path);
            self.inner.$kind(request.$into(), path, tonic_prost::ProstCodec::default()).await
        }
    };
}
