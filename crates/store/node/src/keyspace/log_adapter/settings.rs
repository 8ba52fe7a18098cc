//! Follows the settings that the cluster has decided on for this keyspace. Where it has none, the adapter's options count, which are from
//! this node's file.

use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_control::settings::{Setting, Value};
use quorate_control::swami::{self, State};
use quorate_model::Pid;
use quorate_protocols::chain::NodeOptions;
use quorate_protocols::operation::LocalMessage;
use quorate_runtime::host::AdapterContext;

use super::{Member, Replica, Role};

/// Keeps the options of this loop's members up to date.
#[derive(Default)]
pub(super) struct Tuning {
    /// How many bytes of applied entries the member was last told to keep.
    told_kept_bytes: usize,
}

impl Tuning {
    /// Tells the members of this loop the settings in `state`, and how much to keep.
    pub fn follow_settings(
        &mut self,
        replica: &Replica,
        state: &State,
        kept_bytes: usize,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        replica.options.store.follow_level(state.level);
        tune_consensus(replica, state, cx);
        limit_kept_log(replica, state, cx);
        if kept_bytes != self.told_kept_bytes && replica.send_to_member(LocalMessage::Keep(kept_bytes), cx).is_ok() {
            self.told_kept_bytes = kept_bytes; // else the next tick tries again
        }
    }
}

/// Tells this loop's member of a chain how much of its log to keep for a node that has left: nothing if the chain misses no node, as
/// after a move, and else its share of what all chains of this node may keep.
fn limit_kept_log(replica: &Replica, state: &State, cx: &mut AdapterContext<'_, Role>) {
    let Member::Chain(member) = replica.member(cx) else { return };
    let (Some(kept), Some(own)) = (member.kept_for_absent(), state.chains.get(&replica.options.keyspace)) else {
        return;
    };
    let is_short = |chain: &swami::Chain| chain.configuration.members().len() < chain.wanted_len as usize;
    let short =
        state.chains.values().filter(|chain| is_short(chain) && chain.configuration.is_member(replica.options.me));
    let all = replica.options.memory.all_kept_for_absent_bytes();
    let share = (all / short.count().max(1)).min(NodeOptions::default().absent_weight_max);
    let is_state_old = own.configuration.prefix_len() < member.configuration().prefix_len();
    let wanted = if is_short(own) || is_state_old { share } else { 0 };
    if kept != wanted {
        let _ = replica.send_to_member(LocalMessage::KeepForAbsent(wanted), cx); // else the next tick tries again
    }
}

/// Tells this loop's member of a Paxos log its options, if they have changed. If a message cannot leave, the next tick tries again.
fn tune_consensus(replica: &Replica, state: &State, cx: &mut AdapterContext<'_, Role>) {
    let own = &replica.options;
    let patience_min = state.settings.failover_min().unwrap_or(own.bounds.failover_min());
    let decided = state.setting(own.keyspace, Setting::ReadRounds);
    let read_rounds = decided.map_or(own.bounds.read_rounds, |value| value == Value::Switch(true));
    if let Member::Consensus(member) = replica.member(cx)
        && (member.options().read_rounds, member.options().patience_min) != (read_rounds, patience_min)
    {
        let _ = replica.send_to_member(LocalMessage::Tune { read_rounds, patience_min }, cx);
    }
    let system = Pid::consensus(own.me.0, SYSTEM_KEYSPACE);
    let member = cx.process(system).and_then(Role::system).and_then(swami::Role::log);
    if replica.system.is_some() && member.is_some_and(|member| member.options().patience_min != patience_min) {
        let tune = LocalMessage::Tune { read_rounds: false, patience_min };
        let _ = cx.push(replica.outside(), system, swami::Message::from(tune));
    }
}
