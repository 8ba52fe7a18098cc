//! The alarms of one keyspace.

use quorate_kv::{Alarm, AlarmKind, Command};
use quorate_node::keyspace::View;

use crate::declined::Declined;
use crate::request::{Reply, typed};
use crate::stores::Stores;

pub(super) async fn list_corrupt(stores: &Stores, number: u32) -> Result<Reply, Declined> {
    let store = stores.for_number(number)?;
    let mut alarms = corrupt_alarms(&store.keyspace.look().await?);
    if !alarms.is_empty() {
        alarms = corrupt_alarms(&store.view_of_all().await?); // another node may have lowered them a moment ago
    }
    Ok(Reply::Alarms(alarms))
}

pub(super) async fn lower(stores: &Stores, number: u32, alarm: Alarm) -> Result<Reply, Declined> {
    let (_, lowered) = stores.propose(&stores.for_number(number)?, Command::AlarmLower(alarm)).await?;
    Ok(Reply::Alarms(typed(lowered)?))
}

fn corrupt_alarms(view: &View) -> Vec<Alarm> {
    view.alarms().into_iter().filter(|alarm| alarm.kind == AlarmKind::Corrupt).collect()
}
