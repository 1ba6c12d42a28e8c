// A writer that appends its name at expected offsets until partition 0 ends at END, and prints the offsets that it has won.
// Start two at once: each offset has one winner.
//   ./sequencer ledger 1000 first bootstrap.servers 127.0.0.1:9644
#include <flumen.hpp>

#include <iostream>

int main(int argc, char **argv) try {
    if (argc < 4 || argc % 2) throw std::invalid_argument("usage: sequencer TOPIC END NAME [KEY VALUE]...");
    flumen::Config config;
    for (int at = 4; at < argc; at += 2) config.set(argv[at], argv[at + 1]);
    flumen::Producer producer(config);

    for (int64_t next = 0, end = std::stoll(argv[2]); next < end;) {
        if (!producer.send_at(argv[1], 0, next, flumen::message(argv[3]))) throw std::runtime_error("the buffer is full");
        const flumen::Delivery delivery = producer.poll(-1).value();
        if (delivery.code == FLUMEN_OK) {
            std::cout << next++ << ' ' << argv[3] << std::endl;
        } else if (delivery.code == FLUMEN_ERROR_OFFSET_MISMATCH) {
            // A real sequencer would step down here, or read the other writer's records before it goes on.
            next = delivery.end_offset;
            producer.resume(argv[1], 0);
        } else {
            throw flumen::Error(delivery.code, delivery.error);
        }
    }
} catch (const std::exception &error) {
    std::cerr << error.what() << '\n';
    return 1;
}
