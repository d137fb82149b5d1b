import java.io.InputStream;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;

/**
 * The parsed command line:
 * BOOTSTRAP SCENARIO [ARGUMENT…] [--sasl MECHANISM --user NAME --password PASSWORD] [--ca FILE]
 */
final class Options {
    final String bootstrap;
    final String scenario;
    final List<String> rest;
    private final Map<String, String> named = new HashMap<>();

    Options(String[] args) {
        List<String> positional = new ArrayList<>();
        for (int position = 0; position < args.length; position++) {
            if (args[position].startsWith("--")) {
                named.put(args[position], args[++position]);
            } else {
                positional.add(args[position]);
            }
        }
        bootstrap = positional.get(0);
        scenario = positional.get(1);
        rest = positional.subList(2, positional.size());
    }

    int deadlineSeconds() {
        return Integer.parseInt(named.getOrDefault("--deadline", "300"));
    }

    /** Returns the common client settings, plus overrides given as alternating keys and values. */
    Properties settings(String... overrides) throws Exception {
        Properties settings = new Properties();
        String sasl = named.get("--sasl");
        String ca = named.get("--ca");
        settings.put("bootstrap.servers", bootstrap);
        settings.put("security.protocol", (sasl == null ? "" : "SASL_") + (ca == null ? "PLAINTEXT" : "SSL"));
        settings.put("default.api.timeout.ms", "15000");
        settings.put("request.timeout.ms", "10000");
        if (sasl != null) {
            String module = sasl.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
            settings.put("sasl.mechanism", sasl);
            settings.put("sasl.jaas.config",
                    "org.apache.kafka.common.security." + module + " required username=\""
                    + named.get("--user") + "\" password=\"" + named.get("--password") + "\";");
            if (isClientVersion2()) {
                settings.put("sasl.client.callback.handler.class", Credentials.class.getName());
            }
        }
        if (ca != null) {
            settings.put("ssl.truststore.location", trustStore(ca));
            settings.put("ssl.truststore.password", "changeit");
            settings.put("ssl.truststore.type", "PKCS12");
        }
        for (int position = 0; position < overrides.length; position += 2) {
            settings.put(overrides[position], overrides[position + 1]);
        }
        return settings;
    }

    private static boolean isClientVersion2() throws Exception {
        Properties build = new Properties();
        try (InputStream in = Options.class.getResourceAsStream("/kafka/kafka-version.properties")) {
            build.load(in);
        }
        return build.getProperty("version").startsWith("2.");
    }

    /** Converts the CA certificate to a PKCS12 trust store, because clients before 2.7 cannot read PEM. */
    private static synchronized String trustStore(String ca) throws Exception {
        Path path = Files.createTempFile("trust", ".p12");
        path.toFile().deleteOnExit();
        KeyStore store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        try (InputStream in = Files.newInputStream(Path.of(ca));
                OutputStream out = Files.newOutputStream(path)) {
            store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(in));
            store.store(out, "changeit".toCharArray());
        }
        return path.toString();
    }
}
