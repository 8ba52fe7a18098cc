//! Reports changes of the chain's members in the node's log.

use quorate_protocols::chain::Configuration;

use super::Replica;

/// The configuration that was last reported.
#[derive(Default)]
pub(super) struct ReportedConfiguration(Option<Configuration>);

impl ReportedConfiguration {
    /// Reports what has changed in the chain since the last call, which may be several changes.
    pub fn report(&mut self, replica: &Replica, now: &Configuration) {
        if self.0.as_ref().is_some_and(|before| before.prefix_len() == now.prefix_len()) {
            return;
        }
        replica.signals.on_configuration(now.prefix_len());
        if self.0.as_ref().is_none_or(|before| before.head() != now.head()) {
            replica.signals.on_new_head();
        }
        let members: Vec<_> = now.members().iter().map(|node| node.0.to_string()).collect();
        let (members, prefix_len) = (members.join(" > "), now.prefix_len());
        let before = self.0.replace(now.clone());
        let changes = before.map(|before| changes(&before, now).join(", ")).unwrap_or_default();
        let colon = if changes.is_empty() { "" } else { ": " };
        tracing::info!(
            keyspace = %replica.options.name,
            "chain {members} (version {prefix_len} of its members){colon}{changes}"
        );
    }
}

fn changes(before: &Configuration, now: &Configuration) -> Vec<String> {
    let gone = before.replicas().filter(|node| now.replicas().all(|other| other != *node));
    let gone = gone.map(|node| format!("node {} left", node.0));
    let new = now.members().iter().filter(|node| !before.is_member(**node));
    let new = new.map(|node| format!("node {} is a member now", node.0));
    let joins = now.joiner().filter(|joiner| before.joiner() != Some(*joiner));
    let joins = joins.map(|node| format!("node {} joins", node.0));
    let leads =
        now.members().first().filter(|head| before.is_member(**head) && before.members().first() != Some(*head));
    let leads = leads.map(|node| format!("node {} is the head now", node.0));
    gone.chain(new).chain(joins).chain(leads).collect()
}
