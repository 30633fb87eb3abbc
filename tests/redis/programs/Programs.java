package programs;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.redisson.Redisson;
import org.redisson.config.Config;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.data.redis.RedisSessionRepository;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisProtocol;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.exceptions.JedisException;

/** Jedis, Redisson's lock, and Spring Session with Lettuce. main.py describes the environment. */
public final class Programs {
  private Programs() {}

  private static void expect(Object wanted, Object got) {
    if (!Objects.equals(wanted, got)) {
      throw new AssertionError("expected " + wanted + ", but got " + got);
    }
  }

  private static HostAndPort address(String variable) {
    return HostAndPort.from("127.0.0.1:" + System.getenv(variable));
  }

  private static void commands(UnifiedJedis client, String key) {
    try (var pipeline = client.pipelined()) {
      pipeline.hset(key, "a", "1");
      var fields = pipeline.hgetAll(key);
      pipeline.sync();
      expect(Map.of("a", "1"), fields.get());
    }
    var script = client.scriptLoad("return redis.call('HINCRBY', KEYS[1], 'a', ARGV[1])");
    expect(3L, client.evalsha(script, List.of(key), List.of("2")));
  }

  private static <S extends Session> void sessions(SessionRepository<S> repository) {
    var session = repository.createSession();
    session.setAttribute("cart", "tea");
    repository.save(session);
    var oldId = session.getId();
    var newId = session.changeSessionId();
    repository.save(session);
    expect(null, repository.findById(oldId));
    expect("tea", repository.findById(newId).getAttribute("cart"));
    repository.deleteById(newId);
    expect(null, repository.findById(newId));
  }

  private static void lock() {
    var config = new Config();
    config.useSingleServer().setAddress("redis://" + address("PORT"));
    var redisson = Redisson.create(config);
    try {
      var lock = redisson.getLock("job");
      lock.lock();
      expect(true, lock.tryLock());
      lock.unlock();
      expect(true, lock.isLocked());
      lock.unlock();
      expect(false, lock.isLocked());
    } finally {
      redisson.shutdown();
    }
  }

  private static void killNode(UnifiedJedis cluster, String pid) throws InterruptedException {
    expect(true, ProcessHandle.of(Long.parseLong(pid)).orElseThrow().destroyForcibly());
    // main.py ends a program that tries for too long.
    int written = 0;
    while (written < 20) {
      try {
        cluster.set("after:" + written, "1");
        written++;
      } catch (JedisException e) {
        Thread.sleep(500);
      }
    }
  }

  public static void main(String[] args) throws InterruptedException {
    var factory = new LettuceConnectionFactory(address("PORT").getHost(), address("PORT").getPort());
    factory.start();
    var template = new RedisTemplate<String, Object>();
    template.setConnectionFactory(factory);
    template.afterPropertiesSet();
    sessions(new RedisSessionRepository(template));
    factory.destroy();
    lock();

    for (var protocol : List.of(RedisProtocol.RESP2, RedisProtocol.RESP3)) {
      var config = DefaultJedisClientConfig.builder().protocol(protocol).build();
      try (var client = RedisClient.builder().hostAndPort(address("PORT")).clientConfig(config).build();
          var cluster = RedisClusterClient.builder().nodes(Set.of(address("CLUSTER_PORT"))).clientConfig(config).build();
          var transaction = client.multi()) {
        commands(client, "plain" + protocol);
        commands(cluster, "cluster" + protocol);
        transaction.incr("count" + protocol);
        transaction.get("count" + protocol);
        expect(List.of(1L, "1"), transaction.exec());
        if (protocol == RedisProtocol.RESP3 && System.getenv("NODE_PID") != null) {
          killNode(cluster, System.getenv("NODE_PID"));
        }
      }
    }
  }
}
