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
 * Runs a phase for each line of the standard input: it sends the file `messages`, writes the file `answers`
 * and prints a line of JSON. One thread does that and the work of the client's media driver.
 */
public final class Client {
    private static final int ANSWER_BYTES = 56;
    private static final long TICK_NS = Long.getLong("bench.tick.ns"), SILENCE_LIMIT_NS = 60_000_000_000L;

    private static final ProcessHandle NODE = ProcessHandle.of(Long.getLong("bench.node")).orElseThrow();
    private final IdleStrategy idle = Node.idle();
    private final AgentInvoker driver = MediaDriver.launch(new MediaDriver.Context()
        .threadingMode(ThreadingMode.INVOKER).errorHandler(Throwable::printStackTrace)).sharedAgentInvoker();
    private final Aeron aeron =
        Aeron.connect(new Aeron.Context().useConductorAgentInvoker(true).driverAgentInvoker(driver));
    private final AeronCluster cluster = AeronCluster.connect(
        new AeronCluster.Context().aeron(aeron).agentInvoker(driver).egressListener(this::onAnswer));
    private final UnsafeBuffer messages = new UnsafeBuffer(), answers = new UnsafeBuffer();
    private int sent, answered, position;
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

    /** An interval of 0 makes a closed loop. The open loop keeps the tick of bench's own generator. */
    private void run(int calls, int window, double intervalNs, double seconds) throws Exception {
        messages.wrap(Files.readAllBytes(Path.of("messages")));
        answers.wrap(new byte[Math.multiplyExact(calls, ANSWER_BYTES)]);
        sent = answered = position = 0;
        System.gc();
        long clientNs = processorNs(ProcessHandle.current()), nodeNs = processorNs(NODE);
        long startNs = System.nanoTime(), heardNs = startNs, tickNs = startNs, lateNs = 0;
        int due = calls, maxInFlight = 0;
        while (answered < calls) {
            long nowNs = System.nanoTime();
            if (nowNs - startNs > seconds * 1e9) due = calls = sent;
            if (intervalNs > 0 && nowNs >= tickNs && sent < calls) {
                lateNs = Math.max(lateNs, nowNs - tickNs);
                due = (int) Math.min(calls, (nowNs - startNs) / intervalNs + 1);
                tickNs = Math.max(startNs + (long) (due * intervalNs), nowNs + TICK_NS);
            }
            int work = send(Math.min(due, answered + window), intervalNs > 0 ? startNs : nowNs, intervalNs);
            maxInFlight = Math.max(maxInFlight, due - answered);
            int answeredBefore = answered;
            work += poll();
            if (answered > answeredBefore) heardNs = nowNs;
            if (nowNs - heardNs > SILENCE_LIMIT_NS) throw new IllegalStateException("no reply for a minute");
            if (work == 0 && intervalNs > 0 && intervalNs <= TICK_NS && sent < calls) {
                LockSupport.parkNanos(tickNs - System.nanoTime());
            } else {
                idle.idle(work);
            }
        }
        long elapsedNs = System.nanoTime() - startNs;
        clientNs = processorNs(ProcessHandle.current()) - clientNs;
        nodeNs = processorNs(NODE) - nodeNs;
        Files.write(Path.of("answers"), answers.byteArray());
        System.out.printf("{\"calls\":%s,\"elapsed_ns\":%s,\"client_ns\":%s,\"node_ns\":%s,\"late_ns\":%s,"
            + "\"max_in_flight\":%s}%n", calls, elapsedNs, clientNs, nodeNs, lateNs, maxInFlight);
    }

    /** A call's intended time waits in the place of its latency until the answer comes. */
    private int send(int limit, long originNs, double intervalNs) {
        int first = sent;
        for (; sent < limit; sent++) {
            int length = messages.getInt(position);
            if (cluster.offer(messages, position + 4, length) < 0) break;
            answers.putLong(sent * ANSWER_BYTES, originNs + (long) (sent * intervalNs));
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

    /** A session's answers come in the order of its messages. */
    private void onAnswer(long session, long time, DirectBuffer answer, int at, int length, Header header) {
        int slot = answered++ * ANSWER_BYTES;
        answers.putLong(slot, receivedNs - answers.getLong(slot));
        answers.putBytes(slot + 8, answer, at, length);
    }

    private static long processorNs(ProcessHandle process) {
        return process.info().totalCpuDuration().orElseThrow().toNanos();
    }
}
