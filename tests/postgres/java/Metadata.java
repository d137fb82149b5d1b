// Tests the pgjdbc calls that DBeaver and Metabase make. The argument is the server's JDBC URL.

import java.math.BigDecimal;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.sql.Timestamp;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;

public class Metadata {
    public static void main(String[] arguments) throws SQLException {
        try (Connection connection = DriverManager.getConnection(arguments[0])) {
            tables(connection.getMetaData());
            others(connection.getMetaData());
            statements(connection);
        }
        System.out.println("done");
    }

    /** Returns each row as the space-separated values of the given columns. */
    static List<String> rows(ResultSet result, String... columns) throws SQLException {
        List<String> rows = new ArrayList<>();
        while (result.next()) {
            List<String> values = new ArrayList<>();
            for (String column : columns) {
                values.add(result.getString(column));
            }
            rows.add(String.join(" ", values));
        }
        return rows;
    }

    static void equal(Object found, String expected) {
        assert found.toString().equals(expected) : found + " instead of " + expected;
    }

    static void has(List<String> found, String expected) {
        assert found.contains(expected) : expected + " is not among " + found;
    }

    static void tables(DatabaseMetaData meta) throws SQLException {
        equal(rows(meta.getCatalogs(), "TABLE_CAT").contains("tollgate"), "true");
        has(rows(meta.getSchemas(), "TABLE_SCHEM"), "public");
        List<String> tables = rows(meta.getTables(null, "public", "%", null), "TABLE_NAME", "TABLE_TYPE");
        has(tables, "accounts TABLE");
        has(tables, "tiers VIEW");
        ResultSet columns = meta.getColumns(null, "public", "accounts", "%");
        equal(rows(columns, "COLUMN_NAME", "TYPE_NAME", "COLUMN_SIZE", "IS_NULLABLE").subList(0, 4),
            "[id int8 19 NO, name varchar 40 NO, tier int2 5 YES, balance numeric 38 YES]");
        equal(rows(meta.getPrimaryKeys(null, "public", "accounts"), "PK_NAME", "COLUMN_NAME", "KEY_SEQ"),
            "[accounts_key id 1]");
        equal(rows(meta.getIndexInfo(null, "public", "accounts", false, true), "INDEX_NAME", "COLUMN_NAME"),
            "[accounts_key id, accounts_once id, accounts_once name, accounts_by_tier tier, "
                + "accounts_by_tier opened]");
        equal(rows(meta.getBestRowIdentifier(null, "public", "accounts", 0, false), "COLUMN_NAME"), "[id]");
        has(rows(meta.getTablePrivileges(null, "public", "accounts"), "PRIVILEGE"), "SELECT");
        has(rows(meta.getColumnPrivileges(null, "public", "accounts", "id"), "PRIVILEGE"), "SELECT");
        equal(rows(meta.getImportedKeys(null, "public", "accounts")), "[]");
        equal(rows(meta.getExportedKeys(null, "public", "accounts")), "[]");
        equal(rows(meta.getCrossReference(null, "public", "accounts", null, "public", "notes")), "[]");
        rows(meta.getVersionColumns(null, "public", "accounts"));
    }

    static void others(DatabaseMetaData meta) throws SQLException {
        has(rows(meta.getTypeInfo(), "TYPE_NAME"), "timestamptz");
        equal(rows(meta.getUDTs(null, "public", "%", null)), "[]");
        has(rows(meta.getProcedures(null, "public", "%"), "PROCEDURE_NAME"), "rechargecard");
        has(rows(meta.getProcedureColumns(null, "public", "rechargecard", "%"), "COLUMN_NAME"), "card_id");
        rows(meta.getFunctions(null, "public", "%"));
        rows(meta.getFunctionColumns(null, "public", "%", "%"));
        rows(meta.getClientInfoProperties());
        equal(meta.getSQLKeywords().isEmpty(), "false");
        equal(meta.getMaxColumnNameLength(), "63");
        equal(meta.getMaxColumnsInIndex(), "32");
        equal(meta.getDefaultTransactionIsolation() == Connection.TRANSACTION_READ_COMMITTED, "true");
    }

    static void statements(Connection connection) throws SQLException {
        String query = "SELECT * FROM accounts WHERE id = ? AND name = ? AND balance = ? AND opened = ?";
        try (PreparedStatement statement = connection.prepareStatement(query)) {
            // From the fifth execution on, pgjdbc uses a named statement and the binary format.
            for (int time = 0; time < 7; time++) {
                Timestamp opened = Timestamp.from(Instant.parse("2026-03-01T12:30:00.25Z"));
                statement.setInt(1, 1);
                statement.setString(2, "Ann");
                statement.setBigDecimal(3, new BigDecimal("-12345.067"));
                statement.setTimestamp(4, opened);
                ResultSet row = statement.executeQuery();
                assert row.next() && row.getTimestamp("opened").equals(opened);
                equal(row.getBigDecimal("balance").stripTrailingZeros(), "-12345.067");
                equal(row.getMetaData().getColumnTypeName(1), "int8");
            }
        }
        equal(connection.getSchema(), "public");
        assert connection.isValid(60);
        connection.setAutoCommit(false);
        connection.setReadOnly(true);
        try (Statement statement = connection.createStatement()) {
            statement.setFetchSize(2);
            ResultSet numbers = statement.executeQuery("SELECT n FROM generate_series(1, 5) n");
            equal(rows(numbers, "n"), "[1, 2, 3, 4, 5]");
        }
        connection.commit();
    }
}
