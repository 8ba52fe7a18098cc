// Programs for the lab and the benchmarks. frames.c runs them.

#include "kernel.h"

HELPER(long, tail_call, void *context, void *programs, __u32 at);
HELPER(long, redirect_map, void *devices, __u64 at, __u64 flags);

#define FRAME_BYTES 64
#define COPIES 64

// Flow n comes from port 1024 + n % 32768 of the address first_client + n / 32768.
struct plan {
    __u32 first_client, flow_count, next, arrived;
};

MAP(plans, BPF_MAP_TYPE_ARRAY, __u32, struct plan, 1, 0);
MAP(subjects, BPF_MAP_TYPE_PROG_ARRAY, __u32, __u32, 1, 0);
MAP(copies, BPF_MAP_TYPE_DEVMAP, __u32, struct bpf_devmap_val, COPIES, 0);

INLINE struct plan *the_plan(void) {
    __u32 zero = 0;
    return bpf_map_lookup_elem(&plans, &zero);
}

// Makes the frame one of the next flow. The flows come in an order that no cache can guess.
INLINE int next_flow(struct xdp_md *context) {
    struct plan *plan = the_plan();
    struct ethhdr *ethernet = START(context);
    struct iphdr *ip = (void *)(ethernet + 1);
    __be16 *ports = (void *)(ip + 1);
    if (!plan || (void *)(ports + 10) > END(context)) return 0;
    __u32 n = (__u64)plan->next++ * 2654435761 % plan->flow_count;
    __be32 client = htonl(plan->first_client + (n >> 15));
    __be16 port = htons(1024 + (n & 32767));
    ethernet->h_proto = htons(ETH_P_IP);
    ip->saddr = client;
    ports[0] = port;
    return 1;
}

INLINE __u16 added(__u16 checksum, __u32 sum) {
    sum += (__u16)~checksum;
    sum = (sum & 0xffff) + (sum >> 16);
    return ~(sum + (sum >> 16));
}

// A socket takes 2 us for a frame, so each one is copied.
SECTION("xdp") int copy(struct xdp_md *context) {
    __u8 *frame = START(context);
    if ((void *)(frame + FRAME_BYTES) > END(context) || frame[FRAME_BYTES - 1] != 'q') return XDP_DROP;
    return bpf_redirect_map(&copies, 0, BPF_F_BROADCAST);
}

// The checksums of a copy are those for the address 0 and the port 0.
SECTION("xdp/devmap") int vary(struct xdp_md *context) {
    if (!next_flow(context)) return XDP_DROP;
    struct iphdr *ip = START(context) + ETH_HLEN;
    __u16 *words = (void *)(ip + 1);
    if ((void *)(words + 10) > END(context)) return XDP_DROP;
    __u32 client = (ip->saddr >> 16) + (ip->saddr & 0xffff);
    ip->check = added(ip->check, client);
    if (ip->protocol == IPPROTO_TCP) words[8] = added(words[8], client + words[0]);
    return XDP_PASS;
}

SECTION("xdp") int pass(struct xdp_md *context __attribute__((unused))) { return XDP_PASS; }

SECTION("xdp") int drop(struct xdp_md *context __attribute__((unused))) { return XDP_DROP; }

// The kernel repeats a test with the frame as the last run has left it. So this first undoes the wrapping.
SECTION("xdp") int reset(struct xdp_md *context) {
    int added = context->data_end - context->data - FRAME_BYTES;
    if ((added && bpf_xdp_adjust_head(context, added)) || !next_flow(context)) return XDP_ABORTED;
    bpf_tail_call(context, &subjects, 0);
    return XDP_ABORTED;
}

// Counts and drops the generated frames when they come back, wrapped or not.
SECTION("xdp") int sink(struct xdp_md *context) {
    struct plan *plan = the_plan();
    __u8 *frame = START(context);
    if (!plan || (void *)(frame + FRAME_BYTES) > END(context)) return XDP_PASS;
    int is_wrapped = context->data_end - context->data == FRAME_BYTES + 40 && frame[42] == 2;
    if (!is_wrapped && frame[FRAME_BYTES - 1] != 'q') return XDP_PASS;
    plan->arrived++;
    return XDP_DROP;
}

SECTION("license") char LICENSE[] = "Dual MIT/GPL";
