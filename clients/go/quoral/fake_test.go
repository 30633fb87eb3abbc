// Nodes for the tests of failover. They tell their cluster and its members, and can stand still.

package quoral

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/pem"
	"log/slog"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	quoralv1 "quoral/v1"
)

type fake struct {
	quoralv1.UnimplementedKvServer
	quoralv1.UnimplementedClusterServer
	quoralv1.UnimplementedFeedServer
	address, cluster string
	server           *grpc.Server
	members          atomic.Pointer[[]string]
	// A frozen node still reads and serves its requests, but sends nothing.
	isFrozen     atomic.Bool
	gets, probes atomic.Int64
	// Each answer to a probe takes this long.
	distance time.Duration
	// Runs before the answer to a get or a scan.
	work func(ctx context.Context)
	add  func(*quoralv1.AddRequest) *quoralv1.ConditionalResponse
}

// start listens at f.address, or at a free port.
func (f *fake) start(t *testing.T, options ...grpc.ServerOption) *fake {
	network := "tcp"
	if strings.HasPrefix(f.address, "/") {
		network = "unix"
	}
	listener, err := net.Listen(network, cmp.Or(f.address, "127.0.0.1:0"))
	if err != nil {
		t.Fatal(err)
	}
	f.address, f.server = listener.Addr().String(), grpc.NewServer(options...)
	f.members.Store(new([]string))
	quoralv1.RegisterKvServer(f.server, f)
	quoralv1.RegisterClusterServer(f.server, f)
	quoralv1.RegisterFeedServer(f.server, f)
	go f.server.Serve(freezingListener{listener, f})
	t.Cleanup(func() {
		f.isFrozen.Store(false)
		f.server.Stop()
	})
	return f
}

// certified gives a node a certificate that is for example.com, and not for 127.0.0.2 or later addresses.
func certified(t *testing.T) (_ grpc.ServerOption, caFile string) {
	web := httptest.NewTLSServer(nil)
	web.Close()
	caFile = filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	return grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: web.TLS.Certificates})), caFile
}

type freezingListener struct {
	net.Listener
	node *fake
}

type freezingConn struct {
	net.Conn
	node *fake
}

func (l freezingListener) Accept() (net.Conn, error) {
	connection, err := l.Listener.Accept()
	return freezingConn{connection, l.node}, err
}

func (c freezingConn) Write(bytes []byte) (int, error) {
	for c.node.isFrozen.Load() {
		time.Sleep(time.Millisecond)
	}
	return c.Conn.Write(bytes)
}

func (f *fake) Identify(context.Context, *quoralv1.IdentifyRequest) (*quoralv1.IdentifyResponse, error) {
	f.probes.Add(1)
	time.Sleep(f.distance)
	return &quoralv1.IdentifyResponse{ClusterId: "c", FoundingId: cmp.Or(f.cluster, "own")}, nil
}

func (f *fake) Status(context.Context, *quoralv1.StatusRequest) (*quoralv1.StatusResponse, error) {
	listed := &quoralv1.StatusResponse{}
	for _, address := range *f.members.Load() {
		listed.Nodes = append(listed.Nodes, &quoralv1.NodeStatus{ClientAddress: address, State: "alive"})
	}
	return listed, nil
}

func (f *fake) ListKeyspaces(context.Context, *quoralv1.ListKeyspacesRequest) (*quoralv1.ListKeyspacesResponse, error) {
	return &quoralv1.ListKeyspacesResponse{Keyspaces: []*quoralv1.KeyspaceInfo{{Name: "plain", Conflicts: "lww"}}}, nil
}

func (f *fake) CreateKeyspace(_ context.Context, r *quoralv1.CreateKeyspaceRequest) (*quoralv1.CreateKeyspaceResponse, error) {
	return &quoralv1.CreateKeyspaceResponse{Keyspace: &quoralv1.KeyspaceInfo{Name: r.Name, Conflicts: r.Conflicts, Feed: r.Feed}}, nil
}

// Get answers with the node's address, as the value and as a header.
func (f *fake) Get(ctx context.Context, _ *quoralv1.GetRequest) (*quoralv1.GetResponse, error) {
	if f.gets.Add(1); f.work != nil {
		f.work(ctx)
	}
	got := &quoralv1.GetResponse{Siblings: []*quoralv1.Sibling{{Value: []byte(f.address)}}}
	return got, grpc.SetHeader(ctx, metadata.Pairs("node", f.address))
}

func (f *fake) Scan(_ *quoralv1.ScanRequest, stream quoralv1.Kv_ScanServer) error {
	if f.work != nil {
		f.work(stream.Context())
	}
	return stream.Send(&quoralv1.ScanResponse{})
}

func (f *fake) Add(_ context.Context, r *quoralv1.AddRequest) (*quoralv1.ConditionalResponse, error) {
	return f.add(r), nil
}

// Watch sends one page, and appends the node's address to its cursor.
func (f *fake) Watch(r *quoralv1.WatchRequest, stream quoralv1.Feed_WatchServer) error {
	err := stream.Send(&quoralv1.WatchResponse{Cursor: append(r.Cursor, f.address...)})
	<-stream.Context().Done()
	return err
}

// A journal keeps the lines of a logger, and then panics, which must harm nothing.
type journal struct {
	mutex sync.Mutex
	lines []string
}

func (j *journal) logger() *slog.Logger { return slog.New(slog.NewTextHandler(j, nil)) }

func (j *journal) Write(line []byte) (int, error) {
	j.mutex.Lock()
	defer j.mutex.Unlock()
	j.lines = append(j.lines, string(line))
	panic("the handler is broken")
}

func (j *journal) has(message string, about *fake) bool {
	j.mutex.Lock()
	defer j.mutex.Unlock()
	return slices.ContainsFunc(j.lines, func(line string) bool {
		return strings.Contains(line, message) && strings.Contains(line, "node="+about.address)
	})
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			t.Errorf("this has never happened: %s", what)
			return
		}
	}
}

// awaitUp returns when exactly these nodes are up. It begins the client's work as a first call would.
func awaitUp(t *testing.T, c *Cluster, fakes ...*fake) {
	t.Helper()
	c.begin.Do(c.directory.begin)
	eventually(t, "the nodes are up", func() bool {
		nodes := slices.DeleteFunc(slices.Clone(*c.nodes.Load()), func(n *node) bool { return n.state() != up })
		isMissing := func(f *fake) bool {
			return !slices.ContainsFunc(nodes, func(n *node) bool { return n.address == f.address })
		}
		return len(nodes) == len(fakes) && !slices.ContainsFunc(fakes, isMissing)
	})
}

// pair starts two nodes, and returns a key whose requests go to the first.
func pair(t *testing.T, config Config, first, second *fake) (k *Keyspace, key string) {
	config.Endpoints = []string{first.start(t).address, second.start(t).address}
	k = keyspaceOf(t, config)
	awaitUp(t, k.cluster, first, second)
	a, b := node{hash: hash(first.address)}, node{hash: hash(second.address)}
	for key = "k"; a.weight(hash(key)) < b.weight(hash(key)); {
		key += "k"
	}
	return k, key
}

// servedBy returns the address of the node that answers a get.
func servedBy(t *testing.T, k *Keyspace, key string) string {
	t.Helper()
	row, err := k.Get(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	return string(row.Siblings[0].Value)
}
