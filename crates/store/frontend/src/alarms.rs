//! Alarms. Each keyspace has its own, but clients know only one list for the cluster. That list has all alarms of the default keyspace,
//! and the CORRUPT alarms of the other keyspaces, which lower their NOSPACE alarms themselves.
//!
//! Health checks read the list. So reading it wakes no keyspace and keeps none awake (a keyspace with a CORRUPT alarm does not sleep), and
//! it leaves out a keyspace that does not answer.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_kv::{Alarm, AlarmKind, Command, Done, Revision};
use quorate_node::keyspace::View;

use super::{Call, Error, Frontend, Reply, Request};

/// How long a keyspace other than the default one may take to list its alarms: a new connection, a request and a read, at round trips
/// of 300 ms. `etcdctl endpoint health` waits 5 s for the list.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

impl Frontend {
    /// The raised alarms for which `is_wanted` holds, and the revision of the default keyspace.
    ///
    /// # Errors
    /// When the default keyspace does not answer.
    pub async fn alarms(&self, is_wanted: impl Fn(&Alarm) -> bool) -> Result<(Revision, Vec<Alarm>), Error> {
        let view = self.view_of_all().await?;
        let mut alarms = view.alarms();
        let others = self.corrupt_keyspaces().await.into_iter().map(|(_, alarm)| alarm);
        let others: BTreeSet<_> = others.filter(|alarm| !alarms.contains(alarm)).collect();
        alarms.extend(others);
        alarms.retain(is_wanted);
        Ok((view.revision(), alarms))
    }

    /// Raises an alarm in the default keyspace, and returns it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn raise_alarm(&self, alarm: Alarm) -> Result<(Revision, Vec<Alarm>), Error> {
        self.change_alarm(Command::AlarmRaise(alarm)).await
    }

    /// Lowers the alarms for which `is_wanted` holds, in all keyspaces that have them, and returns them.
    ///
    /// # Errors
    /// See [`Error`]. Some of the alarms may be lowered then.
    pub async fn lower_alarms(&self, is_wanted: impl Fn(&Alarm) -> bool) -> Result<(Revision, Vec<Alarm>), Error> {
        let raised = self.view_of_all().await?.alarms();
        let (mut revision, mut lowered) = (self.revision(), BTreeSet::new());
        for alarm in raised {
            if is_wanted(&alarm) {
                let (after, gone) = self.change_alarm(Command::AlarmLower(alarm)).await?;
                revision = after;
                lowered.extend(gone);
            }
        }
        for (number, alarm) in self.corrupt_keyspaces().await {
            if is_wanted(&alarm) {
                lowered.extend(self.request_alarms(Request::LowerAlarm(number, alarm)).await?);
            }
        }
        Ok((revision, lowered.into_iter().collect()))
    }

    /// The CORRUPT alarms of all keyspaces but the default one, each with the number of its keyspace.
    async fn corrupt_keyspaces(&self) -> Vec<(u32, Alarm)> {
        let state = self.mounts.directory().borrow().state.clone();
        let mut awake: Vec<u32> = state.keyspaces.keys().copied().collect();
        awake.retain(|number| !state.sleeps(*number) && self.mounts.is_on_log(*number));
        let lists = awake.into_iter().map(|number| async move {
            match tokio::time::timeout(LIST_TIMEOUT, self.request_alarms(Request::CorruptAlarms(number))).await {
                Ok(Ok(alarms)) => alarms.into_iter().map(|alarm| (number, alarm)).collect(),
                Ok(Err(_)) | Err(_) => Vec::new(),
            }
        });
        join_all(lists).await.concat()
    }

    async fn request_alarms(&self, request: Request) -> Result<Vec<Alarm>, Error> {
        let call = Call::of_node();
        let reply = if self.may_have_previous_release() {
            self.answer_locally(&call, &request).await // the port for clients has no such request
        } else {
            self.answer_or_forward(&call, request).await
        };
        match reply? {
            Reply::Alarms(alarms) => Ok(alarms),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Lists the CORRUPT alarms of a keyspace at this node.
    pub(super) async fn corrupt_alarms_locally(&self, number: u32) -> Result<Reply, Error> {
        let frontend = self.for_number(number)?;
        let mut alarms = corrupt_alarms(&frontend.keyspace.look().await?);
        if !alarms.is_empty() {
            alarms = corrupt_alarms(&frontend.view_of_all().await?); // another node may have lowered them a moment ago
        }
        Ok(Reply::Alarms(alarms))
    }

    /// Lowers an alarm of a keyspace at this node.
    pub(super) async fn lower_alarm_locally(&self, number: u32, alarm: Alarm) -> Result<Reply, Error> {
        let (_, lowered) = self.for_number(number)?.change_alarm(Command::AlarmLower(alarm)).await?;
        Ok(Reply::Alarms(lowered))
    }

    pub(super) fn for_number(&self, number: u32) -> Result<Self, Error> {
        self.for_mount(self.mounts.all().iter().find(|mount| mount.number == number).ok_or(Error::NoLeader)?)
    }

    async fn change_alarm(&self, command: Command) -> Result<(Revision, Vec<Alarm>), Error> {
        match self.propose(command).await? {
            (revision, Done::Alarms(alarms)) => Ok((revision, alarms)),
            _ => Err(Error::UnexpectedReply),
        }
    }
}

fn corrupt_alarms(view: &View) -> Vec<Alarm> {
    view.alarms().into_iter().filter(|alarm| alarm.kind == AlarmKind::Corrupt).collect()
}
