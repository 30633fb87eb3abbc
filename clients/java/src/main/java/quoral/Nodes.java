package quoral;

import io.grpc.Deadline;
import io.grpc.Metadata;
import io.grpc.Status;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Predicate;
import quoral.v1.IdentifyResponse;

/** What all requests of a client share: its nodes, the cluster that it belongs to, its login, threads and policies. */
final class Nodes {
  private static final Metadata.Key<String> LOGIN = Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> CLUSTER = Metadata.Key.of("quoral-cluster", Metadata.ASCII_STRING_MARSHALLER);
  /** An overloaded cluster gets at most one hedge for so many requests, after a burst of 100. */
  private static final int REQUESTS_PER_HEDGE = 10;
  private static final int CREDIT_MAX = 100 * REQUESTS_PER_HEDGE;

  final Threads threads = new Threads();
  final Policies policies = new Policies();
  final Events events;
  final Network network;
  final Directory directory;
  final AtomicBoolean isClosed = new AtomicBoolean();
  private final Credentials credentials;
  private final AtomicReference<IdentifyResponse> cluster = new AtomicReference<>(IdentifyResponse.getDefaultInstance());
  private final AtomicInteger credit = new AtomicInteger(CREDIT_MAX);
  private final Set<CompletableFuture<Void>> waitingForAny = ConcurrentHashMap.newKeySet();

  private Nodes(List<Endpoint> endpoints, Credentials credentials, boolean discovers, System.Logger logger) {
    this.credentials = credentials;
    events = new Events(logger);
    network = new Network(credentials.transport, threads);
    directory = new Directory(this, endpoints, discovers);
  }

  /** The logger is null if the application has given none. */
  static Nodes of(List<String> endpoints, Credentials credentials, boolean discovers, System.Logger logger) {
    Check.that(!endpoints.isEmpty(), "endpoints is empty, must have at least one host:port");
    try {
      Network.checkProtobuf();
      return new Nodes(endpoints.stream().map(name -> new Endpoint(name, true)).toList(), credentials, discovers, logger);
    } catch (LinkageError error) {
      throw new IllegalStateException("Quoral can't use the gRPC or protobuf on the class path (" + error + "). It needs "
          + "protobuf-java 3.25 or from 4.28 on, and one version, from 1.70 on, for grpc-netty-shaded and all other artifacts "
          + "of io.grpc. Import protobuf-bom and grpc-bom in your build: see \"Fat jars and versions\" in the client's README", error);
    }
  }

  /**
   * Returns the node for the next attempt, or null. It prefers those that are not in {@code tried}, and empties that list
   * when all are. A silent node is the last resort.
   */
  Node pick(int hash, List<Node> tried) {
    Node node = pickUp(hash, tried);
    if (node == null) {
      tried.clear();
      node = pickUp(hash, tried);
    }
    return node == null ? best(hash, Node::isSilent) : node;
  }

  /** Returns null if no other node is up. */
  Node pickUp(int hash, List<Node> others) {
    return best(hash, node -> node.isUp() && !others.contains(node));
  }

  /** A far node is chosen only if no nearer one is fit. */
  private Node best(int hash, Predicate<Node> isFit) {
    // Other threads change states and distances. Each is read once, because otherwise all fit nodes could seem far.
    List<Node> all = directory.all();
    Node[] fit = new Node[all.size()];
    long[] distances = new long[all.size()];
    int count = 0;
    long nearest = RoundTrips.UNKNOWN;
    for (Node node : all) {
      if (isFit.test(node)) {
        fit[count] = node;
        distances[count] = node.roundTrips.distanceNanos();
        nearest = Math.min(nearest, distances[count]);
        count++;
      }
    }
    Node best = null;
    for (int index = 0; index < count; index++) {
      Node node = fit[index];
      if (!RoundTrips.isFar(distances[index], nearest) && (best == null || node.rank(hash) > best.rank(hash))) {
        best = node;
      }
    }
    return best;
  }

  boolean hasUpBeside(Node other) {
    return directory.all().stream().anyMatch(node -> node.isUp() && !node.equals(other));
  }

  /** Ends when a node is up, when all endpoints have failed, or at the deadline. */
  CompletableFuture<Void> anyUp(Deadline deadline) {
    CompletableFuture<Void> waiter = new CompletableFuture<>();
    waitingForAny.add(waiter);
    if (hasUpBeside(null)) {
      waiter.complete(null);
    }
    CompletableFuture<Void> ended = threads.within(deadline, waiter.applyToEither(directory.tryAll(), done -> done));
    return ended.exceptionallyCompose(error -> Status.fromThrowable(error).getCode() == Status.Code.DEADLINE_EXCEEDED
        ? CompletableFuture.completedFuture(null)
        : CompletableFuture.failedFuture(error)).whenComplete((done, error) -> waitingForAny.remove(waiter));
  }

  void cameUp() {
    directory.discover();
    waitingForAny.forEach(waiter -> waiter.complete(null));
  }

  /** Why no node is up. */
  QuoralException problem() {
    QuoralException worst = null;
    for (QuoralException error : directory.problems()) {
      if (!error.isTransient()) {
        return error;
      }
      worst = worst == null || error.saysAsMuchAs(worst) ? error : worst;
    }
    return worst == null ? QuoralException.of(directory.givenNames(), Node.SILENT.asRuntimeException(), false, false) : worst;
  }

  void countRequest() {
    if (credit.get() < CREDIT_MAX) {
      credit.incrementAndGet();
    }
  }

  boolean spendHedge() {
    return credit.getAndUpdate(left -> left < REQUESTS_PER_HEDGE ? left : left - REQUESTS_PER_HEDGE) >= REQUESTS_PER_HEDGE;
  }

  Metadata metadata() {
    Metadata metadata = new Metadata();
    String token = credentials.token();
    if (token != null) {
      metadata.put(LOGIN, "Bearer " + token);
    }
    if (!cluster.get().getClusterId().isEmpty()) {
      metadata.put(CLUSTER, name(cluster.get()));
    }
    return metadata;
  }

  /** Keeps the first ids that a node tells, and throws if these are of another cluster. */
  synchronized void join(IdentifyResponse ids, boolean isGiven) {
    if (!isGiven && ids.getClusterId().isEmpty()) {
      throw Status.UNAVAILABLE.withDescription("this node does not know its cluster yet").asRuntimeException();
    }
    if (differ(cluster.get().getClusterId(), ids.getClusterId()) || differ(cluster.get().getFoundingId(), ids.getFoundingId())) {
      String message = "this node belongs to cluster " + name(ids) + ", but the client to " + name(cluster.get());
      throw Status.UNAVAILABLE.withDescription(message).asRuntimeException();
    }
    if (cluster.get().getFoundingId().isEmpty() && !ids.getClusterId().isEmpty()) {
      cluster.set(ids);
    }
  }

  boolean knowsFoundingId() {
    return !cluster.get().getFoundingId().isEmpty();
  }

  private static boolean differ(String own, String other) {
    return !own.isEmpty() && !other.isEmpty() && !own.equals(other);
  }

  private static String name(IdentifyResponse ids) {
    return ids.getFoundingId().isEmpty() ? ids.getClusterId() : ids.getClusterId() + "/" + ids.getFoundingId();
  }

  void close() {
    isClosed.set(true);
    directory.close();
    threads.close();
    network.close();
    events.close();
  }
}
