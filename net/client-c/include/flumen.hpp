// The C++17 client of Flumen: move-only owners of the handles in flumen.h, which describes each call.
// FLUMEN_AGAIN becomes false or an empty optional, and an error code becomes a flumen::Error. License: Apache-2.0.

#ifndef FLUMEN_HPP
#define FLUMEN_HPP

#include "flumen.h"

#include <initializer_list>
#include <memory>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace flumen {

using Message = flumen_message;
using Delivery = flumen_delivery;
using Record = flumen_record;
using Event = flumen_event;
using Partition = flumen_partition;

class Error : public std::runtime_error {
public:
    Error(int code, const char *message) : std::runtime_error(message), code_(code) {}
    int code() const noexcept { return code_; }

private:
    int code_;
};

// An empty view is an empty key or value. Use flumen_bytes{} for a null one.
inline flumen_bytes bytes(std::string_view text) noexcept { return {text.empty() ? "" : text.data(), text.size()}; }
inline std::string_view view(flumen_bytes data) noexcept { return {static_cast<const char *>(data.data), data.size}; }

// A message that borrows its arguments.
inline Message message(std::string_view value) noexcept { return {{}, bytes(value), nullptr, 0, 0}; }
inline Message message(std::string_view key, std::string_view value) noexcept { return {bytes(key), bytes(value), nullptr, 0, 0}; }

namespace detail {

inline bool check(int code) {
    if (code != FLUMEN_OK && code != FLUMEN_AGAIN) throw Error(code, flumen_last_error());
    return code == FLUMEN_OK;
}

inline std::optional<Error> error(int code) {
    return code == FLUMEN_OK ? std::nullopt : std::optional(Error(code, flumen_last_error()));
}

// Calls a function whose last argument is its output.
template <typename T, typename Function, typename... Arguments>
std::optional<T> output(Function function, Arguments... arguments) {
    T out{};
    return check(function(arguments..., &out)) ? std::optional(out) : std::nullopt;
}

template <typename T, void (*Free)(T *)>
class Owner {
public:
    T *get() const noexcept { return handle_.get(); }

protected:
    template <typename... Parameters, typename... Arguments>
    explicit Owner(int (*create)(Parameters...), Arguments... arguments) : handle_(output<T *>(create, arguments...).value(), Free) {}

private:
    std::unique_ptr<T, void (*)(T *)> handle_;
};

}  // namespace detail

class Config : public detail::Owner<flumen_config, flumen_config_free> {
public:
    Config(std::initializer_list<std::pair<std::string, std::string>> settings = {}) : Owner(flumen_config_new) {
        for (const auto &[key, value] : settings) set(key, value);
    }

    void set(const std::string &key, const std::string &value) { detail::check(flumen_config_set(get(), key.c_str(), value.c_str())); }
};

// The destructor does not flush.
class Producer : public detail::Owner<flumen_producer, flumen_producer_free> {
public:
    explicit Producer(const Config &config) : Owner(flumen_producer_new, config.get()) {}

    [[nodiscard]] bool send(const char *topic, int32_t partition, const Message &record, uint64_t tag = 0) {
        return detail::check(flumen_producer_send(get(), topic, partition, &record, tag));
    }
    [[nodiscard]] bool send_at(const char *topic, int32_t partition, int64_t expected, const Message *records, size_t count, uint64_t tag = 0) {
        return detail::check(flumen_producer_send_at(get(), topic, partition, expected, records, count, tag));
    }
    [[nodiscard]] bool send_at(const char *topic, int32_t partition, int64_t expected, const Message &record, uint64_t tag = 0) {
        return send_at(topic, partition, expected, &record, 1, tag);
    }
    void resume(const char *topic, int32_t partition) { detail::check(flumen_producer_resume(get(), topic, partition)); }
    // A failed delivery is returned, not thrown.
    [[nodiscard]] std::optional<Delivery> poll(int timeout_ms = 0) { return detail::output<Delivery>(flumen_producer_poll, get(), timeout_ms); }
    bool flush(int timeout_ms) { return detail::check(flumen_producer_flush(get(), timeout_ms)); }
    void wake() const noexcept { flumen_producer_wake(get()); }
    flumen_wait_info wait_info() { return detail::output<flumen_wait_info>(flumen_producer_wait_info, get()).value(); }
    std::optional<Error> connection_error() { return detail::error(flumen_producer_connection_error(get())); }
};

class Subscriber : public detail::Owner<flumen_subscriber, flumen_subscriber_free> {
public:
    explicit Subscriber(const Config &config) : Owner(flumen_subscriber_new, config.get()) {}

    void subscribe(const char *topic, int32_t partition = FLUMEN_PARTITION_ANY) {
        detail::check(flumen_subscriber_subscribe(get(), topic, partition));
    }
    void unsubscribe(const char *topic, int32_t partition = FLUMEN_PARTITION_ANY) {
        detail::check(flumen_subscriber_unsubscribe(get(), topic, partition));
    }
    void pause(const char *topic, int32_t partition = FLUMEN_PARTITION_ANY) {
        detail::check(flumen_subscriber_pause(get(), topic, partition));
    }
    void resume(const char *topic, int32_t partition = FLUMEN_PARTITION_ANY) {
        detail::check(flumen_subscriber_resume(get(), topic, partition));
    }
    [[nodiscard]] bool wait_ready(int timeout_ms) { return detail::check(flumen_subscriber_wait_ready(get(), timeout_ms)); }
    std::optional<int64_t> position(const char *topic, int32_t partition, int timeout_ms) {
        return detail::output<int64_t>(flumen_subscriber_position, get(), topic, partition, timeout_ms);
    }
    std::optional<int64_t> end_offset(const char *topic, int32_t partition, int timeout_ms) {
        return detail::output<int64_t>(flumen_subscriber_end_offset, get(), topic, partition, timeout_ms);
    }
    // The topic names are valid until the next call of this function.
    std::vector<Partition> assignment() {
        auto all = detail::output<flumen_assignment>(flumen_subscriber_assignment, get()).value();
        return std::vector<Partition>(all.partitions, all.partitions + all.count);
    }
    std::optional<Event> next_event() { return detail::output<Event>(flumen_subscriber_next_event, get()); }
    void seek(const char *topic, int32_t partition, int64_t offset) { detail::check(flumen_subscriber_seek(get(), topic, partition, offset)); }
    void seek_time(const char *topic, int32_t partition, int64_t timestamp_ms) {
        detail::check(flumen_subscriber_seek_time(get(), topic, partition, timestamp_ms));
    }
    [[nodiscard]] std::optional<Record> poll(int timeout_ms = 0) { return detail::output<Record>(flumen_subscriber_poll, get(), timeout_ms); }
    void keep_alive() { detail::check(flumen_subscriber_keep_alive(get())); }
    void commit() { detail::check(flumen_subscriber_commit(get())); }
    void commit_offset(const char *topic, int32_t partition, int64_t offset) {
        detail::check(flumen_subscriber_commit_offset(get(), topic, partition, offset));
    }
    bool flush(int timeout_ms) { return detail::check(flumen_subscriber_flush(get(), timeout_ms)); }
    bool close(int timeout_ms) { return detail::check(flumen_subscriber_close(get(), timeout_ms)); }
    void wake() const noexcept { flumen_subscriber_wake(get()); }
    flumen_wait_info wait_info() { return detail::output<flumen_wait_info>(flumen_subscriber_wait_info, get()).value(); }
    std::optional<Error> connection_error() { return detail::error(flumen_subscriber_connection_error(get())); }
};

class Worker : public detail::Owner<flumen_worker, flumen_worker_free> {
public:
    Worker(const Config &config, const char *queue) : Owner(flumen_worker_new, config.get(), queue) {}

    [[nodiscard]] std::optional<Record> poll(int timeout_ms = 0) { return detail::output<Record>(flumen_worker_poll, get(), timeout_ms); }
    // These two use only the job's partition and offset, which outlast the next poll.
    void acknowledge(const Record &job, int outcome) { detail::check(flumen_worker_acknowledge(get(), job.partition, job.offset, outcome)); }
    void release_after(const Record &job, int delay_ms) {
        detail::check(flumen_worker_release_after(get(), job.partition, job.offset, delay_ms));
    }
    void keep_alive() { detail::check(flumen_worker_keep_alive(get())); }
    bool flush(int timeout_ms) { return detail::check(flumen_worker_flush(get(), timeout_ms)); }
    bool close(int timeout_ms) { return detail::check(flumen_worker_close(get(), timeout_ms)); }
    void wake() const noexcept { flumen_worker_wake(get()); }
    flumen_wait_info wait_info() { return detail::output<flumen_wait_info>(flumen_worker_wait_info, get()).value(); }
    std::optional<Error> connection_error() { return detail::error(flumen_worker_connection_error(get())); }
};

}  // namespace flumen

#endif  // FLUMEN_HPP
