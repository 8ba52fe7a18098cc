//! Runs a keeper for each automatic certificate. `quorate-acme` says what a keeper does.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_acme::{Accounts, Challenges, Folder, Keeper, Store};
use quorate_service_catalog::{AcmeSettings, Catalog, Challenge, Problem, ProxySettings};
use quorate_state_folder::StateFolder;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use crate::transport::Acceptor;
use crate::{Served, Table};

/// How long a proxy that starts waits for its stored certificates.
const LOADING_MAX: Duration = Duration::from_secs(5);
/// The port on which a CA checks TLS-ALPN-01.
const HTTPS_PORT: u16 = 443;

/// The keepers of a proxy.
pub(crate) struct Keepers {
    settings: AcmeSettings,
    folder: Option<Folder>,
    /// With the store of the records.
    accounts: Option<Arc<Accounts>>,
    /// Whether that store is a cluster, so that the folder only has copies.
    is_shared: bool,
    /// Follows the records while there is a keeper.
    follower: JoinSet<Infallible>,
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
        let settings = settings.acme.clone();
        let accounts = folder.clone().map(|folder| Arc::new(Accounts::new(Arc::new(folder), settings.clone())));
        let (follower, running, is_listening) = (JoinSet::new(), BTreeMap::new(), watch::Sender::new(false));
        Self { settings, folder, accounts, is_shared: false, follower, running, is_listening }
    }

    /// Keeps the records where other proxies have them too.
    pub(crate) fn use_store(&mut self, store: Arc<dyn Store>) {
        (self.accounts, self.is_shared) = (Some(Arc::new(Accounts::new(store, self.settings.clone()))), true);
    }

    pub(crate) fn challenges(&self) -> Arc<Challenges> {
        self.accounts.as_ref().map(|accounts| accounts.store.records().challenges.clone()).unwrap_or_default()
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
        let Some(store) = self.accounts.as_ref().map(|accounts| Arc::clone(&accounts.store)) else { return };
        store.records().forget_unused();
        if self.running.is_empty() {
            self.stop();
        } else if self.follower.is_empty() {
            self.follower.spawn(async move { store.follow().await });
        }
    }

    fn start(&self, served: &Served) -> Option<Running> {
        let (settings, live) = served.acceptor.as_ref()?.automatic()?;
        let (service, acceptor) = (served.name.clone(), served.acceptor.clone()?);
        let accounts = self.accounts.clone()?;
        let copy = self.folder.as_ref().filter(|_| self.is_shared).map(|folder| folder.copy_of(&service));
        let is_on_https_port = served.service.listen.iter().any(|address| address.port == HTTPS_PORT);
        let (loaded, is_loaded) = watch::channel(false);
        let (renewed, name) = (acceptor.clone(), service.clone());
        let keeper = Keeper {
            service,
            settings: settings.clone(),
            likely_challenge: if is_on_https_port { Challenge::TlsAlpn01 } else { Challenge::Http01 },
            accounts,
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
        self.follower = JoinSet::new();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The certificates that a proxy without a cluster cannot order. Without a folder it would order at each start, until the CA refuses it
/// for a week.
pub(crate) fn unorderable(catalog: &Catalog, settings: &ProxySettings) -> Vec<Problem> {
    let has_folder = StateFolder::of("proxy", settings.state.as_deref()).is_some();
    let mut problems = Vec::new();
    for (name, service) in &catalog.services {
        let Some(acme) = service.tls.as_ref().and_then(|tls| tls.acme.as_ref()) else { continue };
        let why = if !has_folder {
            "acme needs a folder for its account and certificates: set state = \"DIR\" in [proxy], or give --state"
        } else if acme.demanded_challenge() == Some(Challenge::Dns01) && settings.acme.dns_command.is_none() {
            "one of its names is a wildcard or needs dns-01, which takes a program that writes into DNS: set acme.dns_command in \
             [proxy], or name the files of a certificate in tls.certificates"
        } else {
            continue;
        };
        problems.push(Problem::new(name, "tls", why));
    }
    problems
}
