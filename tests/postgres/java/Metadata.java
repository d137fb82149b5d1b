// pgjdbc, unmodified: what DBeaver and Metabase ask of it. The argument is a server's URL.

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

    /** The rows of an answer, each as the values of these columns. */
    static List<String> rows(ResultSet answer, String... columns) throws SQLException {
        List<String> rows = new ArrayList<>();
        while (answer.next()) {
            List<String> values = new ArrayList<>();
            for (String column : columns) {
                values.add(answer.getString(column));
            }
            rows.add(String.join(" ", values));
        }
        return rows;
    }

    static void same(Object found, String expected) {
        assert found.toString().equals(expected) : found + " instead of " + expected;
    }

    static void has(List<String> found, String expected) {
        assert found.contains(expected) : expected + " is not among " + found;
    }

    static void tables(DatabaseMetaData meta) throws SQLException {
        same(rows(meta.getCatalogs(), "TABLE_CAT").contains("tollgate"), "true");
        has(rows(meta.getSchemas(), "TABLE_SCHEM"), "public");
        List<String> tables = rows(meta.getTables(null, "public", "%", null), "TABLE_NAME", "TABLE_TYPE");
        has(tables, "accounts TABLE");
        has(tables, "tiers VIEW");
        ResultSet columns = meta.getColumns(null, "public", "accounts", "%");
        same(rows(columns, "COLUMN_NAME", "TYPE_NAME", "COLUMN_SIZE", "IS_NULLABLE").subList(0, 4),
            "[id int8 19 NO, name varchar 40 NO, tier int2 5 YES, balance numeric 38 YES]");
        same(rows(meta.getPrimaryKeys(null, "public", "accounts"), "PK_NAME", "COLUMN_NAME", "KEY_SEQ"),
            "[accounts_key id 1]");
        same(rows(meta.getIndexInfo(null, "public", "accounts", false, true), "INDEX_NAME", "COLUMN_NAME"),
            "[accounts_key id, accounts_once id, accounts_once name, accounts_by_tier tier, "
                + "accounts_by_tier opened]");
        same(rows(meta.getBestRowIdentifier(null, "public", "accounts", 0, false), "COLUMN_NAME"), "[id]");
        has(rows(meta.getTablePrivileges(null, "public", "accounts"), "PRIVILEGE"), "SELECT");
        has(rows(meta.getColumnPrivileges(null, "public", "accounts", "id"), "PRIVILEGE"), "SELECT");
        same(rows(meta.getImportedKeys(null, "public", "accounts")), "[]");
        same(rows(meta.getExportedKeys(null, "public", "accounts")), "[]");
        same(rows(meta.getCrossReference(null, "public", "accounts", null, "public", "notes")), "[]");
        rows(meta.getVersionColumns(null, "public", "accounts"));
    }

    static void others(DatabaseMetaData meta) throws SQLException {
        has(rows(meta.getTypeInfo(), "TYPE_NAME"), "timestamptz");
        same(rows(meta.getUDTs(null, "public", "%", null)), "[]");
        has(rows(meta.getProcedures(null, "public", "%"), "PROCEDURE_NAME"), "rechargecard");
        has(rows(meta.getProcedureColumns(null, "public", "rechargecard", "%"), "COLUMN_NAME"), "card_id");
        rows(meta.getFunctions(null, "public", "%"));
        rows(meta.getFunctionColumns(null, "public", "%", "%"));
        rows(meta.getClientInfoProperties());
        same(meta.getSQLKeywords().isEmpty(), "false");
        same(meta.getMaxColumnNameLength(), "63");
        same(meta.getMaxColumnsInIndex(), "32");
        same(meta.getDefaultTransactionIsolation() == Connection.TRANSACTION_READ_COMMITTED, "true");
    }

    static void statements(Connection connection) throws SQLException {
        String query = "SELECT * FROM accounts WHERE id = ? AND name = ? AND balance = ? AND opened = ?";
        try (PreparedStatement statement = connection.prepareStatement(query)) {
            // From the fifth time on, the statement has a name and its values are binary.
            for (int time = 0; time < 7; time++) {
                Timestamp opened = Timestamp.from(Instant.parse("2026-03-01T12:30:00.25Z"));
                statement.setInt(1, 1);
                statement.setString(2, "Ann");
                statement.setBigDecimal(3, new BigDecimal("-12345.067"));
                statement.setTimestamp(4, opened);
                ResultSet row = statement.executeQuery();
                assert row.next() && row.getTimestamp("opened").equals(opened);
                same(row.getBigDecimal("balance").stripTrailingZeros(), "-12345.067");
                same(row.getMetaData().getColumnTypeName(1), "int8");
            }
        }
        same(connection.getSchema(), "public");
        assert connection.isValid(60);
        connection.setAutoCommit(false);
        connection.setReadOnly(true);
        try (Statement statement = connection.createStatement()) {
            statement.setFetchSize(2);
            ResultSet numbers = statement.executeQuery("SELECT n FROM generate_series(1, 5) n");
            same(rows(numbers, "n"), "[1, 2, 3, 4, 5]");
        }
        connection.commit();
    }
}
