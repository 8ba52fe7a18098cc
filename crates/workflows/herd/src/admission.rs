//! Enforces the limits of state machines and activities, for the whole cluster. The head of the first shard keeps the book of each.
//!
//! 1. The keeper chooses among the tickets that wait on its board, as many as the book has room for, and writes them into the book.
//! 2. Only then does it admit them, each with a step of its execution. So whatever runs is in the book, whichever nodes die.
//! 3. It takes an entry out only after it has read the execution's record without that ticket. The board merely says when to look.
//!
//! An execution that waits costs no runner and no call, and one that ends has nothing to release: it cannot leave a place behind.
//!
//! Rejected: a call that waits for a place and a chore that frees it, as locks have. Each waiting execution would hold a runner, and a
//! cancelled call could take its place after the chore.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use quorate_states_language::execution::{Refusal, Step};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::board::Board;
use crate::book::Book;
use crate::layout::{self, Id};
use crate::lines::{Holder, Line, Load};
use crate::policies::{LOOK_INTERVAL, Policies};
use crate::records::Records;
use crate::step::Steps;
use crate::store::Shard;
use crate::tickets::Stage;
use crate::time::{Instant, sleep, timeout};
use crate::timekeeper::Timekeeper;
use crate::{BACKOFF, Error, Record};

/// How many executions the keeper of one book reads or steps at once.
const VISITS_MAX: usize = 256;
/// How many heads of books are read at once.
const BOOKS_AT_ONCE: usize = 1_000;
/// How often the keeper looks for booked tickets that the board does not have. One may have ended while the board was read anew.
const COMPARE_INTERVAL: Duration = Duration::from_secs(2);

/// Admits executions and tasks under their limits.
pub struct Admission {
    pub(crate) board: Arc<Board>,
    pub(crate) time: Arc<Timekeeper>,
    pub(crate) policies: Arc<Policies>,
    pub(crate) records: Arc<Records>,
    pub(crate) steps: Arc<Steps>,
}

/// Watches the line of a subject until it is dropped.
struct Watch {
    board: Arc<Board>,
    subject: Id,
    news: Arc<Notify>,
}

/// The booked tickets whose stages the keeper has to find out.
#[derive(Default)]
struct Visits {
    due: BTreeSet<Holder>,
    under_way: BTreeSet<Holder>,
    running: JoinSet<(Holder, Result<Option<Stage>, Error>)>,
}

impl Admission {
    /// How busy the limit of the state machine or the activity with this ARN is, as far as this node has heard.
    #[must_use]
    pub fn load(&self, arn: &str) -> Load {
        self.board.lines(|lines| lines.load(Id::of(arn)))
    }

    /// The same for each ARN that has a limit.
    #[must_use]
    pub fn loads(&self) -> Vec<(String, Load)> {
        let known = self.policies.last().unwrap_or_default();
        known.limited_arns().map(|arn| (arn.to_owned(), self.load(arn))).collect()
    }

    /// Keeps all books, if this is the first shard. Runs until the future is dropped.
    pub(crate) async fn keep_books(self: &Arc<Self>, shard: &Shard) {
        if shard.index > 0 {
            return std::future::pending().await;
        }
        let mut backoff = BACKOFF;
        let mut wanted = loop {
            match open_books(shard).await {
                Ok(subjects) => break subjects,
                Err(_) => sleep(backoff.next_pause()).await,
            }
        };
        let unwatched = self.board.lines(|lines| Arc::clone(&lines.unwatched));
        let (mut keepers, mut kept) = (JoinSet::new(), BTreeSet::new());
        loop {
            wanted.extend(self.board.lines(|lines| lines.subjects()));
            wanted.extend(self.limited_with_offers());
            for subject in wanted.drain(..).filter(|subject| kept.insert(*subject)) {
                keepers.spawn(Arc::clone(self).keep_book(shard.clone(), subject));
            }
            tokio::select! {
                biased;
                Some(ended) = keepers.join_next() => drop(kept.remove(&ended.expect("a keeper neither panics nor is aborted"))),
                _ = timeout(LOOK_INTERVAL, unwatched.notified()) => {}
            }
        }
    }

    /// The activities with a limit whose tasks are offered, perhaps from the time before that limit.
    fn limited_with_offers(&self) -> Vec<Id> {
        let known = self.policies.last().unwrap_or_default();
        known.limited_arns().map(Id::of).filter(|activity| self.board.backlog(*activity).is_some()).collect()
    }

    /// Returns its subject when no ticket and no entry is left.
    async fn keep_book(self: Arc<Self>, shard: Shard, subject: Id) -> Id {
        let news = self.board.lines(|lines| lines.watch(subject));
        let (watch, mut backoff) = (Watch { board: Arc::clone(&self.board), subject, news }, BACKOFF);
        while self.follow_line(&shard, &watch).await.is_err() {
            sleep(backoff.next_pause()).await;
        }
        subject
    }

    async fn follow_line(self: &Arc<Self>, shard: &Shard, watch: &Watch) -> Result<(), Error> {
        let known = self.policies.refresh().await?;
        let arn = known.arn_of(watch.subject);
        if arn.is_some() {
            self.issue_tickets(watch.subject).await;
        }
        let mut book = Book::read(shard, watch.subject, arn, known.revision).await?;
        let mut visits = Visits { due: book.running(), ..Visits::default() };
        let mut compared = Instant::now();
        loop {
            if self.policies.last().is_some_and(|known| known.revision > book.policies_revision) {
                return Err(Error::Unavailable("a policy has changed".to_owned()));
            }
            visits.due.extend(watch.line(Line::take_changed));
            if compared.elapsed() >= COMPARE_INTERVAL {
                let (running, due) = (book.running(), &mut visits.due);
                watch.line(|line| due.extend(running.into_iter().filter(|holder| line.stage_of(*holder).is_none())));
                compared = Instant::now();
            }
            self.begin_visits(&mut visits, &mut book, watch);
            let next_end = book.end_periods(self.time.now());
            // Step 1.
            let chosen = watch.line(|line| line.next(book.room(), |key| book.room_of(key), |holder| book.has(holder)));
            chosen.iter().for_each(|waiter| book.add(waiter));
            if !book.is_written() {
                book.write(shard).await?;
                visits.due.extend(chosen.iter().map(|waiter| waiter.holder));
            } else if book.is_empty() && watch.line(|line| line.is_empty()) {
                return Ok(());
            } else {
                let pause = next_end.map(|end| Duration::from_millis(end.saturating_sub(self.time.now())));
                tokio::select! {
                    biased;
                    Some(visited) = visits.running.join_next() => visits.on_visited(visited, &mut book, self.time.now()),
                    _ = timeout(pause.unwrap_or(Duration::MAX).min(LOOK_INTERVAL), watch.news.notified()) => {}
                }
            }
            while let Some(visited) = visits.running.try_join_next() {
                visits.on_visited(visited, &mut book, self.time.now());
            }
        }
    }

    /// Takes the tasks out of an activity's queue that were offered before it had its limit. Any step issues their tickets.
    async fn issue_tickets(&self, activity: Id) {
        for some in self.board.offering(activity).chunks(VISITS_MAX) {
            let nothing = |_: &mut Record, _: &mut Step<'_>| Err::<(), _>(Refusal::TaskGone);
            join_all(some.iter().map(|id| self.steps.step(*id, Arc::new(nothing)))).await; // else a claim does it
        }
    }

    fn begin_visits(self: &Arc<Self>, visits: &mut Visits, book: &mut Book, watch: &Watch) {
        let mut later = BTreeSet::new();
        while visits.under_way.len() < VISITS_MAX
            && let Some(holder) = visits.due.pop_first()
        {
            match watch.line(|line| line.stage_of(holder)) {
                _ if !book.is_running(holder) => {}
                Some(Stage::Admitted) => {}
                Some(Stage::Begun) => book.on_begun(holder, self.time.now()),
                _ if !visits.under_way.insert(holder) => drop(later.insert(holder)),
                seen => drop(visits.running.spawn(Arc::clone(self).visit(holder, seen))),
            }
        }
        visits.due.extend(later);
    }

    async fn visit(self: Arc<Self>, holder: Holder, seen: Option<Stage>) -> (Holder, Result<Option<Stage>, Error>) {
        let visited = AssertUnwindSafe(self.admit_or_read(holder, seen)).catch_unwind().await;
        let stage = visited.unwrap_or_else(|_| Err(Error::Unavailable("its step has panicked".to_owned())));
        if stage.is_err() {
            sleep(LOOK_INTERVAL).await; // its shard may be getting a new head
        }
        (holder, stage)
    }

    /// Steps 2 and 3. Returns the stage that the ticket has in the record.
    async fn admit_or_read(&self, (id, ticket): Holder, seen: Option<Stage>) -> Result<Option<Stage>, Error> {
        if seen.is_none() {
            let stage = self.records.load_briefly(id).await?.and_then(|record| record.stage_of(ticket));
            if stage != Some(Stage::Waiting) {
                return Ok(stage);
            }
        }
        let admit = move |record: &mut Record, step: &mut Step<'_>| record.admit(ticket, step);
        Ok(self.steps.step(id, Arc::new(admit)).await?.and_then(|(record, _)| record.stage_of(ticket)))
    }
}

impl Visits {
    fn on_visited(
        &mut self,
        visited: Result<(Holder, Result<Option<Stage>, Error>), tokio::task::JoinError>,
        book: &mut Book,
        now: u64,
    ) {
        let Ok((holder, stage)) = visited else { return }; // the node stops
        self.under_way.remove(&holder);
        match stage {
            Ok(None) => book.on_gone(holder, now),
            Ok(Some(Stage::Begun)) => book.on_begun(holder, now),
            Ok(Some(Stage::Admitted)) => {}
            Ok(Some(Stage::Waiting)) | Err(_) => drop(self.due.insert(holder)),
        }
    }
}

impl Watch {
    fn line<T>(&self, access: impl FnOnce(&mut Line) -> T) -> T {
        self.board.lines(|lines| access(lines.line(self.subject)))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.board.lines(|lines| lines.unwatch(self.subject, &self.news));
    }
}

/// The subjects whose books have entries.
async fn open_books(shard: &Shard) -> Result<Vec<Id>, Error> {
    let (mut subjects, mut span) = (Vec::new(), layout::books());
    while let heads @ [.., last] = &shard.first(span.clone(), BOOKS_AT_ONCE).await?[..] {
        subjects.extend(heads.iter().map(|head| Id::at_end(&head.key)));
        span = layout::after(&last.key, &span);
    }
    Ok(subjects)
}
