import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import org.postgresql.PGConnection;

/** The pgjdbc clients of live/proxy/drivers/reads.rs. Arguments: NAME URLS, where NAME is jdbc-recipe or a targetServerType. */
final class Reader {
    public static void main(String[] args) throws SQLException {
        String[] urls = args[1].split(" ");
        if (args[0].equals("jdbc-recipe")) {
            recipe(urls[0], urls[1]);
            return;
        }
        for (int number = 1; !Files.exists(Path.of("stop")); number++) {
            try (Connection connection = DriverManager.getConnection(urls[0] + "&targetServerType=" + args[0])) {
                expect(args[0].equals("primary") ? "off" : "on", parameter(connection, "in_hot_standby"));
                expect("1", value(connection, "SELECT 1"));
            }
            System.out.println(number);
        }
    }

    /** Both URLs are causal ports. Replay is paused in the region of the second. */
    private static void recipe(String here, String elsewhere) throws SQLException {
        String count = "SELECT count(*) FROM proxied WHERE client = 'jdbc'";
        String token;
        try (Connection connection = DriverManager.getConnection(here + "&options=-c%20regent.report=causal")) {
            connection.setAutoCommit(false);
            expect("f", value(connection, "INSERT INTO proxied VALUES ('jdbc') RETURNING pg_is_in_recovery()"));
            connection.commit();
            token = parameter(connection, "regent.commit");
            connection.setReadOnly(true);
            // Often enough that the driver prepares its statements. A read may fall back to the primary.
            for (int atStandby = 0; atStandby < 10; connection.commit()) {
                expect("1", value(connection, count));
                atStandby += value(connection, "SELECT pg_is_in_recovery()").equals("t") ? 1 : 0;
            }
        }
        try (Connection connection = DriverManager.getConnection(elsewhere);
                PreparedStatement set = connection.prepareStatement("SELECT set_config('regent.after', ?, false)")) {
            expect("0", value(connection, count));
            set.setString(1, token);
            set.execute();
            expect("1", value(connection, count));
        }
    }

    private static String parameter(Connection connection, String name) throws SQLException {
        return connection.unwrap(PGConnection.class).getParameterStatus(name);
    }

    private static String value(Connection connection, String sql) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(sql);
                ResultSet rows = statement.executeQuery()) {
            rows.next();
            return rows.getString(1);
        }
    }

    private static void expect(String expected, String actual) {
        if (!expected.equals(actual)) {
            throw new AssertionError("expected " + expected + ", got " + actual);
        }
    }
}
