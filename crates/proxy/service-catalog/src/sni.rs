//! The routes of a TCP service. The proxy does not end TLS for them, so all that it knows is the name that the client asks for (SNI).

use crate::{Protocol, Route, Service};

impl Service {
    pub(crate) fn check_sni_routes(&self) -> Result<(), String> {
        if self.protocol != Protocol::Tcp || self.routes.is_empty() {
            return Ok(());
        }
        let by_name = |Route { host, to, rules, .. }: &Route| Route {
            host: host.clone(),
            to: to.clone(),
            rules: rules.clone(),
            ..Route::default()
        };
        let why = if self.tls.is_some() {
            "the routes of a tcp service pass TLS on to the targets: remove `tls`, or the routes"
        } else if self.routes.iter().any(|route| *route != by_name(route) || route.rules.needs_http()) {
            "a tcp service sees only the name in TLS: keep host, to, and rules about the client's address"
        } else if self.routes.iter().any(|route| route.host.is_empty()) {
            "a route of a tcp service needs a host: what matches no route goes to the service's own targets"
        } else {
            return Ok(());
        };
        Err(why.to_owned())
    }

    /// Whether a route of a TCP service may lead to this service, which is called `name`.
    pub(crate) fn check_as_sni_destination(&self, name: &str) -> Result<(), String> {
        let instead = format!("route to a tcp service without tls, whose target can be the port of {name}");
        if self.protocol != Protocol::Tcp {
            return Err(format!("{name} is a {} service: {instead}", self.protocol));
        }
        if self.tls.is_some() {
            return Err(format!("`tls` of {name} would not apply to the connections of this route: {instead}"));
        }
        Ok(())
    }
}
