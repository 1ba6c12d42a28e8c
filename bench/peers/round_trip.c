// The bare load of `latency`, which describes its input and output: round_trip FILE SERVER_CPU
// It is the least that a durable ack over TCP needs: a server receives the record, writes one block, and sends one byte.
#define _GNU_SOURCE
#include "turns.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <sched.h>
#include <unistd.h>

enum { BLOCK_BYTES = 4096, FILE_BYTES = 16 << 20, SPIN_NS = 10000000 };

static _Alignas(BLOCK_BYTES) char blocks[FILE_BYTES];
static int connection;

// Spins during a turn, and sleeps between turns. Exits when the other side has.
static void receive(long bytes) {
    for (long began = now_ns(); bytes > 0;) {
        long got = recv(connection, blocks, bytes, now_ns() - began < SPIN_NS ? MSG_DONTWAIT : 0);
        if (got == 0) exit(0);
        if (got > 0) bytes -= got;
        else if (errno == EAGAIN) sched_yield();
        else err(1, "failed to receive");
    }
}

static void transmit(long bytes) {
    if (send(connection, blocks, bytes, 0) != bytes) err(1, "failed to send");
}

static void serve(const char *path, int cpu) {
    cpu_set_t cpus;
    CPU_ZERO(&cpus);
    CPU_SET(cpu, &cpus);
    if (sched_setaffinity(0, sizeof cpus, &cpus)) err(1, "failed to run on CPU %d", cpu);
    // As in a journal, overwriting needs no metadata update.
    int file = open(path, O_WRONLY | O_CREAT | O_EXCL | O_DIRECT | O_DSYNC, 0600);
    if (file < 0 || write(file, blocks, FILE_BYTES) != FILE_BYTES) err(1, "failed to create %s", path);
    for (long position = 0;; position = (position + BLOCK_BYTES) % FILE_BYTES) {
        receive(RECORD_BYTES);
        if (pwrite(file, blocks, BLOCK_BYTES, position) != BLOCK_BYTES) err(1, "failed to write %s", path);
        transmit(1);
    }
}

static long exchange(void) {
    transmit(RECORD_BYTES);
    receive(1);
    return now_ns();
}

int main(int argc, char **argv) {
    if (argc != 3) errx(2, "usage: round_trip FILE SERVER_CPU");
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t size = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, &address, size) || listen(listener, 1) || getsockname(listener, &address, &size)) err(1, "failed to listen");
    pid_t server = fork();
    if (server < 0) err(1, "failed to fork");
    connection = server ? socket(AF_INET, SOCK_STREAM, 0) : accept(listener, NULL, NULL);
    if (setsockopt(connection, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int))) err(1, "failed to open a socket");
    if (!server) serve(argv[1], atoi(argv[2]));
    if (connect(connection, &address, size)) err(1, "failed to connect");
    take_turns(exchange);
}
