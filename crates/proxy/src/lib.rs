//! Quorate's load balancer for layers 7 and 4.
//!
//! [`Proxy`] turns a catalog of services into a [`Table`], and runs one [`Worker`] on each core. A worker accepts a [`Client`], and passes
//! it through `transport` to `http` or to a relay. Those ask the service's `backend` for a target.

pub mod access_log;

mod admin {
    pub(crate) async fn run(_: tokio::net::TcpListener, _: crate::Proxy) {}
}

pub mod backend;

mod command;

mod dns {
    type Tables = tokio::sync::watch::Receiver<std::sync::Arc<crate::Table>>;
    pub(crate) async fn run(_: tokio::net::UdpSocket, _: tokio::net::TcpListener, _: String, _: Tables) {}
}

mod error;

mod health {
    pub(crate) async fn run(_: tokio::sync::watch::Receiver<std::sync::Arc<crate::Table>>) {}
}

// Placeholder.

mod http {
    #[derive(Default)]
    pub struct Shared {}
    pub(crate) async fn serve(_: quorate_tls::Stream, _: crate::Client, _: std::rc::Rc<crate::Worker>) {}
}

mod reload;
mod server;
mod table;

mod transport {
    use quorate_services::Service;
    pub struct Acceptor;
    impl Acceptor {
        pub fn new(_: &Service, _: Option<&Self>) -> Result<Option<Self>, String> {
            Ok(None)
        }
    }
    pub struct Dialer;
    impl Dialer {
        pub fn new(_: &Service, _: Option<&Self>) -> Result<Self, String> {
            Ok(Self)
        }
    }
    pub async fn accept(
        socket: tokio::net::TcpStream,
        _: &mut crate::Client,
        _: &crate::Served,
    ) -> std::io::Result<quorate_tls::Stream> {
        Ok(quorate_tls::Stream::Plain(socket))
    }
    pub mod tcp {
        pub async fn serve(_: quorate_tls::Stream, _: crate::Client, _: std::rc::Rc<crate::Worker>) {}
    }
    pub mod udp {
        pub async fn serve(_: tokio::net::UdpSocket, _: std::sync::Arc<str>, _: std::rc::Rc<crate::Worker>) {}
    }
}

pub use command::{Options, run};
pub use error::Error;
pub use server::{Client, Counters, Proxy, Worker};
pub use table::{Served, Table};
