/*
 * The least that a broker can do for librdkafka and `flumen bench capacity`: what their loads show against it is the cost of
 * client, kernel and disk, which no broker can save. It is an instrument and no broker: one thread, one topic at a time,
 * nothing checked.
 *
 * Appends that come together are one durable write over written blocks, and are answered after it. Fetches are served by
 * sendfile from memory. Each member of a group is told that it has one partition, and never hears of the others.
 *
 * Use: bare PORT FILE. It listens on 127.0.0.1.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <time.h>
#include <unistd.h>

enum { BLOCK_BYTES = 4096, WRITE_BYTES_MAX = 8 << 20, FILE_BYTES = 64 << 20, PARTITIONS_MAX = 1000, EVENTS_MAX = 64 };
enum { BATCH_RECORDS_AT = 57, UNKNOWN_TOPIC = 3 };
enum {
    PRODUCE = 0, FETCH = 1, LIST_OFFSETS = 2, METADATA = 3, OFFSET_COMMIT = 8, OFFSET_FETCH = 9, FIND_COORDINATOR = 10,
    JOIN_GROUP = 11, HEARTBEAT = 12, LEAVE_GROUP = 13, SYNC_GROUP = 14, API_VERSIONS = 18, CREATE_TOPICS = 19,
    DELETE_TOPICS = 20,
};

/* Key, lowest and highest version: the oldest that both clients can use. They ask for the highest. */
static const int VERSIONS[][3] = {
    {PRODUCE, 0, 3}, {FETCH, 0, 10}, {LIST_OFFSETS, 0, 1}, {METADATA, 0, 4}, {OFFSET_COMMIT, 0, 2}, {OFFSET_FETCH, 0, 1},
    {FIND_COORDINATOR, 0, 0}, {JOIN_GROUP, 0, 0}, {HEARTBEAT, 0, 0}, {LEAVE_GROUP, 0, 0}, {SYNC_GROUP, 0, 0},
    {API_VERSIONS, 0, 3}, {CREATE_TOPICS, 0, 4}, {DELETE_TOPICS, 0, 1},
};

typedef struct { char *bytes; size_t len, room; } Buffer;
typedef struct { int64_t end_offset; off_t position; size_t bytes; } Batch;
typedef struct { Batch *batches; size_t count; int64_t end_offset; } Partition;

typedef struct Connection {
    int socket;
    Buffer in, out;
    /* An empty answer to a fetch stands in `out` until then. */
    int64_t due_ms;
    struct Connection *next;
} Connection;

static int port, disk, memory;
static off_t memory_bytes;
static char topic[256];
static int partition_count;
static Partition partitions[PARTITIONS_MAX];
/* What the next durable write takes. */
static char *gathered;
static size_t gathered_bytes;
/* Fetches that wait, the oldest first: the clients of one load all wait equally long. */
static Connection *first_waiting, *last_waiting;
/* The request is read here, and its answer written to there. */
static char *at;
static Buffer *out;

static int64_t now_ms(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

static char *reserve(Buffer *buffer, size_t bytes) {
    if (buffer->room - buffer->len < bytes) buffer->bytes = realloc(buffer->bytes, buffer->room = 2 * (buffer->len + bytes));
    if (!buffer->bytes) err(1, "no memory");
    return buffer->bytes + buffer->len;
}

static int64_t number_at(const char *from, int bytes) {
    int64_t number = (signed char)*from;
    while (--bytes) number = number * 256 + (unsigned char)*++from;
    return number;
}

static void set_number(char *to, int bytes, int64_t number) {
    for (; bytes--; number >>= 8) to[bytes] = (char)number;
}

static int64_t take(int bytes) {
    at += bytes;
    return number_at(at - bytes, bytes);
}

static const char *take_text(void) {
    static char text[sizeof topic];
    int len = take(2);
    snprintf(text, sizeof text, "%.*s", len < 0 ? 0 : len, at);
    at += len < 0 ? 0 : len;
    return text;
}

static void put(int bytes, int64_t number) {
    set_number(reserve(out, bytes), bytes, number);
    out->len += bytes;
}

static void put_text(const char *text) {
    put(2, strlen(text));
    memcpy(reserve(out, strlen(text)), text, strlen(text));
    out->len += strlen(text);
}

/* Request and answer go on with one topic and its partitions; gives their count. */
static int echo_topic(void) {
    put(4, take(4)), put_text(take_text());
    int count = take(4);
    put(4, count);
    return count;
}

static Partition *echo_partition(void) {
    int number = take(4);
    put(4, number);
    return &partitions[number % PARTITIONS_MAX];
}

static void send_out(Connection *to, int flags) {
    if (to->out.len) send(to->socket, to->out.bytes, to->out.len, flags);
    to->out.len = 0;
}

static void write_gathered(void) {
    static off_t position;
    size_t bytes = (gathered_bytes + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES;
    if (position + bytes > FILE_BYTES) position = 0;
    if (bytes && pwrite(disk, gathered, bytes, position) != (ssize_t)bytes) err(1, "cannot write");
    position += bytes, gathered_bytes = 0;
}

static void produce(void) {
    take_text(), take(2), take(4);
    for (int count = echo_topic(); count--;) {
        Partition *partition = echo_partition();
        size_t bytes = take(4);
        put(2, 0), put(8, partition->end_offset), put(8, -1);
        set_number(at, 8, partition->end_offset);
        partition->end_offset += number_at(at + BATCH_RECORDS_AT, 4);
        if (gathered_bytes + bytes > WRITE_BYTES_MAX) write_gathered();
        memcpy(gathered + gathered_bytes, at, bytes);
        gathered_bytes += bytes;
        partition->batches = realloc(partition->batches, (partition->count + 1) * sizeof(Batch));
        if (!partition->batches || pwrite(memory, at, bytes, memory_bytes) != (ssize_t)bytes) err(1, "no memory");
        partition->batches[partition->count++] = (Batch){partition->end_offset, memory_bytes, bytes};
        memory_bytes += bytes;
        at += bytes;
    }
    put(4, 0);
}

/* Sends its answer itself, unless that is empty and has to wait. */
static void fetch(Connection *from, size_t length_at) {
    static struct { size_t head_end; Batch *first, *end; } parts[PARTITIONS_MAX];
    take(4);
    int wait_ms = take(4);
    take(4), take(4), take(1), take(8), put(4, 0), put(2, 0), put(4, 0);
    int count = echo_topic();
    size_t records_bytes = 0;
    for (int part = 0; part < count; part++) {
        Partition *partition = echo_partition();
        take(4);
        int64_t offset = take(8);
        take(8);
        size_t bytes_max = take(4), bytes = 0;
        Batch *batch = partition->batches, *last = batch + partition->count;
        while (batch < last && batch->end_offset <= offset) batch++;
        parts[part].first = batch;
        while (batch < last && (!bytes || bytes + batch->bytes <= bytes_max)) bytes += batch++->bytes;
        put(2, 0), put(8, partition->end_offset), put(8, partition->end_offset), put(8, 0), put(4, 0), put(4, bytes);
        parts[part].end = batch, parts[part].head_end = out->len, records_bytes += bytes;
    }
    set_number(out->bytes + length_at, 4, out->len - length_at - 4 + records_bytes);
    if (!records_bytes) {
        from->due_ms = now_ms() + wait_ms, from->next = NULL;
        *(first_waiting ? &last_waiting->next : &first_waiting) = from, last_waiting = from;
        return;
    }
    for (size_t part = 0, sent = 0; part < (size_t)count; sent = parts[part++].head_end) {
        send(from->socket, out->bytes + sent, parts[part].head_end - sent, parts[part].first < parts[part].end ? MSG_MORE : 0);
        for (Batch *batch = parts[part].first; batch < parts[part].end; batch++)
            sendfile(from->socket, memory, &(off_t){batch->position}, batch->bytes);
    }
    out->len = 0;
}

static void metadata(void) {
    int asked = take(4);
    const char *name = asked > 0 ? take_text() : topic;
    int count = strcmp(name, topic) ? 0 : partition_count;
    put(4, 0), put(4, 1), put(4, 1), put_text("127.0.0.1"), put(4, port), put(2, -1), put(2, -1), put(4, 1);
    put(4, asked && *name);
    if (!asked || !*name) return;
    put(2, count ? 0 : UNKNOWN_TOPIC), put_text(name), put(1, 0), put(4, count);
    for (int number = 0; number < count; number++) put(2, 0), put(4, number), put(4, 1), put(4, 1), put(4, 1), put(4, 1), put(4, 1);
}

static void replace_topic(bool creates) {
    take(4);
    snprintf(topic, sizeof topic, "%s", take_text());
    partition_count = creates ? take(4) : 0;
    for (Partition *one = partitions; one < partitions + PARTITIONS_MAX; one++) free(one->batches), *one = (Partition){0};
    if (ftruncate(memory, memory_bytes = 0)) err(1, "cannot free memory");
    put(4, 0), put(4, 1), put_text(topic), put(2, 0);
    if (creates) put(2, -1);
}

static void answer(Connection *from) {
    int key = take(2), count = sizeof VERSIONS / sizeof *VERSIONS;
    size_t length_at = out->len;
    bool is_flexible = take(2) >= 3;
    put(4, 0), put(4, take(4)), take_text();
    switch (key) {
    case FETCH: fetch(from, length_at); return;
    case PRODUCE: produce(); break;
    case METADATA: metadata(); break;
    case CREATE_TOPICS: case DELETE_TOPICS: replace_topic(key == CREATE_TOPICS); break;
    case HEARTBEAT: case LEAVE_GROUP: put(2, 0); break;
    case FIND_COORDINATOR: put(2, 0), put(4, 1), put_text("127.0.0.1"), put(4, port); break;
    case JOIN_GROUP: put(2, 0), put(4, 1), put_text("range"), put_text("leader"), put_text("member"), put(4, 0); break;
    case SYNC_GROUP:
        put(2, 0), put(4, 20 + strlen(topic));
        put(2, 0), put(4, 1), put_text(topic), put(4, 1), put(4, 0), put(4, 0);
        break;
    case OFFSET_FETCH:
        take_text();
        for (count = echo_topic(); count--;) echo_partition(), put(8, -1), put_text(""), put(2, 0);
        break;
    case OFFSET_COMMIT:
        take_text(), take(4), take_text(), take(8);
        for (count = echo_topic(); count--;) echo_partition(), take(8), take_text(), put(2, 0);
        break;
    case LIST_OFFSETS:
        take(4);
        for (count = echo_topic(); count--;) echo_partition(), take(8), put(2, 0), put(8, -1), put(8, 0);
        break;
    case API_VERSIONS:
        /* librdkafka asks with version 3, whose tags are empty here, and `flumen bench capacity` with version 0. */
        put(2, 0), is_flexible ? put(1, count + 1) : put(4, count);
        for (int api = 0; api < count; api++) {
            put(2, VERSIONS[api][0]), put(2, VERSIONS[api][1]), put(2, VERSIONS[api][2]);
            if (is_flexible) put(1, 0);
        }
        if (is_flexible) put(4, 0), put(1, 0);
        break;
    default: errx(1, "no load asks for API %d", key);
    }
    set_number(out->bytes + length_at, 4, out->len - length_at - 4);
}

/* Answers the whole requests that have come; false when the client has gone. */
static bool serve(Connection *from) {
    Buffer *in = &from->in;
    char *free_from = reserve(in, in->len < 4 ? BLOCK_BYTES : number_at(in->bytes, 4));
    ssize_t got = recv(from->socket, free_from, in->room - in->len, 0);
    if (got <= 0) return false;
    char *next = in->bytes, *end = in->bytes + in->len + got;
    while (end - next >= 4 && end - next >= 4 + number_at(next, 4)) {
        at = next + 4, out = &from->out, next += 4 + number_at(next, 4);
        answer(from);
    }
    memmove(in->bytes, next, in->len = end - next);
    return true;
}

static void drop(Connection *gone) {
    if (gone->socket >= 0) close(gone->socket);
    gone->socket = -1;
    if (!gone->due_ms) free(gone->in.bytes), free(gone->out.bytes), free(gone);
}

/* Answers the fetches whose time is over; gives the time until the next, as epoll takes it. */
static int end_waits(void) {
    for (Connection *one; (one = first_waiting);) {
        if (one->due_ms > now_ms()) return one->due_ms - now_ms() + 1;
        first_waiting = one->next, one->due_ms = 0;
        one->socket < 0 ? drop(one) : send_out(one, 0);
    }
    return -1;
}

static void open_disk(const char *path) {
    disk = open(path, O_CREAT | O_WRONLY | O_DIRECT | O_DSYNC, 0600), memory = memfd_create("batches", 0);
    size_t huge_page = 2 << 20, bytes = (WRITE_BYTES_MAX + huge_page - 1) / huge_page * huge_page;
    gathered = aligned_alloc(huge_page, bytes);
    if (disk < 0 || memory < 0 || !gathered) err(1, "cannot open %s", path);
    madvise(gathered, bytes, MADV_HUGEPAGE);
    memset(gathered, 1, WRITE_BYTES_MAX);
    for (int part = 0; part < FILE_BYTES / WRITE_BYTES_MAX; part++) gathered_bytes = WRITE_BYTES_MAX, write_gathered();
}

int main(int count, char **words) {
    if (count != 3) errx(2, "use: bare PORT FILE");
    signal(SIGPIPE, SIG_IGN);
    port = atoi(words[1]), open_disk(words[2]);
    int listener = socket(AF_INET, SOCK_STREAM, 0), poller = epoll_create1(0);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    setsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, SOMAXCONN)) err(1, "cannot listen");
    epoll_ctl(poller, EPOLL_CTL_ADD, listener, &(struct epoll_event){.events = EPOLLIN});
    for (;;) {
        struct epoll_event events[EVENTS_MAX];
        Connection *served[EVENTS_MAX];
        int ready = epoll_wait(poller, events, EVENTS_MAX, end_waits()), serving = 0;
        for (int event = 0; event < ready; event++) {
            Connection *from = events[event].data.ptr;
            if (!from) {
                from = calloc(1, sizeof *from);
                if (!from || (from->socket = accept(listener, NULL, NULL)) < 0) err(1, "cannot accept");
                epoll_ctl(poller, EPOLL_CTL_ADD, from->socket, &(struct epoll_event){.events = EPOLLIN, .data.ptr = from});
            } else if (serve(from)) served[serving++] = from;
            else drop(from);
        }
        write_gathered();
        for (int one = 0; one < serving; one++)
            if (!served[one]->due_ms) send_out(served[one], 0);
    }
}
