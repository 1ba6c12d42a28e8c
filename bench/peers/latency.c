// The C loads of `latency`, which describes their input and output:
//   latency flumen|librdkafka ack|read SERVERS TOPIC [KEY VALUE]...
// `ack` times a record until its delivery report, and `read` until a subscriber on the same thread has it.
#include "turns.h"

#include <flumen.h>
#include <librdkafka/rdkafka.h>

#include <stdbool.h>
#include <string.h>

enum { WAIT_MS = 60000 };

static const char *servers, *topic;
static char value[RECORD_BYTES], **settings;
static bool reads, is_acked;
static flumen_producer *producer;
static flumen_subscriber *subscriber;
static rd_kafka_t *kafka;
static rd_kafka_topic_t *written, *consumed;

static void die(const char *why) { errx(1, "%s", why); }

static void check(int code) {
    if (code) die(code == FLUMEN_AGAIN ? "timed out" : flumen_last_error());
}

static void open_flumen(void) {
    flumen_config *config;
    check(flumen_config_new(&config));
    check(flumen_config_set(config, "bootstrap.servers", servers));
    for (char **pair = settings; *pair; pair += 2) check(flumen_config_set(config, pair[0], pair[1]));
    check(flumen_producer_new(config, &producer));
    check(flumen_subscriber_new(config, &subscriber));
    if (reads) check(flumen_subscriber_subscribe(subscriber, topic, 0));
}

static long exchange_flumen(void) {
    flumen_record record;
    flumen_delivery delivery;
    check(flumen_producer_send(producer, topic, 0, &(flumen_message){.value = {value, sizeof value}}, 0));
    // A producer that has to connect first needs polls of its own.
    for (int code; reads && (code = flumen_subscriber_poll(subscriber, 100, &record));) {
        check(code == FLUMEN_AGAIN ? flumen_producer_flush(producer, WAIT_MS) : code);
    }
    long read_at = now_ns();
    check(flumen_producer_poll(producer, WAIT_MS, &delivery));
    if (delivery.code) die(delivery.error);
    return reads ? read_at : now_ns();
}

static void on_delivery(rd_kafka_t *client, const rd_kafka_message_t *message, void *opaque) {
    (void)client, (void)opaque;
    if (message->err) die(rd_kafka_err2str(message->err));
    is_acked = true;
}

static rd_kafka_t *kafka_client(rd_kafka_type_t type) {
    char error[512];
    const char *pairs[] = {"bootstrap.servers", servers, "socket.nagle.disable", "true", "linger.ms", "0", "enable.idempotence", "true"};
    rd_kafka_conf_t *config = rd_kafka_conf_new();
    for (int at = 0; at < (type == RD_KAFKA_PRODUCER ? 8 : 4); at += 2) {
        if (rd_kafka_conf_set(config, pairs[at], pairs[at + 1], error, sizeof error)) die(error);
    }
    for (char **pair = settings; *pair; pair += 2) {
        if (rd_kafka_conf_set(config, pair[0], pair[1], error, sizeof error)) die(error);
    }
    if (type == RD_KAFKA_PRODUCER) rd_kafka_conf_set_dr_msg_cb(config, on_delivery);
    rd_kafka_t *client = rd_kafka_new(type, config, error, sizeof error);
    if (!client) die(error);
    return client;
}

static void open_kafka(void) {
    written = rd_kafka_topic_new(kafka = kafka_client(RD_KAFKA_PRODUCER), topic, NULL);
    if (!reads) return;
    consumed = rd_kafka_topic_new(kafka_client(RD_KAFKA_CONSUMER), topic, NULL);
    if (rd_kafka_consume_start(consumed, 0, RD_KAFKA_OFFSET_BEGINNING)) die("failed to start the consumer");
}

static long exchange_kafka(void) {
    if (rd_kafka_produce(written, 0, 0, value, sizeof value, NULL, 0, NULL)) die(rd_kafka_err2str(rd_kafka_last_error()));
    rd_kafka_message_t *record = reads ? rd_kafka_consume(consumed, 0, WAIT_MS) : NULL;
    long read_at = now_ns();
    if (reads && (!record || record->err)) die("failed to read a record");
    if (record) rd_kafka_message_destroy(record);
    for (is_acked = false; !is_acked;) rd_kafka_poll(kafka, WAIT_MS);
    return reads ? read_at : now_ns();
}

int main(int argc, char **argv) {
    if (argc < 5 || argc % 2 == 0) die("usage: latency flumen|librdkafka ack|read SERVERS TOPIC [KEY VALUE]...");
    bool is_native = !strcmp(argv[1], "flumen");
    reads = !strcmp(argv[2], "read"), servers = argv[3], topic = argv[4], settings = argv + 5;
    is_native ? open_flumen() : open_kafka();
    take_turns(is_native ? exchange_flumen : exchange_kafka);
}
