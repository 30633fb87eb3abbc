// Tests of what the conformance suite can't reach: contexts, Close, options, token files and the rules of retries.

package quoral

import (
	"context"
	"crypto/tls"
	"errors"
	"math"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	quoralv1 "quoral/v1"
)

var no, maybe = &quoralv1.Failure{Applied: quoralv1.Applied_NO}, &quoralv1.Failure{Applied: quoralv1.Applied_MAYBE}

// A mock answers the calls of the service Kv. It gets the name of the method, and reads its request with read.
type mock func(ctx context.Context, method string, read func(request any)) (proto.Message, error)

// serve returns the address of a node behind a proxy that allows only the service Kv.
func (m mock) serve(t *testing.T, options ...grpc.ServerOption) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(append(options, grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		path, _ := grpc.MethodFromServerStream(stream)
		method, isKv := strings.CutPrefix(path, "/quoral.v1.Kv/")
		if !isKv {
			return status.Error(codes.Unimplemented, path)
		}
		answer, err := m(stream.Context(), method, func(request any) { _ = stream.RecvMsg(request) })
		if err != nil {
			return err
		}
		return stream.SendMsg(answer)
	}))...)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

// keyspaceOf has a timeout that no test waits for.
func keyspaceOf(t *testing.T, config Config) *Keyspace {
	config.Timeout = time.Hour
	client, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client.Keyspace("default")
}

func mocked(t *testing.T, m mock) *Keyspace {
	return keyspaceOf(t, Config{Endpoints: []string{m.serve(t)}})
}

func expect(t *testing.T, err error, kinds ...error) {
	t.Helper()
	for _, kind := range kinds {
		if !errors.Is(err, kind) {
			t.Errorf("the error is %v, must be %v", err, kind)
		}
	}
	if !slices.Contains(kinds, ErrUnknownOutcome) && errors.Is(err, ErrUnknownOutcome) {
		t.Errorf("nothing was applied, but the error is %v", err)
	}
}

func TestAnUnknownOutcomeStaysUnknown(t *testing.T) {
	answers := []error{statusOf(codes.Unavailable, "", no), statusOf(codes.DeadlineExceeded, "", maybe), status.Error(codes.Unimplemented, "")}
	var firsts []bool
	ids := map[string]bool{}
	k := mocked(t, func(_ context.Context, _ string, read func(any)) (proto.Message, error) {
		var add quoralv1.AddRequest
		read(&add)
		firsts, ids[string(add.RequestId)] = append(firsts, add.FirstAttempt), true
		return nil, answers[len(firsts)-1]
	})
	_, err := k.Add(t.Context(), "key", 1)
	expect(t, err, ErrUnknownOutcome)
	if !slices.Equal(firsts, []bool{true, true, false}) || len(ids) != 1 {
		t.Errorf("first_attempt was %v, with %d ids", firsts, len(ids))
	}
}

func TestFirstSentKeepsItsRules(t *testing.T) {
	var clocks []*quoralv1.ClockReading
	var arrivals []time.Time
	k := mocked(t, func(_ context.Context, _ string, read func(any)) (proto.Message, error) {
		var put quoralv1.PutRequest
		read(&put)
		if clocks, arrivals = append(clocks, put.FirstSent), append(arrivals, time.Now()); len(clocks) == 2 {
			return nil, status.Error(codes.Unavailable, "a proxy has lost the answer")
		}
		return &quoralv1.PutResponse{Clock: &quoralv1.ClockReading{Process: 7, AtUs: 1000}}, nil
	})
	// A time in the future keeps the reading fresh on a slow machine.
	for _, notedAgo := range []time.Duration{-time.Hour, 11 * time.Second, 0} {
		if _, err := k.Put(t.Context(), "key", nil); err != nil {
			t.Fatal(err)
		}
		clock := &(*k.cluster.nodes.Load())[0].clock
		clock.Store(&notedClock{clock.Load().ClockReading, time.Now().Add(-notedAgo)})
	}
	if clocks[0] != nil || clocks[1].GetProcess() != 7 || clocks[2] != nil || clocks[3] != nil {
		t.Errorf("first_sent was %v, must be set only in a first attempt with a fresh clock", clocks)
	}
	if pause := arrivals[2].Sub(arrivals[1]); pause < 75*time.Millisecond {
		t.Errorf("the second attempt came after %v", pause)
	}
}

func TestAnUntrustedCertificateFailsAtOnce(t *testing.T) {
	web := httptest.NewTLSServer(nil)
	web.Close()
	selfSigned := grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: web.TLS.Certificates}))
	k := keyspaceOf(t, Config{Endpoints: []string{mock(nil).serve(t, selfSigned), mock(nil).serve(t, selfSigned)}, TLS: true})
	_, err := k.Put(t.Context(), "key", nil)
	expect(t, err, ErrUnavailable)
	if !strings.Contains(err.Error(), "x509") {
		t.Errorf("the error lacks its cause: %v", err)
	}
}

func TestDeleteAllSendsSmallBatchesAndAdmitsThem(t *testing.T) {
	var sizes []int
	k := mocked(t, func(_ context.Context, method string, read func(any)) (proto.Message, error) {
		if method == "Scan" {
			return &quoralv1.ScanResponse{Entries: slices.Repeat([]*quoralv1.ScanEntry{{Siblings: []*quoralv1.Sibling{{}}}}, 250)}, nil
		}
		var batch quoralv1.BatchRequest
		read(&batch)
		if sizes = append(sizes, len(batch.Items)); len(sizes) > 1 {
			return nil, statusOf(codes.PermissionDenied, "", no)
		}
		deleted := &quoralv1.BatchStatus{Outcome: &quoralv1.BatchStatus_Delete{Delete: &quoralv1.DeleteResponse{}}}
		return &quoralv1.BatchResponse{Statuses: slices.Repeat([]*quoralv1.BatchStatus{deleted}, len(batch.Items))}, nil
	})
	count, err := k.DeleteAll(t.Context(), "key")
	expect(t, err, ErrDenied, ErrUnknownOutcome)
	if count != 100 || !slices.Equal(sizes, []int{100, 100}) {
		t.Errorf("%d rows were deleted, in batches of %v", count, sizes)
	}
	_, err = k.DeleteAll(t.Context(), "key")
	expect(t, err, ErrDenied)
}

func TestALockThatIsGivenUpIsReleased(t *testing.T) {
	const ttl = 3 * time.Millisecond
	var methods []string
	k := mocked(t, func(_ context.Context, method string, _ func(any)) (proto.Message, error) {
		if methods = append(methods, method); method == "Touch" {
			return nil, statusOf(codes.Unauthenticated, "", no)
		}
		// After so slow a put, the lock must be renewed before it is handed out.
		time.Sleep(ttl)
		return &quoralv1.ConditionalResponse{Applied: true, Stamp: 1}, nil
	})
	_, err := k.Lock(t.Context(), "key", ttl)
	expect(t, err, ErrUnauthenticated)
	if !slices.Equal(methods, []string{"PutIf", "Touch", "DeleteIf"}) {
		t.Errorf("the calls were %v", methods)
	}
}

func TestCancelAndCloseEndCalls(t *testing.T) {
	for _, cause := range []error{context.Canceled, ErrClosed} {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		var k *Keyspace
		k = mocked(t, func(call context.Context, _ string, _ func(any)) (proto.Message, error) {
			if cause == ErrClosed {
				k.client.Close()
			} else {
				interrupt()
			}
			<-call.Done()
			return nil, call.Err()
		})
		_, err := k.Add(ctx, "key", 1)
		expect(t, err, cause, ErrUnknownOutcome)
		_, err = k.Add(ctx, "key", 1)
		expect(t, err, cause)
		for _, err = range k.Watch(ctx, "") {
		}
		expect(t, err, cause)
	}
}

func TestBadArgumentsAreRefused(t *testing.T) {
	for _, option := range []Option{{}, Min(0), TTL(time.Microsecond), W(0), W(-1), KeepTTL()} {
		expect(t, Put("key", nil, option).err, ErrInvalid)
	}
	expect(t, Delete("key", IfAbsent(), IfStamp(1)).err, ErrInvalid)
	node := []string{"node.invalid:7400"}
	for _, config := range []Config{
		{}, {Endpoints: []string{"node"}}, {Endpoints: node, Token: "without-tls"}, {Endpoints: node, TLS: true, Token: "two\nlines"},
	} {
		_, err := New(config)
		expect(t, err, ErrInvalid)
	}
	_, err := New(Config{Endpoints: node, CAFile: filepath.Join(t.TempDir(), "missing")})
	expect(t, err, ErrInvalid, os.ErrNotExist)
}

func TestTheTokenFileIsReadAgain(t *testing.T) {
	l := login{file: filepath.Join(t.TempDir(), "token")}
	for _, step := range [][2]string{{"old\n", "Bearer old"}, {"", "Bearer old"}, {"new", "Bearer new"}} {
		if err := os.WriteFile(l.file, []byte(step[0]), 0o600); err != nil {
			t.Fatal(err)
		}
		l.readAt = l.readAt.Add(-time.Second)
		if header, _ := l.GetRequestMetadata(t.Context()); header["authorization"] != step[1] {
			t.Errorf("with the file %q the header is %v", step[0], header)
		}
	}
}

func TestWhichBatchesMayBeRepeated(t *testing.T) {
	if keepsOrderIfRepeated([]Item{Add("a", 1), Put("a", nil)}) {
		t.Error("a repeat could judge the add after the put")
	}
	if !keepsOrderIfRepeated([]Item{Put("a", nil), Add("a", 1), Get("a"), Put("a", nil, Sort("other"))}) {
		t.Error("no write of the row follows the add")
	}
}

func TestQueriesAreChecked(t *testing.T) {
	k := mocked(t, nil)
	for _, bad := range []Option{Equal(math.NaN()), End(math.Inf(1)), Prefix("\xc3"), After(nil), Range("a", "b")} {
		_, err := k.CountQuery(t.Context(), "index", bad)
		expect(t, err, ErrInvalid)
	}
	if count, err := k.CountQuery(t.Context(), "index", Limit(0)); count != 0 || err != nil {
		t.Errorf("the limit 0 gives %d and %v", count, err)
	}
}

func TestAFloatIsSpelledAsInJSON(t *testing.T) {
	if spelled, err := spell("Equal", 1234567.0); spelled != "1234567" || err != nil {
		t.Fatal(spelled, err)
	}
}
