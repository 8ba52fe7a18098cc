//! From the bytes of a query to the bytes of its answer.
//!
//! Records have a TTL of 0, as in Consul, so that no cache hands out a target that has failed. Their order is random, since most clients
//! take the first. An answer that is too long first loses its additional records, which a client can ask for, and then records of the
//! answer itself; only the latter sets the truncation flag (RFC 2181, section 9).

use std::collections::BTreeSet;
use std::net::IpAddr;

use rand::seq::SliceRandom as _;
use simple_dns::rdata::{OPT, RData, SOA, SRV};
use simple_dns::{CLASS, Label, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, ResourceRecord, TYPE};

use super::query::{Head, Query};
use super::zone::{self, Directory, Endpoint, Node};

/// The longest answer over UDP without EDNS.
const CLASSIC_BYTES_MAX: u16 = 512;
/// The longest answer over UDP with EDNS. It fits into one packet on every IPv6 path.
const EDNS_BYTES_MAX: u16 = 1232;
/// The most targets in one answer.
const RECORDS_MAX: usize = 512;
/// The shortest record: an A record with a compressed name.
const RECORD_BYTES_MIN: usize = 16;
const OUR_EDNS: OPT<'_> = OPT { opt_codes: Vec::new(), udp_packet_size: EDNS_BYTES_MAX, version: 0, flags: 0 };

/// How a query came.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Carrier {
    Udp,
    Tcp,
}

/// The answer to a message, if it gets one. `domain` is in lower case, without a dot at its end.
pub(super) fn answer(message: &[u8], carrier: Carrier, domain: &str, directory: Directory<'_>) -> Option<Vec<u8>> {
    let head = Head::parse(message)?;
    if !head.is_standard_query() {
        return Some(head.refusal(RCODE::NotImplemented.into()));
    }
    let Some(query) = Query::parse(message) else { return Some(head.refusal(RCODE::FormatError.into())) };
    let bytes_max = usize::from(match (carrier, query.edns) {
        (Carrier::Tcp, _) => u16::MAX,
        (Carrier::Udp, Some(edns)) => edns.udp_bytes_max.clamp(CLASSIC_BYTES_MAX, EDNS_BYTES_MAX),
        (Carrier::Udp, None) => CLASSIC_BYTES_MAX,
    });
    let labels: Vec<_> = query.labels.iter().map(|&label| Label::new_unchecked(label)).collect();
    let (kind, class) = (QTYPE::try_from(query.kind).ok()?, QCLASS::try_from(query.class).ok()?); // neither fails
    let question = Question::new(Name::new_with_labels(&labels), kind, class, false);

    let mut packet = Packet::new_reply(head.id);
    packet.set_flags(PacketFlag::from_bits_truncate(head.flags) & PacketFlag::RECURSION_DESIRED);
    *packet.opt_mut() = query.edns.map(|_| OUR_EDNS);
    *packet.rcode_mut() = if query.edns.is_none_or(|edns| edns.version == OUR_EDNS.version) {
        fill(&mut packet, &question, domain, directory, RECORDS_MAX.min(bytes_max / RECORD_BYTES_MIN))
    } else {
        RCODE::BADVERS
    };
    packet.questions.push(question);
    fit(packet, bytes_max, carrier)
}

/// Adds the records that answer `question`.
fn fill<'a>(
    packet: &mut Packet<'a>,
    question: &Question<'a>,
    domain: &'a str,
    directory: Directory<'_>,
    records_max: usize,
) -> RCODE {
    let labels = question.qname.as_bytes().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase());
    let labels: Vec<_> = labels.collect();
    let labels: Vec<_> = labels.iter().map(String::as_str).collect();
    let is_served = matches!(question.qclass, QCLASS::CLASS(CLASS::IN) | QCLASS::ANY)
        && !matches!(question.qtype, QTYPE::AXFR | QTYPE::IXFR);
    let Some(labels) = labels.strip_suffix(&domain.split('.').collect::<Vec<_>>()[..]).filter(|_| is_served) else {
        return RCODE::Refused;
    };
    packet.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
    let node = zone::find(labels, directory);
    let code = if node.is_some() { RCODE::NoError } else { RCODE::NameError };
    let is_asked = |kind| question.qtype == QTYPE::TYPE(kind) || question.qtype == QTYPE::ANY;
    let is_family_asked = |ip: &IpAddr| is_asked(if ip.is_ipv4() { TYPE::A } else { TYPE::AAAA });
    let to_record = |ip| address_record(question.qname.clone(), ip);
    match node {
        Some(Node::Apex) if is_asked(TYPE::SOA) => packet.answers.push(soa(domain)),
        Some(Node::Address(ip)) if is_family_asked(&ip) => packet.answers.push(to_record(ip)),
        Some(Node::Targets(mut endpoints)) if question.qtype == QTYPE::TYPE(TYPE::SRV) => {
            let (chosen, _) = endpoints.partial_shuffle(&mut rand::rng(), records_max);
            add_srv(packet, &question.qname, domain, chosen);
        }
        Some(Node::Targets(endpoints)) => {
            let ips: BTreeSet<_> =
                endpoints.iter().map(|endpoint| endpoint.address.ip()).filter(is_family_asked).collect();
            let mut ips = Vec::from_iter(ips);
            packet.answers.extend(ips.partial_shuffle(&mut rand::rng(), records_max).0.iter().copied().map(to_record));
        }
        _ => {} // no such name, or no such record
    }
    if packet.answers.is_empty() {
        packet.name_servers.push(soa(domain));
    }
    code
}

fn add_srv<'a>(packet: &mut Packet<'a>, name: &Name<'a>, domain: &str, endpoints: &[Endpoint]) {
    let (mut addresses, mut ips) = (BTreeSet::new(), BTreeSet::new());
    for &Endpoint { address, weight } in endpoints.iter().filter(|endpoint| addresses.insert(endpoint.address)) {
        let target = name_below(&zone::name_of(address.ip()), domain);
        if ips.insert(address.ip()) {
            packet.additional_records.push(address_record(target.clone(), address.ip()));
        }
        packet
            .answers
            .push(record(name.clone(), RData::SRV(SRV { priority: 1, weight, port: address.port(), target })));
    }
}

fn soa(domain: &str) -> ResourceRecord<'_> {
    let (mname, rname) = (name_below("ns", domain), name_below("hostmaster", domain));
    let soa = SOA { mname, rname, serial: 1, refresh: 3600, retry: 600, expire: 86_400, minimum: 0 };
    record(Name::new_unchecked(domain), RData::SOA(soa))
}

fn name_below(labels: &str, domain: &str) -> Name<'static> {
    Name::new_unchecked(&format!("{labels}.{domain}")).into_owned()
}

fn address_record(name: Name<'_>, ip: IpAddr) -> ResourceRecord<'_> {
    match ip {
        IpAddr::V4(ip) => record(name, RData::A(ip.into())),
        IpAddr::V6(ip) => record(name, RData::AAAA(ip.into())),
    }
}

fn record<'a>(name: Name<'a>, content: RData<'a>) -> ResourceRecord<'a> {
    ResourceRecord::new(name, CLASS::IN, 0, content)
}

/// Writes the packet, without as many records as it takes to stay within `bytes_max`.
fn fit(mut packet: Packet<'_>, bytes_max: usize, carrier: Carrier) -> Option<Vec<u8>> {
    loop {
        let bytes = packet.build_bytes_vec_compressed().ok()?;
        if bytes.len() <= bytes_max {
            return Some(bytes);
        }
        if !packet.additional_records.is_empty() {
            packet.additional_records.clear();
            continue;
        }
        if packet.answers.is_empty() {
            packet.name_servers.pop()?; // a question alone always fits
        }
        packet.answers.truncate(packet.answers.len() * bytes_max / bytes.len());
        // Over TCP there is nothing larger to try, and a random part of the targets serves as well.
        if carrier == Carrier::Udp {
            packet.set_flags(PacketFlag::TRUNCATION);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn query(name: &str, kind: TYPE, has_edns: bool) -> Vec<u8> {
        let mut packet = Packet::new_query(7);
        *packet.opt_mut() = has_edns.then_some(OUR_EDNS);
        packet.questions.push(Question::new(Name::new_unchecked(name), kind.into(), CLASS::IN.into(), false));
        packet.build_bytes_vec().expect("it is short")
    }

    fn targets(count: u32) -> impl Fn(&str, Option<&str>) -> Option<Vec<Endpoint>> {
        let endpoint = |number: u32| Endpoint { address: (number.to_be_bytes(), 80).into(), weight: 1 };
        move |service, _| (service == "web").then(|| (0..count).map(endpoint).collect())
    }

    #[test]
    fn an_answer_is_truncated_exactly_when_a_target_is_missing() {
        for (kind, count) in [TYPE::A, TYPE::SRV].into_iter().flat_map(|kind| (0..45).map(move |count| (kind, count))) {
            let bytes =
                answer(&query("web.service.q", kind, false), Carrier::Udp, "q", &targets(count)).expect("an answer");
            let packet = Packet::parse(&bytes).expect("it is well-formed");
            assert!(bytes.len() <= 512 && (count == 0 || !packet.answers.is_empty()));
            assert_eq!(packet.has_flags(PacketFlag::TRUNCATION), packet.answers.len() < count as usize, "{count}");
        }
    }

    #[test]
    fn any_message_gets_a_short_answer_or_none_and_an_answer_gets_none() {
        let (mut random, mut codes, directory) = (StdRng::seed_from_u64(1), BTreeSet::new(), targets(3));
        let long = format!("{0}.{0}.{0}.{1}.q", "a".repeat(63), "b".repeat(59));
        let names = ["web.service.q", "_web._tcp.service.q", "a.web.service.q", "0a000001.addr.q", "q", &long];
        for _ in 0..5000 {
            let kind = [TYPE::A, TYPE::SRV, TYPE::SOA][random.random_range(0..3)];
            let mut message = query(names[random.random_range(0..names.len())], kind, random.random());
            for _ in 0..random.random_range(0..3) {
                let at = random.random_range(0..message.len());
                message[at] = [0, 1, 0xc0, b'_', random.random()][random.random_range(0..5)];
            }
            message.truncate(random.random_range(0..message.len() * 8));
            let Some(bytes) = answer(&message, Carrier::Udp, "q", &directory) else {
                assert!(message.len() < 12 || message[2] >= 0x80, "{message:?}");
                continue;
            };
            assert!(bytes.len() <= 512 && bytes[..2] == message[..2], "{message:?}");
            assert_eq!(answer(&bytes, Carrier::Udp, "q", &directory), None);
            codes.insert(bytes[3] & 0xf);
        }
        assert_eq!(Vec::from_iter(codes), [0, 1, 3, 4, 5]);
    }
}
