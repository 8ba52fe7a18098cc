//! Decides which traces are recorded, and sends spans to the collector, each time over a connection of its own.

use std::error::Error;
use std::io::Write as _;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HOST, TE};
use http::{HeaderValue, Method, Request};
use quorate_http_client::{Connection, grpc};
use quorate_tls::Connector;
use tokio::time::timeout;

use crate::context::random_id;
use crate::settings::{Protocol, Settings};
use crate::{Context, Span, span};

/// The longest answer of a collector.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// The statuses with which a collector says that it will never take these spans: those of HTTP, and those of gRPC.
const MALFORMED: [u16; 2] = [400, 413];
const INVALID_ARGUMENT: &str = "3";

type Failure = Box<dyn Error + Send + Sync>;

/// See the module.
pub struct Tracer {
    pub(crate) settings: Settings,
    tls: Option<Connector>,
}

impl Tracer {
    /// `None` if tracing is off. So it is after a warning if a variable is wrong, since a platform may have set that one for other
    /// programs. `service` is the default of `service.name`.
    #[must_use]
    pub fn from_environment(service: &str) -> Option<Self> {
        let read = Settings::read(service, &|name| std::env::var(name).ok());
        let made = read.and_then(|settings| settings.map(Self::new).transpose());
        made.inspect_err(|why| tracing::warn!("no spans are exported: {why}")).ok().flatten()
    }

    fn new(settings: Settings) -> Result<Self, String> {
        let tls = (settings.url.scheme_str() == Some("https")).then(|| settings.tls.connector());
        Ok(Self { tls: tls.transpose().map_err(|error| error.to_string())?, settings })
    }

    /// The context in which the next span begins: the parent's, or that of a new trace. It says whether that span is recorded.
    #[must_use]
    pub fn sample(&self, parent: Option<Context>) -> Context {
        let sampler = self.settings.sampler;
        if let Some(parent) = parent.filter(|_| sampler.follows_parent) {
            return parent;
        }
        let new = || (u128::from(random_id()) << 64 | u128::from(random_id()), 0);
        let (trace, span) = parent.map_or_else(new, |parent| (parent.trace, parent.span));
        // W3C promises that the last seven bytes of an id are random.
        let fraction = (trace as u64 & ((1 << 56) - 1)) as f64 / (1_u64 << 56) as f64;
        Context { trace, span, is_sampled: sampler.ratio >= 1.0 || fraction < sampler.ratio }
    }

    /// Sends spans once. Those that the collector calls malformed count as sent, after a warning.
    ///
    /// # Errors
    /// Why the collector may lack them.
    pub async fn export(&self, spans: &[Span]) -> Result<(), String> {
        let Settings { url, protocol, resource, compresses, .. } = &self.settings;
        let port = url.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
        let address = format!("{}:{port}", url.host().unwrap_or_default());
        let mut message = span::request(resource, spans);
        if *compresses {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            message = encoder.write_all(&message).and_then(|()| encoder.finish()).expect("a vector takes every write");
        }
        let send = async {
            match protocol {
                Protocol::Http => self.post(&address, message).await,
                Protocol::Grpc => self.call(&address, &message).await,
            }
        };
        match timeout(self.settings.timeout, send).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(Verdict::Taken) => {}
            Ok(Verdict::Malformed) => tracing::warn!(
                "the collector at {address} refuses spans as malformed or too large, so they are dropped"
            ),
            Err(why) => return Err(format!("the collector at {address} takes no spans: {why}")),
        }
        Ok(())
    }

    fn head(&self, content_type: &'static str) -> Request<()> {
        let mut request = Request::new(());
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, self.settings.url.clone());
        request.headers_mut().clone_from(&self.settings.headers);
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        request
    }

    async fn post(&self, address: &str, message: Vec<u8>) -> Result<Verdict, Failure> {
        let (mut request, url) = (self.head("application/x-protobuf").map(|()| message.into()), &self.settings.url);
        *request.uri_mut() = url.path_and_query().map_or("/", |path| path.as_str()).parse()?;
        request.headers_mut().insert(HOST, url.authority().map_or(address, |it| it.as_str()).parse()?);
        if self.settings.compresses {
            request.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        let mut connection = Connection::open(address, self.tls.as_ref()).await?;
        match connection.fetch(request, ANSWER_BYTES_MAX).await?.status() {
            status if status.is_success() => Ok(Verdict::Taken),
            status if MALFORMED.contains(&status.as_u16()) => Ok(Verdict::Malformed),
            status => Err(format!("it answers {status}").into()),
        }
    }

    async fn call(&self, address: &str, message: &[u8]) -> Result<Verdict, Failure> {
        let mut head = self.head("application/grpc");
        head.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        if self.settings.compresses {
            head.headers_mut().insert("grpc-encoding", HeaderValue::from_static("gzip"));
        }
        let frame = Bytes::from(
            [&[self.settings.compresses.into()][..], &(message.len() as u32).to_be_bytes(), message].concat(),
        );
        let (sender, connection) = h2::client::handshake(grpc::stream(address, self.tls.as_ref()).await?).await?;
        let exchange = async {
            let (answer, mut body) = sender.ready().await?.send_request(head, false)?;
            body.send_data(frame, true)?;
            let (head, mut body) = answer.await?.into_parts();
            while body.data().await.transpose()?.is_some() {} // the window bounds it
            Ok::<_, h2::Error>(body.trailers().await?.unwrap_or(head.headers))
        };
        let mut exchange = std::pin::pin!(exchange);
        let trailers = tokio::select! {
            trailers = &mut exchange => trailers?,
            _ = connection => exchange.await?,
        };
        match trailers.get("grpc-status").and_then(|status| status.to_str().ok()) {
            Some("0") => Ok(Verdict::Taken),
            Some(INVALID_ARGUMENT) => Ok(Verdict::Malformed),
            status => Err(format!("its gRPC status is {:.8}", status.unwrap_or("missing")).into()),
        }
    }
}

enum Verdict {
    Taken,
    Malformed,
}
