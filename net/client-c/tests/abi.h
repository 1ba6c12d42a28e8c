// The declarations that programs may rely on, one per line. Add lines with each release, and never change one.
// Release 0.1.1 (dd1e0c7): its whole header.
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
#define FLUMEN_PARTITION_ANY -1
#define FLUMEN_OK 0
#define FLUMEN_AGAIN -1
#define FLUMEN_ERROR_ARGUMENT -2
#define FLUMEN_ERROR_INTERNAL -3
#define FLUMEN_OFFSET_LATEST -1
#define FLUMEN_OFFSET_EARLIEST -2
#define FLUMEN_ACCEPT 1
#define FLUMEN_RELEASE 2
#define FLUMEN_REJECT 3
#define FLUMEN_PUT_BACK 4
typedef struct flumen_bytes { const void *data; size_t size; } flumen_bytes;
typedef struct flumen_header { struct flumen_bytes key; struct flumen_bytes value; } flumen_header;
typedef struct flumen_message { struct flumen_bytes key; struct flumen_bytes value; const struct flumen_header *headers; size_t header_count; int64_t timestamp_ms; } flumen_message;
typedef struct flumen_delivery { uint64_t tag; int code; int32_t partition; int64_t offset; int64_t end_offset; int64_t append_time_ms; const char *error; } flumen_delivery;
typedef struct flumen_wait_info { int fd; int timeout_ms; } flumen_wait_info;
typedef struct flumen_record { const char *topic; int32_t partition; int32_t delivery_count; int64_t offset; struct flumen_message message; } flumen_record;
int flumen_config_new(struct flumen_config **out);
int flumen_config_set(struct flumen_config *config, const char *key, const char *value);
void flumen_config_free(struct flumen_config *config);
int flumen_producer_new(const struct flumen_config *config, struct flumen_producer **out);
int flumen_producer_send(struct flumen_producer *producer, const char *topic, int32_t partition, const struct flumen_message *message, uint64_t tag);
int flumen_producer_send_at(struct flumen_producer *producer, const char *topic, int32_t partition, int64_t expected_offset, const struct flumen_message *messages, size_t count, uint64_t tag);
int flumen_producer_resume(struct flumen_producer *producer, const char *topic, int32_t partition);
int flumen_producer_poll(struct flumen_producer *producer, int timeout_ms, struct flumen_delivery *out);
int flumen_producer_flush(struct flumen_producer *producer, int timeout_ms);
int flumen_producer_wait_info(struct flumen_producer *producer, struct flumen_wait_info *out);
int flumen_producer_connection_error(struct flumen_producer *producer);
void flumen_producer_free(struct flumen_producer *producer);
const char *flumen_last_error(void);
const char *flumen_version(void);
int flumen_subscriber_new(const struct flumen_config *config, struct flumen_subscriber **out);
int flumen_subscriber_subscribe(struct flumen_subscriber *subscriber, const char *topic, int32_t partition);
int flumen_subscriber_seek(struct flumen_subscriber *subscriber, const char *topic, int32_t partition, int64_t offset);
int flumen_subscriber_seek_time(struct flumen_subscriber *subscriber, const char *topic, int32_t partition, int64_t timestamp_ms);
int flumen_subscriber_poll(struct flumen_subscriber *subscriber, int timeout_ms, struct flumen_record *out);
int flumen_subscriber_keep_alive(struct flumen_subscriber *subscriber);
int flumen_subscriber_commit(struct flumen_subscriber *subscriber);
int flumen_subscriber_flush(struct flumen_subscriber *subscriber, int timeout_ms);
int flumen_subscriber_close(struct flumen_subscriber *subscriber, int timeout_ms);
int flumen_subscriber_wait_info(struct flumen_subscriber *subscriber, struct flumen_wait_info *out);
int flumen_subscriber_connection_error(struct flumen_subscriber *subscriber);
void flumen_subscriber_free(struct flumen_subscriber *subscriber);
int flumen_worker_new(const struct flumen_config *config, const char *queue, struct flumen_worker **out);
int flumen_worker_poll(struct flumen_worker *worker, int timeout_ms, struct flumen_record *out);
int flumen_worker_acknowledge(struct flumen_worker *worker, int32_t partition, int64_t offset, int outcome);
int flumen_worker_release_after(struct flumen_worker *worker, int32_t partition, int64_t offset, int delay_ms);
int flumen_worker_keep_alive(struct flumen_worker *worker);
int flumen_worker_flush(struct flumen_worker *worker, int timeout_ms);
int flumen_worker_close(struct flumen_worker *worker, int timeout_ms);
int flumen_worker_wait_info(struct flumen_worker *worker, struct flumen_wait_info *out);
int flumen_worker_connection_error(struct flumen_worker *worker);
void flumen_worker_free(struct flumen_worker *worker);
typedef struct flumen_config flumen_config;
typedef struct flumen_producer flumen_producer;
typedef struct flumen_subscriber flumen_subscriber;
typedef struct flumen_worker flumen_worker;
// Release 0.1.2 (c9a7c4ec): the rest of its header.
#define FLUMEN_EVENT_ASSIGNED 1
#define FLUMEN_EVENT_REVOKED 2
#define FLUMEN_EVENT_LOST 3
#define FLUMEN_EVENT_GAP 4
#define FLUMEN_EVENT_RESET 5
typedef struct flumen_partition { const char *topic; int32_t partition; int is_paused; int64_t position; } flumen_partition;
typedef struct flumen_assignment { const struct flumen_partition *partitions; size_t count; } flumen_assignment;
typedef struct flumen_event { const char *topic; int32_t partition; int kind; int64_t from_offset; int64_t to_offset; } flumen_event;
int flumen_subscriber_wait_ready(struct flumen_subscriber *subscriber, int timeout_ms);
int flumen_subscriber_position(struct flumen_subscriber *subscriber, const char *topic, int32_t partition, int timeout_ms, int64_t *out);
int flumen_subscriber_end_offset(struct flumen_subscriber *subscriber, const char *topic, int32_t partition, int timeout_ms, int64_t *out);
int flumen_subscriber_assignment(struct flumen_subscriber *subscriber, struct flumen_assignment *out);
int flumen_subscriber_next_event(struct flumen_subscriber *subscriber, struct flumen_event *out);
int flumen_producer_wake(const struct flumen_producer *producer);
int flumen_subscriber_unsubscribe(struct flumen_subscriber *subscriber, const char *topic, int32_t partition);
int flumen_subscriber_pause(struct flumen_subscriber *subscriber, const char *topic, int32_t partition);
int flumen_subscriber_resume(struct flumen_subscriber *subscriber, const char *topic, int32_t partition);
int flumen_subscriber_commit_offset(struct flumen_subscriber *subscriber, const char *topic, int32_t partition, int64_t offset);
int flumen_subscriber_wake(const struct flumen_subscriber *subscriber);
int flumen_worker_wake(const struct flumen_worker *worker);
// Release 0.1.3 (f290d2de) added no declaration.
