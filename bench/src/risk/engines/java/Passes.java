package peers;

import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.function.Consumer;

/** A timing loop that runs an engine over all payments repeatedly, so that the JIT compiler warms up. */
final class Passes {
    private static final int MIN_PASSES = 4;

    /** An engine instance, used for a single pass. */
    interface Engine extends Consumer<Payment>, AutoCloseable {
        @Override
        void close();
    }

    interface EngineFactory {
        Engine create(Checksum checksum) throws Exception;
    }

    /**
     * Prints payments per second and the checksum of each pass.
     *
     * @param arguments the payments file, the number of payments, and the minimum duration in seconds
     */
    static void run(String[] arguments, EngineFactory factory) throws Exception {
        Payment[] payments = read(Path.of(arguments[0]), Integer.parseInt(arguments[1]));
        double secondsLeft = Double.parseDouble(arguments[2]);
        for (int pass = 0; pass < MIN_PASSES || secondsLeft > 0; pass++) {
            Checksum checksum = new Checksum();
            try (Engine engine = factory.create(checksum)) {
                long begin = System.nanoTime();
                for (Payment payment : payments) {
                    engine.accept(payment);
                }
                double seconds = (System.nanoTime() - begin) / 1e9;
                secondsLeft -= seconds;
                System.out.println(payments.length / seconds + " " + checksum.sum);
            }
        }
    }

    private static Payment[] read(Path file, int count) throws IOException {
        Payment[] payments = new Payment[count];
        try (var input = new DataInputStream(new BufferedInputStream(Files.newInputStream(file)))) {
            for (int i = 0; i < count; i++) {
                payments[i] = new Payment(i + 1, input);
            }
        }
        return payments;
    }

    private Passes() {}
}
