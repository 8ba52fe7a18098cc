//! `quorate proxy explain`: the way of a request through a file or the services of a cluster.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Request, Uri};
use quorate_command_line::{Line, Remote, aside, facts};
use quorate_control_plane::SERVICES_PATH;
use quorate_proxy::explain::{Destination, Way, explain, problem_of};
use quorate_service_catalog::stored::{ServiceList, ServiceRow};
use quorate_service_catalog::{Catalog, FILE_BYTES_MAX, File, ListenAddress, ProxySettings, Rules, Service, Target};
use serde_json::json;

use super::overview::keys_of;

/// How many targets of a service are printed for people.
const TARGETS_SHOWN_MAX: usize = 20;

/// Explains a request.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate proxy explain https://shop.example.com/api/orders --config proxy.toml
  quorate proxy explain http://shop.example.com:8080/cart -X POST -H 'Cookie: beta=1'    with the services of the cluster

It reads the configuration, and knows neither the health of targets nor whom the guards would let pass.")]
pub struct ExplainArgs {
    /// The URL, with http:// or https://.
    url: String,
    /// The file of a proxy [default: the services of the cluster].
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The method of the request.
    #[arg(long, short = 'X', default_value = "GET")]
    method: Method,
    /// One of its headers; may be repeated.
    #[arg(long, short = 'H', value_name = "NAME: VALUE")]
    header: Vec<String>,
    /// The proxies' --https, if they have that flag.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    https: Vec<ListenAddress>,
    /// The proxies' --http, if they have that flag.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    http: Vec<ListenAddress>,
}

pub(super) async fn run(remote: &Remote, args: &ExplainArgs) -> anyhow::Result<()> {
    let request = request(args)?;
    let (mut catalog, mut settings) = match &args.config {
        Some(path) => of_file(path)?,
        None => (of_cluster(remote).await?, ProxySettings::default()),
    };
    for (flag, setting) in [(&args.https, &mut settings.https), (&args.http, &mut settings.http)] {
        if !flag.is_empty() {
            setting.clone_from(flag);
        }
    }
    let has_usual_ports = |service: &Service| service.is_site() && service.listen.is_empty();
    let is_other_port = |port| settings.https.iter().chain(&settings.http).all(|address| address.port != port);
    if args.config.is_none()
        && catalog.services.values().any(has_usual_ports)
        && request.uri.port_u16().is_some_and(is_other_port)
    {
        aside(
            "note: sites without `listen` are taken to be on other ports. If the proxies have --https or --http, give those here too",
        );
    }
    catalog.complete(&settings);
    let ways = explain(&catalog, &request).map_err(|why| anyhow!(why))?;
    let of_file = ways.iter().filter_map(|way| way.service.as_ref()).filter(|_| args.config.is_some());
    for problem in of_file.filter_map(|name| problem_of(name, &catalog.services[name])) {
        aside(&format!("warning: a proxy on this machine would refuse it: {problem}"));
    }
    let all_lines = || Vec::from_iter(ways.iter().flat_map(|way| lines(way, &request)));
    remote.output.print(&json!({ "ways": ways }), all_lines)
}

fn request(args: &ExplainArgs) -> anyhow::Result<Parts> {
    let is_whole = |uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some();
    let Some(uri) = args.url.parse().ok().filter(is_whole) else {
        bail!(
            "{:?} is no URL: write it like https://example.com/path, with other characters percent-encoded",
            args.url
        );
    };
    let (mut request, ()) = Request::new(()).into_parts();
    (request.method, request.uri) = (args.method.clone(), uri);
    for header in &args.header {
        let parsed = header.split_once(':').and_then(|(name, value)| {
            name.parse::<HeaderName>().ok().zip(HeaderValue::from_bytes(value.trim().as_bytes()).ok())
        });
        let (name, value) =
            parsed.with_context(|| format!("{header:?} is no header: write it like 'Accept: text/html'"))?;
        if name == http::header::HOST {
            bail!("the host is that of the URL: write it there");
        }
        request.headers.append(name, value);
    }
    Ok(request)
}

fn of_file(path: &Path) -> anyhow::Result<(Catalog, ProxySettings)> {
    let text = quorate_command_line::read_file(path, FILE_BYTES_MAX)?;
    match File::parse(text.as_bytes(), path.parent().unwrap_or(path)) {
        Ok(file) => Ok((file.catalog, file.settings)),
        Err(errors) => bail!("{}", Vec::from_iter(errors.iter().map(|error| error.in_file(path.display()))).join("\n")),
    }
}

async fn of_cluster(remote: &Remote) -> anyhow::Result<Catalog> {
    let mut catalog = Catalog::default();
    for ServiceRow { name, settings, targets, .. } in remote.http_get::<ServiceList>(SERVICES_PATH).await?.services {
        let service = serde_json::from_str::<Service>(&settings.to_string());
        let mut service = service.with_context(|| format!("cannot read the service {name}: upgrade this program"))?;
        service.targets.extend(targets.into_iter().map(|row| {
            let (weight, group, draining, backup) = (row.weight, row.group, row.draining, row.backup);
            Target { weight, group, draining, backup, ..Target::new(&row.address) }
        }));
        catalog.services.insert(name, service);
    }
    Ok(catalog)
}

fn lines(way: &Way, request: &Parts) -> Vec<Line> {
    let mut rows = vec![("port", way.address.clone())];
    match (&way.service, &way.host) {
        (Some(name), Some(host)) => rows.push(("site", format!("{name}, by its host {host}"))),
        (Some(name), None) => rows.push(("service", format!("{name}, which takes any host"))),
        (None, _) => {}
    }
    rows.extend(way.client_ca.iter().map(|file| ("client", format!("needs a certificate from {file}"))));
    if way.path != request.uri.path() {
        rows.push(("path", format!("{}, its normal form", way.path)));
    }
    rows.extend(rule_row("rules", &way.rules[0]));
    if let Some(number) = way.route_number {
        let conditions = Some(keys_of(&json!(way.route)).join(", ")).filter(|all| !all.is_empty());
        rows.push(("route", format!("{number}: {}", conditions.as_deref().unwrap_or("all"))));
    }
    rows.extend(rule_row("its rules", &way.rules[1]));
    for destination in &way.destinations {
        if way.service.as_ref() != Some(&destination.service) || destination.weight.is_some() {
            let weight = destination.weight.map(|weight| format!(", with weight {weight}")).unwrap_or_default();
            rows.push(("to", format!("{}{weight}", destination.service)));
        }
        rows.extend(rule_row("its rules", &destination.rules));
        rows.extend(way.answer.is_none().then(|| ("targets", targets(destination))));
    }
    rows.extend(way.answer.iter().map(|answer| ("answer", format!("{}: {}", answer.status, answer.reason))));
    facts(&rows)
}

fn rule_row(label: &'static str, rules: &Rules) -> Option<(&'static str, String)> {
    (!rules.is_empty()).then(|| (label, keys_of(&json!(rules)).join(", ")))
}

fn targets(Destination { targets, .. }: &Destination) -> String {
    let shown = targets.iter().take(TARGETS_SHOWN_MAX).map(|target| {
        let note = [(target.draining, " (draining)"), (target.backup, " (backup)")].into_iter().find(|(is, _)| *is);
        format!("{}{}", target.address, note.map_or("", |(_, note)| note))
    });
    let more = (targets.len() > TARGETS_SHOWN_MAX).then(|| format!("and {} more", targets.len() - TARGETS_SHOWN_MAX));
    if targets.is_empty() { "none".to_owned() } else { Vec::from_iter(shown.chain(more)).join(", ") }
}
