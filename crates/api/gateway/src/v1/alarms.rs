//! `/v1/alarms`: the alarms that make a store refuse requests. They are those of etcd's API, and NOSPACE for each other
//! keyspace that has reached its quota. etcd's API leaves these out, since its health checks would fail for one full keyspace.

use quorate_frontend::Frontend;
use quorate_kv::{Alarm, AlarmKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::content::{Reply, Served};
use super::parameter::query;
use super::permission::Needs;
use super::request::Head;
use super::request::Query;
use super::route::routes;
use super::status::full_keyspaces;
use crate::service::Services;

/// The path of the list.
pub const PATH: &str = "/v1/alarms";

routes! {
    |services, name, head, body|

    /// List the alarms that are raised.
    ///
    /// The list of etcd's API, and NOSPACE for each other keyspace that has reached its quota. It needs a chain that serves; `/v1/status` does
    /// not.
    listAlarms: GET "/v1/alarms" -> AlarmList {
        needs: Needs::Login,
        run: list(services),
    }

    /// Disarm alarms.
    ///
    /// Remove their cause first, or they are raised again.
    disarmAlarms: DELETE "/v1/alarms" -> AlarmList {
        needs: Needs::Root("Alarm"),
        run: disarm(services.frontend(), head),
        parameters: &[
            query("node", "Only the alarms about this node.").number(),
            query("alarm", "Only those of this kind.").one_of(&["NOSPACE", "CORRUPT"]),
        ],
    }
}

/// Some alarms.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlarmList {
    /// The alarms.
    pub alarms: Vec<ListedAlarm>,
}

/// An alarm in the list.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListedAlarm {
    /// The alarm.
    #[serde(flatten)]
    pub row: AlarmRow,
    /// The number of the keyspace that is full, unless it is the default one. Such an alarm ends by itself, and cannot be disarmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
}

impl From<AlarmRow> for ListedAlarm {
    fn from(row: AlarmRow) -> Self {
        Self { row, keyspace: None }
    }
}

/// An alarm.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlarmRow {
    /// The node that it is about.
    pub node: u64,
    /// What is wrong.
    pub alarm: AlarmName,
}

/// The kinds of alarms, as etcd names them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum AlarmName {
    /// The store has reached its quota.
    NoSpace,
    /// The node's data differs from that of the others.
    Corrupt,
}

impl AlarmName {
    /// The name, as it is in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoSpace => "NOSPACE",
            Self::Corrupt => "CORRUPT",
        }
    }
}

impl From<Alarm> for AlarmRow {
    fn from(Alarm { member, kind }: Alarm) -> Self {
        let alarm = match kind {
            AlarmKind::NoSpace => AlarmName::NoSpace,
            AlarmKind::Corrupt => AlarmName::Corrupt,
        };
        Self { node: member, alarm }
    }
}

async fn list(services: &Services) -> Served<AlarmList> {
    let (_, raised) = services.frontend().alarms.list(&|_| true).await.map_err(|error| error.of_read())?;
    let mut list = list_of(raised);
    for (keyspace, node) in full_keyspaces(services).await? {
        let row = AlarmRow { node: node.into(), alarm: AlarmName::NoSpace };
        list.alarms.push(ListedAlarm { row, keyspace: Some(keyspace) });
    }
    Ok(Reply::of(&list))
}

/// Disarms alarms, and answers with them.
async fn disarm(frontend: &Frontend, head: &Head) -> Served<AlarmList> {
    let query = Query::of(head)?;
    let node = query.parsed("node", |text| text.parse::<u64>().map_err(|error| error.to_string()))?;
    let name = query.parsed("alarm", |text| {
        let known = [AlarmName::NoSpace, AlarmName::Corrupt].into_iter().find(|name| name.as_str() == text);
        known.ok_or_else(|| "it is `NOSPACE` or `CORRUPT`".to_owned())
    })?;
    let is_wanted = |alarm: &Alarm| {
        let row = AlarmRow::from(*alarm);
        node.is_none_or(|node| row.node == node) && name.is_none_or(|name| row.alarm == name)
    };
    let (_, lowered) = frontend.alarms.lower(&is_wanted).await?;
    Ok(Reply::of(&list_of(lowered)))
}

fn list_of(alarms: Vec<Alarm>) -> AlarmList {
    AlarmList { alarms: alarms.into_iter().map(|alarm| AlarmRow::from(alarm).into()).collect() }
}
