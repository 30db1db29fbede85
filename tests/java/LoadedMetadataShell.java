import java.io.PrintWriter;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.loader.LoaderManifest;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.metadata.util.SnapshotFileReader;
import org.apache.kafka.server.fault.LoggingFaultHandler;
import org.apache.kafka.shell.command.Commands;
import org.apache.kafka.shell.state.MetadataShellPublisher;
import org.apache.kafka.shell.state.MetadataShellState;

/**
 * Runs one command of Kafka's metadata shell on a file: {@code FILE COMMAND...}.
 *
 * <p>The shell's own main method can run the command before the image is published, and then shows
 * an empty one. This class uses the same reader, loader and commands, and waits for the whole file.
 */
public final class LoadedMetadataShell {
    public static void main(String[] args) throws Exception {
        var reader = new AtomicReference<SnapshotFileReader>();
        var loader = new MetadataLoader.Builder()
            .setNodeId(-1)
            .setFaultHandler(new LoggingFaultHandler("shell", () -> System.exit(1)))
            .setHighWaterMarkAccessor(() -> reader.get().highWaterMark())
            .build();
        reader.set(new SnapshotFileReader(args[0], loader));
        reader.get().startup();
        // The reader has no public way to wait for the end of the file.
        var caughtUp = SnapshotFileReader.class.getDeclaredField("caughtUpFuture");
        caughtUp.setAccessible(true);
        ((CompletableFuture<?>) caughtUp.get(reader.get())).get();

        // The loader handles events in order, so it installs the publisher after the last batch.
        var state = new MetadataShellState();
        var published = new CompletableFuture<Void>();
        loader.installPublishers(List.of(new MetadataShellPublisher(state) {
            @Override
            public void onMetadataUpdate(MetadataDelta delta, MetadataImage image, LoaderManifest manifest) {
                super.onMetadataUpdate(delta, image, manifest);
                published.complete(null);
            }
        }));
        published.get();

        try (var out = new PrintWriter(System.out)) {
            new Commands(false).parseCommand(List.of(args).subList(1, args.length)).run(Optional.empty(), out, state);
        }
        System.exit(0);
    }
}
