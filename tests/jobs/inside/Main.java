import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import sun.misc.Signal;

/** The role "main" of task.sh, for the java driver. */
public class Main {
    static final Path DATA = Path.of(System.getenv("NOMAD_ALLOC_DIR"), "data");

    static void note(String event) throws Exception {
        Files.writeString(DATA.resolve("events"), "main:" + event + "\n", StandardOpenOption.APPEND);
    }

    public static void main(String[] args) throws Exception {
        BlockingQueue<String> signals = new LinkedBlockingQueue<>();
        for (String name : new String[] {"HUP", "INT", "TERM"}) {
            Signal.handle(new Signal(name), signal -> signals.add(name));
        }
        new ProcessBuilder("/bin/sh", "/local/probe.sh").inheritIO().redirectOutput(DATA.resolve("seen").toFile()).start().waitFor();
        Files.writeString(DATA.resolve("up-main"), "");
        String signal;
        do {
            signal = signals.take();
            note(signal);
        } while (signal.equals("HUP"));
        Thread.sleep(3000);
        note("exit");
    }
}
