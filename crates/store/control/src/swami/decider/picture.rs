//! How the deciding swami keeps its picture of the troubles, and writes it to the log.

use alloc::collections::BTreeMap;
use core::time::Duration;

use quorate_model::{Context, Feature, Instant, NodeId};
use quorate_protocols::operation::Request;

use super::super::picture::{Picture, Trouble, Unfit};
use super::super::system::Command;
use super::{Phase, Swami};

/// The shortest time between two pictures in the log.
const PUBLISHED_EVERY: Duration = Duration::from_millis(100);

impl Swami {
    /// Judges the nodes of a chain, and puts the unfit ones into the picture. A swami that is not patient keeps no reports.
    pub(super) fn judge(&mut self, number: u32, now: Instant) -> BTreeMap<NodeId, Unfit> {
        let (Phase::Deciding(deciding), Some(patience)) = (&mut self.phase, &mut self.patience) else {
            return BTreeMap::new();
        };
        let joiner = deciding.state.chains.get(&number).and_then(|chain| chain.configuration.joiner());
        let invited = joiner.zip(deciding.monitors.get(&number).and_then(|monitor| monitor.invited_since));
        let lasting = patience.min();
        let unfit = patience.reports.judge(&deciding.state, number, invited, lasting, now);
        if unfit.is_empty() {
            deciding.unfit.remove(&number);
        } else {
            deciding.unfit.insert(number, unfit.clone());
        }
        unfit
    }

    /// Proposes the picture if the log has another one. The next check repeats a proposal that was lost.
    pub(super) fn publish_picture(&mut self, cx: &mut Context<'_, Self>) {
        if matches!(&self.phase, Phase::Deciding(deciding) if deciding.state.voters.is_some()) {
            self.judge(0, cx.now); // only for people: voters go on without the unfit ones by themselves
        }
        let (Phase::Deciding(deciding), Some(patience)) = (&mut self.phase, &self.patience) else { return };
        if !Feature::Mesh.is_on(deciding.state.level) || cx.now < deciding.publishes_at {
            return;
        }
        let (chains, asleep) = (&deciding.state.chains, &deciding.asleep);
        deciding.unfit.retain(|number, _| *number == 0 || (chains.contains_key(number) && !asleep.contains(number)));
        let follower = |(number, unfit): (&u32, &BTreeMap<NodeId, Unfit>)| {
            let configuration = &chains.get(number)?.configuration;
            let joiner = configuration.joiner()?;
            let is_distant = unfit.get(&joiner)?.trouble == Trouble::Distance;
            (is_distant && patience.reports.of_tail(*number, configuration)?.is_followed).then_some((*number, joiner))
        };
        let sleeping = asleep.iter().filter_map(|number| Some((*number, deciding.state.follower(*number)?)));
        let followers = deciding.unfit.iter().filter_map(follower).chain(sleeping).collect();
        let picture = Picture { unfit: deciding.unfit.clone(), followers, detours: patience.reports.detours(cx.now) };
        if picture == deciding.state.picture {
            deciding.proposed = None;
            return;
        }
        // The log may be slow, so the same picture is proposed ever more seldom.
        let earlier = deciding.proposed.take().filter(|(proposed, _)| *proposed == picture);
        let since = earlier.map_or(cx.now, |(_, since)| since);
        deciding.publishes_at = cx.now + PUBLISHED_EVERY.max(cx.now - since);
        deciding.proposed = Some((picture.clone(), since));
        self.ask(Request::Command(Command::Picture(picture)), cx);
    }
}
