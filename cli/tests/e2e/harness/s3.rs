//! A bucket in memory, with a private certificate. Like one with Object Lock, it refuses uploads
//! without a checksum.

use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::Full;
use quorate_http::Request;
use quorate_tls::{Acceptor, TlsOptions, self_signed};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

/// The name of the bucket.
const ROOT: &str = "/bucket/";
/// The only access key that it knows. Signatures are not checked.
pub const ACCESS_KEY: &str = "known";

pub struct S3 {
    pub url: String,
    pub certificate: PathBuf,
    bucket: Arc<Mutex<Bucket>>,
    _runtime: Runtime,
}

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Bytes>,
    /// Reads of the objects with this prefix get status 503.
    busy: Option<&'static str>,
    is_full: bool,
}

impl S3 {
    /// Its certificate is created in `dir`.
    pub fn start(dir: &Path) -> S3 {
        let identity = self_signed(dir, &["127.0.0.1".to_owned()]).unwrap();
        let certificate = identity.cert.clone();
        let options = TlsOptions { identity: Some(identity), ..TlsOptions::default() };
        let acceptor = Acceptor::new(&options, &[]).unwrap();

        let runtime = Runtime::new().unwrap();
        let [plain, secure] =
            [(); 2].map(|()| runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap());
        let url = format!("https://{}", secure.local_addr().unwrap());
        runtime.spawn(decrypt(secure, acceptor, plain.local_addr().unwrap()));

        let bucket = Arc::new(Mutex::new(Bucket::default()));
        let shared = bucket.clone();
        runtime.spawn(quorate_http::serve(plain, 8 << 20, move |request| {
            let (status, body) = shared.lock().unwrap().respond(&request);
            let response = http::Response::builder().status(status).header("etag", "\"1\"");
            let response = response.header("content-length", body.len());
            std::future::ready(response.body(Full::new(body)).unwrap())
        }));
        S3 { url, certificate, bucket, _runtime: runtime }
    }

    /// Until the next call, reads of the objects with this prefix get status 503.
    pub fn set_busy(&self, prefix: Option<&'static str>) {
        self.bucket.lock().unwrap().busy = prefix;
    }

    /// A full bucket refuses uploads, and can still be read.
    pub fn set_full(&self, is_full: bool) {
        self.bucket.lock().unwrap().is_full = is_full;
    }
}

/// Passes each TLS connection on to a plain port.
async fn decrypt(listener: TcpListener, acceptor: Acceptor, to: SocketAddr) {
    while let Ok((socket, _)) = listener.accept().await {
        let acceptor = acceptor.clone();
        tokio::spawn(async move {
            let mut client = acceptor.accept(socket, super::process::TIMEOUT).await.ok()?.stream;
            let mut server = TcpStream::connect(to).await.ok()?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await.ok()
        });
    }
}

impl Bucket {
    fn respond(&mut self, request: &Request) -> (StatusCode, Bytes) {
        let empty = |status| (status, Bytes::new());
        let signature = request.headers()["authorization"].to_str().unwrap();
        if !signature.contains(&format!("Credential={ACCESS_KEY}/")) {
            return empty(StatusCode::FORBIDDEN);
        }
        let Some(name) = request.uri().path().strip_prefix(ROOT) else {
            return (StatusCode::OK, self.list(request).into());
        };

        match *request.method() {
            Method::PUT if self.is_full => empty(StatusCode::INSUFFICIENT_STORAGE),
            Method::PUT if request.headers().contains_key("x-amz-checksum-sha256") => {
                self.objects.insert(name.to_owned(), request.body().clone());
                empty(StatusCode::OK)
            }
            Method::GET if self.busy.is_some_and(|prefix| name.starts_with(prefix)) => {
                empty(StatusCode::SERVICE_UNAVAILABLE)
            }
            Method::GET | Method::HEAD => match self.objects.get(name) {
                Some(object) => (StatusCode::OK, object.clone()),
                None => empty(StatusCode::NOT_FOUND),
            },
            _ => empty(StatusCode::BAD_REQUEST),
        }
    }

    fn list(&self, request: &Request) -> String {
        let mut pairs = request.uri().query().unwrap_or_default().split('&');
        let prefix = pairs.find_map(|pair| pair.strip_prefix("prefix=")).unwrap_or_default();
        let prefix = prefix.replace("%2F", "/");

        let mut text = "<ListBucketResult>".to_owned();
        for (name, object) in self.objects.iter().filter(|(name, _)| name.starts_with(&prefix)) {
            text += &format!(
                "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                object.len()
            );
        }
        text + "</ListBucketResult>"
    }
}
