// A producer and a subscriber in one poll() loop. It writes numbered records to a topic, and prints as many from its start.
//   cc event_loop.c $(pkg-config --cflags --libs flumen) -o event_loop
//   ./event_loop ticks 1000 bootstrap.servers 127.0.0.1:9644
#include <flumen.h>

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

enum { UNREAD_MAX = 100 };

static void fail(const char *message) {
    fprintf(stderr, "%s\n", message);
    exit(1);
}

// Returns false for FLUMEN_AGAIN.
static int check(int code) {
    if (code != FLUMEN_OK && code != FLUMEN_AGAIN) fail(flumen_last_error());
    return code == FLUMEN_OK;
}

static int send_tick(flumen_producer *producer, const char *topic, long number) {
    char text[32];
    flumen_message message = {.value = {text, (size_t)snprintf(text, sizeof text, "tick %ld", number)}};
    return check(flumen_producer_send(producer, topic, FLUMEN_PARTITION_ANY, &message, (uint64_t)number));
}

static void wait_for_either(flumen_producer *producer, flumen_subscriber *subscriber) {
    flumen_wait_info writing, reading;
    check(flumen_producer_wait_info(producer, &writing));
    check(flumen_subscriber_wait_info(subscriber, &reading));
    struct pollfd fds[] = {{.fd = writing.fd, .events = POLLIN}, {.fd = reading.fd, .events = POLLIN}};
    poll(fds, 2, writing.timeout_ms < reading.timeout_ms ? writing.timeout_ms : reading.timeout_ms);
}

int main(int argc, char **argv) {
    if (argc < 3) fail("usage: event_loop TOPIC COUNT [KEY VALUE]...");
    flumen_config *config;
    flumen_producer *producer;
    flumen_subscriber *subscriber;
    check(flumen_config_new(&config));
    for (int at = 3; at < argc; at += 2) check(flumen_config_set(config, argv[at], argv[at + 1]));
    check(flumen_producer_new(config, &producer));
    check(flumen_subscriber_new(config, &subscriber));
    flumen_config_free(config);
    check(flumen_subscriber_subscribe(subscriber, argv[1], FLUMEN_PARTITION_ANY));

    for (long count = atol(argv[2]), sent = 0, acked = 0, read = 0; acked < count || read < count;) {
        while (sent < count && sent < read + UNREAD_MAX && send_tick(producer, argv[1], sent)) sent++;
        wait_for_either(producer, subscriber);
        for (flumen_delivery delivery; check(flumen_producer_poll(producer, 0, &delivery)); acked++) {
            if (delivery.code != FLUMEN_OK) fail(delivery.error);
        }
        for (flumen_record record; check(flumen_subscriber_poll(subscriber, 0, &record)); read++) {
            flumen_bytes value = record.message.value;
            if (read < count) printf("%.*s\n", (int)value.size, value.data ? (const char *)value.data : "");
        }
    }
    flumen_subscriber_free(subscriber);
    flumen_producer_free(producer);
}
