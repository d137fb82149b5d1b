package peers;

import java.nio.file.Files;
import java.nio.file.Path;
import org.drools.model.codegen.ExecutableModelProject;
import org.kie.api.KieBase;
import org.kie.api.KieServices;
import org.kie.api.builder.KieBuilder;
import org.kie.api.builder.KieFileSystem;
import org.kie.api.runtime.KieSession;
import org.kie.api.runtime.rule.FactHandle;

/** The Drools driver. It inserts each payment into one session, fires the rules and deletes the payment. */
public final class DroolsRules {
    public static void main(String[] arguments) throws Exception {
        KieBase rules = compile(Files.readString(Path.of(arguments[3])));
        Passes.run(arguments, checksum -> new Evaluator(rules.newKieSession(), checksum));
    }

    private static KieBase compile(String drl) {
        KieServices services = KieServices.get();
        KieFileSystem files = services.newKieFileSystem();
        files.write("src/main/resources/peers/rules.drl", drl);
        KieBuilder builder = services.newKieBuilder(files).buildAll(ExecutableModelProject.class);
        if (!builder.getResults().getMessages().isEmpty()) {
            throw new IllegalArgumentException(builder.getResults().getMessages().get(0).toString());
        }
        return services.newKieContainer(services.getRepository().getDefaultReleaseId()).getKieBase();
    }

    private static final class Evaluator implements Passes.Engine {
        private final KieSession session;

        Evaluator(KieSession session, Checksum checksum) {
            this.session = session;
            session.setGlobal("checksum", checksum);
        }

        @Override
        public void accept(Payment payment) {
            FactHandle handle = session.insert(payment);
            session.fireAllRules();
            session.delete(handle);
        }

        @Override
        public void close() {
            session.dispose();
        }
    }
}
