// Tests pgjdbc's batches, generated keys and COPY. The argument is the server's JDBC URL.

import java.io.StringReader;
import java.sql.BatchUpdateException;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.Arrays;
import org.postgresql.PGConnection;

public class Batches {
    static final String INSERT = "INSERT INTO notes (id, words) VALUES (?, ?)";

    public static void main(String[] arguments) throws Exception {
        try (Connection connection = DriverManager.getConnection(arguments[0])) {
            PreparedStatement clear = connection.prepareStatement("DELETE FROM notes");
            PreparedStatement insert = connection.prepareStatement(INSERT, new String[] {"id"});
            Metadata.equal(Arrays.stream(run(insert, 3000, 3000)).sum(), "3000");
            Metadata.equal(Metadata.rows(insert.getGeneratedKeys(), "id").get(2999), "2999");
            Metadata.equal(clear.executeUpdate(), "3000");
            // The driver sends Sync about every 250 entries, and reports the earlier ones as committed.
            for (int entries : new int[] {100, 1000}) {
                try {
                    run(connection.prepareStatement(INSERT), entries, entries - 1);
                    assert false : "the duplicate was accepted";
                } catch (BatchUpdateException error) {
                    long committed = Arrays.stream(error.getUpdateCounts()).filter(n -> n == 1).count();
                    Metadata.equal(error.getSQLState() + " " + clear.executeUpdate(), "23505 " + committed);
                    assert entries > 250 || committed == 0;
                }
            }
            var copy = connection.unwrap(PGConnection.class).getCopyAPI();
            Metadata.equal(copy.copyIn("COPY notes (id) FROM STDIN", new StringReader("1\n2\n")), "2");
            Metadata.equal(clear.executeUpdate(), "2");
        }
        System.out.println("done");
    }

    static int[] run(PreparedStatement insert, int entries, int distinct) throws SQLException {
        for (int entry = 0; entry < entries; entry++) {
            insert.setInt(1, entry % distinct);
            insert.setString(2, "note");
            insert.addBatch();
        }
        return insert.executeBatch();
    }
}
