//! Which Unix sockets a proxy connects to, and which programs it runs as health checks.
//!
//! The server behind a socket usually trusts every process that may open it: Docker's gives away the machine. A user who may write a
//! service of the cluster has no such right on the proxy's machine, so the proxy's own operator names the folders for both.

use quorate_service_catalog::{Catalog, Problem, ProxySettings, Target, socket_path};

/// Takes the targets out of `catalog` that are sockets which the settings do not allow, and names the first of each service. The service
/// itself stays, so that one wrong target does not hold up its changes.
pub(crate) fn confine(catalog: &mut Catalog, settings: &ProxySettings) -> Vec<Problem> {
    let is_forbidden = |target: &mut Target| {
        socket_path(&target.address).is_some_and(|path| {
            settings.takeover.as_deref() == Some(path)
                || !settings.socket_dirs.iter().any(|folder| path.starts_with(folder))
        })
    };
    let mut problems = Vec::new();
    for (name, service) in &mut catalog.services {
        // Without its check a service would use the wrong targets. So it gets a command that is not valid, and is refused as a whole.
        let command = service.health.as_mut().and_then(|health| health.command.as_mut());
        if let Some(command) =
            command.filter(|command| !settings.check_dirs.iter().any(|folder| command.starts_with(folder)))
        {
            *command = "not allowed".into();
        }
        if let Some(Target { address, .. }) = Vec::from_iter(service.targets.extract_if(.., is_forbidden)).first() {
            let why = format!(
                "this proxy may not connect to {address}: name its folder in --socket-dirs, or remove the target"
            );
            problems.push(Problem::new(name, "targets", why));
        }
    }
    problems
}
