// Sends frames, or times JLB's program with BPF_PROG_TEST_RUN. OBJECT is built from frames.bpf.c.
//
//   frames OBJECT send DEVICE TO_MAC tcp|udp CLIENT SERVICE FLOWS COUNT RATE [sink]   SYNs or datagrams to port 80, out of a veth device
//   frames OBJECT time JLB_OBJECT FLOWS                                               nanoseconds for a packet of a known flow
//
// `send` needs the veth pair `originals` and `copier`. It sends one frame there for every 64 that leave DEVICE.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <bpf/bpf.h>
#include <bpf/libbpf.h>
#include <err.h>
#include <linux/if_packet.h>
#include <net/if.h>
#include <netinet/ether.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define CHECK(is_good) ((is_good) ? (void)0 : err(1, "%s", #is_good))

enum { COPIES = 64, BUCKETS = 1 << 18, ROUNDS = 60, REPEAT = 250000 };

struct plan {
    __u32 first_client, flow_count, next, arrived;
};

static const __u32 zero;
static __u8 frame[64] = {[6] = 2, [12] = 8, [14] = 0x45, [17] = 50, [22] = 64, [37] = 80, [63] = 'q'};

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void put_checksum(int at, __u32 sum, int from, int to) {
    for (; from < to; from += 2) sum += frame[from] << 8 | frame[from + 1];
    while (sum >> 16) sum = (sum & 0xffff) + (sum >> 16);
    frame[at] = ~sum >> 8, frame[at + 1] = ~sum;
}

static void make_frame(int protocol) {
    frame[23] = protocol;
    put_checksum(24, 0, 14, 34);
    if (protocol == IPPROTO_UDP) {
        frame[39] = 30;
        return;
    }
    frame[46] = 0x50, frame[47] = 2, frame[48] = 0xff;
    put_checksum(50, IPPROTO_TCP + 30, 26, 64);
}

static struct bpf_object *load(const char *path) {
    struct bpf_object *object = bpf_object__open(path);
    CHECK(object && !bpf_object__load(object));
    return object;
}

static int program(struct bpf_object *object, const char *name) { return bpf_program__fd(bpf_object__find_program_by_name(object, name)); }

static void put(struct bpf_object *object, const char *map, const void *key, const void *value) {
    CHECK(!bpf_map_update_elem(bpf_object__find_map_fd_by_name(object, map), key, value, 0));
}

static void send_frames(struct bpf_object *own, char **words) {
    struct sockaddr_ll originals = {.sll_family = AF_PACKET, .sll_ifindex = if_nametoindex("originals")};
    struct bpf_devmap_val device = {if_nametoindex(words[0]), {program(own, "vary")}};
    struct plan plan = {ntohl(inet_addr(words[3])), atoi(words[5]), 0, 0};
    long count = atol(words[6]), rate = atol(words[7]);
    int out = socket(AF_PACKET, SOCK_RAW, 0);
    CHECK(!bind(out, (void *)&originals, sizeof originals));
    CHECK(ether_aton_r(words[1], (void *)frame) && inet_pton(AF_INET, words[4], frame + 30) == 1);
    make_frame(strcmp(words[2], "tcp") ? IPPROTO_UDP : IPPROTO_TCP);
    put(own, "plans", &zero, &plan);
    for (__u32 at = 0; at < COPIES; at++) put(own, "copies", &at, &device);
    CHECK(!bpf_xdp_attach(if_nametoindex("copier"), program(own, "copy"), 0, NULL));
    if (words[8]) CHECK(!bpf_xdp_attach(device.ifindex, program(own, "sink"), 0, NULL));
    double began = now();
    for (long sent = 0; sent < count; sent += COPIES) {
        double early = began + (double)sent / rate - now();
        if (early > 0) usleep(early * 1e6);
        CHECK(send(out, frame, sizeof frame, 0) == sizeof frame);
    }
    double seconds = now() - began;
    usleep(100000);
    CHECK(!bpf_map_lookup_elem(bpf_object__find_map_fd_by_name(own, "plans"), &zero, &plan));
    printf("{\"sent\": %u, \"arrived\": %u, \"seconds\": %f}\n", plan.next, plan.arrived, seconds);
}

// The best of all rounds.
static __u32 nanoseconds(struct bpf_object *own, int subject, __u32 verdict) {
    __u32 best = -1;
    put(own, "subjects", &zero, &subject);
    for (int round = 0; round < ROUNDS; round++) {
        LIBBPF_OPTS(bpf_test_run_opts, run, .data_in = frame, .data_size_in = sizeof frame, .repeat = REPEAT);
        CHECK(!bpf_prog_test_run_opts(program(own, "reset"), &run) && run.retval == verdict);
        best = run.duration < best ? run.duration : best;
    }
    return best;
}

static void time_program(struct bpf_object *own, char **words) {
    static __u32 buckets[BUCKETS][4][4], used[BUCKETS];
    struct bpf_object *jlb = load(words[0]);
    struct plan plan = {0xc6120000, atoi(words[1]), 0, 0};
    const __u32 settings[16] = {[6] = 1, [7] = 1 << 4, [9] = 1460, [15] = BUCKETS - 1}; // an ingress; generation 0 means that next hops are known
    memcpy(frame + 30, (__u8[]){203, 0, 113, 1}, 4);
    make_frame(IPPROTO_TCP);
    frame[47] = 16; // an ACK
    put(own, "plans", &zero, &plan);
    put(jlb, "settings", &zero, settings);
    for (__u32 slot = 0; slot < 100; slot++) put(jlb, "hosts", &slot, (__u16[10]){[3] = 1}); // on the device of the test's frames, `lo`
    for (__u32 n = 0; n < plan.flow_count; n++) {
        __u32 flow[4] = {htonl(plan.first_client + (n >> 15)), inet_addr("203.0.113.1"), htonl((1024 + (n & 32767)) << 16 | 80), IPPROTO_TCP};
        __u64 mixed = ((__u64)(flow[0] ^ flow[1]) << 32 | flow[2]) * 0x9e3779b97f4a7c15;
        __u32 at = (mixed ^ mixed >> 32) * 0x9e3779b97f4a7c15 >> 32 & (BUCKETS - 1);
        put(jlb, "flows4", flow, (__u16[]){n % 100, 0});
        if (used[at] == 4) continue;
        memcpy(buckets[at][used[at]++], (__u32[]){flow[0], flow[1], flow[2], n % 100 | IPPROTO_TCP << 24}, 16);
        put(jlb, "buckets", &at, buckets[at]);
    }
    __u32 driver = nanoseconds(own, program(own, "pass"), XDP_PASS);
    printf("{\"driver\": %u, \"both\": %u}\n", driver, nanoseconds(own, program(jlb, "jlb_receive"), XDP_TX));
}

int main(int count, char **words) {
    if (count >= 11 && !strcmp(words[2], "send")) send_frames(load(words[1]), words + 3);
    else if (count == 5 && !strcmp(words[2], "time")) time_program(load(words[1]), words + 3);
    else errx(2, "the top of frames.c says how to call it");
}
