package main

import (
	"context"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	quoralv1 "example.com/greeting/quoral/v1"
)

// The longest time for a request, with all its attempts.
const requestTimeout = 5 * time.Second

// Cluster is a connection to several nodes. When a node fails, it sends the request to the next one. So send only
// reads through it, and writes with a request id: a node would apply other writes twice.
type Cluster struct {
	nodes []*grpc.ClientConn
	// Grows by one when a node fails. The node that it leads to gets the requests.
	turn atomic.Uint32
}

// Connect prepares the connections. gRPC opens each one when it is needed. For a secure cluster, the variable
// QUORAL_CA_FILE names its ca.pem, and QUORAL_TOKEN has a token.
func Connect(endpoints ...string) (*Cluster, error) {
	transport := insecure.NewCredentials()
	if file := os.Getenv("QUORAL_CA_FILE"); file != "" {
		var err error
		if transport, err = credentials.NewClientTLSFromFile(file, ""); err != nil {
			return nil, err
		}
	}
	cluster := &Cluster{}
	for _, endpoint := range endpoints {
		node, err := grpc.NewClient(endpoint,
			grpc.WithTransportCredentials(transport),
			grpc.WithPerRPCCredentials(token(strings.TrimSpace(os.Getenv("QUORAL_TOKEN")))),
			// Variables such as HTTPS_PROXY are meant for the web, not for a database.
			grpc.WithNoProxy(),
			// Finds out when a connection is dead, although nobody has closed it.
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second}))
		if err != nil {
			cluster.Close()
			return nil, err
		}
		cluster.nodes = append(cluster.nodes, node)
	}
	return cluster, nil
}

// A token logs in each call. An empty one does nothing.
type token string

func (t token) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if t == "" {
		return nil, nil
	}
	return map[string]string{"authorization": "Bearer " + string(t)}, nil
}

// RequireTransportSecurity makes gRPC refuse to send a token without TLS.
func (t token) RequireTransportSecurity() bool {
	return t != ""
}

// Close closes all connections.
func (c *Cluster) Close() {
	for _, node := range c.nodes {
		node.Close()
	}
}

// Invoke sends one request. The generated clients call it.
func (c *Cluster) Invoke(ctx context.Context, method string, request, answer any, options ...grpc.CallOption) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	var failed error
	for wait := 50 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		turn := c.turn.Load()
		node := c.nodes[int(turn)%len(c.nodes)]
		// Half of the time is left for another node, in case this one does not answer.
		attempt, cancel := context.WithTimeout(ctx, max(time.Until(deadline)/2, requestTimeout/10))
		err := node.Invoke(attempt, method, request, answer, options...)
		cancel()
		if err == nil || !anotherNodeMayHelp(err) {
			return err
		}
		// Of all errors, one that leaves open whether the write was applied is the one to report.
		if failed == nil || Detail(failed).Applied == quoralv1.Applied_NO {
			failed = err
		}
		c.turn.CompareAndSwap(turn, turn+1)
		node.ResetConnectBackoff()
		select {
		case <-ctx.Done():
			return failed
		case <-time.After(rand.N(wait)):
		}
	}
}

// NewStream begins a scan or a session, which stays on one node. The generated clients call it.
func (c *Cluster) NewStream(
	ctx context.Context, description *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return c.nodes[int(c.turn.Load())%len(c.nodes)].NewStream(ctx, description, method, options...)
}

func anotherNodeMayHelp(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Internal:
		return true
	}
	return false
}

// Detail returns what a node says about an error. Errors that don't come from a node, such as a broken connection,
// have no detail. Then the write may have been applied.
func Detail(err error) *quoralv1.Failure {
	for _, detail := range status.Convert(err).Details() {
		if failure, ok := detail.(*quoralv1.Failure); ok {
			return failure
		}
	}
	return &quoralv1.Failure{Applied: quoralv1.Applied_MAYBE}
}
