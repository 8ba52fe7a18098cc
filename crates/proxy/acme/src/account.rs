//! The account that all services share at a CA. Let's Encrypt opens only ten for one address in three hours.
//!
//! It has a record and a lock of its own, with the count of its orders. Each service keeps a copy of the account in its own record. So a
//! service that has another account stays with it, and an order can always be continued with the account that placed it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use instant_acme::NewAccount;
use quorate_service_catalog::{Acme, AcmeSettings};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::authority::Authority;
use crate::pace::Pace;
use crate::record::{Account, Record};
use crate::stop::{Stop, refusal};
use crate::{Store, Turn};

/// How many services of one account a proxy works for at a time.
const TURNS_MAX: usize = 8;

/// What the keepers of a proxy have in common.
pub struct Accounts {
    /// Has the records.
    pub store: Arc<dyn Store>,
    pub(crate) settings: AcmeSettings,
    by_name: Mutex<BTreeMap<String, Arc<SharedAccount>>>,
}

/// One account. A CA that hangs holds up only the services of its own accounts.
pub(crate) struct SharedAccount {
    /// Of its record.
    name: String,
    store: Arc<dyn Store>,
    pub turns: Semaphore,
    /// Lets one keeper of this proxy at a time ask for the record's lock.
    door: tokio::sync::Mutex<()>,
}

/// It has no `Debug`, because it holds a private key.
#[derive(Serialize, Deserialize, Clone, PartialEq, Default)]
#[serde(default)]
pub(crate) struct AccountRecord {
    pub account: Option<Account>,
    pub pace: Pace,
}

impl Accounts {
    /// For a proxy with these settings.
    pub fn new(store: Arc<dyn Store>, settings: AcmeSettings) -> Self {
        Self { store, settings, by_name: Mutex::default() }
    }

    /// Services share an account if they name the same CA, contact and customer.
    pub(crate) fn of(&self, settings: &Acme) -> Arc<SharedAccount> {
        let customer = settings.external_account.as_ref().map(|account| &*account.id);
        let parts =
            [settings.accepted_directory(), settings.contact.as_deref(), customer].map(Option::unwrap_or_default);
        let name = format!("_account-{:032x}", xxhash_rust::xxh3::xxh3_128(parts.join(" ").as_bytes()));
        let mut all = self.by_name.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, account| Arc::strong_count(account) > 1);
        let (store, turns) = (Arc::clone(&self.store), Semaphore::new(TURNS_MAX));
        let new = SharedAccount { name: name.clone(), store, turns, door: tokio::sync::Mutex::default() };
        Arc::clone(all.entry(name).or_insert_with(|| Arc::new(new)))
    }
}

impl SharedAccount {
    /// The account of a service: its own, or else the shared one, which is opened if there is none. `record` has it afterwards.
    pub async fn log_in(
        &self,
        authority: &Authority,
        settings: &Acme,
        record: &mut Record,
    ) -> Result<instant_acme::Account, Stop> {
        // One service must not change the contact of all others.
        let is_fitting =
            |own: &Account| own.directory == authority.directory && (!own.is_shared || own.contact == settings.contact);
        let mut known = match record.account.clone().filter(is_fitting) {
            Some(own) => own,
            None => self.open(authority, settings).await?,
        };
        record.account = Some(known.clone());
        let account = authority.log_in(&known).await?;
        if known.contact != settings.contact {
            account.update_contacts(&Vec::from_iter(address_of(settings).as_deref())).await?;
            known.contact.clone_from(&settings.contact);
            record.account = Some(known);
        }
        Ok(account)
    }

    async fn open(&self, authority: &Authority, settings: &Acme) -> Result<Account, Stop> {
        let (_door, place) = (self.door.lock().await, self.store.place(&self.name));
        let mut turn = place.lock().await.map_err(Stop::Store)?;
        let mut record = read(&mut *turn, &place.name()).await?;
        if let Some(account) = record.account {
            return Ok(account);
        }
        let (directory, address) = (authority.directory.clone(), address_of(settings));
        let contact = Vec::from_iter(address.as_deref());
        let wish = NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let external = authority.external_account.as_ref();
        let (_, credentials) = authority.account().create(&wish, directory.clone(), external).await?;
        let credentials = serde_json::to_value(credentials).map_err(refusal)?;
        let account = Account { directory, contact: settings.contact.clone(), credentials, is_shared: true };
        record.account = Some(account.clone());
        write(&mut *turn, &record).await?;
        Ok(account)
    }

    /// Changes the account's record under its lock.
    pub async fn update(&self, change: &mut (dyn FnMut(&mut AccountRecord) + Send)) -> Result<(), Stop> {
        let (_door, place) = (self.door.lock().await, self.store.place(&self.name));
        let mut turn = place.lock().await.map_err(Stop::Store)?;
        let mut record = read(&mut *turn, &place.name()).await?;
        change(&mut record);
        write(&mut *turn, &record).await
    }
}

async fn read(turn: &mut dyn Turn, place: &str) -> Result<AccountRecord, Stop> {
    let bytes = turn.read().await.map_err(Stop::Store)?;
    // The text of serde's error may quote a key.
    let damaged = |_| Stop::Store(format!("{place} is damaged: restore it, or delete it to open another account"));
    bytes.map_or_else(|| Ok(AccountRecord::default()), |bytes| serde_json::from_slice(&bytes).map_err(damaged))
}

async fn write(turn: &mut dyn Turn, record: &AccountRecord) -> Result<(), Stop> {
    turn.write(serde_json::to_vec(record).expect("plain fields can be written")).await.map_err(Stop::Store)
}

fn address_of(settings: &Acme) -> Option<String> {
    settings.contact.as_ref().map(|contact| format!("mailto:{}", contact.trim_start_matches("mailto:")))
}
