//! Collects the spans of a process that stores nothing. A slow collector must not slow down requests, so a full queue drops spans.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::{Span, Tracer};

/// How many spans one request carries.
const BATCH_MAX: usize = 512;

/// See the module.
pub struct Queue {
    /// Samples and sends.
    pub tracer: Tracer,
    /// How many spans have found the queue full.
    pub dropped: AtomicU64,
    spans: Mutex<Vec<Span>>,
    has_batch: Notify,
    /// Held while spans are on their way.
    sending: tokio::sync::Mutex<()>,
}

impl Queue {
    /// Starts the thread, which runs until the process ends.
    ///
    /// # Errors
    /// When the thread cannot start.
    pub fn start(tracer: Tracer) -> std::io::Result<Arc<Self>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (spans, sending) = (Mutex::default(), tokio::sync::Mutex::default());
        let queue = Arc::new(Self { tracer, dropped: 0.into(), spans, has_batch: Notify::new(), sending });
        let shared = Arc::clone(&queue);
        std::thread::Builder::new().name("spans".into()).spawn(move || runtime.block_on(shared.send_regularly()))?;
        Ok(queue)
    }

    /// Never waits for the collector.
    pub fn push(&self, span: Span) {
        let mut spans = self.spans();
        if spans.len() >= self.tracer.settings.queued_max {
            self.dropped.fetch_add(1, Relaxed);
            return;
        }
        spans.push(span);
        if spans.len() == BATCH_MAX {
            self.has_batch.notify_one();
        }
    }

    /// Sends all that waits. Returns whether the collector has taken it.
    pub async fn flush(&self) -> bool {
        let _sending = self.sending.lock().await;
        let mut waiting = std::mem::take(&mut *self.spans());
        while !waiting.is_empty() {
            let rest = waiting.len().saturating_sub(BATCH_MAX);
            if let Err(why) = self.tracer.export(&waiting[rest..]).await {
                tracing::warn!("{why}");
                waiting.into_iter().for_each(|span| self.push(span));
                return false;
            }
            waiting.truncate(rest);
        }
        true
    }

    async fn send_regularly(&self) {
        let delay = self.tracer.settings.delay;
        loop {
            let _ = timeout(delay, self.has_batch.notified()).await; // either is a reason to send
            if !self.flush().await {
                sleep(delay).await;
            }
        }
    }

    fn spans(&self) -> MutexGuard<'_, Vec<Span>> {
        self.spans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
