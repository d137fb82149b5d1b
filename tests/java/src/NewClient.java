import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

import org.voltdb.client.Client2;
import org.voltdb.client.Client2CallOptions;
import org.voltdb.client.Client2Config;
import org.voltdb.client.ClientAffinityStats;
import org.voltdb.client.ClientFactory;
import org.voltdb.client.ClientResponse;
import org.voltdb.client.ClientResponseWithPartitionKey;

/** Tests VoltDB's Client2: futures, per-call priorities and timeouts, and partition-aware routing. */
public final class NewClient {
    private static final int CALLS = 2000;

    private NewClient() {}

    public static void main(String[] arguments) throws Exception {
        int partitions = Integer.parseInt(arguments[1]);
        List<String> errors = new ArrayList<>();
        Client2Config config = new Client2Config().errorLogHandler(errors::add);
        try (Client2 client = ClientFactory.createClient(config)) {
            client.connectSync("127.0.0.1", Integer.parseInt(arguments[0]));
            Checks.isTrue(client.waitForTopology(60, TimeUnit.SECONDS), "the client learns the topology");
            Checks.equal(client.connectedHosts().size(), 1, "servers");
            concurrentCalls(client);
            failures(client);
            options(client);
            allPartitions(client, partitions);
            client.drain();
        }
        Checks.equal(errors, new ArrayList<String>(), "errors logged by the client");
        System.out.println("done");
    }

    private static void concurrentCalls(Client2 client) throws Exception {
        List<CompletableFuture<ClientResponse>> calls = new ArrayList<>();
        for (int id = 0; id < CALLS; id++) {
            calls.add(client.callProcedureAsync("EVERY_TYPE.insert", Checks.row(id)));
            // The client allows at most 1,000 outstanding calls.
            if (id % 500 == 499) {
                client.drain();
            }
        }
        for (CompletableFuture<ClientResponse> call : calls) {
            Checks.equal(Checks.scalar(call.get()), 1L, "modified_tuples");
        }
        for (int id = 0; id < CALLS; id += 7) {
            Checks.assertRow(Checks.onlyRow(client.callProcedureSync("EVERY_TYPE.select", id)), id);
        }
        long routedCalls = 0;
        for (ClientAffinityStats stats : client.createStatsContext().fetch().getAffinityStats().values()) {
            routedCalls += stats.getAffinityReads() + stats.getAffinityWrites();
        }
        Checks.isTrue(routedCalls >= CALLS, routedCalls + " calls were routed by partition");
    }

    private static void failures(Client2 client) throws Exception {
        Checks.expectError(() -> client.callProcedureSync("EVERY_TYPE.insert", Checks.row(1)),
            ClientResponse.GRACEFUL_FAILURE, "CONSTRAINT VIOLATION");
        Checks.expectError(() -> client.callProcedureSync("InsertAndAbort", -9, "not today"),
            ClientResponse.USER_ABORT, "not today");
        Checks.expectError(() -> client.callProcedureSync("NoSuchProcedure"),
            ClientResponse.UNEXPECTED_FAILURE, "NoSuchProcedure was not found");
        ClientResponse asynchronous = client.callProcedureAsync("EVERY_TYPE.insert", Checks.row(1)).get();
        Checks.expectError(asynchronous, ClientResponse.GRACEFUL_FAILURE, "CONSTRAINT VIOLATION");
    }

    private static void options(Client2 client) throws Exception {
        Client2CallOptions options = new Client2CallOptions()
            .queryTimeout(1500, TimeUnit.MILLISECONDS).clientTimeout(60, TimeUnit.SECONDS);
        try {
            Client2CallOptions.class.getMethod("requestPriority", int.class).invoke(options, 1);
        } catch (NoSuchMethodException _) {
            // Version 16 has no request priorities.
        }
        Checks.assertRow(Checks.onlyRow(client.callProcedureSync(options, "EVERY_TYPE.select", 1)), 1);
    }

    private static void allPartitions(Client2 client, int partitions) throws Exception {
        ClientResponseWithPartitionKey[] responses = client.callAllPartitionProcedureSync(null, "CountHere");
        Checks.equal(responses.length, partitions, "responses");
        long rows = 0;
        for (ClientResponseWithPartitionKey response : responses) {
            long partitionRows = Checks.scalar(response.response);
            Checks.isTrue(partitionRows > 0, "rows in a partition");
            rows += partitionRows;
        }
        Checks.equal(rows, Checks.scalar(client.callProcedureSync("CountEverywhere")), "total rows");
    }
}
