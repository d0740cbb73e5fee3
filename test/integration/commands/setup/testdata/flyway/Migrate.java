import org.flywaydb.core.Flyway;

/** Runs Flyway's migrate or clean, as Spring Boot does, on the database of libpq's variables. */
public class Migrate {
  public static void main(String[] args) {
    var env = System.getenv();
    var url = "jdbc:postgresql://" + env.get("PGHOST") + ":" + env.get("PGPORT") + "/" + env.get("PGDATABASE");
    var flyway = Flyway.configure().dataSource(url, env.get("PGUSER"), "").locations("filesystem:sql").cleanDisabled(false).load();
    if (args[0].equals("clean")) {
      flyway.clean();
    } else {
      flyway.migrate();
    }
  }
}
