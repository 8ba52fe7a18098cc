//! The report of a machine.

use std::net::SocketAddr;

use quorate_fleet_catalog::address::node_of;
use quorate_fleet_catalog::report::{Report, Sighting, sentence};
use quorate_protocols::jlb::{Flow, FlowDirectory, Rendezvous};

use super::roles::RunningRoles;

/// How many faults a report names.
const FAULTS_MAX: usize = 16;

impl RunningRoles {
    pub(super) fn report(&self, client: Option<SocketAddr>) -> Report {
        let ingress = self.ingress.as_ref().map(|ingress| ("ingress", ingress.process.hosts().len()));
        let tracker = self.tracker.as_ref().map(|tracker| ("tracker", tracker.process.placements().len()));
        let host = self.agent.as_ref().map(|host| ("host-agent", host.process.open_count()));
        let flows = client.into_iter().flat_map(|client| {
            let flow = move |service: &_| Flow {
                client: client.ip().to_canonical(),
                client_port: client.port(),
                service: *service,
            };
            self.fleet.services().keys().map(flow)
        });
        let address_of = |node| self.addresses.of(node);
        let unfit = self.host.iter().flat_map(|host| host.unfit.iter().map(|(it, why)| (it, host.name_of(it, *why))));
        let mut report = Report {
            revision: self.fleet.revision().stored,
            amendments: self.fleet.revision().step,
            detours: self.links.process.detours().map(|(peer, relay)| (address_of(peer), address_of(relay))).collect(),
            silent: self.links.process.silent().map(address_of).collect(),
            flows: [ingress, tracker, host]
                .into_iter()
                .flatten()
                .map(|(role, count)| (role.to_owned(), count as u64))
                .collect(),
            load: self.agent.as_ref().map(|host| host.process.load()),
            limit: self.host.as_ref().map(|host| host.limit).filter(|limit| *limit < u32::MAX),
            weight: self.host.as_ref().map(|host| host.weight(&self.settings)),
            unfit: unfit.map(|(service, reason)| (service.to_string(), reason.to_owned())).collect(),
            found_limit: self.host.as_ref().and_then(|host| host.found_limit).map(|(limit, _)| limit),
            held: self.takeover.iter().flat_map(|takeover| takeover.process.held()).collect(),
            rejections: self.counts.rejections.iter().map(|(why, count)| (why.name().to_owned(), *count)).collect(),
            rejected: self.counts.rejected,
            claiming: self.agent.as_ref().map_or(0, |host| host.process.claim_count() as u64),
            recalling: self.tracker.iter().flat_map(|tracker| tracker.process.recalling()).map(address_of).collect(),
            user_space_packets: self.counts.packets,
            services: self.counts.services.iter().map(|(service, traffic)| (service.to_string(), *traffic)).collect(),
            hosts: self.counts.hosts.iter().map(|(host, traffic)| (address_of(*host), *traffic)).collect(),
            dropped: self.counts.dropped.iter().map(|(why, count)| ((*why).to_owned(), *count)).collect(),
            sightings: flows.flat_map(|flow| self.sightings(&flow)).flatten().collect(),
            ..Report::default()
        };
        if let Some(edge) = &self.edge {
            report.resets = edge.refusals;
            report.probes = edge.probes.iter().map(|(service, probe)| (service.to_string(), probe.clone())).collect();
            match &edge.announced {
                Ok(addresses) => report.announced = addresses.iter().copied().collect(),
                Err(why) => report.faults.push(why.clone()),
            }
        }
        report.faults.extend(self.listed.iter().flat_map(|listed| listed.plan.fault.clone()));
        self.kernel.describe(&mut report);
        report
            .faults
            .extend([self.faults_of_entry_probes(), self.faults_of_holder(), self.faults_of_host_probes()].concat());
        report.faults = report.faults.iter().take(FAULTS_MAX).map(|fault| sentence(fault)).collect();
        report.rejections.retain(|_, count| *count > 0);
        report.dropped.retain(|_, count| *count > 0);
        report
    }

    fn sightings(&self, flow: &Flow) -> [Option<Sighting>; 3] {
        let me = node_of(self.settings.address);
        let address_of = |node| self.addresses.of(node);
        let sighting = |role: &str, host| {
            let (role, service) = (role.to_owned(), flow.service.to_string());
            Sighting { role, service, host: address_of(host), decided_by: None, revision: None, since_ms: None }
        };
        let routed = self.ingress.as_ref().and_then(|ingress| ingress.process.hosts().get(flow));
        let placed = self.tracker.as_ref().and_then(|tracker| tracker.process.placements().get(flow));
        let is_primary = Rendezvous.locate(flow, self.fleet.trackers()).is_some_and(|both| both.primary == me);
        let decision = self.agent.as_ref().and_then(|host| host.process.decision(flow));
        [
            routed.map(|host| sighting("ingress", *host)),
            placed.map(|placement| Sighting {
                revision: Some(placement.ballot.revision.stored),
                ..sighting(if is_primary { "primary" } else { "secondary" }, placement.host)
            }),
            self.expiry
                .since_ms(flow)
                .filter(|_| self.agent.as_ref().is_some_and(|host| host.process.is_open(flow)))
                .map(|since_ms| Sighting {
                    decided_by: decision.map(|decision| address_of(decision.tracker)),
                    revision: decision.map(|decision| decision.ballot.revision.stored),
                    since_ms: Some(since_ms),
                    ..sighting("host", me)
                }),
        ]
    }
}
