package peers;

import com.espertech.esper.common.client.EPCompiled;
import com.espertech.esper.common.client.EventSender;
import com.espertech.esper.common.client.configuration.Configuration;
import com.espertech.esper.compiler.client.CompilerArguments;
import com.espertech.esper.compiler.client.EPCompilerProvider;
import com.espertech.esper.runtime.client.EPRuntime;
import com.espertech.esper.runtime.client.EPRuntimeProvider;
import com.espertech.esper.runtime.client.EPStatement;
import java.nio.file.Files;
import java.nio.file.Path;

/** The Esper driver. Statements named `rule N` report matches, and `window N` report aggregates. */
public final class EsperStatements {
    public static void main(String[] arguments) throws Exception {
        String epl = Files.readString(Path.of(arguments[3]));
        Configuration configuration = configuration(epl.contains("@Priority"));
        EPCompiled compiled =
            EPCompilerProvider.getCompiler().compile(epl, new CompilerArguments(configuration));
        Passes.run(arguments, checksum -> new Evaluator(configuration, compiled, checksum));
    }

    /** Tunes Esper for one thread by disabling the timer, locking and cross-thread ordering. */
    private static Configuration configuration(boolean hasPriorities) {
        Configuration configuration = new Configuration();
        configuration.getCommon().addEventType(Payment.class);
        configuration.getCompiler().getByteCode().setAllowSubscriber(true);
        configuration.getRuntime().getThreading().setInternalTimerEnabled(false);
        configuration.getRuntime().getThreading().setListenerDispatchPreserveOrder(false);
        configuration.getRuntime().getThreading().setInsertIntoDispatchPreserveOrder(false);
        configuration.getRuntime().getExecution().setDisableLocking(true);
        configuration.getRuntime().getExecution().setPrioritized(hasPriorities);
        return configuration;
    }

    private static final class Evaluator implements Passes.Engine {
        private final EPRuntime runtime;
        private final EventSender payments;

        Evaluator(Configuration configuration, EPCompiled compiled, Checksum checksum) throws Exception {
            runtime = EPRuntimeProvider.getRuntime("peer", configuration);
            for (EPStatement statement : runtime.getDeploymentService().deploy(compiled).getStatements()) {
                String[] name = statement.getName().split(" ");
                switch (name[0]) {
                    case "rule" -> statement.setSubscriber(new Rule(checksum, Long.parseLong(name[1])));
                    case "window" -> statement.setSubscriber(new Window(checksum, Long.parseLong(name[1])));
                    default -> { }
                }
            }
            payments = runtime.getEventService().getEventSender("Payment");
        }

        @Override
        public void accept(Payment payment) {
            payments.sendEvent(payment);
        }

        @Override
        public void close() {
            runtime.destroy();
        }
    }

    /** Esper calls `update` with the columns that a statement selects. */
    public record Rule(Checksum checksum, long position) {
        public void update(long payment) {
            checksum.add(payment, position, 1);
        }
    }

    public record Window(Checksum checksum, long position) {
        public void update(long payment, long count, long sum) {
            checksum.add(payment, position, count);
            checksum.add(payment, position + 1, sum);
        }
    }
}
