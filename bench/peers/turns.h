// The turns of a C load of `latency`, which describes their input and output.
#pragma once

#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

enum { RECORD_BYTES = 256 };

static long now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000 + now.tv_nsec;
}

// `exchange` sends one record, and returns the time of the measured event.
static void take_turns(long (*exchange)(void)) {
    for (long count, interval; scanf("%ld %ld", &count, &interval) == 2;) {
        long *samples = calloc(count, sizeof *samples);
        if (!samples) err(1, "failed to allocate the samples");
        for (long at = 0; at < count; at++) {
            long began = now_ns();
            samples[at] = exchange() - began;
            long left = began + interval - now_ns();
            if (left > 0) nanosleep(&(struct timespec){left / 1000000000, left % 1000000000}, NULL);
        }
        for (long at = 0; at < count; at++) printf("%ld%c", samples[at], at + 1 < count ? ' ' : '\n');
        fflush(stdout);
        free(samples);
    }
}
