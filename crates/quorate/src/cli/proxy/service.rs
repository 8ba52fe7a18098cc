//! `quorate service` and `quorate target`: what the proxies of a cluster serve. The node validates each change (`/v1/services`).

use anyhow::bail;
use http::Method;
use quorate_command_line::{Consent, Line, Remote, Table, aside, left, right};
use quorate_control_plane::taken::{self, NotTaken};
use quorate_control_plane::{SERVICES_PATH, reports, service_path};
use quorate_service_catalog::check_name;
use quorate_service_catalog::stored::{Changed, ServiceList, ServiceRow};
use serde_json::Value;

use super::settings::Settings;
use super::show;

/// The examples of `quorate service --help`.
pub const STORY: &str = "Example:
  quorate service create web --listen :8080 --policy two-choices
  quorate target add web 10.0.0.5:80 --weight 3
  quorate proxy                 on each machine that is to serve them
  quorate service show web      rate, errors and latency of each target";

/// Works with services.
#[derive(clap::Subcommand, Debug)]
pub enum ServiceCommand {
    /// Create a service, which every proxy then serves.
    #[command(after_help = "Examples:
  quorate service create web --listen :8080 --policy two-choices
  quorate service create web --listen :8080 --to 10.0.0.5:80,10.0.0.6:80 --health /healthz
  quorate service create blog --hosts blog.example.com --to 10.0.0.7:80
  quorate service create db --listen :5432 --protocol tcp --health tcp
  quorate service create web --file web.toml")]
    Create {
        /// Its name: small letters, digits and hyphens.
        #[arg(value_parser = name)]
        name: String,
        #[command(flatten)]
        settings: Settings,
    },
    /// Change the settings that are named; with --file, replace them all.
    #[command(after_help = "Examples:
  quorate service update web --policy least-connections
  quorate service update web --group default=90 --group canary=10 --sticky cookie:group
  quorate service update web --set timeouts.connect=1s --unset health
  quorate service update web --file web.toml --if-revision 17")]
    Update {
        /// Its name.
        #[arg(value_parser = name)]
        name: String,
        #[command(flatten)]
        settings: Settings,
        /// Only if the settings are still at this revision, which `quorate service list` shows.
        #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
        if_revision: Option<u64>,
    },
    /// List the services.
    #[command(after_help = "Example:
  quorate service list --output json")]
    List,
    /// Show rate, errors and latency of each target, and compare the groups of an experiment.
    Show(show::ShowArgs),
    /// Delete a service and its targets.
    #[command(after_help = "Examples:
  quorate service delete web          asks first, on a terminal
  quorate service delete web --yes")]
    Delete {
        /// Its name.
        #[arg(value_parser = name)]
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Runs `quorate service`.
pub async fn service(remote: &Remote, command: ServiceCommand) -> anyhow::Result<()> {
    match command {
        ServiceCommand::Create { name, settings } => {
            let path = format!("{}?if_revision=0&dry_run={}", service_path(&name), settings.dry_run);
            let changed = change(remote, Method::PUT, &path, &settings.fields()?).await?;
            say_taken(remote, &name, &changed, &format!("created {name}")).await
        }
        ServiceCommand::Update { name, settings, mut if_revision } => {
            let fields = settings.fields()?;
            let method = if settings.file.is_some() { Method::PUT } else { Method::PATCH };
            if method == Method::PATCH && fields == serde_json::json!({}) {
                bail!("say what changes: see `quorate service update --help`");
            }
            if method == Method::PUT && if_revision.is_none() {
                // Without a condition, a misspelt name would create a service.
                if_revision = Some(remote.http_get::<ServiceRow>(&service_path(&name)).await?.revision);
            }
            let condition = if_revision.map(|revision| format!("&if_revision={revision}")).unwrap_or_default();
            let path = format!("{}?dry_run={}{condition}", service_path(&name), settings.dry_run);
            let changed = change(remote, method, &path, &fields).await?;
            say_taken(remote, &name, &changed, &format!("updated {name}")).await
        }
        ServiceCommand::List => {
            let list: ServiceList = remote.http_get(SERVICES_PATH).await?;
            remote.output.print(&list, || list_lines(&list))
        }
        ServiceCommand::Show(args) => show::show(remote, &args).await,
        ServiceCommand::Delete { name, consent } => {
            consent.ask(&format!("Delete the service {name} and its targets? All proxies stop serving it."))?;
            let changed = change(remote, Method::DELETE, &service_path(&name), &Value::Null).await?;
            if !changed.changed {
                bail!("there is no service {name}: `quorate service list` shows which there are");
            }
            say_taken(remote, &name, &changed, &format!("deleted {name}")).await
        }
    }
}

pub(super) fn name(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned())
}

/// Sends a change, and never sends it twice.
pub(super) async fn change(remote: &Remote, method: Method, path: &str, fields: &Value) -> anyhow::Result<Changed> {
    let body = if fields.is_null() { String::new() } else { fields.to_string() };
    remote.http_once(method, path, body.into()).await
}

/// Waits for the proxies, and fails if one refuses the change. One that has just died is only named, or it would fail every deployment.
pub(super) async fn say_taken(remote: &Remote, service: &str, changed: &Changed, done: &str) -> anyhow::Result<()> {
    let cluster = &remote.cluster();
    let waited =
        if changed.changed { taken::wait(cluster, service, changed.revision).await } else { Ok(NotTaken::default()) };
    let NotTaken { refusing, silent } = waited.unwrap_or_else(|why| {
        aside(&format!("warning: cannot tell whether the proxies have taken the change: {why:#}"));
        NotTaken::default()
    });
    for name in silent.keys() {
        aside(&format!("warning: the proxy {name} has not confirmed the change; `quorate proxy list` shows its state"));
    }
    if refusing.is_empty() {
        return say_changed(remote, changed, &silent.into_keys().collect::<Vec<_>>(), done);
    }
    let sample = reports::sample(Some(cluster), &refusing, service).await;
    let reason = |name: &String| match sample.reports.get(name) {
        Some(Ok(report)) if !report.problems.is_empty() => {
            format!("the proxy {name} refuses it: {}", report.problems.join("; "))
        }
        _ => format!("the proxy {name} refuses it, and its log says why"),
    };
    let reasons: Vec<_> = refusing.keys().map(reason).collect();
    bail!(
        "the change of {service} is stored, but {}. A proxy takes it as soon as the problem is gone",
        reasons.join(". And ")
    )
}

pub(super) fn say_changed(
    remote: &Remote,
    changed: &Changed,
    unconfirmed: &[String],
    done: &str,
) -> anyhow::Result<()> {
    let line = if changed.changed { done } else { "the change is valid; nothing was written" };
    changed.warnings.iter().for_each(|warning| aside(&format!("warning: {warning}")));
    let mut answer = serde_json::to_value(changed)?;
    if !unconfirmed.is_empty() {
        answer["unconfirmed"] = unconfirmed.into();
    }
    remote.output.say(&answer, line)
}

fn list_lines(list: &ServiceList) -> Vec<Line> {
    if list.services.is_empty() {
        return vec!["there are no services: `quorate service create --help` shows how to create one".into()];
    }
    let columns =
        [left("service"), left("listen"), left("protocol"), left("policy"), right("targets"), right("revision")];
    let mut table = Table::new(&columns);
    for row in &list.services {
        let [listen, protocol, policy] = summary(&row.settings);
        table.row(&[&row.name, &listen, &protocol, &policy, &row.targets.len(), &row.revision]);
    }
    let mut lines = table.lines();
    let problems = list.services.iter().flat_map(|row| &row.problems);
    lines.extend(problems.map(|problem| format!("problem: {problem}").into()));
    let warnings = list.services.iter().flat_map(|row| &row.warnings);
    lines.extend(warnings.map(|warning| format!("warning: {warning}").into()));
    lines
}

/// Where a service listens and for which hosts, its protocol and its policy.
pub(super) fn summary(settings: &Value) -> [String; 3] {
    let joined = |key: &str| {
        let texts = settings[key].as_array().into_iter().flatten().chain([&settings[key]]).filter_map(Value::as_str);
        Some(Vec::from_iter(texts).join(",")).filter(|all| !all.is_empty())
    };
    let word = |key: &str, default: &str| settings[key].as_str().unwrap_or(default).to_owned();
    [
        match (joined("listen"), joined("hosts")) {
            (Some(listen), Some(hosts)) => format!("{listen} for {hosts}"),
            (None, Some(hosts)) => format!("https://{hosts}"),
            (listen, None) => listen.unwrap_or_else(|| "-".to_owned()),
        },
        word("protocol", "http"),
        word("policy", "round-robin"),
    ]
}
