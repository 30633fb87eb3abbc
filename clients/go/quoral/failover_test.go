// Tests of nodes that hang, are busy, move and are discovered, and of deadlines. No name is looked up in earnest.

package quoral

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	quoralv1 "quoral/v1"
)

func TestAHungNodeIsTriedOnlyInTheBackground(t *testing.T) {
	t.Parallel()
	var log journal
	home, other := &fake{}, &fake{}
	k, key := pair(t, Config{Logger: log.logger()}, home, other)
	home.isFrozen.Store(true)
	for range 20 {
		if servedBy(t, k, key) != other.address {
			t.Fatal("a node that hangs has answered")
		}
	}
	if gets := home.gets.Load(); gets > 1 {
		t.Errorf("the node that hangs has got %d requests", gets)
	}
	home.isFrozen.Store(false)
	eventually(t, "the node serves again", func() bool { return servedBy(t, k, key) == home.address })
	for _, message := range []string{"node is down", "retrying", "node is back"} {
		eventually(t, message, func() bool { return log.has(message, home) })
	}
}

func TestABusyNodeKeepsItsRequest(t *testing.T) {
	t.Parallel()
	var log journal
	home, other := &fake{}, &fake{}
	home.work = func(ctx context.Context) {
		before := home.probes.Load()
		eventually(t, "five probes", func() bool { return home.probes.Load() > before+5 || ctx.Err() != nil })
	}
	k, key := pair(t, Config{Logger: log.logger()}, home, other)
	// On a machine that is very busy, the node may really be silent.
	if servedBy(t, k, key); other.gets.Load() > 0 && !log.has("node is down", home) {
		t.Error("the request was hedged, although its node answers probes")
	}
}

func TestANodeThatOnlyAnswersProbesIsOvertaken(t *testing.T) {
	t.Parallel()
	home, other := &fake{work: func(ctx context.Context) { <-ctx.Done() }}, &fake{}
	k, key := pair(t, Config{}, home, other)
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
	defer cancel()
	if _, err := k.Get(ctx, key); err != nil {
		t.Error(err)
	}
}

func TestAHedgeThatGetsNoAnswerIsOvertakenToo(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int64
	fakes := []*fake{{}, {}, {}}
	var config Config
	for _, f := range fakes {
		// The node of the first attempt hangs, and that of the second only answers probes.
		f.work = func(ctx context.Context) {
			if number := attempts.Add(1); number < 3 {
				f.isFrozen.Store(number == 1)
				<-ctx.Done()
			}
		}
		config.Endpoints = append(config.Endpoints, f.start(t).address)
	}
	k := keyspaceOf(t, config)
	awaitUp(t, k.cluster, fakes...)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if _, err := k.Get(ctx, "key"); err != nil {
		t.Error(err)
	}
}

func TestANodeThatRefusesTheTokenGetsNoHedge(t *testing.T) {
	t.Parallel()
	q := attempts{cluster: &Cluster{}, began: uptime(0)}
	refusing := &node{}
	refusing.trips.Store(&roundTrips{})
	refusing.health.Store(&health{state: unchecked, err: status.Error(codes.Unauthenticated, ""), at: q.began + 1})
	q.cluster.nodes.Store(&[]*node{refusing})
	if chosen, _ := q.choose(); chosen != refusing {
		t.Error("a request without an attempt must learn of the refusal")
	}
	q.running = []*attempt{{}}
	if chosen, _ := q.choose(); chosen != nil {
		t.Error("the request would probe that node again and again, and try no other")
	}
}

func TestAWriteThatIsTooOldToRepeatEnds(t *testing.T) {
	lost := &attempt{err: status.Error(codes.Unavailable, "the connection is lost")}
	q := attempts{began: uptime(-repeatFor - time.Second), deadline: uptime(time.Hour), maybe: true, latest: lost}
	if q.advance(); q.final != lost.err {
		t.Error("the write waits for its deadline, although it can't be sent again")
	}
}

func TestAnAttemptThatIsCancelledAtTheDeadlineHasTimedOut(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	q := attempts{request: request{reads: true}, cluster: &Cluster{life: t.Context()}, ctx: ctx, deadline: uptime(0)}
	q.fail(&attempt{target: target{node: &node{}}, err: status.FromContextError(ctx.Err()).Err()})
	expect(t, withKind(withApplied(q.reported, q.maybe)), ErrUnavailable)
}

func TestCloseEndsAllGoroutines(t *testing.T) {
	home, other := &fake{}, &fake{}
	k, key := pair(t, Config{}, home, other)
	home.isFrozen.Store(true)
	servedBy(t, k, key)
	if _, err := quoralv1.NewFeedClient(k.cluster).Watch(t.Context(), &quoralv1.WatchRequest{}); err != nil {
		t.Fatal(err)
	}
	k.client.Close()
	eventually(t, "the goroutines of the client have ended", func() bool {
		var stacks strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1)
		owners := []string{"quoral.(*node)", "quoral.(*directory)", "quoral.(*attempts)", "(*http2Client)"}
		return !slices.ContainsFunc(owners, func(owner string) bool { return strings.Contains(stacks.String(), owner) })
	})
}

func TestAStreamMayLeaveForANodeWhoseProbeIsOld(t *testing.T) {
	var c Cluster
	hung, idle := &node{}, &node{}
	idle.health.Store(&health{state: up, until: uptime(-time.Second)})
	if c.nodes.Store(&[]*node{hung, idle}); !c.hasOtherThan(hung) {
		t.Error("the stream would stay on the node that hangs")
	}
}

func TestASingleNodeGetsOneAttemptWithAllTheTime(t *testing.T) {
	t.Parallel()
	var log journal
	only := (&fake{}).start(t)
	k := keyspaceOf(t, Config{Endpoints: []string{only.address}, Logger: log.logger()})
	awaitUp(t, k.cluster, only)
	only.isFrozen.Store(true)
	go func() {
		eventually(t, "the node is silent", func() bool { return only.gets.Load() > 0 && log.has("node is down", only) })
		only.isFrozen.Store(false)
	}()
	if servedBy(t, k, "key"); only.gets.Load() != 1 {
		t.Errorf("there were %d attempts", only.gets.Load())
	}
}

func TestALateRefusalOfAFirstAttemptDoesNotCount(t *testing.T) {
	t.Parallel()
	home, other := &fake{}, &fake{}
	var firsts atomic.Int64
	// Whichever node gets the first attempt stands still until the second has arrived. That one never gets an answer.
	var attempts atomic.Int64
	for _, f := range []*fake{home, other} {
		f.add = func(add *quoralv1.AddRequest) *quoralv1.ConditionalResponse {
			if add.FirstAttempt {
				firsts.Add(1)
			}
			switch attempts.Add(1) {
			case 1:
				f.isFrozen.Store(true)
				return &quoralv1.ConditionalResponse{Applied: false}
			case 2:
				home.isFrozen.Store(f == home)
				other.isFrozen.Store(f == other)
			}
			return &quoralv1.ConditionalResponse{Applied: true, Number: 1}
		}
	}
	k, key := pair(t, Config{}, home, other)
	if sum, err := k.Add(t.Context(), key, 1); sum != 1 || err != nil || firsts.Load() != 1 {
		t.Errorf("the add gives %d and %v, after %d first attempts", sum, err, firsts.Load())
	}
}

func TestALargeMessageGetsMorePatience(t *testing.T) {
	n := &node{doubt: make(chan struct{}, 1)}
	n.health.Store(&health{state: down})
	n.heardAt.Store(uptime(-time.Hour))
	a := &attempt{target: target{node: n}, began: uptime(-200 * time.Millisecond)}
	small, large := attempts{request: request{bytes: 100}}, attempts{request: request{bytes: 1 << 20}}
	if large.isStuck(a) || !small.isStuck(a) {
		t.Error("after 200 ms only a small message may be sent again")
	}
	if n.received.Add(1 << 20); small.isStuck(a) {
		t.Error("a large answer is on its way")
	}
}

func TestStreamsLeaveAHungNode(t *testing.T) {
	t.Parallel()
	home, other := &fake{}, &fake{}
	k, key := pair(t, Config{}, home, other)
	byAddress := map[string]*fake{home.address: home, other.address: other}
	var first string
	for page, err := range k.Watch(t.Context(), key) {
		if err != nil {
			t.Fatal(err)
		} else if first == "" {
			first = string(page.Cursor)
			byAddress[first].isFrozen.Store(true)
			continue
		}
		if next, ok := strings.CutPrefix(string(page.Cursor), first); !ok || next == first {
			t.Errorf("the watch has gone on with the cursor %q", page.Cursor)
		}
		break
	}
	byAddress[first].isFrozen.Store(false)

	stream, err := quoralv1.NewFeedClient(k.cluster).Watch(t.Context(), &quoralv1.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	page, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	byAddress[string(page.Cursor)].isFrozen.Store(true)
	if _, err := stream.Recv(); err != errHung || status.Code(err) != codes.Unavailable {
		t.Errorf("the generated stream has ended with %v", err)
	}
}

func TestAGeneratedCallLeavesAHungNode(t *testing.T) {
	t.Parallel()
	home, other := &fake{}, &fake{}
	k, key := pair(t, Config{}, home, other)
	home.isFrozen.Store(true)
	var header metadata.MD
	got, err := quoralv1.NewKvClient(k.cluster).Get(t.Context(), &quoralv1.GetRequest{Key: []byte(key)}, grpc.Header(&header))
	if err != nil || string(got.Siblings[0].Value) != other.address || !slices.Equal(header["node"], []string{other.address}) {
		t.Errorf("the get gives %v and %v, with the header %v", got, err, header)
	}
}

func TestConnectTakesTheTargetsOfGRPC(t *testing.T) {
	t.Setenv("QUORAL_CA_FILE", "")
	t.Setenv("QUORAL_TOKEN", "")
	tcp, unix := (&fake{}).start(t).address, (&fake{address: filepath.Join(t.TempDir(), "s")}).start(t).address
	for _, target := range []string{"dns:///" + tcp, "passthrough:///" + tcp, "unix://" + unix} {
		cluster, err := Connect(target)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		if _, err := quoralv1.NewKvClient(cluster).Get(ctx, &quoralv1.GetRequest{}); err != nil {
			t.Errorf("%s: %v", target, err)
		}
		cancel()
		cluster.Close()
	}
}

func TestANameLeadsToAllItsAddressesAndIsVerified(t *testing.T) {
	t.Parallel()
	secure, caFile := certified(t)
	a := (&fake{address: "127.0.0.2:0"}).start(t, secure)
	_, port, _ := net.SplitHostPort(a.address)
	b, c := (&fake{address: "127.0.0.3:" + port}).start(t, secure), (&fake{address: "127.0.0.4:" + port}).start(t, secure)

	k := keyspaceOf(t, Config{Endpoints: []string{"example.com:" + port}, CAFile: caFile})
	var published atomic.Pointer[[]*fake]
	k.cluster.directory.lookup = func(context.Context, string, string) (ips []netip.Addr, _ error) {
		for _, f := range *published.Load() {
			ips = append(ips, netip.MustParseAddrPort(f.address).Addr())
		}
		if ips == nil {
			return nil, errors.New("no such host")
		}
		return ips, nil
	}
	published.Store(&[]*fake{a, b})
	awaitUp(t, k.cluster, a, b)

	published.Store(&[]*fake{})
	a.server.Stop()
	eventually(t, "a lookup fails", func() bool { return k.cluster.directory.lookupError() != nil })
	if servedBy(t, k, "key") != b.address {
		t.Error("a failed lookup must keep the old addresses")
	}
	published.Store(&[]*fake{c})
	awaitUp(t, k.cluster, c)
}

func TestEndpointsBehindOneProxyStayApart(t *testing.T) {
	t.Parallel()
	proxy := (&fake{}).start(t)
	_, port, _ := net.SplitHostPort(proxy.address)
	k := keyspaceOf(t, Config{Endpoints: []string{"example.com:" + port, "localhost:" + port}})
	k.cluster.directory.lookup = func(context.Context, string, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
	}
	awaitUp(t, k.cluster, proxy, &fake{address: "localhost:" + port})
}

func TestTheNameOfAnEndpointReplacesAnAdvertisedOne(t *testing.T) {
	t.Parallel()
	secure, caFile := certified(t)
	given := (&fake{address: "127.0.0.2:0"}).start(t, secure)
	_, port, _ := net.SplitHostPort(given.address)
	added := (&fake{address: "127.0.0.3:" + port}).start(t, secure)
	given.members.Store(&[]string{added.address})
	added.members.Store(&[]string{added.address})

	k := keyspaceOf(t, Config{Endpoints: []string{"example.com:" + port}, CAFile: caFile})
	// The name gets the second address only after the client has tried it under the advertised name.
	var isPublished atomic.Bool
	k.cluster.directory.lookup = func(context.Context, string, string) ([]netip.Addr, error) {
		ips := []netip.Addr{netip.MustParseAddr("127.0.0.2")}
		if isPublished.Load() {
			ips = append(ips, netip.MustParseAddr("127.0.0.3"))
		}
		return ips, nil
	}
	awaitUp(t, k.cluster, given)
	eventually(t, "the advertised address is not trusted", func() bool {
		return slices.ContainsFunc(*k.cluster.nodes.Load(), func(n *node) bool { return n.untrusted.Load() })
	})
	isPublished.Store(true)
	k.cluster.directory.hurry()
	awaitUp(t, k.cluster, given, added)
}

func TestACallMayBringItsOwnToken(t *testing.T) {
	t.Parallel()
	guard := grpc.UnaryInterceptor(func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, serve grpc.UnaryHandler) (any, error) {
		if metadata.ValueFromIncomingContext(ctx, "authorization") == nil {
			return nil, statusOf(codes.Unauthenticated, "there is no token", no)
		}
		return serve(ctx, request)
	})
	k := keyspaceOf(t, Config{Endpoints: []string{(&fake{}).start(t, guard).address}})
	_, err := k.Put(t.Context(), "key", nil)
	expect(t, err, ErrUnauthenticated)
	ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer token")
	if _, err := quoralv1.NewKvClient(k.cluster).Get(ctx, &quoralv1.GetRequest{}); err != nil {
		t.Error(err)
	}
}

func TestOnlyMembersThatAnswerAreDiscovered(t *testing.T) {
	t.Parallel()
	given, member, stranger, hung := (&fake{}).start(t), (&fake{}).start(t), (&fake{cluster: "other"}).start(t), (&fake{}).start(t)
	hung.isFrozen.Store(true)
	list := func(members ...string) {
		given.members.Store(&members)
		member.members.Store(&members)
	}
	list(given.address, member.address, stranger.address, hung.address, "")
	k := keyspaceOf(t, Config{Endpoints: []string{given.address}})
	alone := keyspaceOf(t, Config{Endpoints: []string{given.address}, NoDiscovery: true})
	awaitUp(t, alone.cluster, given)
	awaitUp(t, k.cluster, given, member)
	eventually(t, "the stranger is refused", func() bool { return stranger.probes.Load() > 1 })
	for length := range 40 {
		servedBy(t, k, strings.Repeat("k", length))
		servedBy(t, alone, strings.Repeat("k", length))
	}
	if member.gets.Load() == 0 || stranger.gets.Load() > 0 || len(*alone.cluster.nodes.Load()) != 1 {
		t.Errorf("the member has got %d requests, and the stranger %d", member.gets.Load(), stranger.gets.Load())
	}
	list(given.address)
	awaitUp(t, k.cluster, given)
}

func TestTheDeadlineOfACallMayBeLaterThanTheTimeout(t *testing.T) {
	t.Parallel()
	const timeout = 10 * time.Minute
	var left atomic.Int64
	only := (&fake{work: func(ctx context.Context) {
		deadline, _ := ctx.Deadline()
		left.Store(int64(time.Until(deadline)))
	}}).start(t)
	k := keyspaceOf(t, Config{Endpoints: []string{only.address}})
	k.cluster.timeout = timeout
	ctx, cancel := context.WithTimeout(t.Context(), 6*timeout)
	defer cancel()
	if _, err := k.Get(ctx, "key"); err != nil || time.Duration(left.Load()) < 2*timeout {
		t.Errorf("a get had %v: %v", time.Duration(left.Load()), err)
	}
	if _, err := k.Count(ctx, "key"); err != nil || time.Duration(left.Load()) > 2*timeout {
		t.Errorf("a page of a scan had %v: %v", time.Duration(left.Load()), err)
	}
}

func TestAKeyspaceWithAFeed(t *testing.T) {
	client := keyspaceOf(t, Config{Endpoints: []string{(&fake{}).start(t).address}}).client
	if _, err := client.EnsureKeyspaceWithFeed(t.Context(), "new", CAS); err != nil {
		t.Error(err)
	}
	_, err := client.EnsureKeyspaceWithFeed(t.Context(), "plain", LWW)
	expect(t, err, ErrInvalid)
}
