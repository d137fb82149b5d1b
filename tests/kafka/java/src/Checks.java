import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeader;

/** Assertions, polling and test records. */
final class Checks {
    private Checks() {}

    static void equal(Object actual, Object expected, String label) {
        if (!Objects.equals(actual, expected)) {
            throw new AssertionError(label + ": got " + actual + ", expected " + expected);
        }
    }

    static void isTrue(boolean condition, String label) {
        if (!condition) {
            throw new AssertionError(label);
        }
    }

    /** Polls a condition until it holds, and fails after 60 seconds. */
    static void until(String label, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + 60_000_000_000L;
        while (!condition.call()) {
            isTrue(System.nanoTime() < deadline, "timed out after 60 s: " + label);
            Thread.sleep(20);
        }
    }

    static String unique(String name) {
        return name + "-" + UUID.randomUUID().toString().substring(0, 13);
    }

    static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    /**
     * Returns test records that cover null keys; null, empty and compressible values; repeated and null
     * headers; and explicit timestamps.
     */
    static List<ProducerRecord<byte[], byte[]>> recordsFor(String topic, String codec) {
        long firstMs = System.currentTimeMillis() - 3_600_000;
        List<ProducerRecord<byte[], byte[]>> records = new ArrayList<>();
        for (int number = 0; number < 200; number++) {
            byte[] key = number % 5 == 0 ? null : bytes("key " + number % 10);
            byte[] value = bytes(codec + " " + number + " " + "Park Street ".repeat(20));
            value = number == 7 ? null : number == 8 ? new byte[0] : value;
            List<Header> headers = number % 2 == 0 ? List.of() : List.of(
                    new RecordHeader("codec", bytes(codec)), new RecordHeader("again", bytes("1")),
                    new RecordHeader("again", bytes("2")), new RecordHeader("empty", new byte[0]),
                    new RecordHeader("null", (byte[]) null));
            records.add(new ProducerRecord<>(topic, number % 4, firstMs + number, key, value, headers));
        }
        return records;
    }

    /** Asserts that each partition holds the records sent to it, in order and with consecutive offsets. */
    static void sameRecords(
            List<ConsumerRecord<byte[], byte[]>> received, List<ProducerRecord<byte[], byte[]>> sent) {
        for (int partition = 0; partition < 4; partition++) {
            int current = partition;
            List<String> expected = new ArrayList<>();
            for (ProducerRecord<byte[], byte[]> record : sent) {
                if (record.partition() == partition) {
                    expected.add(toJson(partition, expected.size(), record.key(), record.value(),
                            record.timestamp(),
                            record.headers()));
                }
            }
            List<String> found = new ArrayList<>();
            received.stream().filter(r -> r.partition() == current)
                    .forEach(record -> found.add(toJson(record)));
            equal(found.size(), expected.size(), "records in partition " + partition);
            for (int position = 0; position < expected.size(); position++) {
                equal(found.get(position), expected.get(position), "partition " + partition);
            }
        }
    }

    /** Formats a record as one line of JSON. */
    static String toJson(ConsumerRecord<byte[], byte[]> record) {
        return toJson(record.partition(), record.offset(), record.key(), record.value(), record.timestamp(),
                record.headers());
    }

    private static String toJson(
            int partition, long offset, byte[] key, byte[] value, long timestamp, Iterable<Header> headers) {
        List<String> pairs = new ArrayList<>();
        for (Header header : headers) {
            pairs.add("[" + json(bytes(header.key())) + ", " + json(header.value()) + "]");
        }
        return "{\"partition\": " + partition + ", \"offset\": " + offset + ", \"key\": " + json(key) + ", \"value\": "
                + json(value) + ", \"timestamp\": " + timestamp + ", \"headers\": " + pairs + "}";
    }

    /** Formats bytes as a JSON string if they are valid UTF-8, or else as a base64 object. */
    private static String json(byte[] data) {
        if (data == null) {
            return "null";
        }
        String text;
        try {
            text = StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(data)).toString();
        } catch (CharacterCodingException notText) {
            return "{\"base64\": \"" + Base64.getEncoder().encodeToString(data) + "\"}";
        }
        StringBuilder quoted = new StringBuilder("\"");
        for (char character : text.toCharArray()) {
            if (character == '"' || character == '\\') {
                quoted.append('\\').append(character);
            } else if (character < ' ') {
                quoted.append(String.format("\\u%04x", (int) character));
            } else {
                quoted.append(character);
            }
        }
        return quoted.append('"').toString();
    }

    static List<String> sorted(List<String> values) {
        String[] copy = values.toArray(new String[0]);
        Arrays.sort(copy);
        return Arrays.asList(copy);
    }
}
