package quoral;

import io.grpc.Deadline;
import io.grpc.Status;
import java.net.InetSocketAddress;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import quoral.v1.ClusterGrpc;
import quoral.v1.NodeStatus;
import quoral.v1.StatusRequest;
import quoral.v1.StatusResponse;

/**
 * Keeps one {@link Node} for each address of the endpoints and of the cluster's members. In the background it resolves
 * names, asks for the members, and probes the nodes that are not up or not near. It begins with the client's first request.
 */
final class Directory {
  private static final long TICK_NANOS = TimeUnit.MILLISECONDS.toNanos(500);
  /** A little less than a tick, so that work is due at each one. */
  private static final long URGENT_NANOS = TimeUnit.MILLISECONDS.toNanos(400);
  /** A little less than two ticks, so that a node that may be far is probed once a second. */
  private static final long MEASURE_NANOS = TimeUnit.MILLISECONDS.toNanos(900);
  /** For addresses that have never answered, such as those behind NAT. */
  private static final long RELAXED_NANOS = TimeUnit.SECONDS.toNanos(5);
  private static final long CALM_NANOS = TimeUnit.SECONDS.toNanos(30);

  /** The alias is empty, except for a given name with the same addresses as an earlier one: a proxy may choose the node by the name. */
  private record Route(InetSocketAddress address, String alias) {}

  final Names names = Names.ofSystem();
  final List<Endpoint> given;
  private final Nodes nodes;
  private final boolean discovers;
  private final AtomicReference<List<Endpoint>> members = new AtomicReference<>(List.of());
  private final Map<Route, Node> byRoute = new ConcurrentHashMap<>();
  private final AtomicReference<List<Node>> snapshot = new AtomicReference<>(List.of());
  private final AtomicBoolean hasBegun = new AtomicBoolean();
  private final AtomicBoolean isAsking = new AtomicBoolean();
  private final AtomicReference<Deadline> askAt = new AtomicReference<>(Operation.after(0));

  Directory(Nodes nodes, List<Endpoint> given, boolean discovers) {
    this.nodes = nodes;
    this.given = given;
    this.discovers = discovers;
  }

  List<Node> all() {
    return snapshot.get();
  }

  String givenNames() {
    return String.join(",", given.stream().map(endpoint -> endpoint.name).toList());
  }

  boolean hasFailed(InetSocketAddress address) {
    Node node = byRoute.get(new Route(address, ""));
    return node != null && node.hasFailed();
  }

  private List<Endpoint> endpoints() {
    return Stream.concat(given.stream(), members.get().stream()).toList();
  }

  private Stream<Node> nodesOf(Endpoint endpoint) {
    return all().stream().filter(node -> endpoint.has(node.socketAddress) && !endpoint.isAliasOf(node.endpoint));
  }

  /** Tries all addresses now. The future ends when those of the given endpoints have answered or failed. */
  CompletableFuture<Void> tryAll() {
    if (!hasBegun.getAndSet(true)) {
      nodes.threads.later(TICK_NANOS, this::tick);
    }
    all().forEach(Node::probe);
    // If two names have one address, the lookup of one can replace the Node of the other. So all lookups must end first.
    return allOf(given.stream().map(endpoint -> endpoint.lookUp(URGENT_NANOS, nodes)))
        .thenCompose(found -> allOf(given.stream().flatMap(this::nodesOf).map(Node::lastProbe)));
  }

  private static CompletableFuture<Void> allOf(Stream<CompletableFuture<Void>> futures) {
    return CompletableFuture.allOf(futures.toArray(CompletableFuture<?>[]::new));
  }

  /** For each given endpoint that has failed, the error that tells the user most. */
  List<QuoralException> problems() {
    return given.stream().flatMap(endpoint -> problem(endpoint).stream()).toList();
  }

  private Optional<QuoralException> problem(Endpoint endpoint) {
    if (endpoint.isUnknown()) {
      Status unknown = Status.UNAVAILABLE.withDescription("Unable to resolve host");
      return Optional.of(QuoralException.of(endpoint.name, unknown.asRuntimeException(), false, false));
    }
    return nodesOf(endpoint).flatMap(node -> node.problem().stream())
        .max(Comparator.comparing(error -> !error.isTransient() || error.isTlsFailure()));
  }

  /** Whether waiting is useless, because TLS fails with each endpoint. */
  boolean isUntrusted() {
    return problems().stream().filter(QuoralException::isTlsFailure).count() == given.size();
  }

  /** Makes and retires nodes after the addresses have changed. */
  synchronized void update() {
    if (nodes.isClosed.get()) {
      return;
    }
    Map<Route, Endpoint> wanted = routes();
    for (Map.Entry<Route, Node> known : byRoute.entrySet()) {
      Endpoint owner = wanted.get(known.getKey());
      Node node = known.getValue();
      if (owner == null || !owner.name.equals(node.endpoint.name) && (owner.isGiven && node.endpoint.isGiven || !node.isUp())) {
        byRoute.remove(known.getKey());
        node.retire();
      }
    }
    wanted.forEach((route, endpoint) ->
        byRoute.computeIfAbsent(route, absent -> new Node(route.address, route.alias, endpoint, nodes)));
    List<Node> before = snapshot.getAndSet(List.copyOf(byRoute.values()));
    all().stream().filter(node -> !before.contains(node)).forEach(Node::probe);
  }

  private Map<Route, Endpoint> routes() {
    Map<Route, Endpoint> routes = new LinkedHashMap<>();
    for (Endpoint endpoint : given) {
      Stream.concat(endpoint.freshAddresses().stream(), endpoint.cachedAddresses().stream()).forEach(address -> {
        Endpoint earlier = routes.putIfAbsent(new Route(address, ""), endpoint);
        if (earlier != null && endpoint.isAliasOf(earlier)) {
          routes.put(new Route(address, endpoint.name), endpoint);
        }
      });
    }
    // If two members have one address, the fresh answer wins: the address may have a new owner.
    List<Endpoint> known = members.get();
    known.forEach(member -> member.freshAddresses().forEach(address -> routes.putIfAbsent(new Route(address, ""), member)));
    known.forEach(member -> member.cachedAddresses().forEach(address -> routes.putIfAbsent(new Route(address, ""), member)));
    return routes;
  }

  /** Returns when no update is in progress. After the client is closed, no node is then made any more. */
  synchronized void close() {
    byRoute.clear();
  }

  private void tick() {
    nodes.threads.later(TICK_NANOS, this::tick);
    boolean isUrgent = all().stream().anyMatch(Node::isMissed) || !nodes.hasUpBeside(null);
    for (Endpoint endpoint : endpoints()) {
      boolean isWhole = nodesOf(endpoint).findAny().isPresent() && nodesOf(endpoint).allMatch(Node::isUp);
      long usual = isWhole ? CALM_NANOS : RELAXED_NANOS;
      endpoint.lookUp(isUrgent ? URGENT_NANOS : usual, nodes);
    }
    for (Node node : all()) {
      // A client that starts together with its cluster must ask again to learn the founding id.
      if (!node.isUp() || !nodes.knowsFoundingId()) {
        node.probeEvery(node.isMissed() ? URGENT_NANOS : RELAXED_NANOS);
      } else if (node.roundTrips.distanceNanos() > 0) {
        node.probeEvery(MEASURE_NANOS);
      }
    }
    if (all().stream().anyMatch(Node::hasJustFailed)) {
      askWithin(1);
    }
    discover();
  }

  private void askWithin(long seconds) {
    askAt.accumulateAndGet(Deadline.after(seconds, TimeUnit.SECONDS), Deadline::minimum);
  }

  /** Asks any node for the members, if that is due. */
  void discover() {
    if (!discovers || !askAt.get().isExpired()) {
      return;
    }
    List<Node> up = all().stream().filter(Node::isUp).toList();
    if (up.isEmpty() || isAsking.getAndSet(true)) {
      return;
    }
    askAt.set(Operation.after(CALM_NANOS));
    Node node = up.get(ThreadLocalRandom.current().nextInt(up.size()));
    node.start(ClusterGrpc.getStatusMethod(), StatusRequest.getDefaultInstance(), Deadline.after(5, TimeUnit.SECONDS)).next()
        .thenAccept(this::learn)
        .whenComplete((learnt, error) -> {
          // Asking soon does not bring a missing right.
          if (error != null && Status.fromThrowable(error).getCode() != Status.Code.PERMISSION_DENIED) {
            askWithin(1);
          }
          isAsking.set(false);
        });
  }

  /** A node in the state `left` is kept: it was stopped but is still a member, as during a rolling restart. */
  private void learn(StatusResponse status) {
    List<String> addresses = status.getNodesList().stream().map(NodeStatus::getClientAddress).toList();
    Stream<String> advertised = addresses.stream().filter(Endpoint::isValid);
    if (addresses.isEmpty() || addresses.contains("")) {
      // A node that has just started does not know all addresses yet, so the old ones stay.
      advertised = Stream.concat(advertised, members.get().stream().map(member -> member.name));
      askWithin(1);
    }
    members.set(advertised.distinct().map(this::member).filter(member -> !member.isGiven).toList());
    members.get().forEach(member -> member.lookUp(CALM_NANOS, nodes));
    update();
  }

  private Endpoint member(String name) {
    return endpoints().stream().filter(known -> name.equals(known.name)).findFirst()
        .orElseGet(() -> new Endpoint(name, false));
  }
}
