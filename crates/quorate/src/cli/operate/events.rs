//! `quorate events`: what the cluster has decided and noticed, and why.

use std::time::Duration;

use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_command_line::{Output, Remote, Table, aside, emit, left, right, until_ctrl_c};
use quorate_events::{Event, Severity};
use quorate_gateway::v1::{EVENTS_LIMIT_MAX, EVENTS_PATH, EventList};
use quorate_timing::{Backoff, duration};

/// The pauses while no node answers.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Which events to show.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate events                                the newest 50, oldest first
  quorate events --severity warning --since 1h  what went wrong in the last hour
  quorate events --node 2 --kind member         why node 2 left or joined chains
  quorate events --service web                  what the proxies say about web and its targets
  quorate events --follow --output json         one JSON object a line, until Ctrl-C

`by` is the node that recorded an event, or the daemon that sent it. Any node answers, also one without a majority.")]
pub struct EventsArgs {
    /// Go on with each new event, until Ctrl-C.
    #[arg(long, short)]
    follow: bool,
    /// Only this kind, like `member.left`, or this group of kinds, like `member`.
    #[arg(long)]
    kind: Option<String>,
    /// Only events that are at least so severe: `info`, `warning` or `error`.
    #[arg(long)]
    severity: Option<Severity>,
    /// Only events that this node recorded, or that are about it.
    #[arg(long, value_parser = quorate_command_line::node_number)]
    node: Option<u32>,
    /// Only events about this keyspace.
    #[arg(long)]
    keyspace: Option<String>,
    /// Only events of the daemons `proxy` or `jlb`, or of one like `proxy/NAME`.
    #[arg(long)]
    source: Option<String>,
    /// Only events about this service of the proxies.
    #[arg(long)]
    service: Option<String>,
    /// Only events of this last time, like `10m`.
    #[arg(long, value_parser = duration::seconds)]
    since: Option<Duration>,
    /// How many of the newest events to show, at most 1000.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(..=i64::from(EVENTS_LIMIT_MAX)))]
    limit: u16,
}

impl EventsArgs {
    /// The path of a request with the filters that also apply to later events.
    fn path(&self, limit: u16) -> String {
        let severity = self.severity.map(|severity| severity.name().to_owned());
        let node = self.node.map(|node| node.to_string());
        let filters = [
            ("kind", &self.kind),
            ("severity", &severity),
            ("node", &node),
            ("keyspace", &self.keyspace),
            ("source", &self.source),
            ("service", &self.service),
        ];
        let given = filters.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        let parameters = given.map(|(name, value)| format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)));
        format!("{EVENTS_PATH}?limit={limit}{}", parameters.collect::<String>())
    }
}

/// Runs `quorate events`.
pub async fn events(remote: &Remote, args: EventsArgs) -> anyhow::Result<()> {
    let since = args.since.map(|since| format!("&since={}ms", since.as_millis())).unwrap_or_default();
    let list: EventList = remote.http_get(&(args.path(args.limit) + &since)).await?;
    if args.follow {
        return until_ctrl_c(follow(remote, &args, list)).await;
    }
    remote.output.print(&list, || {
        if list.events.is_empty() {
            return vec!["there are no such events".into()];
        }
        let mut table = table();
        list.events.iter().for_each(|event| add_row(&mut table, event));
        table.lines()
    })?;
    mention_unreached(&list, &[]);
    Ok(())
}

/// Prints `list`, and then all later events. The cursor holds at any node, so none is missed or repeated when a node fails.
async fn follow(remote: &Remote, args: &EventsArgs, mut list: EventList) -> anyhow::Result<()> {
    let (mut table, mut unreached) = (table(), Vec::new());
    let wait_ms = (remote.timeout / 4).as_millis().max(1); // the node also needs time to ask the others
    loop {
        match remote.output {
            Output::Json => list.events.iter().try_for_each(|event| remote.output.print(event, Vec::new))?,
            Output::Text => {
                list.events.iter().for_each(|event| add_row(&mut table, event));
                emit(&table.take_lines())?;
            }
        }
        mention_unreached(&list, &unreached);
        let path = format!("{}&after={}&wait={wait_ms}ms", args.path(EVENTS_LIMIT_MAX), list.cursor);
        unreached = list.unreached;
        list = insist(remote, &path).await?;
    }
}

/// Asks until a node answers or refuses.
async fn insist(remote: &Remote, path: &str) -> anyhow::Result<EventList> {
    let (mut backoff, mut is_mentioned) = (RETRY, false);
    loop {
        match remote.cluster().json(Method::GET, path, None::<&()>).await {
            Err(error) if !error.is_lasting() => {
                if !std::mem::replace(&mut is_mentioned, true) {
                    aside(&format!("{error}; trying again"));
                }
                tokio::time::sleep(backoff.next_pause()).await;
            }
            answer => return Ok(answer?),
        }
    }
}

fn table() -> Table {
    let (time, kind) = (left("time").at_least(24), left("kind").at_least(19));
    Table::new(&[time, right("by"), left("severity"), kind, left("what and why")])
}

fn add_row(table: &mut Table, event: &Event) {
    let by = event.source.clone().unwrap_or_else(|| event.by.to_string());
    table.row(&[&event.time, &by, &event.severity.name(), &event.kind, &event.sentence()]);
}

fn mention_unreached(list: &EventList, mentioned: &[u32]) {
    for node in list.unreached.iter().filter(|node| !mentioned.contains(node)) {
        aside(&format!("node {} got no events from node {node}, so the newest of those may be missing", list.asked));
    }
}
