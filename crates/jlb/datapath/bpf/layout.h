// SPDX-License-Identifier: MIT OR GPL-2.0
//
// The constants, structures and maps of the programs. src/programs/layout.rs has the same structures, and src/gue.rs the same wire format.

#include "kernel.h"

#define PORT 6080
#define MARK 6080
#define ENTRY_PORT 6079 // a datagram from PORT to this one is the probe of an ingress's entry
#define TAG 0xffffffff  // the start of a source address that no frame on a wire has
#define BURST_NS 250000000
#define PEAK_NS 10000000 // the longest step of the coarse clock
#define TICK_SHIFT 26   // a tick is 67 ms
#define AGAIN_TICKS 3   // no client sends a packet again sooner
#define MULTIPLIER 0x9e3779b97f4a7c15
#define SLOTS 1024
#define EGRESSES_MAX 64
#define CARDS_MAX 16
#define SPREAD 1024     // places in the table of a service without flows
#define REASON_SHIFT 28 // a rejection has its reason above the load
#define LOOPBACK 1      // routes are looked up as for this machine's own packets, which come from this device
#define PROBE_BYTES 25  // the datagram of a probe, which the agent answers, with its UDP header

enum role { INGRESS = 1 << 4, HOST = 1 << 6, EGRESS = 1 << 7 };
enum mode { GENERIC = 1, NATIVE = 2 };
enum kind { OFFER = 1, TURNED_BACK = 2 };
// Apart, so that a flood of SYNs starves neither a connection whose route has changed, nor a client that asks twice.
enum budget { UNKNOWN, NEW, REPEATED, PEAK, BUDGETS };
// The counters are those of hosts, those of services, and then these.
enum event { UNKNOWN_SENDER = 2 * SLOTS, FORGED, MALFORMED, OVER_BUDGET, REJECTED, REPLIES, COUNTERS };

enum token { REQUEST, REPLY, CONTROL, TOKENS };

struct tokens {
    __u64 of[TOKENS];
};

struct settings {
    struct tokens tokens;
    __be32 address;
    __u32 roles;
    __u32 ifindex; // of the default route for IPv6, which a host may not look up here, since it does not forward
    __u32 mtu, egress_count;
    __u32 spacing_ns; // between the new flows that one core passes to user space
    __u32 generation; // next hops are looked up again when it changes; it has 16 bits
    __u32 limit, load;
    __u32 bucket_mask;
};

struct flow4 {
    __be32 client, service;
    __be32 ports;
    __u32 protocol;
};

struct address {
    __be32 words[4]; // IPv4 is mapped
};

struct flow6 {
    struct address client, service;
    __be32 ports;
    __u32 protocol;
};

struct slots {
    __u16 host, service;
};

// Most IPv4 flows are also in a bucket, which is one cache line, where the kernel's hash table takes three. Only user space writes it,
// and changes one entry at a time, from empty or to empty. So a half-written entry matches nothing or has the right slots.
struct bucket {
    struct {
        __be32 client, service, ports;
        __u32 rest; // the slot of the host, and that of the service, in 12 bits each; then the protocol, which is never 0
    } entries[4];
};

// Dropped SYNs: 24 bits of each one's hash, and the tick in which it came.
struct marks {
    __u32 entries[16];
};

struct budgets {
    __u64 paid_ns[BUDGETS]; // when the packets so far will be paid for
};

struct macs {
    __u32 words[3]; // destination and source
};

struct hop {
    __u16 generation, ifindex;
    struct macs macs;
};

struct host {
    __be32 address;
    struct hop hop;
};

struct service {
    struct address address;
    __u32 port; // as on the wire
};

// Each host has places by its share.
struct spread {
    __u16 service, hosts[SPREAD];
};

// An address whose packets TC moves to the TUN device.
struct door {
    __u32 ifindex;
    __u32 is_own; // of the machine itself, so that only probes are moved
};

struct counter {
    __u64 packets, bytes;
};

struct gue {
    __u8 first, protocol;
    __u16 flags;
    __u64 token;
} __attribute__((packed));

#define GUE_DATA 0x02    // two words of private data
#define GUE_CONTROL 0x24 // a control message, with four

struct wrapping {
    struct iphdr ip;
    struct udphdr udp;
    struct gue gue;
};

struct note {
    __u32 kind;
    __u32 load; // an offer has the number of its service here
};

MAP(settings, BPF_MAP_TYPE_ARRAY, __u32, struct settings, 1, 0);
MAP(flows4, BPF_MAP_TYPE_HASH, struct flow4, struct slots, 500000, BPF_F_NO_PREALLOC);
MAP(flows6, BPF_MAP_TYPE_HASH, struct flow6, struct slots, 500000, BPF_F_NO_PREALLOC);
MAP(buckets, BPF_MAP_TYPE_ARRAY, __u32, struct bucket, 1 << 18, BPF_F_MMAPABLE); // the flag aligns it
MAP(hosts, BPF_MAP_TYPE_ARRAY, __u32, struct host, SLOTS, 0);
MAP(egresses, BPF_MAP_TYPE_ARRAY, __u32, __be32, EGRESSES_MAX, 0);
MAP(machines, BPF_MAP_TYPE_HASH, __be32, __u32, 2 * SLOTS, 0);
MAP(addresses, BPF_MAP_TYPE_HASH, struct address, __u32, 2 * SLOTS, 0);
MAP(counters, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, struct counter, COUNTERS, 0);
MAP(budgets, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, struct budgets, 1, 0);
MAP(marks, BPF_MAP_TYPE_ARRAY, __u32, struct marks, 1 << 18, 0);
MAP(other_tokens, BPF_MAP_TYPE_ARRAY, __u32, struct tokens, 1, 0); // while the secret changes; else the same as in the settings
MAP(cards, BPF_MAP_TYPE_HASH, __u32, __u32, CARDS_MAX, 0);         // the mode of each card that has this program
MAP(detours, BPF_MAP_TYPE_HASH, __be32, __u32, SLOTS, 0);          // hosts that only user space reaches, through another machine
MAP(verdicts, BPF_MAP_TYPE_HASH, __u32, __u32, SLOTS, 0);          // by the number of a service, why the host is unfit
MAP(rejections, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, __u64, 8, 0);
MAP(doors, BPF_MAP_TYPE_HASH, struct address, struct door, 2 * SLOTS, 0);
MAP(spreads, BPF_MAP_TYPE_HASH, struct service, struct spread, SLOTS, BPF_F_NO_PREALLOC);
