// A preloaded library that counts a process's allocations and copied bytes, in two words of the file $COUNTER_FILE.
#define _GNU_SOURCE
#undef _FORTIFY_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <malloc.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>

enum { ALLOCATIONS, COPIED_BYTES, COUNTERS };

void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t);

static _Atomic uint64_t early[COUNTERS], *counts = early;

__attribute__((constructor)) static void map_counts(void) {
    counts = mmap(NULL, sizeof early, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("COUNTER_FILE"), O_RDWR), 0);
    if (counts == MAP_FAILED) abort();
}

void *malloc(size_t bytes) {
    counts[ALLOCATIONS]++;
    return __libc_malloc(bytes);
}

void *calloc(size_t count, size_t bytes) {
    counts[ALLOCATIONS]++;
    return __libc_calloc(count, bytes);
}

void *realloc(void *old, size_t bytes) {
    size_t old_bytes = malloc_usable_size(old);
    void *new = __libc_realloc(old, bytes);
    counts[ALLOCATIONS]++;
    if (new != old) counts[COPIED_BYTES] += old_bytes;
    return new;
}

void *memmove(void *to, const void *from, size_t bytes) {
    static void *(*_Atomic next)(void *, const void *, size_t);
    if (!next) next = dlsym(RTLD_NEXT, "memmove");
    counts[COPIED_BYTES] += bytes;
    return next(to, from, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) __attribute__((alias("memmove")));
