import java.io.IOException;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;
import org.voltdb.client.Client2;
import org.voltdb.client.Client2Config;
import org.voltdb.client.ClientFactory;
import org.voltdb.client.ProcCallException;

/**
 * Connects to one of three nodes and sends taps until stdin closes. Prints a line each time it becomes
 * connected to all three.
 */
public final class RollingRestart {
    public static void main(String[] arguments) throws Exception {
        Thread input = new Thread(() -> new java.util.Scanner(System.in).hasNext());
        input.setDaemon(true);
        input.start();
        Client2Config config = new Client2Config().reconnectDelay(200, 200, TimeUnit.MILLISECONDS);
        Set<String> failures = new TreeSet<>();
        long done = 0;
        long endMs = System.currentTimeMillis() + 180_000;
        try (Client2 client = ClientFactory.createClient(config.errorLogHandler(line -> { }))) {
            client.connectSync("127.0.0.1", Integer.parseInt(arguments[0]));
            for (int before = 0; input.isAlive() && System.currentTimeMillis() < endMs; Thread.sleep(5)) {
                int nodes = client.connectedHosts().size();
                if (nodes == 3 && before < 3) {
                    System.out.println("connected to all");
                }
                before = nodes;
                try {
                    client.callProcedureSync("ValidateEntry", 1 + done % 20, 1_700_000_000_000L + done, 4, 1, 0);
                    done++;
                } catch (IOException | ProcCallException failure) {
                    failures.add(failure.getMessage());
                }
            }
        }
        System.out.println(done + " done, failures: " + failures);
    }
}
