// The Aeron load of `latency`, which describes its input and output: AeronLoad DIRECTORY SYNC_LEVEL UDP_PORT
// A record goes to the Archive over UDP, and counts as acked once the recorded position has passed it. The publisher reads that
// position from shared memory, so it has no return trip. The driver and the Archive share one thread, which spins during a turn.

import io.aeron.Aeron;
import io.aeron.Publication;
import io.aeron.archive.Archive;
import io.aeron.archive.ArchiveThreadingMode;
import io.aeron.archive.ArchivingMediaDriver;
import io.aeron.archive.client.AeronArchive;
import io.aeron.archive.codecs.SourceLocation;
import io.aeron.archive.status.RecordingPos;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Scanner;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;
import org.agrona.concurrent.status.CountersReader;

public final class AeronLoad implements IdleStrategy {
    private static final int STREAM = 1;
    private static final long PAUSE_NS = 20_000_000;
    private static volatile boolean hasTurn = true;
    private static volatile boolean isServing = true;

    @Override
    public void idle(int workCount) {
        if (workCount == 0) idle();
    }

    @Override
    public void idle() {
        // The kernel threads that complete a write need a CPU too.
        if (hasTurn) Thread.yield();
        else LockSupport.parkNanos(PAUSE_NS);
    }

    @Override
    public void reset() {}

    public static void main(String[] arguments) throws InterruptedException {
        int syncLevel = Integer.parseInt(arguments[1]);
        String channel = "aeron:udp?term-length=1m|endpoint=127.0.0.1:" + arguments[2];
        String shared = "/dev/shm/aeron-load-" + ProcessHandle.current().pid();
        var driver = new MediaDriver.Context().aeronDirectoryName(shared).dirDeleteOnShutdown(true)
            .threadingMode(ThreadingMode.INVOKER).termBufferSparseFile(false).ipcTermBufferLength(1 << 20);
        var archive = new Archive.Context().aeronDirectoryName(shared).archiveDirectoryName(arguments[0])
            .fileSyncLevel(syncLevel).catalogFileSyncLevel(syncLevel).threadingMode(ArchiveThreadingMode.INVOKER)
            .idleStrategySupplier(AeronLoad::new).controlChannel("aeron:udp?endpoint=127.0.0.1:0")
            .replicationChannel("aeron:udp?endpoint=127.0.0.1:0");
        try (var server = ArchivingMediaDriver.launch(driver, archive)) {
            // The Archive's duty cycle includes the driver's.
            Thread serving = Thread.ofPlatform().start(() -> {
                for (var strategy = new AeronLoad(); isServing; ) strategy.idle(server.archive().invoker().invoke());
            });
            try {
                takeTurns(shared, archive.localControlChannel(), channel);
            } finally {
                isServing = false;
                serving.join();
            }
        }
    }

    private static void takeTurns(String shared, String controlChannel, String channel) {
        var control = new AeronArchive.Context().controlRequestChannel(controlChannel).controlResponseChannel("aeron:ipc");
        try (var aeron = Aeron.connect(new Aeron.Context().aeronDirectoryName(shared));
             var client = AeronArchive.connect(control.aeron(aeron))) {
            client.startRecording(channel, STREAM, SourceLocation.REMOTE);
            Publication publication = aeron.addExclusivePublication(channel, STREAM);
            CountersReader counters = aeron.countersReader();
            int counter;
            while ((counter = RecordingPos.findCounterIdBySession(counters, publication.sessionId(), client.archiveId())) < 0) Thread.yield();
            hasTurn = false;
            for (var input = new Scanner(System.in); input.hasNext(); ) {
                long[] samples = turn(publication, counters, counter, input.nextInt(), input.nextLong());
                System.out.println(Arrays.stream(samples).mapToObj(Long::toString).collect(Collectors.joining(" ")));
            }
        }
    }

    private static long[] turn(Publication publication, CountersReader counters, int counter, int count, long interval) {
        var value = new UnsafeBuffer(ByteBuffer.allocateDirect(256));
        long[] samples = new long[count];
        hasTurn = true;
        for (int at = 0; at < count; at++) {
            long began = System.nanoTime(), position;
            while ((position = publication.offer(value)) < 0) Thread.yield();
            while (counters.getCounterValue(counter) < position) Thread.yield();
            samples[at] = System.nanoTime() - began;
            LockSupport.parkNanos(interval - samples[at]);
        }
        hasTurn = false;
        return samples;
    }
}
