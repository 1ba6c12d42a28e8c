/*
 * The rate that the disk allows a broker that writes each record twice, without a network: `two_writes DIRECTORY` prints it in
 * bytes of records a second.
 *
 * In each round, 16 partitions get 64 KiB each. One thread writes all of that durably over the written blocks of a journal.
 * Meanwhile two others each append 512 KiB to the preallocated segment of one partition, so each partition has a turn in eight rounds.
 */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { PARTITIONS = 16, APPENDERS = 2, ROUNDS = 320, JOURNAL_ROUNDS = 64, HUGE_PAGE_BYTES = 2 << 20 };
enum { ROUND_BYTES = PARTITIONS * (64 << 10), APPEND_BYTES = ROUND_BYTES / APPENDERS };

static int segments[PARTITIONS];
static char *records;
static pthread_barrier_t round_end;

static int preallocated(const char *directory, off_t bytes) {
    int file = open(directory, O_TMPFILE | O_WRONLY | O_DIRECT, 0600);
    if (file < 0 || fallocate(file, 0, 0, bytes) || fsync(file)) err(1, "failed to create a file in %s", directory);
    return file;
}

static void write_at(int file, ssize_t bytes, off_t position) {
    if (pwrite(file, records, bytes, position) != bytes) err(1, "failed to write");
}

static void write_journal(int journal, off_t round) {
    write_at(journal, ROUND_BYTES, round % JOURNAL_ROUNDS * ROUND_BYTES);
    if (fdatasync(journal)) err(1, "failed to flush");
}

static void *append(void *first) {
    for (off_t turn = (intptr_t)first; turn < ROUNDS * APPENDERS; turn += APPENDERS) {
        write_at(segments[turn % PARTITIONS], APPEND_BYTES, turn / PARTITIONS * APPEND_BYTES);
        pthread_barrier_wait(&round_end);
    }
    return NULL;
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

int main(int count, char **words) {
    if (count != 2) errx(2, "usage: two_writes DIRECTORY");
    /* A write from small pages would be split into several requests. */
    if (!(records = aligned_alloc(HUGE_PAGE_BYTES, HUGE_PAGE_BYTES))) err(1, "failed to allocate the buffer");
    madvise(records, HUGE_PAGE_BYTES, MADV_HUGEPAGE);
    memset(records, 1, HUGE_PAGE_BYTES);
    int journal = preallocated(words[1], JOURNAL_ROUNDS * ROUND_BYTES);
    for (int round = 0; round < JOURNAL_ROUNDS; round++) write_journal(journal, round);
    for (int at = 0; at < PARTITIONS; at++) segments[at] = preallocated(words[1], (off_t)ROUNDS * ROUND_BYTES / PARTITIONS);

    pthread_barrier_init(&round_end, NULL, 1 + APPENDERS);
    double began = now();
    for (intptr_t first = 0; first < APPENDERS; first++)
        if (pthread_create(&(pthread_t){0}, NULL, append, (void *)first)) errx(1, "failed to start a thread");
    for (int round = 0; round < ROUNDS; round++) {
        write_journal(journal, round);
        pthread_barrier_wait(&round_end);
    }
    printf("%.0f\n", (double)ROUNDS * ROUND_BYTES / (now() - began));
}
