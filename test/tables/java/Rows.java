import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.Table;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.io.CloseableIterable;
import org.apache.iceberg.rest.RESTCatalog;

/** Rows CATALOG TABLE COLUMN… prints these fields of the struct "after" in each row, as psql -At does. */
public class Rows {
  public static void main(String[] args) throws Exception {
    RESTCatalog catalog = new RESTCatalog();
    catalog.setConf(new Configuration());
    catalog.initialize("chronik", Map.of("uri", args[0], "io-impl", "org.apache.iceberg.hadoop.HadoopFileIO"));
    Table table = catalog.loadTable(TableIdentifier.parse(args[1]));
    try (CloseableIterable<Record> all = IcebergGenerics.read(table).build()) {
      for (Record row : all) {
        Record after = (Record) row.getField("after");
        String[] fields = new String[args.length - 2];
        for (int i = 0; i < fields.length; i++) {
          Object value = after.getField(args[i + 2]);
          fields[i] = value == null ? "" : value.toString();
        }
        System.out.println(String.join("|", fields));
      }
    }
  }
}
