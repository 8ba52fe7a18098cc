// SPDX-License-Identifier: MIT OR GPL-2.0
//
// The fast path of JLB. These programs place no flow: they repeat what the processes have written into the maps, and pass every other
// packet to the kernel, which brings it to the user-space path. `cargo xtask bpf` builds jlb.bpf.o from this file.
//
// | hook            | role    | packet                        | verdict                                            |
// |-----------------|---------|-------------------------------|----------------------------------------------------|
// | XDP             | ingress | of a known flow               | wrapped, and sent to its host                      |
// | XDP             | ingress | of a service without flows    | the same, to a host of that service                |
// | XDP             | ingress | other, to a service's address | passed while the budget lasts, else dropped        |
// | XDP             | ingress | a dropped SYN, sent again     | passed, on a budget of its own                     |
// | XDP             | any     | GUE from a stranger           | dropped                                            |
// | XDP             | host    | of an open flow               | unwrapped. SYN, FIN and RST go to the agent        |
// | XDP             | host    | an offer, unfit or at limit   | turned back to its tracker, with reason and load   |
// | XDP             | egress  | a reply                       | unwrapped, and sent to its client                  |
// | XDP             | both    | bare, of a flow open here     | tagged, and passed                                 |
// | TC, of a card   | host    | tagged                        | moved to the TUN device, as if the agent wrote it  |
// | TC, of a card   | ingress | other, to a service's address | moved to the process, past the firewall's chains   |
// | TC, of the TUN  | host    | a reply                       | wrapped and sent to an egress, or sent as it is    |

#include "layout.h"

INLINE void count(__u32 at, __u32 bytes) {
    struct counter *counter = bpf_map_lookup_elem(&counters, &at);
    if (counter) {
        counter->packets++;
        counter->bytes += bytes;
    }
}

INLINE int drop(enum event why) {
    count(why, 0);
    return XDP_DROP;
}

INLINE struct address mapped(__be32 ip) { return (struct address){{0, 0, htonl(0xffff), ip}}; }

// What is known of an IP packet.
struct packet {
    struct slots slots;
    __u8 is_known; // whether its flow is in the table
    __u32 length, hash;
    __u32 detail; // with the hash, it tells a packet from all but its repetitions
    __u32 room;   // how long it can be, in this frame
    __be16 port;  // of a datagram's service; 0 for a probe
    __u8 flags;   // of TCP
    __u8 is_datagram;
};

// The flow of a SYN is nearly always unknown. Not to look for it saves a flood two reads from memory.
INLINE int is_syn(struct packet *packet) { return (packet->flags & (SYN | ACK)) == SYN; }

INLINE void look_up(struct packet *packet, void *flows, void *flow) {
    struct slots *slots = bpf_map_lookup_elem(flows, flow);
    if (slots) packet->slots = *slots, packet->is_known = 1;
}

INLINE int has_ports(struct packet *packet, __u8 protocol, __u8 *ports, __u32 length, void *end) {
    if (protocol == IPPROTO_TCP && (void *)(ports + 20) <= end && length >= 20) {
        packet->flags = ports[13], packet->detail = ((__u32 *)ports)[1]; // the sequence number
        return 1;
    }
    if (protocol != IPPROTO_UDP || (void *)(ports + 8) > end || length < 8) return 0;
    packet->port = length == PROBE_BYTES ? 0 : ((__be16 *)ports)[1];
    return packet->is_datagram = 1;
}

// Fragments, options, extension headers and ICMP have no flow here. User space reads those.
INLINE void read4(struct packet *packet, struct settings *own, struct iphdr *ip, void *end) {
    __be32 *ports = (void *)(ip + 1);
    packet->length = ntohs(ip->tot_len);
    if (*(__u8 *)ip != 0x45 || ip->frag_off & htons(0x3fff) || packet->length < sizeof *ip ||
        packet->length > packet->room || (void *)(ports + 1) > end ||
        !has_ports(packet, ip->protocol, (void *)ports, packet->length - sizeof *ip, end))
        return;
    struct flow4 flow = {ip->saddr, ip->daddr, *ports, ip->protocol};
    __u64 mixed = ((__u64)(flow.client ^ flow.service) << 32 | flow.ports) * MULTIPLIER;
    packet->hash = (mixed ^ mixed >> 32) * MULTIPLIER >> 32;
    packet->detail ^= flow.ports;
    if (is_syn(packet)) return;
    __u32 at = packet->hash & own->bucket_mask;
    struct bucket *bucket = bpf_map_lookup_elem(&buckets, &at);
    for (at = 0; bucket && at < 4; at++) {
        __u32 rest = bucket->entries[at].rest;
        if (bucket->entries[at].ports != flow.ports || bucket->entries[at].client != flow.client ||
            bucket->entries[at].service != flow.service || rest >> 24 != flow.protocol)
            continue;
        packet->slots = (struct slots){rest & 0xfff, rest >> 12 & 0xfff}, packet->is_known = 1;
        return;
    }
    look_up(packet, &flows4, &flow);
}

INLINE void read6(struct packet *packet, struct ipv6hdr *ip, void *end) {
    __be32 *ports = (void *)(ip + 1);
    packet->length = ntohs(ip->payload_len) + sizeof *ip;
    if (ip->version != 6 || packet->length > packet->room || (void *)(ports + 1) > end ||
        !has_ports(packet, ip->nexthdr, (void *)ports, packet->length - sizeof *ip, end))
        return;
    struct flow6 flow = {*(struct address *)&ip->saddr, *(struct address *)&ip->daddr, *ports, ip->nexthdr};
    packet->hash = flow.client.words[1] ^ flow.client.words[3] ^ flow.ports;
    packet->detail ^= flow.client.words[2] ^ flow.client.words[3];
    if (!is_syn(packet)) look_up(packet, &flows6, &flow);
}

// The source port differs between flows, so that routers and network cards spread them.
INLINE void wrap(struct wrapping *out, __be32 from, __be32 to, __u64 token, __u8 protocol, __u32 length, __u32 hash) {
    __be16 total = htons(length + sizeof *out);
    __u32 sum = htons(0x4500) + total + htons(0x4000) + htons(64 << 8 | IPPROTO_UDP) + (from >> 16) + (from & 0xffff) +
                (to >> 16) + (to & 0xffff);
    sum = (sum & 0xffff) + (sum >> 16);
    __u32 *words = (void *)out;
    words[0] = htons(0x4500) | (__u32)total << 16;
    words[1] = (__u32)htons(0x4000) << 16;
    words[2] = htons(64 << 8 | IPPROTO_UDP) | ~(sum + (sum >> 16)) << 16;
    words[3] = from;
    words[4] = to;
    words[5] = htons(0xc000 | (hash * 0x9e3779b1) >> 18) | (__u32)htons(PORT) << 16;
    words[6] = htons(length + sizeof out->udp + sizeof out->gue);
    words[7] = GUE_DATA | protocol << 8;
    words[8] = token;
    words[9] = token >> 32;
}

// False if the kernel has yet to ask for the neighbour.
INLINE int next_hop(struct xdp_md *context, struct bpf_fib_lookup *route, struct hop *hop) {
    route->ifindex = LOOPBACK;
    if (bpf_fib_lookup(context, route, sizeof *route, 0) != BPF_FIB_LKUP_RET_SUCCESS || route->ifindex > 0xffff) return 0;
    __builtin_memcpy(&hop->macs, route->dmac, ETH_ALEN);
    __builtin_memcpy((void *)&hop->macs + ETH_ALEN, route->smac, ETH_ALEN);
    hop->ifindex = route->ifindex;
    return 1;
}

// The verdict that sends a frame out of this card, or XDP_PASS if none does. A driver takes frames of another one only if it has a program.
INLINE int leave_by(struct xdp_md *context, __u32 out) {
    __u32 in = context->ingress_ifindex;
    if (LIKELY(out == in)) return XDP_TX;
    __u32 keys[2] = {in, out}, *from = bpf_map_lookup_elem(&cards, &keys[0]), *to = bpf_map_lookup_elem(&cards, &keys[1]);
    return from && to && *to >= *from ? bpf_redirect(out, 0) : XDP_PASS;
}

// Moves the start of the frame by so many bytes, and writes its Ethernet header.
INLINE int reframe(struct xdp_md *context, int bytes, struct macs macs, __be16 type) {
    if (bpf_xdp_adjust_head(context, bytes)) return 0;
    struct ethhdr *ethernet = START(context);
    if ((void *)(ethernet + 1) > END(context)) return 0;
    *(struct macs *)ethernet = macs;
    ethernet->h_proto = type;
    return 1;
}

INLINE int spend(__u64 *paid, __u64 now, __u32 price) {
    if (*paid > now + BURST_NS) return 0;
    *paid = (*paid > now ? *paid : now) + price;
    return 1;
}

// Whether the same packet was dropped a while ago. If not, it leaves its mark, in the place of an older one.
INLINE int is_repeated(struct settings *own, struct packet *packet, __u64 now) {
    __u64 mixed = (((__u64)packet->hash << 32 | packet->detail) ^ own->tokens.of[CONTROL]) * MULTIPLIER;
    mixed = (mixed ^ mixed >> 32) * MULTIPLIER;
    __u32 at = mixed >> 36 & own->bucket_mask, mark = (__u32)mixed & ~0xff;
    __u8 tick = now >> TICK_SHIFT;
    struct marks *line = bpf_map_lookup_elem(&marks, &at);
    if (!line) return 0;
    __u32 *entry = &line->entries[mixed >> 32 & 15], before = *entry;
    int is_same = (before & ~0xff) == mark;
    if (is_same && (__u8)(tick - before) < AGAIN_TICKS) return 0;
    *entry = mark | tick;
    return is_same;
}

// Whether SYNs come four times as fast as the budget allows. A flood is over after a pause of BURST_NS.
INLINE int is_flood(__u64 *paid, __u64 now, __u32 price) {
    __u64 limit = now + PEAK_NS + 16ull * price;
    if (*paid < limit + BURST_NS) *paid = (*paid > now ? *paid : now) + price / 4;
    return *paid > limit;
}

// In a flood no SYN passes at first, so SYNs that all differ cost the fleet nothing. A real client sends its SYN again, and gets in then.
// A datagram only needs the budget, since its client may try again from another port.
//
// Rejected: SYN cookies, since the host's socket has to choose the sequence number; and a wrong SYN-ACK as a challenge, which firewalls drop.
INLINE int hand_over(struct settings *own, struct address service, struct packet *packet) {
    __u32 zero = 0, price = own->spacing_ns;
    struct budgets *own_budgets = bpf_map_lookup_elem(&budgets, &zero);
    if (!own_budgets || !bpf_map_lookup_elem(&addresses, &service)) return XDP_PASS;
    __u64 *paid = own_budgets->paid_ns, now = bpf_ktime_get_coarse_ns();
    if (!is_syn(packet) && !packet->is_datagram) return spend(&paid[UNKNOWN], now, price / 4) ? XDP_PASS : drop(OVER_BUDGET);
    if (!(is_syn(packet) && is_flood(&paid[PEAK], now, price)) && spend(&paid[NEW], now, price)) return XDP_PASS;
    return is_repeated(own, packet, now) && spend(&paid[REPEATED], now, price) ? XDP_PASS : drop(OVER_BUDGET);
}

// XDP cannot mark a packet, so it tells TC in the Ethernet header that the packet is for a socket of this machine.
INLINE int tag(struct xdp_md *context) {
    struct ethhdr *ethernet = START(context);
    __u32 first = TAG;
    if ((void *)(ethernet + 1) <= END(context)) __builtin_memcpy(ethernet->h_source, &first, sizeof first);
    return XDP_PASS;
}

// The host of the packet is this ingress itself.
INLINE int keep(struct xdp_md *context, struct packet *packet) {
    if (packet->flags & (FIN | RST)) return XDP_PASS;
    count(SLOTS + packet->slots.service, packet->length);
    return tag(context);
}

INLINE int is_here(struct settings *own, __u32 slot) {
    struct host *host = bpf_map_lookup_elem(&hosts, &slot);
    return host && host->address == own->address;
}

INLINE int forward(struct xdp_md *context, struct settings *own, struct packet *packet, __u8 protocol) {
    __u32 slot = packet->slots.host;
    struct host *host = bpf_map_lookup_elem(&hosts, &slot);
    if (!host || packet->length > own->mtu) return XDP_PASS; // the kernel answers "packet too big"
    if (UNLIKELY(host->hop.generation != own->generation)) {
        if (host->address == own->address) return keep(context, packet); // it never has a next hop
        struct bpf_fib_lookup route = {.family = AF_INET, .ipv4_src = own->address, .ipv4_dst = host->address};
        if (bpf_map_lookup_elem(&detours, &route.ipv4_dst) || !next_hop(context, &route, &host->hop)) return XDP_PASS;
        host->hop.generation = own->generation;
    }
    int verdict = leave_by(context, host->hop.ifindex);
    if (verdict == XDP_PASS) return XDP_PASS;
    if (bpf_xdp_adjust_head(context, -(int)sizeof(struct wrapping))) return XDP_PASS;
    struct ethhdr *ethernet = START(context);
    struct wrapping *wrapping = (void *)(ethernet + 1);
    if ((void *)(wrapping + 1) > END(context)) return XDP_DROP;
    *(struct macs *)ethernet = host->hop.macs;
    ethernet->h_proto = htons(ETH_P_IP);
    wrap(wrapping, own->address, host->address, own->tokens.of[REQUEST], protocol, packet->length, packet->hash);
    count(slot, packet->length);
    count(SLOTS + packet->slots.service, packet->length);
    return verdict;
}

// A datagram of a service without flows counts as known, at the host that its hash draws.
INLINE int is_spread(struct packet *packet, struct address address) {
    if (!packet->port) return 0;
    struct service service = {address, packet->port};
    struct spread *spread = bpf_map_lookup_elem(&spreads, &service);
    if (!spread) return 0;
    packet->slots = (struct slots){spread->hosts[(packet->hash * 0x9e3779b1 >> 16) % SPREAD], spread->service};
    return 1;
}

INLINE int on_request(struct xdp_md *context, struct settings *own, struct wrapping *wrapping, void *end, __u32 room) {
    struct packet packet = {.room = room - sizeof *wrapping};
    struct ethhdr *ethernet = (void *)wrapping - sizeof *ethernet;
    struct iphdr *ip4 = (void *)(wrapping + 1);
    struct ipv6hdr *ip6 = (void *)(wrapping + 1);
    int is_ipv4 = wrapping->gue.protocol == IPPROTO_IPIP;
    if (is_ipv4 && (void *)(ip4 + 1) <= end) {
        read4(&packet, own, ip4, end);
        if (!packet.is_known && !is_spread(&packet, mapped(ip4->daddr))) return XDP_PASS;
    } else if (!is_ipv4 && (void *)(ip6 + 1) <= end) {
        read6(&packet, ip6, end);
        if (!packet.is_known && !is_spread(&packet, *(struct address *)&ip6->daddr)) return XDP_PASS;
    } else {
        return XDP_PASS;
    }
    if (packet.flags & (SYN | FIN | RST)) return XDP_PASS;
    // The table of an ingress also has the flows of other hosts, and its counters of services are for what clients send to it.
    int is_ingress = own->roles & INGRESS;
    if (is_ingress && packet.is_known && !is_here(own, packet.slots.host)) return XDP_PASS;
    count(is_ingress ? REPLIES : SLOTS + packet.slots.service, packet.length);
    __be16 type = is_ipv4 ? htons(ETH_P_IP) : htons(ETH_P_IPV6);
    if (!reframe(context, sizeof *wrapping, *(struct macs *)ethernet, type)) return XDP_DROP;
    // An ingress would route the packet to its process. And firewalld drops IPv6 that comes on another device than its answer takes.
    return is_ingress || !is_ipv4 ? tag(context) : XDP_PASS;
}

INLINE int on_reply(struct xdp_md *context, struct wrapping *wrapping, void *end, __u32 room) {
    struct iphdr *ip4 = (void *)(wrapping + 1);
    struct ipv6hdr *ip6 = (void *)(wrapping + 1);
    struct bpf_fib_lookup route = {};
    struct address service;
    struct hop hop;
    if (wrapping->gue.protocol == IPPROTO_IPIP && (void *)(ip4 + 1) <= end) {
        service = mapped(ip4->saddr);
        route.family = AF_INET;
        route.ipv4_dst = ip4->daddr;
    } else if (wrapping->gue.protocol == IPPROTO_IPV6 && (void *)(ip6 + 1) <= end) {
        service = *(struct address *)&ip6->saddr;
        route.family = AF_INET6;
        *(struct address *)route.ipv6_dst = *(struct address *)&ip6->daddr;
    } else {
        return drop(MALFORMED);
    }
    __be16 type = route.family == AF_INET ? htons(ETH_P_IP) : htons(ETH_P_IPV6);
    if (!bpf_map_lookup_elem(&addresses, &service) || !next_hop(context, &route, &hop)) return XDP_PASS;
    int verdict = leave_by(context, hop.ifindex);
    if (verdict == XDP_PASS) return XDP_PASS;
    count(REPLIES, room - sizeof *wrapping);
    return reframe(context, sizeof *wrapping, hop.macs, type) ? verdict : XDP_DROP;
}

// The agent is not even woken. The offer keeps its signature, by which its tracker knows it again.
INLINE int on_offer(struct settings *own, struct ethhdr *ethernet, struct wrapping *wrapping, struct note *note) {
    __u32 service = note->load, *verdict = bpf_map_lookup_elem(&verdicts, &service), reason = verdict ? *verdict : 0;
    if (!verdict && own->load < own->limit) return XDP_PASS;
    struct ethhdr before = *ethernet;
    __builtin_memcpy(ethernet->h_dest, before.h_source, ETH_ALEN);
    __builtin_memcpy(ethernet->h_source, before.h_dest, ETH_ALEN);
    wrapping->ip.daddr = wrapping->ip.saddr;
    wrapping->ip.saddr = own->address;
    wrapping->udp.check = 0;
    *note = (struct note){TURNED_BACK, reason << REASON_SHIFT | own->load};
    __u64 *rejected = bpf_map_lookup_elem(&rejections, &reason);
    if (rejected) ++*rejected;
    count(REJECTED, 0);
    return XDP_TX;
}

INLINE int has_token(struct settings *own, enum token kind, __u64 token) {
    if (token == own->tokens.of[kind]) return 1;
    __u32 zero = 0;
    struct tokens *other = bpf_map_lookup_elem(&other_tokens, &zero);
    return other && token == other->of[kind];
}

INLINE int on_own_address(struct xdp_md *context, struct settings *own, struct ethhdr *ethernet, void *end, __u32 room) {
    struct wrapping *wrapping = (void *)(ethernet + 1);
    if ((void *)&wrapping->gue > end || *(__u8 *)wrapping != 0x45 || wrapping->ip.frag_off & htons(0x3fff) ||
        wrapping->ip.protocol != IPPROTO_UDP || wrapping->udp.dest != htons(PORT))
        return XDP_PASS;
    __be32 sender = wrapping->ip.saddr;
    if (!bpf_map_lookup_elem(&machines, &sender)) return drop(UNKNOWN_SENDER);
    if ((void *)(wrapping + 1) > end) return drop(MALFORMED);
    __u64 token = wrapping->gue.token;
    if (wrapping->gue.first == GUE_DATA && has_token(own, REQUEST, token))
        return own->roles & HOST ? on_request(context, own, wrapping, end, room) : XDP_PASS;
    if (wrapping->gue.first == GUE_DATA && has_token(own, REPLY, token))
        return own->roles & EGRESS ? on_reply(context, wrapping, end, room) : XDP_PASS;
    if (wrapping->gue.first != GUE_CONTROL || !has_token(own, CONTROL, token)) return drop(FORGED);
    struct note *note = (void *)(wrapping + 1);
    if ((void *)(note + 1) <= end && note->kind == OFFER && own->roles & HOST) return on_offer(own, ethernet, wrapping, note);
    return XDP_PASS;
}

INLINE int receive(struct xdp_md *context, __u32 frame_bytes) {
    __u32 zero = 0;
    struct settings *own = bpf_map_lookup_elem(&settings, &zero);
    struct ethhdr *ethernet = START(context);
    struct iphdr *ip4 = (void *)(ethernet + 1);
    struct ipv6hdr *ip6 = (void *)(ethernet + 1);
    void *end = END(context);
    struct packet packet = {.room = frame_bytes - sizeof *ethernet};
    asm volatile("" : : "r"(&packet)); // keeps it on the stack; in registers, each early return would set all its fields
    if (!own || (void *)(ip4 + 1) > end) return XDP_PASS;
    if (LIKELY(ethernet->h_proto == htons(ETH_P_IP))) {
        if (UNLIKELY(ip4->daddr == own->address)) return on_own_address(context, own, ethernet, end, packet.room);
        if (!(own->roles & INGRESS)) return XDP_PASS;
        read4(&packet, own, ip4, end);
        if (UNLIKELY(!packet.is_known) && !is_spread(&packet, mapped(ip4->daddr))) return hand_over(own, mapped(ip4->daddr), &packet);
        return forward(context, own, &packet, IPPROTO_IPIP);
    }
    if (ethernet->h_proto != htons(ETH_P_IPV6) || !(own->roles & INGRESS) || (void *)(ip6 + 1) > end) return XDP_PASS;
    read6(&packet, ip6, end);
    struct address *service = (void *)&ip6->daddr;
    if (!packet.is_known && !is_spread(&packet, *service)) return hand_over(own, *service, &packet);
    return forward(context, own, &packet, IPPROTO_IPV6);
}

SECTION("xdp") int jlb_receive(struct xdp_md *context) { return receive(context, END(context) - START(context)); }

// For a card with jumbo frames, whose driver hands over a frame in pieces. The headers are in the first.
SECTION("xdp.frags") int jlb_receive_pieces(struct xdp_md *context) { return receive(context, bpf_xdp_get_buff_len(context)); }

// The kernel puts fragments together for its firewall, and answers for neighbours, so it has to get all of those.
INLINE int is_for_process(struct __sk_buff *buffer, struct door *door, __u8 protocol, __u32 at) {
    __be16 ports[2];
    if (bpf_skb_load_bytes(buffer, ETH_HLEN + at, ports, sizeof ports)) return 0;
    if (door->is_own) return protocol == IPPROTO_UDP && ports[0] == htons(PORT) && ports[1] == htons(ENTRY_PORT);
    if (protocol == IPPROTO_ICMPV6) return *(__u8 *)ports <= ECHO_REQUEST;
    return protocol == IPPROTO_TCP || protocol == IPPROTO_UDP || protocol == IPPROTO_ICMP;
}

// What this program leaves alone takes the routes of src/network, which lead to the same places.
SECTION("classifier") int jlb_sort(struct __sk_buff *buffer) {
    __u32 zero = 0, first = 0, header_bytes;
    __u8 protocol;
    struct address address;
    struct settings *own = bpf_map_lookup_elem(&settings, &zero);
    if (!own || bpf_skb_load_bytes(buffer, ETH_ALEN, &first, sizeof first)) return TC_ACT_UNSPEC;
    if ((first != TAG && !(own->roles & INGRESS)) || buffer->pkt_type != PACKET_HOST || buffer->vlan_present) return TC_ACT_UNSPEC;
    if (buffer->protocol == htons(ETH_P_IP)) {
        struct iphdr ip;
        if (bpf_skb_load_bytes(buffer, ETH_HLEN, &ip, sizeof ip) || ip.frag_off & htons(0x3fff)) return TC_ACT_UNSPEC;
        address = mapped(ip.daddr), protocol = ip.protocol, header_bytes = ip.ihl * 4;
    } else if (buffer->protocol == htons(ETH_P_IPV6)) {
        struct ipv6hdr ip;
        if (bpf_skb_load_bytes(buffer, ETH_HLEN, &ip, sizeof ip)) return TC_ACT_UNSPEC;
        address = *(struct address *)&ip.daddr, protocol = ip.nexthdr, header_bytes = sizeof ip;
    } else {
        return TC_ACT_UNSPEC;
    }
    struct door *door = bpf_map_lookup_elem(&doors, &address);
    if (!door) return TC_ACT_UNSPEC;
    if (first == TAG) return bpf_redirect(door->ifindex, BPF_F_INGRESS);
    if (!buffer->gso_size && buffer->len > ETH_HLEN + own->mtu) return TC_ACT_UNSPEC; // the kernel answers "packet too big"
    return is_for_process(buffer, door, protocol, header_bytes) ? bpf_redirect(door->ifindex, 0) : TC_ACT_UNSPEC;
}

// The packets of clients leave an ingress by the same device as the replies of its own servers.
INLINE int is_request(struct bpf_fib_lookup *route) {
    struct address to = route->family == AF_INET ? mapped(route->ipv4_dst) : *(struct address *)route->ipv6_dst;
    return bpf_map_lookup_elem(&addresses, &to) || bpf_map_lookup_elem(&doors, &to);
}

// The agent knocks at its servers from 192.0.0.8 and 100::1, and has to get their answers.
INLINE int is_knock(struct bpf_fib_lookup *route) {
    return route->family == AF_INET ? route->ipv4_dst == htonl(0xc0000008) : route->ipv6_dst[0] == htonl(0x01000000);
}

// All that has a service's address as its source is routed to the TUN device. Here it may still be 64 KB that the kernel cuts up later.
SECTION("classifier") int jlb_reply(struct __sk_buff *buffer) {
    __u32 zero = 0, length = buffer->len, hash = bpf_get_hash_recalc(buffer);
    __u8 protocol = buffer->protocol == htons(ETH_P_IP) ? IPPROTO_IPIP : IPPROTO_IPV6;
    struct settings *own = bpf_map_lookup_elem(&settings, &zero);
    if (!own || !(own->roles & HOST)) return TC_ACT_OK;
    struct bpf_fib_lookup route = {.family = protocol == IPPROTO_IPIP ? AF_INET : AF_INET6, .ifindex = LOOPBACK};
    if (protocol == IPPROTO_IPIP ? bpf_skb_load_bytes(buffer, 16, &route.ipv4_dst, 4) : bpf_skb_load_bytes(buffer, 24, route.ipv6_dst, 16))
        return TC_ACT_SHOT;
    if (is_knock(&route) || (own->roles & INGRESS && is_request(&route))) return TC_ACT_OK;
    __u32 egress_count = own->egress_count;
    __be32 egress = 0;
    if (egress_count) {
        __u32 at = hash % egress_count;
        __be32 *found = bpf_map_lookup_elem(&egresses, &at);
        if (!found || !(egress = *found)) return TC_ACT_OK; // only user space reaches it
        route.family = AF_INET, route.ipv4_src = own->address, route.ipv4_dst = egress;
    }
    route.sport = hash; // for routes with several next hops
    long found = bpf_fib_lookup(buffer, &route, sizeof route, 0);
    int has_route = found == BPF_FIB_LKUP_RET_SUCCESS || found == BPF_FIB_LKUP_RET_NO_NEIGH;
    if (!has_route && !(found == BPF_FIB_LKUP_RET_FWD_DISABLED && route.family == AF_INET6)) return TC_ACT_OK;
    if (bpf_skb_change_head(buffer, ETH_HLEN, 0)) return TC_ACT_SHOT;
    if (egress) {
        __u64 flags = BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 | BPF_F_ADJ_ROOM_ENCAP_L4_UDP | BPF_F_ADJ_ROOM_FIXED_GSO;
        struct wrapping wrapping;
        if (bpf_skb_adjust_room(buffer, sizeof wrapping, BPF_ADJ_ROOM_MAC, flags)) return TC_ACT_SHOT;
        wrap(&wrapping, own->address, egress, own->tokens.of[REPLY], protocol, length, hash);
        if (bpf_skb_store_bytes(buffer, ETH_HLEN, &wrapping, sizeof wrapping, 0)) return TC_ACT_SHOT;
    }
    count(REPLIES, length);
    buffer->mark = MARK; // a rule sends it past the one that led here
    if (!has_route) return bpf_redirect_neigh(own->ifindex, 0, 0, 0);
    struct bpf_redir_neigh hop = {.nh_family = route.family};
    __builtin_memcpy(hop.ipv6_nh, route.ipv6_dst, sizeof hop.ipv6_nh);
    return bpf_redirect_neigh(route.ifindex, &hop, sizeof hop, 0);
}

SECTION("license") char LICENSE[] = "Dual MIT/GPL"; // the kernel lends bpf_fib_lookup only to programs that allow the GPL
