// Preloaded into a node under callgrind: calls `copied_16_bytes` once for each 16 bytes that memcpy and memmove move.
#include <stddef.h>

void *__memmove_chk(void *to, const void *from, size_t bytes, size_t room);

__attribute__((noipa)) static void copied_16_bytes(void) {}

void *memmove(void *to, const void *from, size_t bytes) {
    static size_t rest; // valgrind runs one thread at a time
    size_t all = rest + bytes;
    for (rest = all % 16; all >= 16; all -= 16) copied_16_bytes();
    return __memmove_chk(to, from, bytes, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) __attribute__((alias("memmove")));
