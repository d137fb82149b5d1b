package peers;

import io.aeron.Aeron;
import io.aeron.cluster.client.AeronCluster;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import io.aeron.logbuffer.Header;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Scanner;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.locks.LockSupport;
import org.agrona.DirectBuffer;
import org.agrona.concurrent.AgentInvoker;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;

/**
 * The load generator for Aeron. Each line on stdin starts a phase, which sends the contents of the file
 * `messages`, writes the responses to the file `answers` and prints a JSON summary. The same thread also runs
 * the client's media driver.
 */
public final class Client {
    private static final int RESPONSE_BYTES = 56;
    private static final long TICK_NS = Long.getLong("bench.tick.ns"), REPLY_TIMEOUT_NS = 60_000_000_000L;

    private static final ProcessHandle NODE = ProcessHandle.of(Long.getLong("bench.node")).orElseThrow();
    private final IdleStrategy idle = Node.idle();
    private final AgentInvoker driver = MediaDriver.launch(new MediaDriver.Context()
        .threadingMode(ThreadingMode.INVOKER).errorHandler(Throwable::printStackTrace)).sharedAgentInvoker();
    private final Aeron aeron =
        Aeron.connect(new Aeron.Context().useConductorAgentInvoker(true).driverAgentInvoker(driver));
    private final AeronCluster cluster = AeronCluster.connect(
        new AeronCluster.Context().aeron(aeron).agentInvoker(driver).egressListener(this::onReply));
    private final UnsafeBuffer messages = new UnsafeBuffer(), replies = new UnsafeBuffer();
    private int sent, completed, position;
    private long receivedNs;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> Node.fail(error));
        var commands = new ConcurrentLinkedQueue<String>();
        new Thread(() -> {
            for (var input = new Scanner(System.in); input.hasNextLine(); ) commands.add(input.nextLine());
            Runtime.getRuntime().halt(0);
        }).start();
        for (Client client = new Client(); ; client.idle.idle(client.poll())) {
            if (commands.isEmpty()) continue;
            String[] words = commands.remove().split(" ");
            client.run(Integer.parseInt(words[0]), Integer.parseInt(words[1]), Double.parseDouble(words[2]),
                Double.parseDouble(words[3]));
        }
    }

    /** Runs one phase: a closed loop if `intervalNs` is 0, otherwise an open loop with bench's tick. */
    private void run(int calls, int window, double intervalNs, double seconds) throws Exception {
        messages.wrap(Files.readAllBytes(Path.of("messages")));
        replies.wrap(new byte[Math.multiplyExact(calls, RESPONSE_BYTES)]);
        sent = completed = position = 0;
        System.gc();
        long clientNs = cpuNs(ProcessHandle.current()), nodeNs = cpuNs(NODE);
        long startNs = System.nanoTime(), replyNs = startNs, tickNs = startNs, lateNs = 0;
        int due = calls, maxInFlight = 0;
        while (completed < calls) {
            long nowNs = System.nanoTime();
            if (nowNs - startNs > seconds * 1e9) due = calls = sent;
            if (intervalNs > 0 && nowNs >= tickNs && sent < calls) {
                lateNs = Math.max(lateNs, nowNs - tickNs);
                due = (int) Math.min(calls, (nowNs - startNs) / intervalNs + 1);
                tickNs = Math.max(startNs + (long) (due * intervalNs), nowNs + TICK_NS);
            }
            int work = send(Math.min(due, completed + window), intervalNs > 0 ? startNs : nowNs, intervalNs);
            maxInFlight = Math.max(maxInFlight, due - completed);
            int completedBefore = completed;
            work += poll();
            if (completed > completedBefore) replyNs = nowNs;
            if (nowNs - replyNs > REPLY_TIMEOUT_NS) throw new IllegalStateException("no reply within 60 s");
            if (work == 0 && intervalNs > 0 && intervalNs <= TICK_NS && sent < calls) {
                LockSupport.parkNanos(tickNs - System.nanoTime());
            } else {
                idle.idle(work);
            }
        }
        long elapsedNs = System.nanoTime() - startNs;
        clientNs = cpuNs(ProcessHandle.current()) - clientNs;
        nodeNs = cpuNs(NODE) - nodeNs;
        Files.write(Path.of("answers"), replies.byteArray());
        System.out.printf("{\"calls\":%s,\"elapsed_ns\":%s,\"client_ns\":%s,\"node_ns\":%s,\"late_ns\":%s,"
            + "\"max_in_flight\":%s}%n", calls, elapsedNs, clientNs, nodeNs, lateNs, maxInFlight);
    }

    /** Sends calls up to `limit`. A call's latency slot holds its scheduled time until the reply arrives. */
    private int send(int limit, long originNs, double intervalNs) {
        int first = sent;
        for (; sent < limit; sent++) {
            int length = messages.getInt(position);
            if (cluster.offer(messages, position + 4, length) < 0) break;
            replies.putLong(sent * RESPONSE_BYTES, originNs + (long) (sent * intervalNs));
            position += 4 + length;
        }
        return sent - first;
    }

    private int poll() {
        int work = driver.invoke() + aeron.conductorAgentInvoker().invoke();
        receivedNs = System.nanoTime();
        for (int fragments; (fragments = cluster.pollEgress()) > 0; ) work += fragments;
        return work;
    }

    /** Records a response. Responses within a session arrive in request order. */
    private void onReply(long session, long time, DirectBuffer reply, int at, int length, Header header) {
        int slot = completed++ * RESPONSE_BYTES;
        replies.putLong(slot, receivedNs - replies.getLong(slot));
        replies.putBytes(slot + 8, reply, at, length);
    }

    private static long cpuNs(ProcessHandle process) {
        return process.info().totalCpuDuration().orElseThrow().toNanos();
    }
}
