import java.util.concurrent.atomic.AtomicInteger;

import org.voltdb.VoltTable;
import org.voltdb.VoltType;
import org.voltdb.client.Client;
import org.voltdb.client.ClientConfig;
import org.voltdb.client.ClientFactory;
import org.voltdb.client.ClientResponse;
import org.voltdb.client.ClientResponseWithPartitionKey;

/** Tests VoltDB's original Java client: sync and async calls, all types, errors and all-partition calls. */
public final class ClassicClient {
    private static final int CALLS = 2000;

    private ClassicClient() {}

    public static void main(String[] arguments) throws Exception {
        String server = "127.0.0.1:" + arguments[0];
        int partitions = Integer.parseInt(arguments[1]);
        ClientConfig config = new ClientConfig("bob", "secret");
        config.setTopologyChangeAware(true);
        Client client = ClientFactory.createClient(config);
        client.createConnection(server);
        Checks.isTrue(client.waitForTopology(60_000), "the client learns the topology");
        Checks.isTrue(client.getBuildString() != null, "the server reports a build string");
        Checks.equal(client.getConnectedHostList().size(), 1, "servers");

        values(client);
        parameters(client);
        failures(client);
        concurrentCalls(client);
        allPartitions(client, partitions);
        client.drain();
        client.close();
        sha1Login(server);
        System.out.println("done");
    }

    private static void values(Client client) throws Exception {
        Checks.equal(Checks.scalar(client.callProcedure("EVERY_TYPE.insert", Checks.row(1))), 1L, "modified_tuples");
        Checks.assertRow(Checks.onlyRow(client.callProcedure("EVERY_TYPE.select", 1)), 1);

        Object[] nulls = {2, null, VoltType.NULL_SMALLINT, VoltType.NULL_INTEGER, null, VoltType.NULL_FLOAT,
            VoltType.NULL_DECIMAL, VoltType.NULL_STRING_OR_VARBINARY, null, VoltType.NULL_TIMESTAMP};
        Checks.scalar(client.callProcedure("EVERY_TYPE.insert", nulls));
        VoltTable table = Checks.onlyRow(client.callProcedure("EVERY_TYPE.select", 2));
        for (int column = 1; column < table.getColumnCount(); column++) {
            table.get(column, table.getColumnType(column));
            Checks.isTrue(table.wasNull(), table.getColumnName(column) + " is null");
        }
    }

    /** Checks that parameters are converted to the column types. */
    private static void parameters(Client client) throws Exception {
        java.util.Date day = new java.util.Date(1_700_000_000_123L);
        Object[] wide = {3L, 1L, 2L, 3L, 4, 5, 6.25, "text", "00ff", day};
        Checks.scalar(client.callProcedure("EVERY_TYPE.insert", wide));
        VoltTable table = Checks.onlyRow(client.callProcedure("EVERY_TYPE.select", 3));
        Checks.equal(table.getDouble("REAL_NUMBER"), 5.0, "REAL_NUMBER");
        Checks.equal(table.getDecimalAsBigDecimal("EXACT").doubleValue(), 6.25, "EXACT");
        Checks.equal(table.getVarbinary("RAW"), new byte[] {0, (byte) 0xff}, "RAW");
        Checks.equal(table.getTimestampAsLong("AT"), 1_700_000_000_123_000L, "AT");
    }

    private static void failures(Client client) throws Exception {
        Checks.expectError(() -> client.callProcedure("EVERY_TYPE.insert", Checks.row(1)),
            ClientResponse.GRACEFUL_FAILURE, "CONSTRAINT VIOLATION");
        Checks.expectError(() -> client.callProcedure("InsertAndAbort", 9, "not today"),
            ClientResponse.USER_ABORT, "not today");
        Checks.expectError(() -> client.callProcedure("InsertAndPanic", 9), ClientResponse.UNEXPECTED_FAILURE, "");
        Checks.expectError(() -> client.callProcedure("NoSuchProcedure"),
            ClientResponse.UNEXPECTED_FAILURE, "NoSuchProcedure was not found");
        // Use a non-key column, because the client itself rejects a key that it cannot hash.
        Object[] row = Checks.row(9);
        row[4] = "four";
        Checks.expectError(() -> client.callProcedure("EVERY_TYPE.insert", row), ClientResponse.GRACEFUL_FAILURE, "BIG");
        row[4] = new int[] {1, 2};
        Checks.expectError(() -> client.callProcedure("EVERY_TYPE.insert", row), ClientResponse.GRACEFUL_FAILURE, "BIG");
        row[4] = new String[0];
        Checks.expectError(() -> client.callProcedure("EVERY_TYPE.insert", row), ClientResponse.GRACEFUL_FAILURE, "BIG");
        Checks.expectError(() -> client.callProcedure("@AdHoc", "SELEKT 1"), ClientResponse.GRACEFUL_FAILURE, "");
        Checks.equal(client.callProcedure("EVERY_TYPE.select", 9).getResults()[0].getRowCount(), 0, "rows");
    }

    private static void concurrentCalls(Client client) throws Exception {
        AtomicInteger correct = new AtomicInteger();
        for (int id = 1000; id < 1000 + CALLS; id++) {
            client.callProcedure(response -> Checks.succeeded(response), "EVERY_TYPE.insert", Checks.row(id));
        }
        client.drain();
        for (int id = 1000; id < 1000 + CALLS; id++) {
            int expected = id;
            client.callProcedure(response -> {
                Checks.assertRow(Checks.onlyRow(response), expected);
                correct.incrementAndGet();
            }, "EVERY_TYPE.select", id);
        }
        client.drain();
        Checks.equal(correct.get(), CALLS, "calls with the correct response");
        VoltTable counted = Checks.onlyRow(
            client.callProcedure("@AdHoc", "SELECT COUNT(*) FROM every_type WHERE id >= ?", 1000));
        Checks.equal(counted.getLong(0), (long) CALLS, "rows");
    }

    private static void allPartitions(Client client, int partitions) throws Exception {
        ClientResponseWithPartitionKey[] responses = client.callAllPartitionProcedure("CountHere");
        Checks.equal(responses.length, partitions, "responses");
        long rows = 0;
        for (ClientResponseWithPartitionKey response : responses) {
            rows += Checks.scalar(response.response);
        }
        Checks.equal(rows, Checks.scalar(client.callProcedure("CountEverywhere")), "total rows");
        for (String selector : new String[] {"TABLE", "INDEX", "PROCEDURE", "MEMORY", "LIVECLIENTS", "TOPO"}) {
            Checks.succeeded(client.callProcedure("@Statistics", selector, 0));
        }
    }

    /** Logs in with the legacy SHA-1 password hash. */
    @SuppressWarnings("deprecation")
    private static void sha1Login(String server) throws Exception {
        ClientConfig config;
        try {
            config = new ClientConfig("bob", "secret", null, org.voltdb.client.ClientAuthScheme.HASH_SHA1);
        } catch (IllegalArgumentException _) {
            // Version 16 supports only SHA-256.
            return;
        }
        Client client = ClientFactory.createClient(config);
        client.createConnection(server);
        Checks.succeeded(client.callProcedure("@Ping"));
        client.close();
    }
}
