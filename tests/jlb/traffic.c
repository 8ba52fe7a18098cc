// Real TCP for the lab, cheap enough to leave two cores to the fleet. A request is one byte, and its answer is the number of the host.
//
//   traffic serve NUMBER
//   traffic ask SERVICE CONNECTIONS INTERVAL_S NEW_PER_SECOND
//
// `ask` opens the connections and says "ready". Each then asks once in an interval, while new ones ask once and close. For each line on
// standard input it prints what happened since the line before, as JSON. A request that has waited for 5 s counts as broken.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

#define CHECK(is_good) ((is_good) ? (void)0 : err(1, "%s", #is_good))

enum { DESCRIPTORS = 65536, SAMPLES = 1 << 22, ADDRESSES = 32, OPENING_MAX = 32, HOSTS = 256 };

struct connection {
    double asked; // 0 while no request waits
    char is_open, is_lasting, is_connecting;
    unsigned char host;
};

struct tally {
    float *ms;
    double first_stall, last_stall; // when the requests that took over 300 ms began
    int count, broken, hosts[HOSTS];
};

static struct connection connections[DESCRIPTORS];
static struct tally tallies[2]; // of new and of lasting connections
static struct sockaddr_in service = {.sin_family = AF_INET};
static int poller, opening, highest;

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void watch(int socket, unsigned events) {
    CHECK(!epoll_ctl(poller, EPOLL_CTL_ADD, socket, &(struct epoll_event){events, {.fd = socket}}));
}

static void serve(char number) {
    int listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    // Connections of an earlier server may still have the port, such as a probe of the fleet.
    CHECK(!setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int)));
    CHECK(!bind(listener, &service, sizeof service) && !listen(listener, 4096));
    watch(listener, EPOLLIN);
    for (struct epoll_event events[256];;) {
        for (int count = epoll_wait(poller, events, 256, -1); count-- > 0;) {
            char request[64];
            int from = events[count].data.fd;
            if (from == listener)
                for (int new; (new = accept4(listener, 0, 0, SOCK_NONBLOCK)) >= 0;) watch(new, EPOLLIN);
            else if (read(from, request, sizeof request) <= 0 || send(from, &number, 1, MSG_NOSIGNAL) != 1) close(from);
        }
    }
}

static int open_connection(int is_lasting) {
    static unsigned count;
    struct sockaddr_in own = {.sin_family = AF_INET, .sin_addr = {htonl(0xc000020a + count++ % ADDRESSES)}};
    int new = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    CHECK(new >= 0 && new < DESCRIPTORS && !setsockopt(new, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &(int){1}, sizeof(int)));
    CHECK(!bind(new, &own, sizeof own) && connect(new, &service, sizeof service));
    connections[new] = (struct connection){now(), 1, is_lasting, 1, 0};
    highest = new > highest ? new : highest;
    watch(new, EPOLLIN | EPOLLOUT | EPOLLET);
    return new;
}

static void end(int socket, int is_broken) {
    struct connection *it = &connections[socket];
    tallies[(int)it->is_lasting].broken += is_broken;
    opening -= it->is_lasting && !it->host;
    *it = (struct connection){0};
    close(socket);
}

static void on_event(int socket, unsigned events) {
    struct connection *it = &connections[socket];
    struct tally *tally = &tallies[(int)it->is_lasting];
    unsigned char host;
    if (events & (EPOLLERR | EPOLLHUP)) return end(socket, 1);
    if (it->is_connecting && send(socket, "?", 1, MSG_NOSIGNAL) != 1) return end(socket, 1);
    it->is_connecting = 0;
    if (!(events & EPOLLIN)) return;
    if (read(socket, &host, 1) != 1 || (it->host && it->host != host)) return end(socket, 1);
    if (tally->count < SAMPLES) tally->ms[tally->count++] = (now() - it->asked) * 1e3;
    if (now() - it->asked > 0.3 && (!tally->first_stall || it->asked < tally->first_stall)) tally->first_stall = it->asked;
    if (now() - it->asked > 0.3 && it->asked > tally->last_stall) tally->last_stall = it->asked;
    tally->hosts[host]++;
    opening -= it->is_lasting && !it->host;
    it->host = host, it->asked = 0;
    if (!it->is_lasting) end(socket, 0);
}

static int rising(const void *a, const void *b) { return (*(float *)a > *(float *)b) - (*(float *)a < *(float *)b); }

static void print(const char *name, struct tally *it) {
    int stalled = 0, last = it->count ? it->count - 1 : 0;
    qsort(it->ms, it->count, sizeof(float), rising);
    while (stalled < it->count && it->ms[last - stalled] > 300) stalled++;
    printf("\"%s\": {\"answers\": %d, \"broken\": %d, \"over_300_ms\": %d, \"p50_ms\": %.3f, \"p99_ms\": %.3f, \"max_ms\": %.1f, \"hosts\": [0",
           name, it->count, it->broken, stalled, it->ms[last / 2], it->ms[(int)(last * 0.99)], it->ms[last]);
    for (int host = 1; host < HOSTS; host++) printf(", %d", it->hosts[host]);
    printf("], \"stalls_began\": [%f, %f]}", it->first_stall, it->last_stall);
    *it = (struct tally){.ms = it->ms};
}

static void ask(int count, double interval, double rate) {
    int *lasting = calloc(count + 1, sizeof(int)), opened = 0;
    long asked = 0, begun = 0;
    double ready = 0, checked = 0;
    tallies[0].ms = calloc(SAMPLES, sizeof(float)), tallies[1].ms = calloc(SAMPLES, sizeof(float));
    watch(STDIN_FILENO, EPOLLIN);
    for (struct epoll_event events[256];; fflush(stdout)) {
        for (; opened < count && opening < OPENING_MAX; opening++) lasting[opened++] = open_connection(1);
        if (!ready && !opening) ready = now(), puts("ready");
        for (; ready && count && asked < (now() - ready) / interval * count; asked++) {
            struct connection *it = &connections[lasting[asked % count]];
            if (it->is_lasting && !it->asked && send(lasting[asked % count], "?", 1, MSG_NOSIGNAL) == 1) it->asked = now();
        }
        for (; ready && begun < (now() - ready) * rate; begun++) open_connection(0);
        for (int left = epoll_wait(poller, events, 256, 1); left-- > 0;) {
            char line[64];
            if (events[left].data.fd != STDIN_FILENO) on_event(events[left].data.fd, events[left].events);
            else if (read(STDIN_FILENO, line, sizeof line) <= 0) return;
            else printf("{"), print("new", &tallies[0]), printf(", "), print("lasting", &tallies[1]), puts("}");
        }
        if (now() < checked + 0.5) continue;
        checked = now();
        for (int socket = 0; socket <= highest; socket++)
            if (connections[socket].is_open && connections[socket].asked && connections[socket].asked < checked - 5) end(socket, 1);
    }
}

int main(int count, char **words) {
    poller = epoll_create1(0);
    service.sin_port = htons(80);
    if (count == 3 && !strcmp(words[1], "serve")) serve(atoi(words[2]));
    if (count != 6 || inet_pton(AF_INET, words[2], &service.sin_addr) != 1) errx(2, "the top of traffic.c says how to call it");
    ask(atoi(words[3]), atof(words[4]), atof(words[5]));
}
