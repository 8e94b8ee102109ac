import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;

/** The pgjdbc client of live/proxy/drivers.rs. Arguments: NAME URL. */
final class Writer {
    public static void main(String[] args) throws SQLException {
        try (Connection connection = DriverManager.getConnection(args[1]);
                PreparedStatement set = connection.prepareStatement("SELECT set_config('app.client', ?, false)");
                PreparedStatement insert =
                        connection.prepareStatement("INSERT INTO proxied VALUES (current_setting('app.client'), ?)")) {
            set.setString(1, args[0]);
            set.execute();
            // The driver then sends BEGIN together with the first statement, and prepares COMMIT.
            connection.setAutoCommit(false);
            int number = 1;
            while (!Files.exists(Path.of("stop"))) {
                try {
                    insert.setInt(1, number);
                    insert.executeUpdate();
                    connection.commit();
                    System.out.println(number++);
                } catch (SQLException error) {
                    if (!"40001".equals(error.getSQLState())) {
                        throw error;
                    }
                    connection.rollback();
                    System.out.println("retry");
                }
            }
        }
    }
}
