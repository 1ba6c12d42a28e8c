// A queue worker that prints and accepts jobs, until one says "stop".
//   ./worker jobs bootstrap.servers 127.0.0.1:9644
#include <flumen.hpp>

#include <iostream>

int main(int argc, char **argv) try {
    if (argc % 2) throw std::invalid_argument("usage: worker QUEUE [KEY VALUE]...");
    flumen::Config config;
    for (int at = 2; at < argc; at += 2) config.set(argv[at], argv[at + 1]);
    flumen::Worker worker(config, argv[1]);

    for (bool stops = false; !stops;) {
        const flumen::Record job = worker.poll(-1).value();
        std::cout << flumen::view(job.message.value) << std::endl;
        stops = flumen::view(job.message.value) == "stop";
        worker.acknowledge(job, FLUMEN_ACCEPT);
        try {
            worker.flush(-1);
        } catch (const flumen::Error &error) {
            // The lock has expired, or a new leader has given the job to another worker.
            if (error.code() != FLUMEN_ERROR_NOT_ACQUIRED) throw;
        }
    }
    worker.close(1000);
} catch (const std::exception &error) {
    std::cerr << error.what() << '\n';
    return 1;
}
