/*
 * The baseline of `steady`: durable 4 KiB writes over written blocks, at a steady rate, until standard input closes. One write
 * covers all requests that are due, like a group commit. The output is that of the probe in load.c.
 *
 * Use: writer FILE RATE
 */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { BLOCK_BYTES = 4096, FILE_BYTES = 16 << 20, SECOND = 1000000000 };

static long long monotonic_ns(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (long long)time.tv_sec * SECOND + time.tv_nsec;
}

int main(int count, char **words) {
    if (count != 3 || atoi(words[2]) < 1) errx(2, "use: writer FILE RATE");
    int file = open(words[1], O_WRONLY | O_CREAT | O_EXCL | O_DIRECT | O_DSYNC, 0600), interval = SECOND / atoi(words[2]);
    char *blocks = memset(aligned_alloc(BLOCK_BYTES, FILE_BYTES), 1, FILE_BYTES), *text;
    if (file < 0 || write(file, blocks, FILE_BYTES) != FILE_BYTES) err(1, "failed to create %s", words[1]);
    size_t text_bytes;
    FILE *samples = open_memstream(&text, &text_bytes);
    prctl(PR_SET_TIMERSLACK, 1);
    puts("begin");
    fflush(stdout);
    struct pollfd input = {.fd = 0, .events = POLLIN};
    for (long long due = monotonic_ns(), position = 0; !poll(&input, 1, 0); position += BLOCK_BYTES) {
        clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &(struct timespec){due / SECOND, due % SECOND}, NULL);
        long long began = monotonic_ns();
        if (pwrite(file, blocks, BLOCK_BYTES, position % FILE_BYTES) != BLOCK_BYTES) err(1, "failed to write %s", words[1]);
        for (long long ended = monotonic_ns(); due <= began; due += interval) fprintf(samples, ",[%lld,%lld]", due, ended - due);
    }
    fclose(samples);
    printf("[%s]\n", text + (text_bytes > 0));
}
