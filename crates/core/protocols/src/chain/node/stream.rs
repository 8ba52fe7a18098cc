//! Streaming: the tail sends entries and pages to the joiner without waiting for each answer, and sends again only what was lost.
//!
//! | at | event | does | sends |
//! |----|-------|------|-------|
//! | tail | Holds, Fetch, alarm | notes what has arrived | joiner: up to two further messages, within the window |
//! | tail | alarm, and nothing has arrived since the last one | nothing | joiner: Probe, which names the last thing sent |
//! | joiner | Probe of something that it has, or cannot take now | nothing | tail: Holds, if the probe is about the log |
//! | joiner | Probe of something else | nothing | tail: Lacks, with the place from which it needs more |
//! | tail | Lacks | goes back to that place | joiner: what follows it |
//!
//! A probe travels behind the messages that it asks about. So silence alone never makes the tail repeat anything, however long a round trip
//! or the joiner's sync takes. If the network reorders them, something is sent twice, which does no harm.
//!
//! Each answer releases two messages, so the amount in flight doubles with each round trip, as in TCP's slow start. One step never builds
//! more, because clients wait meanwhile.
//!
//! Below the feature level of probes, the tail sends one message at a time, and repeats it at each sign of doubt.

use alloc::collections::VecDeque;

use bytes::Bytes;
use quorate_model::{Context, Machine};

use super::super::link::Stamp;
use super::super::message::{Cursor, PeerMessage};
use super::{Mutant, Node};

/// How many messages with entries or pages one step sends to the joiner.
pub(super) const BURST_LEN_MAX: usize = 2;

/// The pages of a snapshot that the tail has sent.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct PageStream {
    /// Where the next page begins; `None` after the last.
    next: Option<Bytes>,
    /// Where the last page that was sent begins.
    sent: Bytes,
    /// The pages that the joiner has not confirmed: where each begins, and its size.
    in_flight: VecDeque<(Bytes, usize)>,
    /// The joiner has confirmed a page since the alarm last rang.
    moves: bool,
}

impl PageStream {
    pub fn new() -> Self {
        Self { next: Some(Bytes::new()), sent: Bytes::new(), in_flight: VecDeque::new(), moves: true }
    }

    /// The joiner has all pages before `at`.
    pub fn confirm(&mut self, at: &Bytes) {
        while self.in_flight.pop_front_if(|(begins, _)| *begins < *at).is_some() {
            self.moves = true;
        }
        if let Some(next) = self.next.as_mut().filter(|next| **next < *at) {
            *next = at.clone(); // we went back in vain
        }
    }

    /// Where the next page begins, if less than `window_bytes` are in flight.
    fn next_within(&self, window_bytes: usize) -> Option<Bytes> {
        let bytes: usize = self.in_flight.iter().map(|(_, bytes)| bytes).sum();
        self.next.clone().filter(|_| self.in_flight.is_empty() || bytes < window_bytes)
    }
}

impl<M: Machine> Node<M> {
    /// Whether we are the tail, and stream the log to the joiner: it is linked, and we hold what it needs next.
    pub(super) fn streams_log(&self) -> bool {
        let receiver = self.position.newcomer().map(|joiner| &joiner.receiver);
        self.may_resume() && receiver.is_some_and(|it| it.epoch.is_some() && it.sent >= self.log.base())
    }

    /// Whether the joiner must confirm entries before it gets more.
    pub(super) fn is_window_full(&self) -> bool {
        let Some(joiner) = self.position.newcomer() else { return false };
        let (has, sent) = (joiner.progress.has, joiner.receiver.sent);
        sent > has && (!self.may_resume() || self.log.weight_between(has, sent) >= self.options.window_weight_max)
    }

    fn page_stream_mut(&mut self) -> Option<&mut PageStream> {
        self.position.newcomer_mut()?.snapshot_out.as_mut()?.stream.as_mut()
    }

    /// Sends further pages, as far as the window and the clients' writes allow.
    pub(super) fn stream_pages(&mut self, cx: &mut Context<'_, Self>) {
        let window_bytes = self.options.window_weight_max;
        for _ in 0..BURST_LEN_MAX {
            let Some(at) = self.page_stream_mut().and_then(|stream| stream.next_within(window_bytes)) else { return };
            if !self.count_page() {
                return;
            }
            let (bytes, next) = self.send_page(at.clone(), cx);
            if let Some(stream) = self.page_stream_mut() {
                stream.in_flight.push_back((at.clone(), bytes));
                (stream.sent, stream.next) = (at, next);
            }
        }
    }

    /// The alarm rang: probes the joiner if it has confirmed no page, and goes on.
    pub(super) fn continue_pages(&mut self, cx: &mut Context<'_, Self>) {
        let Some(out) = self.position.newcomer_mut().and_then(|joiner| joiner.snapshot_out.as_mut()) else { return };
        let Some(stream) = &mut out.stream else { return };
        if !core::mem::take(&mut stream.moves) {
            let (sent, epoch) = (Cursor::Snapshot { index: out.index, at: stream.sent.clone() }, out.epoch);
            self.probe(sent, Some(epoch), cx);
        }
        self.stream_pages(cx);
    }

    /// Asks the joiner whether it has `sent`. The probe waits for all our records, so it leaves after the messages that it asks about.
    pub(super) fn probe(&self, sent: Cursor, epoch: Option<u64>, cx: &mut Context<'_, Self>) {
        if let Some(joiner) = self.receiver(cx).filter(|_| !self.breaks(Mutant::NeverProbes)) {
            cx.send(joiner, PeerMessage::Probe { sent, stamp: self.stamp(epoch) }.into());
        }
    }

    /// The tail asks whether we have what it has sent.
    pub(super) fn on_probe(&mut self, sent: Cursor, cx: &mut Context<'_, Self>) {
        let Some(tail) = self.predecessor(cx) else { return };
        let stamp = self.stamp(self.position.predecessor().and_then(|predecessor| predecessor.epoch));
        let last = self.log.last();
        let can_take = self.has_space() && !self.awaits_copy() && self.fault.is_none();
        let message = match sent {
            Cursor::Log(sent) if sent > last && can_take => PeerMessage::Lacks { from: Cursor::Log(last), stamp },
            Cursor::Log(_) => PeerMessage::Holds { index: last, stamp },
            Cursor::Snapshot { index, at: sent } => {
                let known = self.snapshot_in().filter(|known| known.index() >= index);
                let at = known.map_or_else(Bytes::new, |known| known.at().clone());
                if index <= last || at > sent || !can_take || known.is_some_and(|known| known.index() > index) {
                    return; // our own alarm fetches the next page, if we need one
                }
                PeerMessage::Lacks { from: Cursor::Snapshot { index, at }, stamp }
            }
        };
        cx.send(tail, message.into());
    }

    /// The joiner has missed a message.
    pub(super) fn on_lacks(&mut self, stamp: Stamp, from: Cursor, cx: &mut Context<'_, Self>) {
        let Some(joiner) = self.position.newcomer_mut().filter(|_| stamp.peer_epoch == self.epoch) else { return };
        match (from, &mut joiner.snapshot_out) {
            (Cursor::Log(last), _) if joiner.receiver.epoch == Some(stamp.epoch) => {
                joiner.receiver.sent = joiner.progress.has; // `on_progress` raises both to `last`
                self.on_progress(last, cx);
            }
            (Cursor::Snapshot { index, at }, Some(out)) if out.epoch == stamp.epoch && out.index == index => {
                if let Some(stream) = &mut out.stream {
                    stream.in_flight.clear();
                    stream.next = Some(at);
                }
                self.stream_pages(cx);
            }
            _ => {} // of an earlier epoch or an earlier copy
        }
    }
}
