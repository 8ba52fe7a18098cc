//! `GET /v1/audit`: the audit logs of all nodes as one list, newest first.
//!
//! Each node searches a bounded part of its two files, and the node that was asked merges what they found. A page ends where one of the
//! searches has stopped, since that file may have newer lines than those that the others have left. The cursor has a position in each
//! file, so it holds at any node, and no line is missed or repeated.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_frontend::auth::{AuditEntry, AuditFile, AuditFilter, AuditLines, AuditPosition, Event};
use quorate_frontend::offload;
use quorate_model::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::content::{Reply, Served};
use super::page;
use super::parameter::{LIMIT, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{Query, text};
use super::route::routes;
use crate::refusal::Refused;
use crate::service::Services;
use crate::survey::{Answers, Question, SilentNode, ask, ask_all};

/// The path of the list.
pub const PATH: &str = "/v1/audit";
/// How long a node may take to search.
const SEARCH_MAX: Duration = Duration::from_secs(3);

routes! {
    |services, name, head, body|

    /// List the audit logs of all nodes, newest first.
    ///
    /// Needs the role `root`. A page may be short or empty although more follow.
    listAudit: GET "/v1/audit" -> AuditPage {
        needs: Needs::Root("read the audit log"),
        run: list(services, head),
        parameters: &[
            query("event", "Only lines about this.").one_of(&["change", "admin", "login", "refusal"]),
            query("user", "Only the requests of this user."),
            query("node", "Only the lines of this node.").at_least(1),
            query("search", "Only lines with this text in `what`, `outcome` or `address`, in any case."),
            query("since", "Only the lines since then: an age such as `15m`, or a time of RFC 3339."),
            LIMIT,
            query("before", "A cursor, as `next` has it. It holds at any node."),
        ],
    }
}
/// The files, with their letters in a cursor.
const FILES: [(AuditFile, &str); 2] = [(AuditFile::Changes, "c"), (AuditFile::Accesses, "a")];

/// A page of the audit log.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditPage {
    /// The lines, newest first.
    pub entries: Vec<AuditRow>,
    /// The nodes whose lines are missing.
    pub unanswered: Vec<SilentNode>,
    /// The path of the page with older lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A line, with the node that wrote it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditRow {
    /// The number of the node.
    pub node: u32,
    /// The line.
    #[serde(flatten)]
    pub entry: AuditEntry,
}

/// Where the search goes on in one file of one node. A file without a mark is searched from its newest line.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Mark {
    node: u32,
    file: AuditFile,
    /// `None` if the file has no more.
    position: Option<AuditPosition>,
}

/// Asks a node for the next lines of its files.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AuditSearch {
    filter: AuditFilter,
    marks: Vec<Mark>,
    limit: usize,
}

impl Question for AuditSearch {
    const NAME: &'static str = "audit";
    type Answer = Vec<(AuditFile, AuditLines)>;

    async fn answer(self, services: &Services) -> Result<Self::Answer, String> {
        let (auth, NodeId(me)) = (Arc::clone(&services.frontend().auth), services.frontend().cluster.me());
        let search = move |file: AuditFile| -> Result<_, String> {
            let mark = self.marks.iter().find(|mark| mark.node == me && mark.file == file);
            let has_ended = mark.is_some_and(|mark| mark.position.is_none());
            if has_ended || self.filter.event.is_some_and(|event| event.file() != file) {
                return Ok((file, AuditLines::default()));
            }
            let lines = auth.search_audit(file, mark.and_then(|mark| mark.position), &self.filter, self.limit);
            Ok((file, lines.map_err(|error| format!("its audit log cannot be read: {error}"))?))
        };
        let searched = offload(move || FILES.into_iter().map(|(file, _)| search(file)).collect()).await;
        searched.map_err(|error| error.to_string())?
    }
}

async fn list(services: &Services, head: &Head) -> Served<AuditPage> {
    let query = Query::of(head)?;
    let limit = page::limit(&query)? as usize;
    let mut marks = query.get("before").map_or(Ok(Vec::new()), |cursor| parse_cursor(&text(cursor)))?;
    let question = AuditSearch { filter: filter(&query)?, marks: marks.clone(), limit };
    let Answers { answered, unanswered } = match query.number("node", 1..=u32::MAX.into())?.map(|node| node as u32) {
        None => ask_all(services, question, SEARCH_MAX).await,
        Some(node) => match ask(services, NodeId(node), question, SEARCH_MAX).await {
            Ok(answer) => Answers { answered: vec![(node, answer)], unanswered: Vec::new() },
            Err(why) => Answers { answered: Vec::new(), unanswered: vec![SilentNode::new(node, why)] },
        },
    };
    let mut sources = Vec::new();
    for (node, files) in answered {
        marks.retain(|mark| mark.node != node);
        sources.extend(files.into_iter().map(|(file, lines)| Source::new(node, file, lines)));
    }
    let entries = merge(&mut sources, limit);
    let has_more = sources.iter().any(|source| source.next().is_some());
    marks.extend(sources.iter().map(Source::mark));
    let next = has_more.then(|| page::next(PATH, &query, "before", cursor(&marks).as_bytes()));
    Ok(Reply::of(&AuditPage { entries, unanswered, next }))
}

fn filter(query: &Query) -> Result<AuditFilter, Refused> {
    let given = |name| query.get(name).map(|value| text(value));
    let event = given("event").map(|event| serde_json::from_value::<Event>(event.into())).transpose();
    let event = event.map_err(|_| Refused::bad_request("`event` is `change`, `admin`, `login` or `refusal`"))?;
    let since_ms = query.since_ms()?.unwrap_or(0);
    let search = given("search").map(|search| search.to_lowercase());
    Ok(AuditFilter { event, user: given("user"), search, since_ms })
}

/// What is left of the search in one file.
struct Source {
    node: u32,
    file: AuditFile,
    found: VecDeque<(AuditEntry, AuditPosition)>,
    rest: Option<(AuditPosition, u64)>,
}

impl Source {
    fn new(node: u32, file: AuditFile, AuditLines { found, rest }: AuditLines) -> Self {
        Self { node, file, found: found.into(), rest }
    }

    /// Where its next line is, and the latest time that this line can have.
    fn next(&self) -> Option<(AuditPosition, u64)> {
        self.found.front().map(|(entry, position)| (*position, entry.time_ms)).or(self.rest)
    }

    fn mark(&self) -> Mark {
        Mark { node: self.node, file: self.file, position: self.next().map(|(position, _)| position) }
    }
}

/// Takes the newest lines, up to the first one that a search has not reached.
fn merge(sources: &mut [Source], limit: usize) -> Vec<AuditRow> {
    let take_newest = || {
        let newest = sources.iter_mut().max_by_key(|source| source.next().map(|(_, time_ms)| time_ms))?;
        let (entry, _) = newest.found.pop_front()?;
        Some(AuditRow { node: newest.node, entry })
    };
    std::iter::from_fn(take_newest).take(limit).collect()
}

fn cursor(marks: &[Mark]) -> String {
    let texts = marks.iter().map(|Mark { node, file, position }| {
        let (_, letter) = FILES.iter().find(|(its, _)| its == file).expect("each file has a letter");
        match position {
            Some(AuditPosition { inode, offset }) => format!("{node}.{letter}.{inode}.{offset}"),
            None => format!("{node}.{letter}"),
        }
    });
    Vec::from_iter(texts).join("_")
}

fn parse_cursor(cursor: &str) -> Result<Vec<Mark>, Refused> {
    let mark = |text: &str| {
        let (node, letter, position) = match Vec::from_iter(text.split('.'))[..] {
            [node, letter] => (node, letter, None),
            [node, letter, inode, offset] => {
                let inode = inode.parse().ok()?;
                let offset = offset.parse().ok()?;
                (node, letter, Some(AuditPosition { inode, offset }))
            }
            _ => return None,
        };
        let (file, _) = FILES.into_iter().find(|(_, its)| *its == letter)?;
        Some(Mark { node: node.parse().ok()?, file, position })
    };
    let marks: Option<Vec<_>> = cursor.split('_').map(mark).collect();
    marks.ok_or_else(|| Refused::bad_request("`before` is not understood: take the `next` of an earlier answer"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(node: u32, times: &[u64], stopped_at_ms: Option<u64>) -> Source {
        let position = |offset| AuditPosition { inode: 9, offset };
        let line = |&time_ms: &u64| {
            let (what, user, outcome) = Default::default();
            (AuditEntry { time_ms, event: Event::Admin, address: None, what, user, outcome }, position(time_ms))
        };
        let rest = stopped_at_ms.map(|time_ms| (position(time_ms), time_ms));
        Source::new(node, AuditFile::Changes, AuditLines { found: times.iter().map(line).collect(), rest })
    }

    #[test]
    fn a_page_ends_where_a_search_has_stopped() {
        let mut sources = [source(1, &[90, 60, 20], None), source(2, &[70], Some(50)), source(3, &[80], None)];
        let times = Vec::from_iter(merge(&mut sources, 10).iter().map(|row| row.entry.time_ms));
        assert_eq!(times, [90, 80, 70, 60]);
        let marks = sources.each_ref().map(Source::mark);
        assert_eq!(cursor(&marks), "1.c.9.20_2.c.9.50_3.c");
        assert_eq!(parse_cursor(&cursor(&marks)).expect("it is a cursor"), marks);
    }
}
