/*
 * A preloaded library that makes the monotonic clock run slower, and the plain backend's sleeps last longer to match.
 *
 * Under Callgrind on a slow machine, a cluster takes longer for a record than the 5 ms after which it counts as idle. Its
 * Raft group would then quiesce and wake for each record of a tight loop.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <time.h>

enum { FACTOR = 4, SECOND = 1000000000 };
/* Other threads pass deadlines from this clock to the kernel, and would spin if those were in the past. */
static const int64_t AHEAD = (int64_t)SECOND * SECOND;

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static int (*real_ppoll)(struct pollfd *, nfds_t, const struct timespec *, const sigset_t *);

__attribute__((constructor)) static void find_real_functions(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_ppoll = dlsym(RTLD_NEXT, "ppoll");
}

static int64_t nanos(const struct timespec *time) { return time->tv_sec * SECOND + time->tv_nsec; }
static struct timespec time_of(int64_t nanos) { return (struct timespec){nanos / SECOND, nanos % SECOND}; }

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = real_clock_gettime(clock, time);
    if (result == 0 && clock == CLOCK_MONOTONIC) *time = time_of(AHEAD + nanos(time) / FACTOR);
    return result;
}

int ppoll(struct pollfd *polled, nfds_t count, const struct timespec *limit, const sigset_t *mask) {
    struct timespec longer = time_of(limit ? nanos(limit) * FACTOR : 0);
    return real_ppoll(polled, count, limit ? &longer : NULL, mask);
}
