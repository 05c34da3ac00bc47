// Runs jetcd's lock and election clients against the endpoints in ENDPOINTS.

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.election.NoLeaderException;
import io.etcd.jetcd.election.NotLeaderException;
import io.etcd.jetcd.options.GetOption;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;

public class Check {
    static final int TIMEOUT_SECONDS = 30;

    static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }

    static <T> T await(Future<T> call) throws Exception {
        return call.get(TIMEOUT_SECONDS, SECONDS);
    }

    static void same(Object expected, Object found) {
        if (!expected.equals(found)) {
            throw new AssertionError("expected " + expected + ", found " + found);
        }
    }

    static void fails(Class<?> expected, Future<?> call) throws Exception {
        try {
            throw new AssertionError("expected " + expected + ", found " + await(call));
        } catch (ExecutionException failure) {
            same(expected, failure.getCause().getClass());
        }
    }

    static long grant(Client client, long seconds) throws Exception {
        return await(client.getLeaseClient().grant(seconds)).getID();
    }

    // Waits until a second contender has its key under the name, and checks that it blocks.
    static void blocks(Client client, String name, Future<?> call) throws Exception {
        var prefix = GetOption.builder().isPrefix(true).build();
        for (int tries = 0; tries < TIMEOUT_SECONDS * 10; tries++) {
            long count = await(client.getKVClient().get(bytes(name + "/"), prefix)).getCount();
            Thread.sleep(100);
            same(false, call.isDone());
            if (count == 2) {
                return;
            }
        }
        throw new AssertionError("no second key under " + name);
    }

    static void lock(Client one, Client other) throws Exception {
        var name = bytes("jetcd/lock");
        long firstLease = grant(one, 600);
        long secondLease = grant(other, 600);
        var held = await(one.getLockClient().lock(name, firstLease));
        same(bytes("jetcd/lock/" + Long.toHexString(firstLease)), held.getKey());

        var second = other.getLockClient().lock(name, secondLease);
        blocks(one, "jetcd/lock", second);
        await(one.getLockClient().unlock(held.getKey()));
        same(bytes("jetcd/lock/" + Long.toHexString(secondLease)), await(second).getKey());

        var third = one.getLockClient().lock(name, firstLease);
        blocks(one, "jetcd/lock", third);
        await(other.getLeaseClient().revoke(secondLease));
        await(one.getLockClient().unlock(await(third).getKey()));

        // A holder whose lease expires loses the lock.
        await(one.getLockClient().lock(name, grant(one, 3)));
        await(other.getLockClient().lock(name, grant(other, 600)));
    }

    static void election(Client one, Client other, Client observer) throws Exception {
        var name = bytes("jetcd/election");
        Election first = one.getElectionClient();
        Election second = other.getElectionClient();
        fails(NoLeaderException.class, first.leader(name));

        var leader = await(first.campaign(name, grant(one, 600), bytes("a"))).getLeader();
        var observed = new LinkedBlockingQueue<Object>();
        observer.getElectionClient().observe(name, new Election.Listener() {
            public void onNext(LeaderResponse response) {
                observed.add(response.getKv().getValue());
            }

            public void onError(Throwable error) {
                observed.add(error);
            }

            public void onCompleted() {
                observed.add("the end of the stream");
            }
        });
        same(bytes("a"), observed.poll(TIMEOUT_SECONDS, SECONDS));

        long lease = grant(other, 600);
        var campaign = second.campaign(name, lease, bytes("c"));
        blocks(one, "jetcd/election", campaign);
        await(first.proclaim(leader, bytes("b")));
        same(bytes("b"), observed.poll(TIMEOUT_SECONDS, SECONDS));
        same(bytes("b"), await(second.leader(name)).getKv().getValue());

        await(first.resign(leader));
        same(lease, await(campaign).getLeader().getLease());
        same(bytes("c"), observed.poll(TIMEOUT_SECONDS, SECONDS));
        fails(NotLeaderException.class, first.proclaim(leader, bytes("d")));

        await(other.getLeaseClient().revoke(lease));
        fails(NoLeaderException.class, first.leader(name));
    }

    static void main() {
        // jetcd's threads would keep the process alive, so both outcomes exit explicitly.
        try {
            String[] urls = System.getenv("ENDPOINTS").split(",");
            Client one = Client.builder().endpoints(urls[0]).build();
            Client other = Client.builder().endpoints(urls[1]).build();
            Client all = Client.builder().endpoints(urls).build();
            lock(one, other);
            System.out.println("ok lock");
            election(one, other, all);
            System.out.println("ok election");
            System.exit(0);
        } catch (Throwable failure) {
            failure.printStackTrace();
            System.exit(1);
        }
    }
}
