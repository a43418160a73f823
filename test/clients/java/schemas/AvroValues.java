import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericData;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.io.Encoder;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;

/**
 * AvroValues SEED SCHEMAS prints a line of JSON for each of some generated schemas, with values in Avro's JSON encoding
 * and in its binary one; see proxy_test.go. Names and values are few, so that those of different types often meet.
 */
public class AvroValues {
    static final String DECIMAL = ",'logicalType':'decimal','precision':9,'scale':2";
    static Random random;
    static int names;

    @SafeVarargs
    static <T> T pick(T... from) { return from[random.nextInt(from.length)]; }

    static String name() { return "'name':'" + pick("T", "x.T", "x.y.T") + ++names + "'"; }

    static String record(int depth) {
        List<String> fields = new ArrayList<>();
        for (String field : pick("a", "a b", "int", "a b c").split(" ")) {
            fields.add("{'name':'" + field + "','type':" + type(depth + 1, false) + "}");
        }
        return "{'type':'record'," + name() + ",'fields':[" + String.join(",", fields) + "]}";
    }

    static String type(int depth, boolean inUnion) {
        int choice = depth > 3 ? 9 : random.nextInt(10);
        if (choice < 3 && !inUnion) {
            Map<String, String> branches = new LinkedHashMap<>();
            for (int i = 2 + random.nextInt(3); i > 0; i--) {
                String branch = type(depth + 1, true);
                branches.put(parse(branch).getFullName(), branch);
            }
            return "[" + String.join(",", branches.values()) + "]";
        }
        if (choice < 2 || choice == 3) return record(depth);
        if (choice == 4) return pick("{'type':'array','items':", "{'type':'map','values':") + type(depth + 1, false) + "}";
        String fixed = "{'type':'fixed'," + name() + ",'size':";
        return pick("'null'", "'boolean'", "'int'", "'long'", "'float'", "'double'", "'string'", "'bytes'",
            "{'type':'enum'," + name() + ",'symbols':['A','a']}", fixed + "2}", fixed + "4" + DECIMAL + "}",
            fixed + "16,'logicalType':'uuid'}", fixed + "12,'logicalType':'duration'}", "{'type':'bytes'" + DECIMAL + "}",
            "{'type':'string','logicalType':'uuid'}", "{'type':'int','logicalType':'" + pick("date", "time-millis") + "'}",
            "{'type':'long','logicalType':'" + pick("time-micros", "timestamp-millis", "local-timestamp-micros") + "'}");
    }

    static Schema parse(String text) { return new Schema.Parser().parse(text.replace('\'', '"')); }

    static String word() { return pick("a", "A", "int", "map", "7", "1970-01-08", "\u00e9\"\n\ud83d\ude00", ""); }

    static byte[] bytes(Schema s, int size) {
        byte[] b = new byte[size];
        for (int i = 0; i < size; i++) b[i] = (byte) (int) pick((int) '0', (int) '9', (int) '.', (int) 'e', random.nextInt(256));
        if ("decimal".equals(s.getProp("logicalType")) && new BigInteger(b).abs().toString().length() > 9) return bytes(s, size);
        return b;
    }

    static Object value(Schema s) {
        switch (s.getType()) {
            case NULL: return null;
            case BOOLEAN: return random.nextBoolean();
            case INT: return pick(7, Integer.MIN_VALUE, random.nextInt());
            case LONG: return pick(7L, Long.MAX_VALUE, random.nextLong());
            case FLOAT: return pick(7f, -0f, Float.NaN, Float.MIN_VALUE, Float.MAX_VALUE, random.nextFloat());
            case DOUBLE: return pick(7d, -0d, Double.NaN, Double.NEGATIVE_INFINITY, 1e300, random.nextDouble());
            case STRING: return word();
            case BYTES: return ByteBuffer.wrap(bytes(s, 1 + random.nextInt(3)));
            case FIXED: return new GenericData.Fixed(s, bytes(s, s.getFixedSize()));
            case ENUM: return new GenericData.EnumSymbol(s, pick("A", "a"));
            case UNION: return value(s.getTypes().get(random.nextInt(s.getTypes().size())));
            case ARRAY:
                List<Object> list = new ArrayList<>();
                for (int i = random.nextInt(3); i > 0; i--) list.add(value(s.getElementType()));
                return list;
            case MAP:
                Map<String, Object> map = new LinkedHashMap<>();
                for (int i = random.nextInt(3); i > 0; i--) map.put(word(), value(s.getValueType()));
                return map;
            default:
                GenericData.Record record = new GenericData.Record(s);
                for (Schema.Field f : s.getFields()) record.put(f.pos(), value(f.schema()));
                return record;
        }
    }

    static byte[] encode(Schema s, Object value, boolean json) throws Exception {
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        Encoder e = json ? EncoderFactory.get().jsonEncoder(s, out) : EncoderFactory.get().binaryEncoder(out, null);
        new GenericDatumWriter<>(s).write(value, e);
        e.flush();
        return out.toByteArray();
    }

    public static void main(String[] args) throws Exception {
        random = new Random(Long.parseLong(args[0]));
        PrintStream out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        for (int i = Integer.parseInt(args[1]); i > 0; i--) {
            Schema s = parse(record(0));
            List<String> values = new ArrayList<>();
            for (int j = 0; j < 20; j++) {
                Object value = value(s);
                values.add("{\"json\":" + new String(encode(s, value, true), StandardCharsets.UTF_8)
                    + ",\"binary\":\"" + Base64.getEncoder().encodeToString(encode(s, value, false)) + "\"}");
            }
            out.println("{\"schema\":" + s + ",\"values\":[" + String.join(",", values) + "]}");
        }
    }
}
