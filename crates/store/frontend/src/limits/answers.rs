//! A stream of answers that a separate task produces, for streams that are too simple to justify a state machine.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;

use crate::error::Error;

/// How many answers may wait for the client before the producing task has to wait (backpressure).
const ANSWERS_MAX: usize = 4;

/// The receiving end, which the client reads.
#[derive(Debug)]
pub struct Answers<T, E>(mpsc::Receiver<Result<T, E>>);

/// The sending end, which the producing task has.
#[derive(Clone, Debug)]
pub struct AnswerSender<T, E>(mpsc::Sender<Result<T, E>>);

impl<T: Send + 'static, E: Send + 'static> Answers<T, E> {
    /// Runs `make` until it completes or the client disconnects. If it returns an error, that error is the stream's
    /// last item.
    pub fn of<F>(make: impl FnOnce(AnswerSender<T, E>) -> F) -> Self
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        let (sender, receiver) = mpsc::channel(ANSWERS_MAX);
        let making: BoxFuture<'static, _> = Box::pin(make(AnswerSender(sender.clone())));
        Self::spawn(making, sender);
        Self(receiver)
    }

    /// A function of its own, so that the task is compiled once for all producers of this type of answers.
    fn spawn(making: BoxFuture<'static, Result<(), E>>, sender: mpsc::Sender<Result<T, E>>) {
        tokio::spawn(async move {
            tokio::select! {
                done = making => {
                    if let Err(error) = done {
                        // Fails only if the client has disconnected, and then nobody needs it.
                        let _ = sender.send(Err(error)).await;
                    }
                }
                () = sender.closed() => {}
            }
        });
    }
}

impl<T, E> AnswerSender<T, E> {
    /// Sends an answer to the client.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the client has disconnected, so that nobody receives further answers.
    pub async fn send(&self, answer: T) -> Result<(), Error> {
        self.0.send(Ok(answer)).await.map_err(|_| Error::Stopped)
    }
}

impl<T, E> Stream for Answers<T, E> {
    type Item = Result<T, E>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(cx)
    }
}
