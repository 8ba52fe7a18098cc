//! Lists of origins, such as `http_allowed`. The port `*` is any port, and `*` alone any origin.

use http::Uri;

pub(super) struct Origins(Vec<String>);

/// The scheme, host and port of a URL.
pub(super) struct Origin<'u> {
    pub scheme: &'u str,
    pub host: &'u str,
    pub port: u16,
}

impl Origins {
    pub fn new(urls: &[String]) -> Result<Self, String> {
        for url in urls.iter().filter(|url| *url != "*") {
            check_url(url)?;
            if url.trim_end_matches('/').matches('/').count() != 2 {
                return Err(not_an_origin(url));
            }
        }
        Ok(Self(urls.iter().map(|url| url.trim_end_matches('/').to_ascii_lowercase()).collect()))
    }

    pub fn contains(&self, uri: &Uri) -> bool {
        let Some(origin) = Origin::of(uri) else { return false };
        let site = format!("{}://{}", origin.scheme, origin.host.to_ascii_lowercase());
        let default = origin.has_default_port().then(|| site.clone());
        let names = ["*".to_owned(), format!("{site}:*"), format!("{site}:{}", origin.port)];
        names.into_iter().chain(default).any(|name| self.0.contains(&name))
    }
}

impl<'u> Origin<'u> {
    /// `None` for another scheme than `http` or `https`, and for a URL with a user.
    pub fn of(uri: &'u Uri) -> Option<Self> {
        let scheme = uri.scheme_str().filter(|scheme| ["http", "https"].contains(scheme))?;
        let host = uri.host().filter(|_| uri.authority().is_some_and(|authority| !authority.as_str().contains('@')))?;
        Some(Self { scheme, host, port: uri.port_u16().unwrap_or(default_port(scheme)) })
    }

    pub fn has_default_port(&self) -> bool {
        self.port == default_port(self.scheme)
    }
}

/// Fails unless a URL of the configuration has an origin.
pub(super) fn check_url(url: &str) -> Result<(), String> {
    let uri = url.replace(":*", ":1").parse::<Uri>().ok();
    uri.as_ref().and_then(Origin::of).map(drop).ok_or_else(|| not_an_origin(url))
}

fn not_an_origin(url: &str) -> String {
    format!("`{url}` in [workflows] is not like https://api.example or http://127.0.0.1:8080")
}

fn default_port(scheme: &str) -> u16 {
    if scheme == "https" { 443 } else { 80 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_origins_of_the_configuration_are_called() {
        let origins =
            Origins::new(&["https://API.example/".into(), "http://127.0.0.1:*".into()]).expect("valid origins");
        let allows = |url: &str| origins.contains(&url.parse().expect("a URL"));
        assert!(["https://api.example/x", "https://api.example:443", "http://127.0.0.1:9/"].into_iter().all(allows));
        let others = [
            "http://api.example/",
            "https://api.example:8443/",
            "https://api.example.test/",
            "https://api.example@other.test/",
        ];
        assert!(!others.into_iter().any(allows));
        assert!(Origins::new(&["https://api.example/only".into()]).is_err());
    }
}
