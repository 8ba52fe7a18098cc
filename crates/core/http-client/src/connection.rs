//! One HTTP/1 connection. hyper's client is generic and large, so it is compiled here once, for all kinds of streams.

use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use quorate_tls::{Connector, Stream};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;

/// A NAT gateway forgets a connection that is silent for 350 s, and then drops the answer of a long call.
const KEEP_ALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(20));

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no connection, so nothing was sent. The kind is `InvalidData` if one side refused the other in TLS.
    #[error(transparent)]
    Connect(io::Error),
    /// The connection broke. The server may have done the request.
    #[error("{0}")]
    Broken(String),
    /// The server has answered, with more bytes than the caller takes.
    #[error("the answer has more than {0} bytes")]
    TooLong(usize),
}

/// A connection to a server, for one request at a time. It closes when it and the body of its last answer are dropped.
#[derive(Debug)]
pub struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: Arc<Driver>,
}

/// The body of an answer, as it arrives.
#[derive(Debug)]
pub struct Body {
    incoming: Incoming,
    _driver: Arc<Driver>,
}

/// The task that reads and writes the socket.
#[derive(Debug)]
struct Driver(JoinHandle<()>);

trait Socket: AsyncRead + AsyncWrite + Send {}

impl<S: AsyncRead + AsyncWrite + Send> Socket for S {}

impl Connection {
    /// Connects to `host:port`, with TLS if a connector is given.
    ///
    /// # Errors
    /// [`Error::Connect`].
    pub async fn open(address: &str, tls: Option<&Connector>) -> Result<Self, Error> {
        let stream = Stream::connect(address, tls).await.map_err(Error::Connect)?;
        SockRef::from(stream.socket()).set_tcp_keepalive(&KEEP_ALIVE).map_err(Error::Connect)?;
        Self::over(stream).await
    }

    /// Speaks HTTP on a stream that the caller has opened.
    ///
    /// # Errors
    /// [`Error::Connect`].
    pub async fn over(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Result<Self, Error> {
        Self::start(Box::pin(stream)).await
    }

    fn start(socket: Pin<Box<dyn Socket>>) -> Pin<Box<dyn Future<Output = Result<Self, Error>> + Send>> {
        Box::pin(async move {
            let shaken = handshake(TokioIo::new(socket)).await;
            let (sender, connection) = shaken.map_err(|error| Error::Connect(io::Error::other(error)))?;
            let driver = tokio::spawn(async move {
                let _ = connection.await; // a request that waits for an answer gets the error
            });
            Ok(Self { sender, driver: Arc::new(Driver(driver)) })
        })
    }

    /// Sends a request as it is, so the caller sets `Host`. Waits for the head of the answer.
    ///
    /// # Errors
    /// [`Error::Broken`].
    pub async fn send(&mut self, request: Request<Bytes>) -> Result<Response<Body>, Error> {
        let answer = self.sender.send_request(request.map(Full::new)).await.map_err(broken)?;
        Ok(answer.map(|incoming| Body { incoming, _driver: Arc::clone(&self.driver) }))
    }

    /// Sends a request, and reads the whole answer.
    ///
    /// # Errors
    /// [`Error::Broken`], and [`Error::TooLong`] if the body has more than `bytes_max`.
    pub async fn fetch(&mut self, request: Request<Bytes>, bytes_max: usize) -> Result<Response<Bytes>, Error> {
        let (head, body) = self.send(request).await?.into_parts();
        Ok(Response::from_parts(head, body.collect(bytes_max).await?))
    }

    /// Waits until the connection can take the next request.
    ///
    /// # Errors
    /// [`Error::Broken`] if it never will.
    pub async fn ready(&mut self) -> Result<(), Error> {
        self.sender.ready().await.map_err(broken)
    }

    /// Whether the connection can take a request now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.sender.is_ready()
    }

    /// Whether the connection has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

impl Body {
    /// The next bytes, or `None` at the end. Dropping the future loses nothing.
    ///
    /// # Errors
    /// [`Error::Broken`].
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let frame = self.incoming.frame().await.transpose().map_err(broken)?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// Reads to the end.
    ///
    /// # Errors
    /// [`Error::Broken`], and [`Error::TooLong`] if there are more than `bytes_max`.
    pub async fn collect(mut self, bytes_max: usize) -> Result<Bytes, Error> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            if bytes.len() + chunk.len() > bytes_max {
                return Err(Error::TooLong(bytes_max));
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes.into())
    }
}

/// A request that its caller gave up must not go on, even while the server does not read it.
impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// With TLS 1.3 a client learns only at its first read that its certificate was refused, so the cause matters.
fn broken(error: hyper::Error) -> Error {
    let cause = std::iter::successors(error.source(), |&cause| cause.source()).last();
    Error::Broken(cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}")))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    async fn fetch(answer: &'static str, bytes_max: usize) -> Result<Bytes, Error> {
        let (near, mut far) = duplex(1024);
        tokio::spawn(async move {
            assert!(far.read(&mut [0; 1024]).await.expect("a request") > 0);
            far.write_all(answer.as_bytes()).await.expect("there is room");
        });
        Ok(Connection::over(near).await?.fetch(Request::default(), bytes_max).await?.into_body())
    }

    #[tokio::test]
    async fn an_answer_is_whole_or_an_error() {
        const WHOLE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
        assert_eq!(fetch(WHOLE, 5).await.expect("it fits"), "hello");
        assert!(matches!(fetch(WHOLE, 4).await, Err(Error::TooLong(4))));
        assert!(matches!(fetch(&WHOLE[..WHOLE.len() - 1], 5).await, Err(Error::Broken(_))));
        assert!(matches!(fetch("", 5).await, Err(Error::Broken(_))));
    }

    #[tokio::test]
    async fn a_request_that_is_given_up_is_not_sent_to_its_end() {
        const BODY_BYTES: usize = 1 << 20;
        let (near, mut far) = duplex(1024);
        let mut connection = Connection::over(near).await.expect("a connection");
        let request = Request::post("/").body(vec![0; BODY_BYTES].into()).expect("a request");
        tokio::select! {
            answer = connection.send(request) => panic!("nobody answers: {answer:?}"),
            _ = far.read_u8() => drop(connection),
        }
        assert!(far.read_to_end(&mut Vec::new()).await.expect("the end") < BODY_BYTES);
    }
}
