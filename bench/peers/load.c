/*
 * The load of `bench/peers/run`: one part against one broker a call, through librdkafka and its defaults, as any
 * client would use it. It never knows whose broker it talks to.
 *
 * On standard output stand "begin" when the measured time begins, and one line of JSON when it is over. Without
 * arguments it says which librdkafka it is.
 */
#include <librdkafka/rdkafka.h>
#include <poll.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { PATIENCE_SECONDS = 30, RECORD_BYTES_MAX = 65536, READ_BATCH = 1000, IN_A_ROW = 100, CROWD_WARM_UP_SECONDS = 3 };
static const int64_t SECOND = 1000000000;

static char record[RECORD_BYTES_MAX];
static atomic_long delivered, failed;

/* When each timed record was due, then how long its ack took after that, in ns; the record's opaque points here. */
static int64_t *times;

static void die(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    vfprintf(stderr, format, arguments);
    fputc('\n', stderr);
    exit(1);
}

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

/* Of all threads of this process. */
static double cpu_seconds(void) {
    struct timespec time;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void begin(void) {
    puts("begin");
    fflush(stdout);
}

static void on_delivery(rd_kafka_t *client, const rd_kafka_message_t *message, void *unused) {
    (void)client, (void)unused;
    if (message->err) {
        atomic_fetch_add(&failed, 1);
        return;
    }
    int64_t *time = message->_private;
    if (time) *time = now() - *time;
    atomic_fetch_add(&delivered, 1);
}

/* Applies the NAME=VALUE lines of the file that $LOAD_SETTINGS names: TLS and the login for a secured broker. */
static void apply_settings_file(rd_kafka_conf_t *settings) {
    const char *path = getenv("LOAD_SETTINGS");
    if (!path) return;
    FILE *file = fopen(path, "r");
    if (!file) die("failed to open %s", path);
    char name[128], value[4096], error[512];
    while (fscanf(file, " %127[^=]=%4095[^\n]", name, value) == 2)
        if (rd_kafka_conf_set(settings, name, value, error, sizeof error)) die("%s", error);
    fclose(file);
}

/* A client with librdkafka's defaults but for the given names and values, which end with NULL. */
static rd_kafka_t *client(rd_kafka_type_t type, const char *address, ...) {
    char error[512];
    rd_kafka_conf_t *settings = rd_kafka_conf_new();
    apply_settings_file(settings);
    va_list changed;
    va_start(changed, address);
    const char *name = "bootstrap.servers", *value = address;
    while (name) {
        if (rd_kafka_conf_set(settings, name, value, error, sizeof error)) die("%s", error);
        name = va_arg(changed, const char *);
        value = name ? va_arg(changed, const char *) : NULL;
    }
    if (type == RD_KAFKA_PRODUCER) rd_kafka_conf_set_dr_msg_cb(settings, on_delivery);
    rd_kafka_t *made = rd_kafka_new(type, settings, error, sizeof error);
    if (!made) die("%s", error);
    return made;
}

/* Partitions of a topic that have a leader. */
static int led(rd_kafka_t *client, const char *name) {
    const struct rd_kafka_metadata *found;
    rd_kafka_topic_t *topic = rd_kafka_topic_new(client, name, NULL);
    int count = 0;
    if (!rd_kafka_metadata(client, 0, topic, &found, PATIENCE_SECONDS * 1000)) {
        for (int at = 0; at < found->topics[0].partition_cnt; at++)
            count += found->topics[0].partitions[at].leader >= 0;
        rd_kafka_metadata_destroy(found);
    }
    rd_kafka_topic_destroy(topic);
    return count;
}

/* Waits for a topic to be created or deleted. */
static void settle(rd_kafka_queue_t *answers, const char *name) {
    rd_kafka_event_t *answer = rd_kafka_queue_poll(answers, PATIENCE_SECONDS * 1000);
    if (!answer) die("%s: no answer", name);
    if (rd_kafka_event_error(answer)) die("%s: %s", name, rd_kafka_event_error_string(answer));
    size_t count;
    const rd_kafka_topic_result_t **topics =
        rd_kafka_event_type(answer) == RD_KAFKA_EVENT_CREATETOPICS_RESULT
            ? rd_kafka_CreateTopics_result_topics(rd_kafka_event_CreateTopics_result(answer), &count)
            : rd_kafka_DeleteTopics_result_topics(rd_kafka_event_DeleteTopics_result(answer), &count);
    rd_kafka_resp_err_t error = rd_kafka_topic_result_error(topics[0]);
    if (error) die("%s: %s", name, rd_kafka_err2str(error));
}

static void create(const char *address, const char *name, int partitions, int replicas) {
    char error[512];
    rd_kafka_t *admin = client(RD_KAFKA_PRODUCER, address, NULL);
    rd_kafka_queue_t *answers = rd_kafka_queue_new(admin);
    rd_kafka_NewTopic_t *topic = rd_kafka_NewTopic_new(name, partitions, replicas, error, sizeof error);
    if (!topic) die("%s", error);
    rd_kafka_CreateTopics(admin, &topic, 1, NULL, answers);
    settle(answers, name);
    for (int64_t until = now() + PATIENCE_SECONDS * SECOND; led(admin, name) != partitions; usleep(50000))
        if (now() > until) die("%s has partitions without a leader", name);
}

static void drop(const char *address, const char *name) {
    rd_kafka_t *admin = client(RD_KAFKA_PRODUCER, address, NULL);
    rd_kafka_queue_t *answers = rd_kafka_queue_new(admin);
    rd_kafka_DeleteTopic_t *topic = rd_kafka_DeleteTopic_new(name);
    rd_kafka_DeleteTopics(admin, &topic, 1, NULL, answers);
    settle(answers, name);
}

/* Sends one record; waits while the client's queue is full. The record is not copied, since it never changes. */
static void produce(rd_kafka_topic_t *topic, rd_kafka_t *producer, int partition, size_t bytes, int64_t *time) {
    while (rd_kafka_produce(topic, partition, 0, record, bytes, NULL, 0, time)) {
        if (rd_kafka_last_error() != RD_KAFKA_RESP_ERR__QUEUE_FULL)
            die("refused: %s", rd_kafka_err2str(rd_kafka_last_error()));
        rd_kafka_poll(producer, 1);
    }
}

static void await(rd_kafka_t *producer, long count) {
    int64_t until = now() + PATIENCE_SECONDS * SECOND;
    while (delivered + failed < count && now() < until) rd_kafka_poll(producer, 100);
}

static int by_size(const void *left, const void *right) {
    int64_t one = *(const int64_t *)left, other = *(const int64_t *)right;
    return (one > other) - (one < other);
}

static void print_latency(long count, double seconds) {
    if (failed || !count) die("%ld records failed, of %ld", failed, count);
    qsort(times, count, sizeof *times, by_size);
    double p50 = times[count / 2], p99 = times[count * 99 / 100], p999 = times[count * 999 / 1000];
    printf("{\"records\": %ld, \"seconds\": %.3f, \"p50_us\": %.1f, \"p99_us\": %.1f, \"p999_us\": %.1f}\n",
           count, seconds, p50 / 1e3, p99 / 1e3, p999 / 1e3);
}

/* One record in flight, none waits for company. */
static void single(const char *address, const char *name, size_t bytes, int seconds) {
    enum { WARM_UP = 500, RATE_MAX = 100000 };
    rd_kafka_t *producer = client(RD_KAFKA_PRODUCER, address, "linger.ms", "0", NULL);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(producer, name, NULL);
    times = calloc((size_t)seconds * RATE_MAX, sizeof *times);
    for (long count = 1; count <= WARM_UP; count++) {
        produce(topic, producer, 0, bytes, NULL);
        await(producer, count);
    }
    begin();
    int64_t began = now(), until = began + seconds * SECOND;
    long count = 0;
    for (; now() < until && count < (long)seconds * RATE_MAX; count++) {
        times[count] = now();
        produce(topic, producer, 0, bytes, &times[count]);
        await(producer, WARM_UP + count + 1);
    }
    if (delivered != WARM_UP + count) die("an ack did not come within %d s", PATIENCE_SECONDS);
    print_latency(count, (now() - began) / 1e9);
}

/* To all partitions, as fast as it goes or at a rate of records a second. */
static void bulk(const char *address, const char *name, size_t bytes, int seconds, long rate) {
    /* Only small requests need the settings file to turn Nagle's algorithm off. */
    char nagle[8];
    size_t size = sizeof nagle;
    rd_kafka_conf_t *defaults = rd_kafka_conf_new();
    if (rd_kafka_conf_get(defaults, "socket.nagle.disable", nagle, &size)) die("failed to read a default setting");
    rd_kafka_conf_destroy(defaults);
    rd_kafka_t *producer = client(RD_KAFKA_PRODUCER, address, "socket.nagle.disable", nagle, NULL);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(producer, name, NULL);
    led(producer, name);
    begin();
    int64_t began = now(), until = began + seconds * SECOND;
    long count = 0;
    while (now() < until) {
        for (int at = 0; at < IN_A_ROW; at++) produce(topic, producer, RD_KAFKA_PARTITION_UA, bytes, NULL);
        count += IN_A_ROW;
        rd_kafka_poll(producer, 0);
        while (rate && now() < began + count * SECOND / rate) usleep(1000);
    }
    rd_kafka_flush(producer, PATIENCE_SECONDS * 1000);
    if (delivered != count) die("%ld of %ld records were acked", delivered, count);
    printf("{\"records\": %ld, \"seconds\": %.3f}\n", count, (now() - began) / 1e9);
}

/* All that bulk wrote. The time begins with the first records. */
static void read_back(const char *address, const char *name, int partitions, long records) {
    rd_kafka_t *consumer = client(RD_KAFKA_CONSUMER, address, "group.id", "reader", NULL);
    rd_kafka_topic_partition_list_t *places = rd_kafka_topic_partition_list_new(partitions);
    for (int at = 0; at < partitions; at++) rd_kafka_topic_partition_list_add(places, name, at)->offset = 0;
    rd_kafka_poll_set_consumer(consumer);
    rd_kafka_assign(consumer, places);
    rd_kafka_queue_t *queue = rd_kafka_queue_get_consumer(consumer);
    static rd_kafka_message_t *found[READ_BATCH];
    int64_t began = 0, heard = now();
    long first = 0, count = 0;
    double cpu = 0;
    while (count < records) {
        /* It waits until all that it may give are there. */
        size_t most = records - count < READ_BATCH ? records - count : READ_BATCH;
        ssize_t got = rd_kafka_consume_batch_queue(queue, 100, found, most);
        for (ssize_t at = 0; at < got; at++) {
            if (found[at]->err) die("%s", rd_kafka_message_errstr(found[at]));
            rd_kafka_message_destroy(found[at]);
        }
        if (got > 0) count += got, heard = now();
        if (now() - heard > PATIENCE_SECONDS * SECOND) die("%ld of %ld records came", count, records);
        if (!began && got > 0) began = now(), first = got, cpu = cpu_seconds(), begin();
    }
    printf("{\"records\": %ld, \"seconds\": %.6f, \"client_cpu_seconds\": %.6f}\n",
           count - first, (now() - began) / 1e9, cpu_seconds() - cpu);
}

static void *take_reports(void *producer) {
    for (;;) rd_kafka_poll(producer, PATIENCE_SECONDS * 1000);
    return NULL;
}

static void sleep_until(int64_t due) {
    struct timespec wake = {due / SECOND, due % SECOND};
    while (now() < due) clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &wake, NULL);
}

/* Records at a steady rate, whatever the broker does; latency counts from when a record was due. */
static void open_loop(const char *address, const char *name, int partitions, size_t bytes, int rate, int seconds) {
    rd_kafka_t *producer = client(RD_KAFKA_PRODUCER, address, "linger.ms", "0", NULL);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(producer, name, NULL);
    long count = (long)rate * seconds;
    times = calloc(count, sizeof *times);
    /* These open the connections. The first writes to the other partitions are measured. */
    int warm = partitions < 6 ? partitions : 6;
    for (int at = 0; at < warm; at++) produce(topic, producer, at, bytes, NULL);
    await(producer, warm);
    pthread_t reports;
    pthread_create(&reports, NULL, take_reports, producer);
    prctl(PR_SET_TIMERSLACK, 1);
    begin();
    int64_t began = now();
    for (long at = 0; at < count; at++) {
        int64_t due = began + at * SECOND / rate;
        sleep_until(due);
        times[at] = due;
        produce(topic, producer, at % partitions, bytes, &times[at]);
    }
    await(producer, warm + count);
    if (delivered != warm + count) die("%ld of %ld records were acked", delivered - warm, count);
    print_latency(count, (now() - began) / 1e9);
}

static void wait_until_delivered(long count) {
    for (int64_t until = now() + 4 * PATIENCE_SECONDS * SECOND; delivered < count; usleep(1000))
        if (failed || now() > until) die("%ld of %ld records arrived", delivered, count);
}

/* For each offset of the feed, the subscribers that have not received it yet. */
static atomic_int *subscribers_left;

static void *subscribe(void *topic) {
    if (rd_kafka_consume_start(topic, 0, 0)) die("failed to subscribe: %s", rd_kafka_err2str(rd_kafka_last_error()));
    for (;;) {
        rd_kafka_message_t *message = rd_kafka_consume(topic, 0, PATIENCE_SECONDS * 1000);
        if (!message) continue;
        if (message->err) die("%s", rd_kafka_message_errstr(message));
        if (atomic_fetch_sub(&subscribers_left[message->offset], 1) == 1) {
            times[message->offset] = now() - times[message->offset];
            atomic_fetch_add(&delivered, 1);
        }
        rd_kafka_message_destroy(message);
    }
    return NULL;
}

/* A steady rate to one empty partition. Latency counts from when a record was due until its last subscriber has it. */
static void feed(const char *address, const char *name, int subscribers, size_t bytes, int rate, int seconds) {
    long warm = (long)rate * CROWD_WARM_UP_SECONDS, count = (long)rate * seconds;
    times = calloc(1 + warm + count, sizeof *times);
    subscribers_left = calloc(1 + warm + count, sizeof *subscribers_left);
    for (long at = 0; at <= warm + count; at++) subscribers_left[at] = subscribers;
    for (int at = 0; at < subscribers; at++) {
        pthread_t thread;
        rd_kafka_topic_t *topic = rd_kafka_topic_new(client(RD_KAFKA_CONSUMER, address, NULL), name, NULL);
        if (pthread_create(&thread, NULL, subscribe, topic)) die("failed to start a thread; raise `ulimit -u`");
    }
    /* It is never polled, so only the subscribers count deliveries. */
    rd_kafka_t *producer = client(RD_KAFKA_PRODUCER, address, "linger.ms", "0", "socket.nagle.disable", "true", NULL);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(producer, name, NULL);
    produce(topic, producer, 0, bytes, NULL);
    wait_until_delivered(1);
    int64_t began = now();
    for (long at = 1; at <= warm + count; at++) {
        if (at == 1 + warm) begin();
        sleep_until(times[at] = began + at * SECOND / rate);
        produce(topic, producer, 0, bytes, NULL);
    }
    wait_until_delivered(1 + warm + count);
    times += 1 + warm;
    print_latency(count, seconds);
}

/* Idempotent producers that each send one record a second, evenly spaced. Latency counts from when a record was due. */
static void fleet(const char *address, const char *name, int producers, int partitions, size_t bytes, int seconds) {
    long warm = (long)producers * CROWD_WARM_UP_SECONDS, count = (long)producers * seconds;
    times = calloc(warm + count, sizeof *times);
    rd_kafka_t **clients = calloc(producers, sizeof *clients);
    rd_kafka_topic_t **topics = calloc(producers, sizeof *topics);
    for (int at = 0; at < producers; at++) {
        pthread_t thread;
        clients[at] = client(RD_KAFKA_PRODUCER, address, "linger.ms", "0", "enable.idempotence", "true", NULL);
        topics[at] = rd_kafka_topic_new(clients[at], name, NULL);
        if (pthread_create(&thread, NULL, take_reports, clients[at])) die("failed to start a thread; raise `ulimit -u`");
        produce(topics[at], clients[at], at % partitions, bytes, NULL);
    }
    wait_until_delivered(producers);
    int64_t began = now();
    for (long at = 0; at < warm + count; at++) {
        if (at == warm) begin();
        sleep_until(times[at] = began + at * SECOND / producers);
        produce(topics[at % producers], clients[at % producers], at % producers % partitions, bytes, &times[at]);
    }
    wait_until_delivered(producers + warm + count);
    times += warm;
    print_latency(count, seconds);
}

/* Groups whose members hold a partition each, and have nothing to read. */
static void idle(const char *address, const char *name, int groups, int members, int seconds) {
    int count = groups * members;
    rd_kafka_t **consumers = calloc(count, sizeof *consumers);
    rd_kafka_topic_partition_list_t *topics = rd_kafka_topic_partition_list_new(1), *held;
    rd_kafka_topic_partition_list_add(topics, name, RD_KAFKA_PARTITION_UA);
    for (int at = 0; at < count; at++) {
        char group[32];
        snprintf(group, sizeof group, "idle-%d", at / members);
        consumers[at] = client(RD_KAFKA_CONSUMER, address, "group.id", group, "fetch.wait.max.ms", "5000",
                               "heartbeat.interval.ms", "3000", NULL);
        rd_kafka_poll_set_consumer(consumers[at]);
        rd_kafka_subscribe(consumers[at], topics);
    }
    int64_t until = now() + 4 * PATIENCE_SECONDS * SECOND;
    for (int settled = 0; settled < count; usleep(50000)) {
        if (now() > until) die("%d of %d members hold a partition", settled, count);
        settled = 0;
        for (int at = 0; at < count; at++) {
            rd_kafka_message_t *message = rd_kafka_consumer_poll(consumers[at], 0);
            if (message) rd_kafka_message_destroy(message);
            if (rd_kafka_assignment(consumers[at], &held)) continue;
            settled += held->cnt == 1;
            rd_kafka_topic_partition_list_destroy(held);
        }
    }
    struct timespec wait = {seconds, 0};
    begin();
    nanosleep(&wait, NULL);
    printf("{\"records\": 0, \"seconds\": %d}\n", seconds);
}

/* Like open_loop, but until standard input closes. Prints each record's due time on CLOCK_MONOTONIC and its latency, in ns. */
static void probe(const char *address, const char *name, int partitions, size_t bytes, int rate) {
    enum { SECONDS_MAX = 7200 };
    rd_kafka_t *producer = client(RD_KAFKA_PRODUCER, address, "linger.ms", "0", "socket.nagle.disable", "true", NULL);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(producer, name, NULL);
    times = calloc((size_t)rate * SECONDS_MAX, sizeof *times);
    for (int at = 0; at < partitions; at++) produce(topic, producer, at, bytes, NULL);
    await(producer, partitions);
    pthread_t reports;
    pthread_create(&reports, NULL, take_reports, producer);
    prctl(PR_SET_TIMERSLACK, 1);
    begin();
    int64_t began = now();
    long count = 0;
    for (struct pollfd input = {.fd = 0, .events = POLLIN}; !poll(&input, 1, 0); count++) {
        if (count == (long)rate * SECONDS_MAX) die("the probe was not stopped within %d s", SECONDS_MAX);
        int64_t due = began + count * SECOND / rate;
        sleep_until(due);
        times[count] = due;
        produce(topic, producer, count % partitions, bytes, &times[count]);
    }
    await(producer, partitions + count);
    if (delivered != partitions + count) die("%ld of %ld records were acked", delivered - partitions, count);
    printf("[");
    for (long at = 0; at < count; at++)
        printf("%s[%lld, %lld]", at ? ", " : "", (long long)(began + at * SECOND / rate), (long long)times[at]);
    puts("]");
}

int main(int count, char **words) {
    if (count < 4) {
        printf("librdkafka %s\n", rd_kafka_version_str());
        return 0;
    }
    const char *address = words[1], *verb = words[2], *topic = words[3];
    long number[4] = {0};
    for (int at = 4; at < count && at < 8; at++) number[at - 4] = atol(words[at]);
    srandom(1);
    for (int at = 0; at < RECORD_BYTES_MAX; at++) record[at] = (char)random();

    if (!strcmp(verb, "create")) create(address, topic, number[0], number[1]);
    else if (!strcmp(verb, "delete")) drop(address, topic);
    else if (!strcmp(verb, "single")) single(address, topic, number[0], number[1]);
    else if (!strcmp(verb, "bulk")) bulk(address, topic, number[0], number[1], number[2]);
    else if (!strcmp(verb, "read")) read_back(address, topic, number[0], number[1]);
    else if (!strcmp(verb, "open")) open_loop(address, topic, number[0], number[1], number[2], number[3]);
    else if (!strcmp(verb, "feed")) feed(address, topic, number[0], number[1], number[2], number[3]);
    else if (!strcmp(verb, "fleet")) fleet(address, topic, number[0], number[1], number[2], number[3]);
    else if (!strcmp(verb, "idle")) idle(address, topic, number[0], number[1], number[2]);
    else if (!strcmp(verb, "probe")) probe(address, topic, number[0], number[1], number[2]);
    else die("use: load ADDRESS create|delete|single|bulk|read|open|feed|fleet|idle|probe TOPIC [ARGUMENT...]");
    /* What the client still holds goes with the process. */
    fflush(stdout);
    _Exit(0);
}
