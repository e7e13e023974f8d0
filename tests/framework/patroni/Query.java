// Prints the result of one query with JDBC, or the error. Arguments: URL PASSWORD QUERY.

import java.sql.DriverManager;
import java.sql.SQLException;

final class Query {
    public static void main(String[] args) {
        try (var connection = DriverManager.getConnection(args[0], "app", args[1])) {
            var row = connection.createStatement().executeQuery(args[2]);
            row.next();
            System.out.println(row.getString(1));
        } catch (SQLException error) {
            System.out.println(error.getMessage());
        }
    }
}
