// A library for LD_PRELOAD that adds CLOCK_OFFSET_SECONDS to a process's wall clock, and leaves its other clocks alone.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static long offset_seconds;

__attribute__((constructor)) static void initialize(void) {
    const char *offset = getenv("CLOCK_OFFSET_SECONDS");
    offset_seconds = offset ? atol(offset) : 0;
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    // The constructor of another library can come first.
    if (!real_clock_gettime) initialize();
    int result = real_clock_gettime(clock, now);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) now->tv_sec += offset_seconds;
    return result;
}
