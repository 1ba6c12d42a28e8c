// The C client of Flumen. The manual is docs/reference/c-client.md. License: Apache-2.0.
//
// - A function that returns int returns FLUMEN_OK, FLUMEN_AGAIN or an error code. flumen_last_error() has the message.
// - The library has no thread and no callbacks. A handle works only during its calls, on one thread at a time.
// - A call waits no longer than its timeout_ms: 0 never blocks, and -1 waits indefinitely. Other calls never block.
//   The only exception is described at flumen_worker_poll.
// - An event loop polls a handle until FLUMEN_AGAIN, and then waits as the handle's wait_info function says.
// - A pointer argument must be valid during the call, and is not kept. A null pointer gets an error code.
//   Strings are UTF-8 and end in a zero byte.
// - The pointers in a result stay valid until the next poll of the same handle, or until the handle is freed.

#ifndef FLUMEN_H
#define FLUMEN_H

// Generated from the Rust sources: BLESS=1 cargo test -p flumen-client-c

#include <stddef.h>
#include <stdint.h>

// The error codes of the protocol. A later release may add more.
#define FLUMEN_ERROR_NOT_READY 1
#define FLUMEN_ERROR_BUSY 2
#define FLUMEN_ERROR_TIMEOUT 3
#define FLUMEN_ERROR_READ_FAILED 4
#define FLUMEN_ERROR_NOT_ENOUGH_REPLICAS 5
#define FLUMEN_ERROR_NOT_LEADER 10
#define FLUMEN_ERROR_WRONG_SHARD 11
#define FLUMEN_ERROR_FENCED_EPOCH 12
#define FLUMEN_ERROR_UNKNOWN_EPOCH 13
#define FLUMEN_ERROR_INVALID_REQUEST 20
#define FLUMEN_ERROR_INVALID_BATCH 21
#define FLUMEN_ERROR_BATCH_CHECKSUM 22
#define FLUMEN_ERROR_BATCH_TOO_LARGE 23
#define FLUMEN_ERROR_INVALID_TIMESTAMP 24
#define FLUMEN_ERROR_UNKNOWN_TOPIC 25
#define FLUMEN_ERROR_TOPIC_EXISTS 26
#define FLUMEN_ERROR_INVALID_NAME 27
#define FLUMEN_ERROR_INVALID_SETTING 28
#define FLUMEN_ERROR_INVALID_PARTITIONS 29
#define FLUMEN_ERROR_OFFSET_OUT_OF_RANGE 30
#define FLUMEN_ERROR_OUT_OF_ORDER_SEQUENCE 31
#define FLUMEN_ERROR_PRODUCER_FENCED 32
#define FLUMEN_ERROR_UNKNOWN_GROUP 33
#define FLUMEN_ERROR_UNSUPPORTED 34
#define FLUMEN_ERROR_DUPLICATE_SEQUENCE 35
#define FLUMEN_ERROR_INVALID_REPLICATION 36
#define FLUMEN_ERROR_DISK_FULL 40
#define FLUMEN_ERROR_LIMIT_REACHED 41
#define FLUMEN_ERROR_CORRUPT 50
#define FLUMEN_ERROR_LOG_FAILED 51
#define FLUMEN_ERROR_CLOSED 60
#define FLUMEN_ERROR_UNKNOWN_MEMBER 70
#define FLUMEN_ERROR_ILLEGAL_GENERATION 71
#define FLUMEN_ERROR_REBALANCE_IN_PROGRESS 72
#define FLUMEN_ERROR_INCONSISTENT_PROTOCOL 73
#define FLUMEN_ERROR_FENCED_INSTANCE 74
#define FLUMEN_ERROR_INVALID_GROUP 75
#define FLUMEN_ERROR_INVALID_SESSION_TIMEOUT 76
#define FLUMEN_ERROR_GROUP_FULL 77
#define FLUMEN_ERROR_GROUP_NOT_EMPTY 78
#define FLUMEN_ERROR_GROUP_SUBSCRIBED 79
#define FLUMEN_ERROR_METADATA_TOO_LARGE 80
#define FLUMEN_ERROR_NOT_ACQUIRED 81
#define FLUMEN_ERROR_FENCED_MEMBER_EPOCH 82
#define FLUMEN_ERROR_STALE_MEMBER_EPOCH 83
#define FLUMEN_ERROR_UNRELEASED_INSTANCE 84
#define FLUMEN_ERROR_UNSUPPORTED_ASSIGNOR 85
#define FLUMEN_ERROR_INVALID_PATTERN 86
#define FLUMEN_ERROR_AUTHENTICATION_FAILED 90
#define FLUMEN_ERROR_TOPIC_AUTHORIZATION_FAILED 91
#define FLUMEN_ERROR_GROUP_AUTHORIZATION_FAILED 92
#define FLUMEN_ERROR_CLUSTER_AUTHORIZATION_FAILED 93
#define FLUMEN_ERROR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED 94
#define FLUMEN_ERROR_SECURITY_DISABLED 95
#define FLUMEN_ERROR_UNKNOWN_USER 96
#define FLUMEN_ERROR_USER_EXISTS 97
#define FLUMEN_ERROR_INVALID_CREDENTIAL 98
#define FLUMEN_ERROR_TLS 99
#define FLUMEN_ERROR_INVALID_TRANSACTION_STATE 110
#define FLUMEN_ERROR_UNKNOWN_TRANSACTIONAL_ID 111
#define FLUMEN_ERROR_INVALID_TRANSACTION_TIMEOUT 112
#define FLUMEN_ERROR_CONCURRENT_TRANSACTIONS 113
#define FLUMEN_ERROR_OFFSET_MISMATCH 120

// The subscriber reads the partition from now on.
#define FLUMEN_EVENT_ASSIGNED 1

// The consumer group takes the partition back. No more records follow, and a commit is possible for ten
// seconds.
#define FLUMEN_EVENT_REVOKED 2

// The partition is gone without that commit, or without a revocation. Its uncommitted records are read
// again.
#define FLUMEN_EVENT_LOST 3

// Records were deleted before they were read. Compaction does not count.
#define FLUMEN_EVENT_GAP 4

// The position was beyond the end of the log, and auto.offset.reset has moved it back.
#define FLUMEN_EVENT_RESET 5

// A producer chooses the partition by key, as Kafka's Java client does. A subscriber reads all partitions.
#define FLUMEN_PARTITION_ANY -1

// Success.
#define FLUMEN_OK 0

// Not yet: there is no result, or a producer's buffer is full. Poll, and call again.
#define FLUMEN_AGAIN -1

// An argument is null, out of range, or a handle that another thread is using or a parent process has
// created.
#define FLUMEN_ERROR_ARGUMENT -2

// A bug in the library. The handle can only be freed.
#define FLUMEN_ERROR_INTERNAL -3

// Seeks to the end of the log.
#define FLUMEN_OFFSET_LATEST -1

// Seeks to the log start offset.
#define FLUMEN_OFFSET_EARLIEST -2

// The record was processed, and is removed from the queue.
#define FLUMEN_ACCEPT 1

// The record is redelivered after the queue's retry delay.
#define FLUMEN_RELEASE 2

// The record can never be processed, and moves to the dead-letter topic.
#define FLUMEN_REJECT 3

// The record was not processed. It is available again at once, and this delivery does not count.
#define FLUMEN_PUT_BACK 4

// Settings, from which any number of handles can be created.
typedef struct flumen_config flumen_config;

// Sends records.
typedef struct flumen_producer flumen_producer;

// Reads records, alone or as a member of a consumer group.
typedef struct flumen_subscriber flumen_subscriber;

// Acquires records from a queue.
typedef struct flumen_worker flumen_worker;

// A partition that a subscriber reads.
typedef struct flumen_partition {
  // The topic.
  const char *topic;
  // The partition.
  int32_t partition;
  // 1 if it is paused, and otherwise 0.
  int is_paused;
  // The next offset to read, or -1 while that is unknown.
  int64_t position;
} flumen_partition;

// All partitions that a subscriber reads.
typedef struct flumen_assignment {
  // The partitions.
  const struct flumen_partition *partitions;
  // The number of partitions.
  size_t count;
} flumen_assignment;

// A change of a subscriber's partition.
typedef struct flumen_event {
  // The topic.
  const char *topic;
  // The partition.
  int32_t partition;
  // A FLUMEN_EVENT constant. Ignore those that you do not know.
  int kind;
  // The position before a gap or a reset; otherwise -1.
  int64_t from_offset;
  // The position after a gap or a reset; otherwise -1.
  int64_t to_offset;
} flumen_event;

// Borrowed bytes. A null `data` with size 0 is a null key or value, which differs from an empty one.
typedef struct flumen_bytes {
  // The first byte.
  const void *data;
  // The number of bytes.
  size_t size;
} flumen_bytes;

// A header of a record.
typedef struct flumen_header {
  // The key, UTF-8 by convention.
  struct flumen_bytes key;
  // The value.
  struct flumen_bytes value;
} flumen_header;

// The contents of a record. Initialize unused fields to zero.
typedef struct flumen_message {
  // The key.
  struct flumen_bytes key;
  // The value. Null is a tombstone.
  struct flumen_bytes value;
  // The headers, in order.
  const struct flumen_header *headers;
  // The number of headers.
  size_t header_count;
  // Milliseconds since 1970. A producer replaces 0 with the current time.
  int64_t timestamp_ms;
} flumen_message;

// The result of a send. A number that is unknown or does not apply is -1.
typedef struct flumen_delivery {
  // The tag of the send.
  uint64_t tag;
  // FLUMEN_OK, or the error. After FLUMEN_ERROR_TIMEOUT, the records may or may not be stored.
  int code;
  // The partition. It is -1 only if a record with FLUMEN_PARTITION_ANY failed before one was chosen.
  int32_t partition;
  // The offset of the first record.
  int64_t offset;
  // With FLUMEN_ERROR_OFFSET_MISMATCH, the offset at which the partition ends.
  int64_t end_offset;
  // The leader's timestamp, if the topic uses LogAppendTime.
  int64_t append_time_ms;
  // The error's message, or an empty string.
  const char *error;
} flumen_delivery;

// When to poll a handle again. Get it just before each wait.
typedef struct flumen_wait_info {
  // When this descriptor is readable (level-triggered). It never changes. Do not read or close it.
  int fd;
  // At the latest after this time. It is 0 if a result is ready.
  int timeout_ms;
} flumen_wait_info;

// A record that was read.
typedef struct flumen_record {
  // Its topic or queue.
  const char *topic;
  // Its partition.
  int32_t partition;
  // From a worker, a lower bound on its deliveries, including this one. Otherwise 0.
  int32_t delivery_count;
  // Its offset.
  int64_t offset;
  // Its contents.
  struct flumen_message message;
} flumen_record;

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

// Returns FLUMEN_OK once every partition has its position, so that no later record is missed; or
// FLUMEN_AGAIN. A member needs at least one partition. An error is one that a poll would have returned.
int flumen_subscriber_wait_ready(struct flumen_subscriber *subscriber, int timeout_ms);

// Returns the next offset to read in an assigned partition, or FLUMEN_AGAIN while that is unknown.
int flumen_subscriber_position(struct flumen_subscriber *subscriber,
                               const char *topic,
                               int32_t partition,
                               int timeout_ms,
                               int64_t *out);

// Asks the leader of any partition for its last stable offset: the position of a subscriber that has caught
// up. After FLUMEN_AGAIN, the next call for the partition continues the same request.
int flumen_subscriber_end_offset(struct flumen_subscriber *subscriber,
                                 const char *topic,
                                 int32_t partition,
                                 int timeout_ms,
                                 int64_t *out);

// Returns the partitions that the subscriber reads now. They are valid until the next call of this function.
int flumen_subscriber_assignment(struct flumen_subscriber *subscriber, struct flumen_assignment *out);

// Returns the next event that the other calls have noticed, or FLUMEN_AGAIN. It is valid until the next one.
int flumen_subscriber_next_event(struct flumen_subscriber *subscriber, struct flumen_event *out);

// Creates the default settings.
int flumen_config_new(struct flumen_config **out);

// Changes a setting for the handles that are created afterwards. A setting that names a file reads it now.
int flumen_config_set(struct flumen_config *config, const char *key, const char *value);

// Frees settings. The handles that were created from them remain valid. Null is ignored.
void flumen_config_free(struct flumen_config *config);

// Creates a producer, which connects on its first send.
int flumen_producer_new(const struct flumen_config *config, struct flumen_producer **out);

// Copies a record and starts to send it. After FLUMEN_OK, a poll returns one delivery with this tag.
// FLUMEN_AGAIN means that the buffer is full.
int flumen_producer_send(struct flumen_producer *producer,
                         const char *topic,
                         int32_t partition,
                         const struct flumen_message *message,
                         uint64_t tag);

// Like flumen_producer_send, but appends the records, all or none, only if the partition ends at
// expected_offset. If their delivery fails, so do all later sends to the partition, until
// flumen_producer_resume.
int flumen_producer_send_at(struct flumen_producer *producer,
                            const char *topic,
                            int32_t partition,
                            int64_t expected_offset,
                            const struct flumen_message *messages,
                            size_t count,
                            uint64_t tag);

// Accepts records for a partition again after a conditional append has failed.
int flumen_producer_resume(struct flumen_producer *producer, const char *topic, int32_t partition);

// Returns the next delivery, or FLUMEN_AGAIN. Check the delivery's own code.
int flumen_producer_poll(struct flumen_producer *producer, int timeout_ms, struct flumen_delivery *out);

// Sends all buffered records. FLUMEN_OK means that all deliveries are ready to be polled, not that they
// succeeded.
int flumen_producer_flush(struct flumen_producer *producer, int timeout_ms);

// Makes the poll that waits now, or else the next that finds nothing, return FLUMEN_AGAIN.
// Any thread or signal handler may call it until the handle is freed.
int flumen_producer_wake(const struct flumen_producer *producer);

// Says when to poll again.
int flumen_producer_wait_info(struct flumen_producer *producer, struct flumen_wait_info *out);

// Returns the connection error that the producer is retrying, if there is one. For logs and health checks.
int flumen_producer_connection_error(struct flumen_producer *producer);

// Frees a producer. Records without a delivery may be lost, so flush first. Null is ignored.
void flumen_producer_free(struct flumen_producer *producer);

// The message of the last error code that a function returned on this thread. Valid until the next one;
// never null.
const char *flumen_last_error(void);

// The library's version, such as "0.1.1".
const char *flumen_version(void);

// Creates a subscriber without topics. With the setting group.id, it is a member of that consumer group.
int flumen_subscriber_new(const struct flumen_config *config, struct flumen_subscriber **out);

// Subscribes to a partition, or with FLUMEN_PARTITION_ANY to the whole topic. A group member must use the
// latter.
int flumen_subscriber_subscribe(struct flumen_subscriber *subscriber, const char *topic, int32_t partition);

// Ends a subscription to a partition, or with FLUMEN_PARTITION_ANY all subscriptions to the topic.
int flumen_subscriber_unsubscribe(struct flumen_subscriber *subscriber, const char *topic, int32_t partition);

// Holds back the records of a partition until it is resumed or reassigned. FLUMEN_PARTITION_ANY pauses the
// topic, including the partitions that are assigned later. A member must keep polling.
int flumen_subscriber_pause(struct flumen_subscriber *subscriber, const char *topic, int32_t partition);

// Continues a partition, or with FLUMEN_PARTITION_ANY the topic, after the last record that was polled.
int flumen_subscriber_resume(struct flumen_subscriber *subscriber, const char *topic, int32_t partition);

// Moves a partition that this subscriber reads to an offset, FLUMEN_OFFSET_EARLIEST or FLUMEN_OFFSET_LATEST.
// Directly after a subscription to the whole topic, it takes effect with the topic's first assignment.
// If that lacks the partition, a poll returns the error.
int flumen_subscriber_seek(struct flumen_subscriber *subscriber, const char *topic, int32_t partition, int64_t offset);

// Moves a partition to its first record at or after a time.
int flumen_subscriber_seek_time(struct flumen_subscriber *subscriber,
                                const char *topic,
                                int32_t partition,
                                int64_t timestamp_ms);

// Returns the next record, or FLUMEN_AGAIN. An error stops one partition, and the others continue.
int flumen_subscriber_poll(struct flumen_subscriber *subscriber, int timeout_ms, struct flumen_record *out);

// Keeps the group membership without taking a record. A member must call this or poll every few seconds.
int flumen_subscriber_keep_alive(struct flumen_subscriber *subscriber);

// Starts to commit the offsets after all records that were polled. It needs group.id or subscription.name.
int flumen_subscriber_commit(struct flumen_subscriber *subscriber);

// Starts to commit an offset, that of the next record to read, in an assigned partition. The position stays.
int flumen_subscriber_commit_offset(struct flumen_subscriber *subscriber,
                                    const char *topic,
                                    int32_t partition,
                                    int64_t offset);

// Returns the result of the commits since the last result, or FLUMEN_AGAIN.
// FLUMEN_ERROR_UNKNOWN_MEMBER means that the member lost a partition before its records were committed.
int flumen_subscriber_flush(struct flumen_subscriber *subscriber, int timeout_ms);

// Flushes, and leaves the consumer group. Call it again after FLUMEN_AGAIN.
// It makes a commit of its own only with subscription.name and enable.auto.commit=true.
int flumen_subscriber_close(struct flumen_subscriber *subscriber, int timeout_ms);

// Makes the poll that waits now, or else the next that finds nothing, return FLUMEN_AGAIN.
// Any thread or signal handler may call it until the handle is freed.
int flumen_subscriber_wake(const struct flumen_subscriber *subscriber);

// Says when to poll again.
int flumen_subscriber_wait_info(struct flumen_subscriber *subscriber, struct flumen_wait_info *out);

// Returns the connection error that the subscriber is retrying, if there is one. For logs and health checks.
int flumen_subscriber_connection_error(struct flumen_subscriber *subscriber);

// Frees a subscriber. A member that was not closed tries to leave its group, without waiting. Null is
// ignored.
void flumen_subscriber_free(struct flumen_subscriber *subscriber);

// Creates a worker for a queue, which connects on its first poll.
int flumen_worker_new(const struct flumen_config *config, const char *queue, struct flumen_worker **out);

// Acquires the next record, or returns FLUMEN_AGAIN. The worker holds the record until it acknowledges it.
// In an ordered queue, a job does not start after a pause of over two thirds of queue.lock.ms between calls. If
// that happens repeatedly, the call waits up to 500 ms for a fresh job, even if timeout_ms is shorter.
int flumen_worker_poll(struct flumen_worker *worker, int timeout_ms, struct flumen_record *out);

// Starts to acknowledge a record with FLUMEN_ACCEPT, FLUMEN_RELEASE, FLUMEN_REJECT or FLUMEN_PUT_BACK.
int flumen_worker_acknowledge(struct flumen_worker *worker, int32_t partition, int64_t offset, int outcome);

// Like FLUMEN_RELEASE, with another delay.
int flumen_worker_release_after(struct flumen_worker *worker, int32_t partition, int64_t offset, int delay_ms);

// Renews the locks of the held records, as a poll does. During a long job, call it ten times per
// queue.lock.ms.
int flumen_worker_keep_alive(struct flumen_worker *worker);

// Returns FLUMEN_AGAIN while acknowledgements are pending, and then the first failure since the last result.
int flumen_worker_flush(struct flumen_worker *worker, int timeout_ms);

// Returns prefetched records to the queue, and flushes. Call it again after FLUMEN_AGAIN.
int flumen_worker_close(struct flumen_worker *worker, int timeout_ms);

// Makes the poll that waits now, or else the next that finds nothing, return FLUMEN_AGAIN.
// Any thread or signal handler may call it until the handle is freed.
int flumen_worker_wake(const struct flumen_worker *worker);

// Says when to poll again.
int flumen_worker_wait_info(struct flumen_worker *worker, struct flumen_wait_info *out);

// Returns the connection error that the worker is retrying, if there is one. For logs and health checks.
int flumen_worker_connection_error(struct flumen_worker *worker);

// Frees a worker. The node redelivers the records that it still holds. Null is ignored.
void flumen_worker_free(struct flumen_worker *worker);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#endif  /* FLUMEN_H */
