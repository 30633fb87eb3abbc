// One address, and the connection to it.

package quoral

import (
	"context"
	"math"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	quoralv1 "quoral/v1"
)

type node struct {
	*grpc.ClientConn
	cluster *Cluster
	// The endpoint or advertised address that has led to this address. TLS verifies its host.
	name string
	// IP:port, or a target that only gRPC understands.
	address string
	hash    uint32
	// Whether no endpoint leads to this address.
	isDiscovered atomic.Bool

	health atomic.Pointer[health]
	// Only the probes replace it, and there is one at a time.
	trips atomic.Pointer[roundTrips]
	// Asks the monitor for a probe.
	doubt chan struct{}
	// The number of bytes that have come from the node.
	received atomic.Int64
	// Readings of uptime: when the last of these bytes came, and until when other nodes are preferred.
	heardAt, avoidedUntil atomic.Int64
	// Whether the last TLS handshake has failed because of the node's certificate.
	untrusted atomic.Bool
	clock     atomic.Pointer[notedClock]

	// The number of attempts and streams in progress.
	users atomic.Int64
	life  context.Context
	end   context.CancelFunc
}

// A dialer has what the connections of a client share.
type dialer struct {
	transport credentials.TransportCredentials
	options   []grpc.DialOption
}

func newDialer(config Config) (dialer, error) {
	transport, options, err := config.credentials()
	reconnect := backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: 800 * time.Millisecond}
	return dialer{transport, append(options,
		// Variables such as HTTPS_PROXY are meant for the web, not for a database.
		grpc.WithNoProxy(),
		// A retry policy from DNS could repeat a message that claims to be the first attempt.
		grpc.WithDisableServiceConfig(),
		// With a fixed window gRPC sends no pings to estimate the bandwidth, which small calls would pay for.
		grpc.WithInitialWindowSize(4<<20), grpc.WithInitialConnWindowSize(16<<20),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 10 * time.Second}),
		// The monitor would open an idle connection again at once.
		grpc.WithIdleTimeout(0),
		// Finds out when a connection is dead, although nobody has closed it. gRPC takes any frame as the answer to its
		// ping, also the heartbeats that a node sends while it receives a large message.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second}),
	)}, err
}

// newNode opens no connection.
func (d dialer) newNode(c *Cluster, name, address string) (n *node, err error) {
	n = &node{cluster: c, name: name, address: address, hash: hash(address), doubt: make(chan struct{}, 1)}
	n.health.Store(&health{})
	n.trips.Store(&roundTrips{})
	options := []grpc.DialOption{grpc.WithTransportCredentials(handshaker{d.transport, n}), grpc.WithContextDialer(n.dial)}
	target := address
	if _, _, ok := splitHostPort(name); ok {
		target = (&url.URL{Scheme: "passthrough", Path: "/" + address}).String()
		options = append(options, grpc.WithAuthority(name))
	}
	if n.ClientConn, err = grpc.NewClient(target, append(options, d.options...)...); err != nil {
		return nil, invalid("endpoint %q: %w", name, err)
	}
	n.life, n.end = context.WithCancel(c.life)
	context.AfterFunc(n.life, func() { n.Close() })
	return n, nil
}

func (n *node) dial(ctx context.Context, address string) (net.Conn, error) {
	network := "tcp"
	if path, ok := strings.CutPrefix(address, "unix:"); ok && strings.Trim(path, "0123456789") != "" {
		network, address = "unix", strings.TrimPrefix(path, "//")
	}
	connection, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return heardConn{connection, n}, nil
}

// A heardConn notes each byte from a node as a sign of life. It also hides the TCP connection from gRPC, which would
// set TCP_USER_TIMEOUT to the timeout of its ping. The kernel would then close a slow link that is full for 2 s.
type heardConn struct {
	net.Conn
	node *node
}

func (c heardConn) Read(buffer []byte) (int, error) {
	count, err := c.Conn.Read(buffer)
	if count > 0 {
		c.node.received.Add(int64(count))
		c.node.heardAt.Store(uptime(0))
	}
	return count, err
}

// quiet returns for how long no byte has come. It counts at most from this reading of uptime.
func (n *node) quiet(since int64) time.Duration {
	return time.Duration(uptime(0) - max(since, n.heardAt.Load()))
}

// retire closes the connection when its calls have ended. The first wait covers requests that have just chosen the node.
func (n *node) retire() {
	for n.cluster.sleep(n.life, time.Second) && n.users.Load() > 0 {
	}
	n.end()
}

// A notedClock is the clock of a node, and when the answer with it came.
type notedClock struct {
	*quoralv1.ClockReading
	at time.Time
}

// noteClock keeps a reading for a second, so that most answers cost no allocation.
func (n *node) noteClock(clock *quoralv1.ClockReading) {
	if old := n.clock.Load(); clock != nil && (old == nil || old.Process != clock.Process || time.Since(old.at) > time.Second) {
		n.clock.Store(&notedClock{clock, time.Now()})
	}
}

// clockAt returns what the node's clock showed at that time, or nil if it was not noted in the last 10 s.
func (n *node) clockAt(when time.Time) *quoralv1.ClockReading {
	noted := n.clock.Load()
	if noted == nil || time.Since(noted.at) > 10*time.Second {
		return nil
	}
	return &quoralv1.ClockReading{Process: noted.Process, AtUs: uint64(max(0, int64(noted.AtUs)+when.Sub(noted.at).Microseconds()))}
}
