import java.util.Arrays;
import java.util.Objects;

import org.voltdb.VoltTable;
import org.voltdb.client.ClientResponse;
import org.voltdb.client.ProcCallException;

/** Assertions and test data shared by the Java programs. */
final class Checks {
    /** Returns an every_type row with typical values. The timestamp is in microseconds. */
    static Object[] row(int id) {
        return new Object[] {
            id, (byte) 1, (short) 2, 3, id * 10L, 1.5, new java.math.BigDecimal("-1.5"), "row " + id,
            new byte[] {0, 1, (byte) 0xff}, new org.voltdb.types.TimestampType(1_700_000_000_123_456L)
        };
    }

    private Checks() {}

    static void equal(Object actual, Object expected, String label) {
        if (!Objects.deepEquals(actual, expected)) {
            throw new AssertionError(label + ": got " + format(actual) + ", expected " + format(expected));
        }
    }

    private static String format(Object value) {
        return Arrays.deepToString(new Object[] {value});
    }

    static void isTrue(boolean condition, String label) {
        if (!condition) {
            throw new AssertionError(label);
        }
    }

    static ClientResponse succeeded(ClientResponse response) {
        isTrue(response.getStatus() == ClientResponse.SUCCESS,
            "status " + response.getStatus() + ": " + response.getStatusString());
        return response;
    }

    /** Returns the value of a response that has one table with one row. */
    static long scalar(ClientResponse response) {
        VoltTable[] tables = succeeded(response).getResults();
        equal(tables.length, 1, "tables");
        return tables[0].asScalarLong();
    }

    /** Returns the only table of a response, positioned at its only row. */
    static VoltTable onlyRow(ClientResponse response) {
        VoltTable[] tables = succeeded(response).getResults();
        equal(tables.length, 1, "tables");
        equal(tables[0].getRowCount(), 1, "rows");
        tables[0].resetRowPosition();
        tables[0].advanceRow();
        return tables[0];
    }

    static void expectError(ClientResponse response, byte status, String fragment) {
        equal(response.getStatus(), status, "status of: " + response.getStatusString());
        String text = response.getStatusString();
        isTrue(text != null && text.contains(fragment), fragment + " in: " + text);
    }

    /** A call that is expected to throw ProcCallException. */
    interface Call {
        ClientResponse make() throws Exception;
    }

    static void expectError(Call call, byte status, String fragment) throws Exception {
        try {
            call.make();
        } catch (ProcCallException e) {
            expectError(e.getClientResponse(), status, fragment);
            return;
        }
        throw new AssertionError("expected the call to fail with: " + fragment);
    }

    /** Asserts that the current row equals the result of {@link #row}. */
    static void assertRow(VoltTable table, int id) {
        equal((int) table.getLong("ID"), id, "ID");
        equal(table.getLong("TINY"), 1L, "TINY");
        equal(table.getLong("SMALL"), 2L, "SMALL");
        equal(table.getLong("WHOLE"), 3L, "WHOLE");
        equal(table.getLong("BIG"), id * 10L, "BIG");
        equal(table.getDouble("REAL_NUMBER"), 1.5, "REAL_NUMBER");
        equal(table.getDecimalAsBigDecimal("EXACT").stripTrailingZeros(), new java.math.BigDecimal("-1.5"), "EXACT");
        equal(table.getString("TEXT"), "row " + id, "TEXT");
        equal(table.getVarbinary("RAW"), new byte[] {0, 1, (byte) 0xff}, "RAW");
        equal(table.getTimestampAsLong("AT"), 1_700_000_000_123_456L, "AT");
    }
}
