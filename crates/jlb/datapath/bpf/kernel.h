// SPDX-License-Identifier: MIT OR GPL-2.0
//
// What the programs need from the kernel. With this, building them takes only clang and the kernel's own headers.

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/udp.h>

#define SECTION(name) __attribute__((section(name), used))
#define INLINE static inline __attribute__((always_inline))
#define LIKELY(it) __builtin_expect(!!(it), 1)
#define UNLIKELY(it) __builtin_expect(!!(it), 0)
#define START(context) ((void *)(long)(context)->data)
#define END(context) ((void *)(long)(context)->data_end)

#define MAP(name, kind, key_type, value_type, entries, flags) \
    struct {                                                  \
        int (*type)[kind];                                    \
        key_type *key;                                        \
        value_type *value;                                    \
        int (*max_entries)[entries];                          \
        int (*map_flags)[flags];                              \
    } name SECTION(".maps")

// The object is for little-endian machines.
#define htons(value) ((__u16)__builtin_bswap16(value))
#define ntohs htons
#define htonl __builtin_bswap32

enum { AF_INET = 2, AF_INET6 = 10 };
enum { PACKET_HOST = 0 };
enum { ECHO_REQUEST = 128 }; // of ICMPv6, whose errors have lower numbers
enum { FIN = 1, SYN = 2, RST = 4, ACK = 16 };

#define HELPER(result, name, ...) static result (*const bpf_##name)(__VA_ARGS__) __attribute__((unused)) = (void *)BPF_FUNC_##name
HELPER(void *, map_lookup_elem, void *map, const void *key);
HELPER(__u64, ktime_get_coarse_ns, void);
HELPER(long, xdp_adjust_head, struct xdp_md *context, int bytes);
HELPER(__u64, xdp_get_buff_len, struct xdp_md *context);
HELPER(long, redirect, __u32 ifindex, __u64 flags);
HELPER(long, fib_lookup, void *context, struct bpf_fib_lookup *route, int length, __u32 flags);
HELPER(__u32, get_hash_recalc, struct __sk_buff *buffer);
HELPER(long, skb_change_head, struct __sk_buff *buffer, __u32 bytes, __u64 flags);
HELPER(long, skb_adjust_room, struct __sk_buff *buffer, __s32 bytes, __u32 mode, __u64 flags);
HELPER(long, skb_load_bytes, const void *buffer, __u32 at, void *to, __u32 length);
HELPER(long, skb_store_bytes, struct __sk_buff *buffer, __u32 at, const void *from, __u32 length, __u64 flags);
HELPER(long, redirect_neigh, __u32 ifindex, struct bpf_redir_neigh *next_hop, int length, __u64 flags);
