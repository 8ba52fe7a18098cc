//! Restore: a new cluster of one node starts from a snapshot. Its keyspaces are created anew, and get the saved data.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use quorate_backup::{Checksum, SavedKeyspace, SavedSettings, Snapshot, Totals, damaged};
use quorate_control::auth::{self, Table as Auth};
use quorate_control::settings::{self, Setting, Settings, Value};
use quorate_control::swami::{Answer, CHAIN_LENGTH_MAX, Command, Founded, NewKeyspace, Replication, System};
use quorate_kv::Revision;
use quorate_model::Feature;
use quorate_model::time::HybridTime;
use quorate_model::{Machine as _, Pid, Process as _, Wire as _};
use quorate_protocols::abd;
use quorate_protocols::gossip::push_pull::{self, Entry, Replica, ReplicaOptions, Stamp};
use quorate_runtime::clock;
use serde::Serialize;

use super::folder::has_long_values;
use super::keyspace::Salvage;
use super::new_store::{Bump, Largest, NewStore, check_key};
use super::replacement::{DraftFolder, check_empty, finish_replacement, sync_name};
use super::{complete, decisions, system_of};
use crate::bootstrap::LogStart;
use crate::config::settings::in_force;
use crate::config::{Config, DefaultKeyspace, REQUEST_BYTES_MAX, TXN_OPS_MAX};
use crate::keyspace::Role;
use crate::snapshot;

/// What a new data folder holds.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Restored {
    /// The revision of the default keyspace.
    pub revision: u64,
    /// The number of its keys.
    pub keys: u64,
    /// The names of the other keyspaces and shards that were restored.
    pub keyspaces: Vec<String>,
    /// The prefixes whose keys were not in the snapshot.
    pub elsewhere: Vec<String>,
    /// The number of users.
    pub users: usize,
}

/// The data folder of a node that founds a cluster, while it is filled. Dropping it removes what was written.
pub struct NewCluster {
    /// The default keyspace.
    pub store: NewStore,
    config: Config,
    cluster: String,
    bump: Bump,
    system: System,
    /// The saved settings. They bypass `system`, which takes no value for a keyspace that was deleted.
    settings: Settings,
    /// The name of each other keyspace's log.
    held: BTreeMap<u32, u64>,
    /// How many copies the keyspaces had that are no chains, and were on several nodes.
    copies: BTreeMap<u32, u32>,
    /// The peer addresses of the nodes that are to join.
    expected: Vec<String>,
    restored: Restored,
    folder: DraftFolder,
    created: CreatedFolder,
}

/// The data folder, if it did not exist before. It is removed again if it got no content.
struct CreatedFolder(Option<PathBuf>);

impl Drop for CreatedFolder {
    fn drop(&mut self) {
        if let Some(data) = self.0.as_ref().filter(|data| fs::read_dir(data).is_ok_and(|entries| entries.count() <= 1))
        {
            let _ = (fs::remove_file(data.join(crate::folder::SAFE_DEFAULTS)), fs::remove_dir(data)); // if it stays, it does no harm
        }
    }
}

impl NewCluster {
    /// Begins the data folder of the node of `config`, which founds `cluster`.
    ///
    /// # Errors
    /// When the folder is not empty, or cannot be written.
    pub fn begin(config: &Config, cluster: &str, bump: Bump) -> anyhow::Result<Self> {
        finish_replacement(&config.data)?;
        check_empty(&config.data)?;
        let created = CreatedFolder((!config.data.exists()).then(|| config.data.clone()));
        let folder = DraftFolder::new(&config.data)?;
        let store = NewStore::create(folder.path(), config.feature_level_max)?;
        let (config, cluster, mut system) = (config.clone(), cluster.to_owned(), System::default());
        let addresses = config.me().addresses();
        let wanted_len = (config.members.len() as u32).min(CHAIN_LENGTH_MAX);
        let chains = [(0, Founded { wanted_len, members: vec![config.node_id()] })].into();
        decide(&mut system, &Command::Found { nodes: [(config.node_id(), addresses)].into(), chains })?;
        Ok(Self {
            store,
            config,
            cluster,
            bump,
            system,
            settings: Settings::default(),
            held: BTreeMap::new(),
            copies: BTreeMap::new(),
            expected: Vec::new(),
            restored: Restored::default(),
            folder,
            created,
        })
    }

    /// Lets the new cluster know the other members of the configuration, so that they join without being added.
    #[must_use]
    pub fn expecting_others(mut self) -> Self {
        self.expected = self.config.others().map(|member| member.peer.clone()).collect();
        self
    }

    /// Fills and completes the folder from a snapshot in any format. Calls `progress` for each version that it reads.
    ///
    /// # Errors
    /// When the file is not a complete snapshot, or the folder cannot be written.
    pub fn restore(mut self, path: &Path, checksum: Checksum, progress: &dyn Fn()) -> anyhow::Result<Restored> {
        let file = File::open(path)?;
        if snapshot::is_first_format(&file) {
            snapshot::check(BufReader::new(File::open(path)?))?;
            self.restored.elsewhere = self.store.load_first_format(BufReader::new(file))?;
            return self.finish(Auth::default());
        }
        let mut snapshot = Snapshot::open(file, checksum)?;
        self.load(&mut snapshot, progress)?;
        self.store.grant(snapshot.leases(0)?);
        self.finish(snapshot.auth()?)
    }

    /// Loads everything but the users and the leases of the default keyspace. Returns what [`Snapshot::history`] does for that keyspace.
    ///
    /// # Errors
    /// As for [`NewCluster::restore`].
    pub fn load(&mut self, snapshot: &mut Snapshot<File>, progress: &dyn Fn()) -> anyhow::Result<Option<Revision>> {
        let mut keyspaces = snapshot.keyspaces()?;
        let default = keyspaces.remove(0);
        // The new cluster has the saved kind, unless its configuration names one.
        let saved_kind = DefaultKeyspace::setting_for(default.wish.replication);
        self.config.default_keyspace = self.config.default_keyspace.or(saved_kind);
        self.config.check_default_keyspace().map_err(anyhow::Error::msg)?;
        if self.config.members.len() == 1 {
            let len = default.wish.node_count.clamp(1, CHAIN_LENGTH_MAX);
            decide(&mut self.system, &Command::SetLength { chain: 0, len })?;
        }
        // Any keyspace can be created around another one, but not within any other.
        keyspaces.sort_by_key(|saved| Reverse(saved.wish.prefix.len()));
        let mut new_numbers = BTreeMap::from([(0, 0)]);
        for saved in &keyspaces {
            let number = self.create(saved)?;
            new_numbers.insert(saved.number, number);
            if saved.wish.replication != Replication::Chain && saved.wish.node_count > 1 {
                self.copies.insert(number, saved.wish.node_count);
            }
            // A keyspace that was left out gets an empty store, so that its revision is bumped, too.
            let name =
                self.fill(number, saved, snapshot, progress).with_context(|| format!("keyspace {}", saved.name))?;
            self.held.insert(number, name);
            decide(&mut self.system, &Command::Begin { keyspace: number, node: self.config.node_id(), nonce: name })?;
            if saved.totals.is_some() {
                self.restored.keyspaces.push(saved.name.clone());
            } else if !saved.wish.is_internal() {
                self.restored.elsewhere.push(String::from_utf8_lossy(&saved.wish.prefix).into_owned());
                self.restored.elsewhere.dedup();
            }
        }
        self.load_settings(snapshot.settings()?, &new_numbers)?;
        Ok(load_history(&mut self.store, &default, snapshot, progress)?)
    }

    /// Takes over the saved settings. `new_numbers` has the number of each keyspace, by its number in the snapshot.
    fn load_settings(&mut self, mut saved: SavedSettings, new_numbers: &BTreeMap<u32, u32>) -> anyhow::Result<()> {
        if saved == SavedSettings::default() {
            return Ok(()); // the cluster stays at a level that nodes of earlier releases can join
        }
        if self.config.feature_level_max.is_some_and(|max| !Feature::ClusterSettings.is_on(max)) {
            tracing::warn!(
                "the settings in the snapshot are not restored, since they need feature level {}: put them into the files of the \
                 nodes, or restore without `feature_level_max`",
                Feature::ClusterSettings.level()
            );
            return Ok(());
        }
        let is_too_new = |key: &settings::Key| self.config.feature_level_max.is_some_and(|max| max < key.level());
        if saved.commanded.keys().chain(saved.adopted.keys()).any(is_too_new) {
            tracing::warn!(
                "rates, limits and the quotas of users are not restored: restore without `feature_level_max`"
            );
            saved.commanded.retain(|key, _| !is_too_new(key));
            saved.adopted.retain(|key, _| !is_too_new(key));
        }
        let levels = saved.commanded.keys().chain(saved.adopted.keys()).map(settings::Key::level);
        let level = levels.max().unwrap_or(Feature::ClusterSettings.level());
        decide(&mut self.system, &Command::Level(level))?;
        for (old_number, copies) in saved.least_copies {
            // A keyspace that was created while the snapshot was saved is not in it.
            let Some(number) = new_numbers.get(&old_number).copied() else { continue };
            let chain = self.system.state().chains.get(&number);
            let wanted_len = chain.ok_or_else(|| damaged("a keyspace has least copies, and is no chain"))?.wanted_len;
            decide(&mut self.system, &Command::SetLeastCopies { chain: number, copies: Some(copies.min(wanted_len)) })?;
        }
        self.settings = Settings { commanded: saved.commanded, adopted: saved.adopted, files: BTreeMap::new() };
        Ok(())
    }

    /// Checks that the new cluster can have these users and roles.
    ///
    /// # Errors
    /// When they are too many, root could not log in, or the configuration forbids their feature level.
    pub fn check_users(&self, auth: &Auth) -> anyhow::Result<()> {
        if auth.to_bytes().len() > auth::TABLE_BYTES_MAX {
            bail!("users and roles take more than {} bytes: delete some in etcd first", auth::TABLE_BYTES_MAX);
        }
        let cost_max = auth::HASH_COSTS.end();
        if auth.is_enabled() && auth.users.get(auth::ROOT).is_some_and(auth::User::has_unusable_password) {
            bail!("root could not log in: set its password again in etcd, with a --bcrypt-cost of at most {cost_max}");
        }
        if has_users(auth) && self.config.feature_level_max.is_some_and(|max| max < auth.level()) {
            bail!("users need feature level {}: take `feature_level_max` out of the configuration", auth.level());
        }
        Ok(())
    }

    /// Completes the folder, with these users and roles.
    ///
    /// # Errors
    /// When the folder cannot be written, or [`NewCluster::check_users`] fails.
    pub fn finish(mut self, auth: Auth) -> anyhow::Result<Restored> {
        let mut state = self.system.state().clone();
        state.level = state.level.max(self.store.view().level()); // nodes that join must support the features that the data uses
        state.settings = self.settings.clone().into();
        self.restored.users = auth.users.len();
        self.check_users(&auth)?;
        self.warn_of_limits();
        for (name, _) in auth.users.iter().filter(|(_, user)| user.has_unusable_password()) {
            tracing::warn!("user {name:?} cannot log in, since its hash costs too much: give it a new password");
        }
        if has_users(&auth) {
            (state.level, state.auth) = (state.level.max(auth.level()), auth.into());
        }
        let (me, path) = (self.config.node_id(), self.folder.path());
        let salvage = Salvage { me, old: path, new: path, cluster: &self.cluster, decisions: None };
        let replication = self.config.default_replication();
        if replication == Replication::Consensus {
            let wanted_len = state.wanted_copies(0);
            state.choose_consensus();
            self.copies.insert(0, wanted_len);
        }
        if !self.copies.is_empty() && self.config.feature_level_max.is_none_or(|max| Feature::RestoredCopies.is_on(max))
        {
            state.level = state.level.max(Feature::RestoredCopies.level());
            self.copies.iter().for_each(|(number, copies)| state.remember_copies(*number, *copies));
        }
        self.store.finish(me, replication, self.bump)?;
        if has_long_values(path) {
            state.level = state.level.max(Feature::LongValues.level());
        }
        let default = salvage.restored(0, replication, system_of(me)?)?;
        (self.restored.revision, self.restored.keys) = (default.content.revision, default.content.keys);
        complete(&self.config, &salvage, default, &state, &self.held, &self.expected)?;
        self.folder.install()?;
        if let Some(data) = &self.created.0 {
            sync_name(data).with_context(|| format!("cannot make {} durable", data.display()))?;
        }
        Ok(self.restored)
    }

    /// Says which limits of requests the clients of the old cluster have exceeded.
    fn warn_of_limits(&self) {
        let own = self.config.settings();
        let limit = |setting| in_force(&self.settings, &settings::Key::of_cluster(setting), &own);
        let Largest { key, bytes, put_count } = self.store.largest();
        if matches!(limit(Setting::RequestBytes), Value::Bytes(max) if *bytes > max) {
            tracing::warn!(
                "the key `{}` has had {bytes} bytes, which no client can write again: raise `request_bytes_max` (--max-request-bytes), \
                 up to {REQUEST_BYTES_MAX}",
                key.escape_ascii()
            );
        }
        if matches!(limit(Setting::TxnOps), Value::Count(max) if *put_count > max) {
            tracing::warn!(
                "one transaction has put {put_count} keys, which would be refused: raise `txn_ops_max` (--max-txn-ops), up to {TXN_OPS_MAX}"
            );
        }
    }

    /// Creates a keyspace on this node, with all its shards, unless it exists. Returns its new number.
    fn create(&mut self, saved: &SavedKeyspace) -> anyhow::Result<u32> {
        let node_count = if saved.wish.replication == Replication::Chain { saved.wish.node_count } else { 1 };
        if saved.wish.is_internal() {
            if self.config.feature_level_max.is_some_and(|max| !Feature::Workflows.is_on(max)) {
                bail!("{} needs {}: take `feature_level_max` out of the configuration", saved.name, Feature::Workflows);
            }
            decide(&mut self.system, &Command::Level(Feature::Workflows.level()))?;
        }
        let wish = NewKeyspace { node_count, nodes: Vec::new(), quorums: None, ..saved.wish.clone() };
        decide(&mut self.system, &Command::Create(wish))?;
        let created = self.system.state().keyspaces.iter().find(|(_, keyspace)| keyspace.name == saved.name);
        let number = *created.ok_or_else(|| damaged("a keyspace has two names"))?.0;
        decide(&mut self.system, &Command::Open(number))?;
        Ok(number)
    }

    /// Writes the folder of a keyspace, and returns the name of its log.
    fn fill(
        &self,
        number: u32,
        saved: &SavedKeyspace,
        snapshot: &mut Snapshot<File>,
        progress: &dyn Fn(),
    ) -> anyhow::Result<u64> {
        let (me, path, replication) = (self.config.node_id(), self.folder.path(), saved.wish.replication);
        let decisions = (saved.name == decisions::KEYSPACE).then_some(number);
        let salvage = Salvage { me, old: path, new: path, cluster: &self.cluster, decisions };
        let folder = salvage.folder(number);
        fs::create_dir_all(folder.join("log"))?;
        let name = LogStart::read_or_draw(&folder.join("log"))?.name;
        if saved.is_on_log() {
            let mut store = NewStore::create(&folder, self.config.feature_level_max)?;
            load_history(&mut store, saved, snapshot, progress)?;
            store.grant(snapshot.leases(saved.number)?);
            store.finish(me, replication, self.bump)?;
            salvage.restored(number, replication, Vec::new())?.write(&salvage)?;
            return Ok(name);
        }
        let mut count = 0;
        let role = if replication == Replication::Quorum {
            let mut storage = abd::Storage::new(me, name, abd::Configuration::new([(me, name)]));
            snapshot.values(saved.number, |key, version, value| {
                count += 1;
                let version = abd::Version { counter: self.bump.added_to(version)?, ..abd::Version::NONE };
                storage.replay(abd::Record::Holds { key, held: abd::Versioned { version, value: Some(value) } });
                Ok(())
            })?;
            Role::Registers(abd::Role::Storage(storage))
        } else {
            let mut replica = Replica::new(me, ReplicaOptions::new(vec![me]));
            let mut time = HybridTime { wall_ms: clock::wall_ms(), counter: 0 };
            snapshot.values(saved.number, |key, _, value| {
                check_key(&key)?;
                (count, time) = (count + 1, time.successor());
                let entry = Entry { key, value: Some(value), stamp: Stamp { time, node: me } };
                replica.replay(push_pull::Record::Accepted { number: count, clock: time, entry });
                Ok(())
            })?;
            Role::Gossip(replica)
        };
        check_count(saved, count)?;
        salvage.write_log(&folder, &vec![(Pid::storage(me.0, number), role)])?;
        Ok(name)
    }
}

fn has_users(auth: &Auth) -> bool {
    auth.is_enabled() || !auth.users.is_empty() || !auth.roles.is_empty()
}

fn load_history(
    store: &mut NewStore,
    saved: &SavedKeyspace,
    snapshot: &mut Snapshot<File>,
    progress: &dyn Fn(),
) -> io::Result<Option<Revision>> {
    let bumped_to = snapshot.history(saved.number, |entry| store.push(entry).map(|()| progress()))?;
    let Totals { revision, compacted, .. } = saved.totals.unwrap_or_default();
    store.advance(revision, compacted);
    check_count(saved, store.view().keys())?;
    Ok(bumped_to)
}

fn check_count(saved: &SavedKeyspace, found: u64) -> io::Result<()> {
    let listed = saved.totals.unwrap_or_default().keys;
    if found == listed { Ok(()) } else { Err(damaged(format!("it lists {listed} keys, and has {found}"))) }
}

fn decide(system: &mut System, command: &Command) -> anyhow::Result<()> {
    match system.apply(0, command) {
        Answer::Refused(refusal) => Err(refusal.into()),
        _ => Ok(()),
    }
}
