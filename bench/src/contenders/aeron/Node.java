package peers;

import io.aeron.archive.Archive;
import io.aeron.cluster.ClusteredMediaDriver;
import io.aeron.cluster.ConsensusModule;
import io.aeron.cluster.service.ClusteredServiceContainer;
import io.aeron.driver.MediaDriver;
import org.agrona.concurrent.BackoffIdleStrategy;
import org.agrona.concurrent.IdleStrategy;

/** A single-node Aeron cluster, configured by system properties, that runs until stdin is closed. */
public final class Node {
    /** Returns a strategy that yields and then sleeps. It never spins, because threads outnumber cores. */
    static IdleStrategy idle() {
        long parkNs = Long.getLong("bench.park.ns");
        return new BackoffIdleStrategy(0, Long.getLong("bench.yields"), parkNs, parkNs);
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        ClusteredMediaDriver.launch(
            new MediaDriver.Context().sharedIdleStrategy(idle()).errorHandler(Throwable::printStackTrace),
            new Archive.Context().idleStrategySupplier(Node::idle).errorHandler(Throwable::printStackTrace),
            new ConsensusModule.Context().idleStrategySupplier(Node::idle)
                .errorHandler(Throwable::printStackTrace));
        ClusteredServiceContainer.launch(new ClusteredServiceContainer.Context()
            .clusteredService(new TransitService()).idleStrategySupplier(Node::idle)
            .errorHandler(Node::fail));
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }
}
