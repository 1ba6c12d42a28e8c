// Tests of the C API against one node: api CASE SERVERS NODE_PID. Each case has a topic of its name.
#define _GNU_SOURCE
#include <flumen.h>

#include <dirent.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#define EXPECT(holds) \
    ((holds) ? (void)0 : (fprintf(stderr, "line %d: %s; last error: %s\n", __LINE__, #holds, flumen_last_error()), _exit(1)))
#define OK(call) EXPECT((call) == FLUMEN_OK)
#define FAILS(call, code, text) EXPECT((call) == FLUMEN_ERROR_##code && strstr(flumen_last_error(), text))

enum { WAIT_MS = 30000, PARTITIONS = 20 };

int __sanitizer_install_malloc_and_free_hooks(void (*)(const volatile void *, size_t), void (*)(const volatile void *));

static const char *topic;
static pid_t node;
static flumen_config *config;
static flumen_producer *producer;
static flumen_subscriber *subscriber;
static flumen_worker *worker;
static flumen_delivery delivery;
static flumen_record record;
static flumen_event event;
static char filler[5 << 20];
static const flumen_header headers[] = {{{"trace", 5}, {"a\0b", 3}}, {{"null", 4}, {NULL, 0}}};
static const flumen_message plain = {.value = {"value", 5}};
static long allocations;

static int delivered(void) {
    OK(flumen_producer_poll(producer, WAIT_MS, &delivery));
    return delivery.code;
}

static void produce(int partition) {
    OK(flumen_producer_send(producer, topic, partition, &plain, 0));
    OK(delivered());
}

static flumen_subscriber *subscribed(void) {
    flumen_subscriber *reader;
    OK(flumen_subscriber_new(config, &reader));
    OK(flumen_subscriber_subscribe(reader, topic, FLUMEN_PARTITION_ANY));
    return reader;
}

static int64_t next_offset(void) {
    OK(flumen_subscriber_poll(subscriber, WAIT_MS, &record));
    return record.offset;
}

static int entries(const char *path) {
    DIR *directory = opendir(path);
    int count = -2;
    while (readdir(directory)) count++;
    closedir(directory);
    return count;
}

static void test_arguments(void) {
    flumen_producer *none = producer;
    FAILS(flumen_producer_new(NULL, &none), ARGUMENT, "null");
    EXPECT(none == NULL);
    FAILS(flumen_config_new(NULL), ARGUMENT, "null");
    FAILS(flumen_config_set(config, "linger", "1"), INVALID_SETTING, "no such setting");
    FAILS(flumen_config_set(config, "request.timeout.ms", "0"), INVALID_SETTING, "from 1");
    FAILS(flumen_config_set(config, "acks", "\xff"), ARGUMENT, "UTF-8");
    FAILS(flumen_config_set(config, "credentials", "/nonexistent"), INVALID_SETTING, "/nonexistent");
    FAILS(flumen_producer_flush((flumen_producer *)config, 0), ARGUMENT, "another type");
    FAILS(flumen_producer_flush(producer, -2), ARGUMENT, "timeout_ms");
    FAILS(flumen_producer_poll(producer, 0, NULL), ARGUMENT, "null");
    FAILS(flumen_producer_send(producer, NULL, 0, &plain, 0), ARGUMENT, "topic");
    FAILS(flumen_producer_send(producer, "a b", 0, &plain, 0), INVALID_NAME, "topic name");
    FAILS(flumen_producer_send(producer, topic, -2, &plain, 0), ARGUMENT, "partition");
    FAILS(flumen_producer_send(producer, topic, 0, NULL, 0), ARGUMENT, "message");
    const flumen_message wrong[] = {{.key = {NULL, 1}}, {.value = {"", (size_t)-1}}, {.header_count = 1}, {.timestamp_ms = -5}};
    for (int at = 0; at < 4; at++) FAILS(flumen_producer_send(producer, topic, 0, &wrong[at], 0), ARGUMENT, " is ");
    const flumen_message huge = {.value = {filler, sizeof filler}};
    FAILS(flumen_producer_send(producer, topic, 0, &huge, 0), BATCH_TOO_LARGE, "limit");
    FAILS(flumen_producer_send_at(producer, topic, 0, -1, &plain, 1, 0), ARGUMENT, "offset");
    FAILS(flumen_producer_send_at(producer, topic, 0, 0, NULL, 0, 0), INVALID_REQUEST, "one record");
    OK(flumen_producer_send(producer, "missing", 0, &plain, 9));
    EXPECT(delivered() == FLUMEN_ERROR_UNKNOWN_TOPIC && delivery.tag == 9 && delivery.partition == 0 && strstr(delivery.error, "missing"));
    subscriber = subscribed();
    FAILS(flumen_subscriber_commit(subscriber), INVALID_REQUEST, "name");
    OK(flumen_subscriber_wait_ready(subscriber, WAIT_MS));
    FAILS(flumen_subscriber_seek(subscriber, topic, 99, 0), INVALID_REQUEST, "not assigned");
    OK(flumen_worker_new(config, topic, &worker));
    FAILS(flumen_worker_acknowledge(worker, 0, 0, 77), ARGUMENT, "outcome");
    FAILS(flumen_worker_acknowledge(worker, 0, 0, FLUMEN_ACCEPT), NOT_ACQUIRED, "does not hold");
    EXPECT(flumen_worker_poll(worker, WAIT_MS, &record) > 0 && strstr(flumen_last_error(), "queue"));
    produce(0);
}

static void test_contents(void) {
    const int64_t time = 1700000000000;
    const flumen_message two[] = {{.key = {"", 0}, .headers = headers, .header_count = 2},
                                  {.value = {"", 0}, .headers = headers + 1, .header_count = 1, .timestamp_ms = time}};
    OK(flumen_producer_send_at(producer, topic, 0, 0, two, 2, UINT64_MAX));
    EXPECT(delivered() == FLUMEN_OK && delivery.tag == UINT64_MAX && delivery.offset == 0);
    OK(flumen_producer_send_at(producer, topic, 0, 1, two, 2, 0));
    EXPECT(delivered() == FLUMEN_ERROR_OFFSET_MISMATCH && delivery.end_offset == 2 && delivery.partition == 0);
    OK(flumen_producer_send(producer, topic, FLUMEN_PARTITION_ANY, &plain, 0));
    EXPECT(delivered() == FLUMEN_ERROR_OFFSET_MISMATCH && delivery.partition == 0);
    OK(flumen_config_set(config, "busy.poll.us", "1000"));
    subscriber = subscribed();
    const flumen_message *read = &record.message;
    EXPECT(next_offset() == 0);
    OK(flumen_subscriber_seek_time(subscriber, topic, 0, time));
    OK(flumen_subscriber_keep_alive(subscriber));
    // The record stays valid through other calls.
    EXPECT(!strcmp(record.topic, topic) && read->key.data && !read->key.size && !read->value.data && read->timestamp_ms > 0);
    EXPECT(read->header_count == 2 && !memcmp(read->headers[0].value.data, "a\0b", 3) && !read->headers[1].value.data);
    EXPECT(next_offset() == 1 && !read->key.data && read->value.data && read->timestamp_ms == time && read->headers[0].key.size == 4);
    OK(flumen_subscriber_seek(subscriber, topic, 0, FLUMEN_OFFSET_EARLIEST));
    EXPECT(next_offset() == 0);
}

static void ignore(int number) { (void)number; }

static void test_resources(void) {
    signal(SIGALRM, ignore);
    setitimer(ITIMER_REAL, &(struct itimerval){{0, 200}, {0, 200}}, NULL);
    produce(0);
    int descriptors = entries("/proc/self/fd");
    for (int round = 0; round < 50; round++) {
        subscriber = subscribed();
        EXPECT(round % 2 || next_offset() == 0);
        EXPECT(entries("/proc/self/task") == 1);
        flumen_subscriber_free(subscriber);
    }
    setitimer(ITIMER_REAL, &(struct itimerval){{0, 0}, {0, 0}}, NULL);
    EXPECT(entries("/proc/self/fd") == descriptors);
    struct rlimit limit;
    getrlimit(RLIMIT_NOFILE, &limit);
    setrlimit(RLIMIT_NOFILE, &(struct rlimit){3, limit.rlim_max});
    FAILS(flumen_subscriber_new(config, &subscriber), LIMIT_REACHED, "open file limit");
    setrlimit(RLIMIT_NOFILE, &limit);
    flumen_wait_info idle;
    EXPECT(flumen_producer_poll(producer, 500, &delivery) == FLUMEN_AGAIN);
    OK(flumen_producer_wait_info(producer, &idle));
    EXPECT(idle.timeout_ms > 0);
}

static void test_descriptors(void) {
    struct rlimit limit;
    getrlimit(RLIMIT_NOFILE, &limit);
    setrlimit(RLIMIT_NOFILE, &(struct rlimit){limit.rlim_max, limit.rlim_max});
    // The library gets only descriptors that select cannot watch.
    for (int last = 0; last < FD_SETSIZE;) EXPECT((last = dup(2)) > 0);
    subscriber = subscribed();
    produce(0);
    EXPECT(next_offset() == 0);
    for (int own = 1; own < 20; own++) EXPECT(fcntl(FD_SETSIZE + own, F_GETFD) & FD_CLOEXEC);
}

static void *use_each_codec(void *unused) {
    const char *codecs[] = {"none", "gzip", "snappy", "lz4", "zstd"};
    const flumen_message message = {.value = {filler, 10000}};
    for (int at = 0; at < 5; at++) {
        flumen_producer_free(producer);
        OK(flumen_config_set(config, "compression.type", codecs[at]));
        OK(flumen_producer_new(config, &producer));
        OK(flumen_producer_send(producer, topic, 0, &message, 0));
        EXPECT(delivered() == FLUMEN_OK && next_offset() == at && record.message.value.size == 10000);
    }
    return unused;
}

// The handles move to a thread with the stack that the manual asks for.
static void test_stack(void) {
    pthread_t thread;
    pthread_attr_t attributes;
    subscriber = subscribed();
    EXPECT(!pthread_attr_init(&attributes) && !pthread_attr_setstacksize(&attributes, 512 << 10));
    EXPECT(!pthread_create(&thread, &attributes, use_each_codec, NULL) && !pthread_join(thread, NULL));
}

static void test_fork(void) {
    OK(flumen_config_set(config, "group.id", topic));
    OK(flumen_config_set(config, "enable.auto.commit", "false"));
    subscriber = subscribed();
    produce(0);
    EXPECT(next_offset() == 0);
    if (fork() == 0) {
        FAILS(flumen_producer_send(producer, topic, 0, &plain, 0), ARGUMENT, "fork");
        FAILS(flumen_subscriber_poll(subscriber, 0, &record), ARGUMENT, "fork");
        FAILS(flumen_subscriber_wake(subscriber), ARGUMENT, "fork");
        flumen_subscriber_free(subscriber);
        flumen_producer_free(producer);
        OK(flumen_config_set(config, "client.id", "child"));
        OK(flumen_producer_new(config, &producer));
        produce(0);
        _exit(0);
    }
    int status;
    EXPECT(wait(&status) > 0 && status == 0);
    produce(0);
    EXPECT(delivery.offset == 2 && next_offset() == 1 && next_offset() == 2);
    OK(flumen_subscriber_commit(subscriber));
    OK(flumen_subscriber_close(subscriber, WAIT_MS));
}

static void test_group(void) {
    OK(flumen_config_set(config, "group.id", topic));
    flumen_subscriber *members[] = {subscribed(), subscriber = subscribed()};
    int64_t next[2] = {0, 0};
    for (int owners[2] = {-1, -1}; owners[0] + owners[1] != 1;) {
        for (int at = 0; at < 2; at++) {
            produce(at);
            while (flumen_subscriber_poll(members[at], 20, &record) == FLUMEN_OK) {
                EXPECT(record.offset == next[record.partition]++);
                owners[record.partition] = at;
            }
        }
    }
    OK(flumen_subscriber_commit(members[0]));
    OK(flumen_subscriber_flush(members[0], WAIT_MS));
    // The other member takes over long before the session timeout.
    flumen_subscriber_free(members[0]);
    for (int at = 0; at < 2; at++) {
        produce(at);
        while (next[at] <= delivery.offset) {
            next_offset();
            EXPECT(record.offset == next[record.partition]++);
        }
    }
}

static int64_t position(void) {
    int64_t offset;
    OK(flumen_subscriber_position(subscriber, topic, 0, WAIT_MS, &offset));
    return offset;
}

static int next_event(void) { return flumen_subscriber_next_event(subscriber, &event) == FLUMEN_OK ? event.kind : 0; }

static void test_offsets(void) {
    int64_t end;
    produce(0);
    OK(flumen_config_set(config, "auto.offset.reset", "latest"));
    OK(flumen_config_set(config, "subscription.name", topic));
    subscriber = subscribed();
    OK(flumen_subscriber_wait_ready(subscriber, WAIT_MS));
    for (int at = 0; at < 4; at++) produce(0);
    EXPECT(position() == 1 && next_offset() == 1 && next_offset() == 2);
    OK(flumen_subscriber_end_offset(subscriber, topic, 0, WAIT_MS, &end));
    EXPECT(end == 5);
    FAILS(flumen_subscriber_end_offset(subscriber, "missing", 0, WAIT_MS, &end), UNKNOWN_TOPIC, "missing/0");
    for (int at = 0; at <= 2; at++) OK(flumen_subscriber_commit_offset(subscriber, topic, 0, at));
    OK(flumen_subscriber_close(subscriber, WAIT_MS));
    flumen_subscriber_free(subscriber);
    OK(flumen_config_set(config, "enable.auto.commit", "true"));
    subscriber = subscribed();
    EXPECT(next_offset() == 2);
    OK(flumen_subscriber_close(subscriber, WAIT_MS));
    flumen_subscriber_free(subscriber);
    subscriber = subscribed();
    EXPECT(next_offset() == 3 && next_event() == FLUMEN_EVENT_ASSIGNED);
    OK(flumen_subscriber_seek(subscriber, topic, 0, 6));
    while (!next_event()) EXPECT(flumen_subscriber_poll(subscriber, 10, &record) == FLUMEN_AGAIN);
    EXPECT(event.kind == FLUMEN_EVENT_RESET && event.from_offset == 6 && event.to_offset == 5);
}

static void test_assignment(void) {
    flumen_assignment all;
    for (int at = 0; at < 3; at++) produce(0);
    OK(flumen_config_set(config, "group.id", topic));
    OK(flumen_config_set(config, "enable.auto.commit", "false"));
    OK(flumen_config_set(config, "poll.stop.at.events", "true"));
    subscriber = subscribed();
    OK(flumen_subscriber_seek(subscriber, topic, 0, 1));
    EXPECT(flumen_subscriber_poll(subscriber, -1, &record) == FLUMEN_AGAIN);
    EXPECT(next_event() == FLUMEN_EVENT_ASSIGNED && !strcmp(event.topic, topic) && next_offset() == 1);
    OK(flumen_subscriber_pause(subscriber, topic, 0));
    EXPECT(flumen_subscriber_poll(subscriber, 100, &record) == FLUMEN_AGAIN);
    OK(flumen_subscriber_assignment(subscriber, &all));
    EXPECT(all.count == 1 && !strcmp(all.partitions->topic, topic) && all.partitions->is_paused && all.partitions->position == 2);
    OK(flumen_subscriber_unsubscribe(subscriber, topic, FLUMEN_PARTITION_ANY));
    EXPECT(next_event() == FLUMEN_EVENT_REVOKED);
    OK(flumen_subscriber_commit_offset(subscriber, topic, 0, position()));
    OK(flumen_subscriber_flush(subscriber, WAIT_MS));
    OK(flumen_subscriber_assignment(subscriber, &all));
    EXPECT(all.count == 0);
    // The pause and the seek have ended with the assignment.
    OK(flumen_subscriber_subscribe(subscriber, topic, FLUMEN_PARTITION_ANY));
    OK(flumen_subscriber_wait_ready(subscriber, WAIT_MS));
    EXPECT(next_event() == FLUMEN_EVENT_ASSIGNED && next_offset() == 2);
    OK(flumen_subscriber_unsubscribe(subscriber, topic, FLUMEN_PARTITION_ANY));
    EXPECT(next_event() == FLUMEN_EVENT_REVOKED);
    EXPECT(flumen_subscriber_poll(subscriber, -1, &record) == FLUMEN_AGAIN && next_event() == FLUMEN_EVENT_LOST);
    for (int at = 0; at < 2; at++) OK(flumen_subscriber_commit(subscriber));
    FAILS(flumen_subscriber_flush(subscriber, WAIT_MS), UNKNOWN_MEMBER, "from offset 2");
    OK(flumen_subscriber_close(subscriber, WAIT_MS));
}

static void wake_worker(int number) {
    (void)number;
    OK(flumen_worker_wake(worker));
}

static void *wake_subscriber(void *unused) {
    usleep(100000);
    OK(flumen_subscriber_wake(subscriber));
    return unused;
}

static void test_wake(void) {
    pthread_t thread;
    subscriber = subscribed();
    EXPECT(!pthread_create(&thread, NULL, wake_subscriber, NULL));
    EXPECT(flumen_subscriber_poll(subscriber, -1, &record) == FLUMEN_AGAIN && !pthread_join(thread, NULL));
    OK(flumen_worker_new(config, topic, &worker));
    signal(SIGALRM, wake_worker);
    ualarm(100000, 0);
    EXPECT(flumen_worker_poll(worker, -1, &record) == FLUMEN_AGAIN);
    // An early wake-up neither cuts a flush short nor gets lost in it.
    OK(flumen_producer_wake(producer));
    OK(flumen_producer_send(producer, topic, 0, &plain, 0));
    OK(flumen_producer_flush(producer, WAIT_MS));
    OK(delivered());
    EXPECT(flumen_producer_poll(producer, -1, &delivery) == FLUMEN_AGAIN);
    produce(0);
}

// Writes to a dead node must not raise SIGPIPE, and freeing must not wait for it.
static void test_outage(void) {
    OK(flumen_config_set(config, "group.id", topic));
    OK(flumen_config_set(config, "delivery.timeout.ms", "3000"));
    flumen_producer_free(producer);
    OK(flumen_producer_new(config, &producer));
    subscriber = subscribed();
    produce(0);
    EXPECT(next_offset() == 0);
    produce(0);
    kill(node, SIGKILL);
    for (int at = 0; at < 4; at++) {
        usleep(11000);
        OK(flumen_producer_send(producer, topic, 0, &plain, 0));
    }
    EXPECT(flumen_producer_flush(producer, 1500) == FLUMEN_AGAIN);
    FAILS(flumen_producer_connection_error(producer), CLOSED, "connect");
    EXPECT(delivered() == FLUMEN_ERROR_TIMEOUT);
}

static void on_malloc(const volatile void *pointer, size_t size) { allocations += pointer && size; }
static void on_free(const volatile void *pointer) { (void)pointer; }

// Sends and reads 200 records, `depth` at a time.
static void exchange(int depth, size_t size) {
    const flumen_message message = {.key = {"k", 1}, .value = {filler, size}, .headers = headers, .header_count = 2};
    for (int sent = 0; sent < 200;) {
        for (int at = 0; at < depth; at++) OK(flumen_producer_send(producer, topic, sent++ % PARTITIONS, &message, 0));
        for (int at = 0; at < depth; at++) OK(delivered());
        for (int at = 0; at < depth; at++) {
            OK(worker ? flumen_worker_poll(worker, WAIT_MS, &record) : flumen_subscriber_poll(subscriber, WAIT_MS, &record));
            if (worker) OK(flumen_worker_acknowledge(worker, record.partition, record.offset, FLUMEN_ACCEPT));
        }
        if (worker) OK(flumen_worker_flush(worker, WAIT_MS));
    }
}

// Buffers grow at first, and metadata is refreshed every few seconds. Most later rounds allocate nothing at all.
static void count_allocations(void) {
    EXPECT(__sanitizer_install_malloc_and_free_hooks(on_malloc, on_free));
    for (size_t size = 256; size <= 2048; size *= 8) {
        for (int depth = 1; depth <= 200; depth *= 200) {
            for (int round = 0, clean = 0; clean < 3; round++) {
                long before = allocations;
                exchange(depth, size);
                fprintf(stderr, "%zu B, %d in flight: %ld allocations\n", size, depth, allocations - before);
                clean += allocations == before;
                EXPECT(round < 100 && allocations > 0);
            }
        }
    }
}

static void test_allocations(void) {
    subscriber = subscribed();
    count_allocations();
}

static void test_worker_allocations(void) {
    OK(flumen_worker_new(config, topic, &worker));
    count_allocations();
}

int main(int argc, char **argv) {
    const struct {
        const char *name;
        void (*run)(void);
    } cases[] = {{"arguments", test_arguments}, {"contents", test_contents}, {"resources", test_resources},
                 {"descriptors", test_descriptors}, {"stack", test_stack},
                 {"offsets", test_offsets}, {"assignment", test_assignment}, {"wake", test_wake},
                 {"fork", test_fork}, {"group", test_group}, {"outage", test_outage},
                 {"allocations", test_allocations}, {"worker-allocations", test_worker_allocations}};
    EXPECT(argc == 4 && (node = atoi(argv[3])) > 1);
    topic = argv[1];
    OK(flumen_config_new(&config));
    OK(flumen_config_set(config, "bootstrap.servers", argv[2]));
    OK(flumen_producer_new(config, &producer));
    size_t at = 0;
    while (strcmp(cases[at].name, topic)) EXPECT(++at < sizeof cases / sizeof *cases);
    cases[at].run();
    flumen_worker_free(worker);
    flumen_subscriber_free(subscriber);
    flumen_producer_free(producer);
    flumen_config_free(config);
}
