//! An exchange of a service with `close_on_down`: it fails as soon as the health check marks its target down.
//! With an election, it also fails a while after its target has lost the lead.

use std::task::{Context, Poll};

use bytes::Bytes;
use http::response::Parts;
use http_body::Frame;

use super::{Exchange, Failure};
use crate::backend::Downfall;
use crate::http::pipe::Source;
use crate::transport::Stream;

pub(super) struct Watched {
    pub exchange: Box<dyn Exchange>,
    pub downfall: Downfall,
}

impl Watched {
    fn check(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        if self.downfall.has_happened(cx) { Err(Failure::Down) } else { Ok(()) }
    }
}

impl Exchange for Watched {
    fn is_reused(&self) -> bool {
        self.exchange.is_reused()
    }

    fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<Parts, Failure>> {
        self.check(cx)?;
        self.exchange.poll_head(cx)
    }

    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        self.check(cx)?;
        self.exchange.poll_upload(cx)
    }

    fn into_tunnel(self: Box<Self>) -> Option<(Stream, Bytes)> {
        self.exchange.into_tunnel()
    }
}

impl Source for Watched {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        if !self.is_at_end() {
            self.check(cx)?;
        }
        self.exchange.poll_frame(cx)
    }

    fn is_at_end(&self) -> bool {
        self.exchange.is_at_end()
    }
}
