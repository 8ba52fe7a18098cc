//! Runs a keeper for each service with `tls.acme`. `quorate-acme` says what a keeper does.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_acme::{Folder, Keeper, Store};
use quorate_service_catalog::{Catalog, Challenge, Problem, ProxySettings};
use quorate_state_folder::StateFolder;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::transport::Acceptor;
use crate::{Served, Table};

/// How long a proxy that starts waits for its stored certificates.
const LOADING_MAX: Duration = Duration::from_secs(5);
/// The port on which a CA checks TLS-ALPN-01.
const HTTPS_PORT: u16 = 443;

/// The keepers of a proxy.
pub(crate) struct Keepers {
    folder: Option<Folder>,
    /// If there is one, it has the records, and the folder only has copies.
    pub(crate) shared: Option<Arc<dyn Store>>,
    running: BTreeMap<String, Running>,
    is_listening: watch::Sender<bool>,
}

/// Dropping it stops the keeper.
struct Running {
    acceptor: Acceptor,
    task: JoinHandle<Infallible>,
    is_loaded: watch::Receiver<bool>,
}

impl Keepers {
    pub(crate) fn new(settings: &ProxySettings) -> Self {
        let folder = StateFolder::of("proxy", settings.state.as_deref()).map(|state| Folder::within(state.path()));
        Self { folder, shared: None, running: BTreeMap::new(), is_listening: watch::Sender::new(false) }
    }

    /// Starts and stops keepers, so that they are those of `table`.
    pub(crate) fn follow(&mut self, table: &Table) {
        let acceptor = |name: &str| table.services.get(name)?.acceptor.as_ref();
        self.running.retain(|name, running| acceptor(name).is_some_and(|its| its.is_same(&running.acceptor)));
        for (name, served) in &table.services {
            if !self.running.contains_key(name)
                && let Some(running) = self.start(served)
            {
                self.running.insert(name.clone(), running);
            }
        }
    }

    fn start(&self, served: &Served) -> Option<Running> {
        let (settings, live) = served.acceptor.as_ref()?.automatic()?;
        let (service, acceptor) = (served.name.clone(), served.acceptor.clone()?);
        let (place, copy) = match (&self.shared, &self.folder) {
            (Some(shared), folder) => (shared.place(&service), folder.as_ref().map(|its| its.copy_of(&service))),
            (None, folder) => (folder.as_ref()?.place(&service), None),
        };
        let is_on_https_port = served.service.listen.iter().any(|address| address.port == HTTPS_PORT);
        let (loaded, is_loaded) = watch::channel(false);
        let (renewed, name) = (acceptor.clone(), service.clone());
        let keeper = Keeper {
            service,
            settings: settings.clone(),
            likely_challenge: if is_on_https_port { Challenge::TlsAlpn01 } else { Challenge::Http01 },
            place,
            copy,
            live: Arc::clone(live),
            on_certificate: Arc::new(move || renewed.rebuild(&name)),
            on_event: crate::events::of_service,
            is_loaded: loaded,
            is_listening: self.is_listening.subscribe(),
        };
        Some(Running { acceptor, task: tokio::spawn(keeper.run()), is_loaded })
    }

    /// Waits for the stored certificates, so that neither a restart nor a takeover refuses a handshake.
    pub(crate) async fn until_loaded(&mut self) {
        let all = async {
            for running in self.running.values_mut() {
                let _ = running.is_loaded.wait_for(|is_loaded| *is_loaded).await; // a keeper that has ended loads nothing
            }
        };
        let _ = timeout(LOADING_MAX, all).await; // the other services must not wait for ever
    }

    /// Lets the keepers order.
    pub(crate) fn on_listening(&self) {
        self.is_listening.send_replace(true);
    }

    /// Leaves open orders to another process.
    pub(crate) fn stop(&mut self) {
        self.running.clear();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The services that a proxy without a cluster has no folder for. It would order at each start, until the CA refuses it for a week.
pub(crate) fn without_folder(catalog: &Catalog, settings: &ProxySettings) -> Vec<Problem> {
    let why = "acme needs a folder for its account and certificates: set state = \"DIR\" in [proxy], or give --state";
    let automatic = catalog.services.iter().filter(|(_, its)| its.tls.as_ref().is_some_and(|tls| tls.acme.is_some()));
    automatic
        .filter(|_| StateFolder::of("proxy", settings.state.as_deref()).is_none())
        .map(|(name, _)| Problem::new(name, "tls", why))
        .collect()
}
