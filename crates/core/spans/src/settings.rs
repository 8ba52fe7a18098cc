//! Reads the variables `OTEL_*`. One for traces, such as `OTEL_EXPORTER_OTLP_TRACES_HEADERS`, goes before the general one.

use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderMap, HeaderName, Uri};
use percent_encoding::percent_decode_str;
use quorate_tls::ClientOptions;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    Http,
    Grpc,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Sampler {
    /// Whether the decision of a parent counts.
    pub follows_parent: bool,
    /// The share of the other traces that is recorded.
    pub ratio: f64,
}

pub(crate) struct Settings {
    pub protocol: Protocol,
    /// With the path of the request.
    pub url: Uri,
    pub headers: HeaderMap,
    pub compresses: bool,
    pub timeout: Duration,
    pub tls: ClientOptions,
    pub resource: Vec<(String, String)>,
    pub sampler: Sampler,
    /// How long a [`Queue`](crate::Queue) collects, and how many spans it may hold.
    pub delay: Duration,
    pub queued_max: usize,
}

impl Settings {
    /// `None` if tracing is off. An error names the variable, and repeats no value, which may have a secret.
    pub fn read(service: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<Option<Self>, String> {
        let get = |name: &str| {
            variable(&format!("OTEL_{name}")).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
        };
        let word = |name: &str| get(name).map(|text| text.to_ascii_lowercase());
        let option =
            |name: &str| get(&format!("EXPORTER_OTLP_TRACES_{name}")).or_else(|| get(&format!("EXPORTER_OTLP_{name}")));
        let is_wanted = match word("TRACES_EXPORTER") {
            Some(list) => list.split(',').any(|name| name.trim() == "otlp"),
            None => option("ENDPOINT").is_some(),
        };
        let wrong = |name: &str, form: &str| {
            let infix = get(&format!("EXPORTER_OTLP_TRACES_{name}")).map_or("", |_| "TRACES_");
            format!("OTEL_EXPORTER_OTLP_{infix}{name} is {form}")
        };
        if !is_wanted || word("SDK_DISABLED").as_deref() == Some("true") {
            return Ok(None);
        }
        let protocol = match option("PROTOCOL").as_deref() {
            None | Some("http/protobuf") => Protocol::Http,
            Some("grpc") => Protocol::Grpc,
            Some(_) => return Err(wrong("PROTOCOL", "http/protobuf or grpc")),
        };
        let is_insecure = option("INSECURE").is_some_and(|text| text.eq_ignore_ascii_case("true"));
        let url = url(protocol, get("EXPORTER_OTLP_TRACES_ENDPOINT"), get("EXPORTER_OTLP_ENDPOINT"), is_insecure);
        let number = |name: &str, text: Option<String>, default: u64| {
            text.map_or(Ok(default), |text| text.parse().map_err(|_| format!("OTEL_{name} is a whole number")))
        };
        let mut resource =
            pairs(&get("RESOURCE_ATTRIBUTES").unwrap_or_default()).ok_or("OTEL_RESOURCE_ATTRIBUTES is like a=1,b=2")?;
        let listed = resource.extract_if(.., |(name, _)| name == "service.name").last().map(|(_, name)| name);
        resource
            .push(("service.name".to_owned(), get("SERVICE_NAME").or(listed).unwrap_or_else(|| service.to_owned())));
        let file = |name| option(name).map(PathBuf::from);
        Ok(Some(Self {
            protocol,
            url: url.ok_or_else(|| wrong("ENDPOINT", "like http://collector.example:4318"))?,
            headers: headers(&option("HEADERS").unwrap_or_default()).ok_or_else(|| wrong("HEADERS", "like a=1,b=2"))?,
            compresses: option("COMPRESSION").as_deref() == Some("gzip"),
            timeout: Duration::from_millis(
                number("", option("TIMEOUT"), 10_000).map_err(|_| wrong("TIMEOUT", "a whole number"))?.max(1),
            ),
            tls: ClientOptions {
                cacert: file("CERTIFICATE"),
                cert: file("CLIENT_CERTIFICATE"),
                key: file("CLIENT_KEY"),
                ..ClientOptions::default()
            },
            resource,
            sampler: sampler(word("TRACES_SAMPLER").as_deref(), get("TRACES_SAMPLER_ARG").as_deref())?,
            delay: Duration::from_millis(number("BSP_SCHEDULE_DELAY", get("BSP_SCHEDULE_DELAY"), 1_000)?.max(1)),
            queued_max: number("BSP_MAX_QUEUE_SIZE", get("BSP_MAX_QUEUE_SIZE"), 16_384)?.clamp(1, 1 << 20) as usize,
        }))
    }
}

fn url(protocol: Protocol, of_traces: Option<String>, general: Option<String>, is_insecure: bool) -> Option<Uri> {
    let text = match (protocol, of_traces) {
        (Protocol::Http, Some(whole)) => whole,
        (Protocol::Http, None) => {
            format!("{}/v1/traces", general.as_deref().unwrap_or("http://localhost:4318").trim_end_matches('/'))
        }
        (Protocol::Grpc, of_traces) => {
            let base = of_traces.or(general).unwrap_or_else(|| "http://localhost:4317".to_owned());
            let (scheme, rest) = base.split_once("://").unwrap_or((if is_insecure { "http" } else { "https" }, &base));
            format!("{scheme}://{}/opentelemetry.proto.collector.trace.v1.TraceService/Export", rest.split('/').next()?)
        }
    };
    let url: Uri = text.parse().ok()?;
    (matches!(url.scheme_str()?, "http" | "https") && !url.authority()?.as_str().contains('@')).then_some(url)
}

fn pairs(list: &str) -> Option<Vec<(String, String)>> {
    let decoded = |text: &str| Some(percent_decode_str(text.trim()).decode_utf8().ok()?.into_owned());
    let pair = |item: &str| item.split_once('=').and_then(|(name, value)| Some((decoded(name)?, decoded(value)?)));
    list.split(',').filter(|item| !item.trim().is_empty()).map(pair).collect()
}

fn headers(list: &str) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs(list)? {
        headers.try_append(name.parse::<HeaderName>().ok()?, value.parse().ok()?).ok()?;
    }
    Some(headers)
}

fn sampler(name: Option<&str>, argument: Option<&str>) -> Result<Sampler, String> {
    let name = name.unwrap_or("parentbased_always_on");
    let own = name.strip_prefix("parentbased_");
    let ratio = match own.unwrap_or(name) {
        "always_on" => 1.0,
        "always_off" => 0.0,
        "traceidratio" => {
            let ratio = argument.unwrap_or("1").parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
            ratio.ok_or("OTEL_TRACES_SAMPLER_ARG is a number from 0 to 1")?
        }
        _ => {
            return Err(
                "OTEL_TRACES_SAMPLER is always_on, always_off or traceidratio, perhaps after parentbased_".to_owned()
            );
        }
    };
    Ok(Sampler { follows_parent: own.is_some(), ratio })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Option<Settings>, String> {
        Settings::read("own", &|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    fn url_of(variables: &[(&str, &str)]) -> Option<String> {
        read(variables).expect("they are valid").map(|settings| settings.url.to_string())
    }

    const ENDPOINT: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1/base/");

    #[test]
    fn tracing_is_on_only_with_an_endpoint_or_an_exporter() {
        assert_eq!(url_of(&[("OTEL_SERVICE_NAME", "shop")]), None);
        assert_eq!(url_of(&[ENDPOINT, ("OTEL_SDK_DISABLED", "TRUE")]), None);
        assert_eq!(url_of(&[ENDPOINT, ("OTEL_TRACES_EXPORTER", "none")]), None);
        assert_eq!(url_of(&[ENDPOINT]).as_deref(), Some("http://127.0.0.1:1/base/v1/traces"));
        let own = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://127.0.0.1:2/own");
        assert_eq!(url_of(&[ENDPOINT, own]).as_deref(), Some(own.1));
    }

    #[test]
    fn the_name_of_the_service_goes_before_its_attribute() {
        let listed = ("OTEL_RESOURCE_ATTRIBUTES", "service.name=listed, team=a%20b");
        let resource =
            |variables: &[_]| read(variables).ok().flatten().map(|settings| settings.resource).unwrap_or_default();
        let expected = |name: &str| {
            [("team", "a b"), ("service.name", name)].map(|(name, value)| (name.to_owned(), value.to_owned()))
        };
        assert_eq!(resource(&[ENDPOINT, listed]), expected("listed"));
        assert_eq!(resource(&[ENDPOINT, listed, ("OTEL_SERVICE_NAME", "named")]), expected("named"));
    }

    #[test]
    fn a_wrong_variable_is_named_without_its_value() {
        for name in [
            "OTEL_EXPORTER_OTLP_HEADERS",
            "OTEL_EXPORTER_OTLP_PROTOCOL",
            "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
            "OTEL_TRACES_SAMPLER",
            "OTEL_EXPORTER_OTLP_TIMEOUT",
        ] {
            let why = read(&[ENDPOINT, (name, "secret")]).err().unwrap_or_default();
            assert!(why.starts_with(name) && !why.contains("secret"), "{why}");
        }
    }
}
