import java.util.Arrays;
import java.util.Locale;
import java.util.Scanner;
import java.util.SplittableRandom;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.LongStream;
import org.apache.zookeeper.AsyncCallback;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * A load on ZooKeeper by its own client: what `quorate bench` does to etcd and to us, so that both can stand in one table.
 *
 * <p>Arguments: servers as host:port, separated by commas; clients; connections; keys; bytes of a value. Each client has one request in
 * flight, and shares its connection with others. A line of input is a load, `put`, `get` or `stale-get` and its seconds; a line of JSON
 * comes out.
 * The process stays between loads, so that Java has compiled its code when it is measured.
 *
 * <p>A `get` asks its server to catch up with the leader first (`sync`), in the same round trip; otherwise it may miss a write.
 */
final class ZooKeeperLoad {
    private static final int SESSION_MS = 30_000;
    private static final String FOLDER = "/load";

    private final ZooKeeper[] links;
    private final int clients;
    private final int keys;
    private final byte[] value;

    private ZooKeeperLoad(String[] arguments) throws Exception {
        String[] servers = arguments[0].split(",");
        clients = Integer.parseInt(arguments[1]);
        links = new ZooKeeper[Integer.parseInt(arguments[2])];
        keys = Integer.parseInt(arguments[3]);
        value = new byte[Integer.parseInt(arguments[4])];
        new SplittableRandom(1).nextBytes(value);
        CountDownLatch connected = new CountDownLatch(links.length);
        for (int link = 0; link < links.length; link++) {
            links[link] = new ZooKeeper(servers[link % servers.length], SESSION_MS, event -> {
                if (event.getState() == KeeperState.SyncConnected) {
                    connected.countDown();
                }
            });
        }
        connected.await();
    }

    private static String key(int number) {
        return FOLDER + String.format("/%016d", number);
    }

    /** Writes each key once. */
    private void fill() throws Exception {
        CountDownLatch filled = new CountDownLatch(keys + 1);
        AsyncCallback.StringCallback created = (code, path, context, name) -> {
            if (code != Code.OK.intValue() && code != Code.NODEEXISTS.intValue()) {
                System.err.println("cannot create " + path + ": " + Code.get(code));
                System.exit(1);
            }
            filled.countDown();
        };
        links[0].create(FOLDER, null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT, created, null);
        for (int number = 0; number < keys; number++) {
            links[0].create(key(number), value, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT, created, null);
        }
        filled.await();
    }

    /** A client with one request in flight. Only its connection's thread calls it once it has begun. */
    private final class Client {
        final ZooKeeper link;
        final String kind;
        final SplittableRandom chance;
        final long until;
        final CountDownLatch ended;
        final AtomicLong errors;
        long began;
        long[] tookNs = new long[1024];
        int count;

        Client(int number, String kind, long until, CountDownLatch ended, AtomicLong errors) {
            this.link = links[number % links.length];
            this.kind = kind;
            this.chance = new SplittableRandom(number);
            this.until = until;
            this.ended = ended;
            this.errors = errors;
        }

        void ask() {
            began = System.nanoTime();
            if (began >= until) {
                ended.countDown();
                return;
            }
            String key = key(chance.nextInt(keys));
            if (kind.equals("put")) {
                link.setData(key, value, -1, (code, path, context, stat) -> answered(code), null);
                return;
            }
            if (kind.equals("get")) {
                link.sync(key, (code, path, context) -> { }, null);
            }
            link.getData(key, false, (code, path, context, data, stat) -> answered(code), null);
        }

        void answered(int code) {
            if (code == Code.OK.intValue()) {
                if (count == tookNs.length) {
                    tookNs = Arrays.copyOf(tookNs, count * 2);
                }
                tookNs[count++] = System.nanoTime() - began;
            } else {
                errors.incrementAndGet();
            }
            ask();
        }
    }

    private String run(String kind, double seconds) throws Exception {
        CountDownLatch ended = new CountDownLatch(clients);
        AtomicLong errors = new AtomicLong();
        long began = System.nanoTime();
        long until = began + (long) (seconds * 1e9);
        Client[] asking = new Client[clients];
        for (int number = 0; number < clients; number++) {
            asking[number] = new Client(number, kind, until, ended, errors);
            asking[number].ask();
        }
        ended.await();
        double took = (System.nanoTime() - began) / 1e9;
        long[] all = Arrays.stream(asking).flatMapToLong(one -> LongStream.of(one.tookNs).limit(one.count)).sorted().toArray();
        double p99 = all.length == 0 ? 0 : all[(int) (all.length * 0.99)] / 1e6;
        return String.format(Locale.ROOT, "{\"per_second\": %.1f, \"operations\": %d, \"p99_ms\": %.3f, \"errors\": %d}",
            all.length / took, all.length, p99, errors.get());
    }

    public static void main(String[] arguments) throws Exception {
        ZooKeeperLoad load = new ZooKeeperLoad(arguments);
        load.fill();
        Scanner asked = new Scanner(System.in).useLocale(Locale.ROOT);
        while (asked.hasNext()) {
            System.out.println(load.run(asked.next(), asked.nextDouble()));
        }
        System.exit(0);
    }
}
