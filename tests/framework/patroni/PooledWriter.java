import com.zaxxer.hikari.HikariDataSource;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.SQLException;
import java.util.Locale;
import java.util.concurrent.locks.LockSupport;

/**
 * The writer of application.py with JDBC, HikariCP's default pool, and autocommit. A query timeout of 0 is none.
 * Arguments: NAME JOURNAL URL_FILE PAUSE_S QUERY_TIMEOUT_S INSERT.
 */
record PooledWriter(HikariDataSource pool, PrintStream journal, double pauseS, int timeoutS, String insert) {
    private static final int THREADS = 10;
    private static final double CLOCK_AHEAD_S = Double.parseDouble(System.getenv("TESTS_CLOCK_AHEAD_S"));

    public static void main(String[] args) throws IOException {
        var pool = new HikariDataSource();
        pool.setJdbcUrl(Files.readString(Path.of(args[2])));
        var writer = new PooledWriter(pool, new PrintStream(new FileOutputStream(args[1], true), true),
                Double.parseDouble(args[3]), Integer.parseInt(args[4]), args[5]);
        for (int thread = 0; thread < THREADS; thread++) {
            var client = args[0] + thread;
            new Thread(() -> writer.write(client)).start();
        }
    }

    private void write(String client) {
        // The clock keeps the ids unique across restarts.
        for (long id = (long) (now() * 1000); ; id++) {
            try {
                commit(client, id);
            } catch (SQLException error) {
                System.out.printf(Locale.ROOT, "%.3f %s%n", now(), error.getMessage());
            }
            LockSupport.parkNanos((long) (pauseS * 1e9));
        }
    }

    private void commit(String client, long id) throws SQLException {
        try (var connection = pool.getConnection(); var statement = connection.prepareStatement(insert)) {
            statement.setQueryTimeout(timeoutS);
            statement.setString(1, client);
            statement.setLong(2, id);
            double began = now();
            var row = statement.executeQuery();
            row.next();
            journal.print(String.format(Locale.ROOT, "%.4f %.4f %d %s %s %s %s%n",
                    began, now(), id, row.getString(1), row.getString(2), row.getString(3), client));
        }
    }

    /** Returns the time of clock.py. */
    private static double now() {
        return System.nanoTime() / 1e9 + CLOCK_AHEAD_S;
    }
}
