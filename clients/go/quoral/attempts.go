// The attempts of one request: when another one begins, on which node, and whose answer counts.
//
//  1. Each attempt has all the time that is left. Another one begins beside it only while it is stuck or overdue, and only
//     on a node that is not silent itself. So an overloaded cluster, whose nodes still send bytes, gets no storm of hedges.
//  2. Once an attempt may have been applied, the final error says so, and no later attempt claims to be the first.
//  3. A write that its node has not answered is left alone for 75 ms, which first_sent promises.
//  4. A cas key does not remember that a first attempt has changed nothing. So that answer counts only while it is alone.
//  5. No attempt outlives its request.

package quoral

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoralv1 "quoral/v1"
)

const (
	// A request asks for a probe when its node has been quiet for the first time, and is not hedged before the second.
	probeAfter, hedgeAfter = 50 * time.Millisecond, 100 * time.Millisecond
	aloneFor               = 75 * time.Millisecond
	// Nodes remember a request id for 10 minutes. A later repeat could apply a write twice.
	repeatFor = 5 * time.Minute
	// A message of more bytes is not sent again while its node shows any sign of life.
	smallBytes = 32 << 10
)

var errNoAnswer = status.Error(codes.DeadlineExceeded, "no node has answered in time")

type attempts struct {
	request
	cluster *Cluster
	send    func(ctx context.Context, to target) (any, error)
	keyHash uint32
	// The first is the caller's context. The second has the request's deadline, and ends with the request.
	caller, ctx context.Context
	cancel      context.CancelFunc
	// Readings of uptime.
	began, deadline, notBefore int64

	running []*attempt
	ended   chan *attempt
	// The nodes that have failed since all were last tried.
	tried    []*node
	failures int
	latest   *attempt
	// Whether an attempt that has ended may have been applied.
	maybe bool

	// One of these two ends the request.
	winner *attempt
	final  error
	// The error for a request whose time is over, and its clarity.
	reported error
	clearest int
}

type attempt struct {
	target
	// The reading of uptime, and the bytes that had come from the node, when the attempt began.
	began, received int64
	answer          any
	err             error
}

// run returns a gRPC status, whose Detail covers all attempts.
func (q *attempts) run() (any, error) {
	if n, state := q.choose(); state == up {
		q.runFirst(q.add(n))
	} else {
		q.supervise()
	}
	if q.winner != nil {
		return q.winner.answer, nil
	}
	if q.reported == nil && (q.caller.Err() == context.Canceled || q.cluster.life.Err() != nil) {
		q.reported = status.FromContextError(context.Canceled).Err()
	}
	return nil, withApplied(cmp.Or(q.final, q.reported, errNoAnswer), q.maybe)
}

// runFirst makes the attempt in the caller's goroutine. The usual request ends before the timer, and needs no other.
func (q *attempts) runFirst(a *attempt) {
	var supervisor sync.WaitGroup
	supervisor.Add(1)
	timer := time.AfterFunc(probeAfter, func() {
		defer supervisor.Done()
		q.supervise()
	})
	q.perform(a)
	if !timer.Stop() {
		q.ended <- a
		supervisor.Wait()
	} else if q.settle(a); q.winner == nil {
		q.supervise()
	}
}

func (q *attempts) supervise() {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for !q.isOver() {
		changed := *q.cluster.change.Load()
		if q.advance(); q.isOver() {
			break
		}
		select {
		case a := <-q.ended:
			q.settle(a)
		case <-changed:
		case <-ticker.C:
		case <-q.ctx.Done():
		}
	}
	q.cancel()
	for len(q.running) > 0 {
		q.settle(<-q.ended)
	}
}

func (q *attempts) isOver() bool {
	return q.winner != nil || q.final != nil || q.cluster.interruption(q.ctx) != nil
}

// advance begins an attempt if one is due, and a node is ready for it.
func (q *attempts) advance() {
	if len(q.running) == 0 && !q.mayRepeat() {
		q.final = cmp.Or(q.latest.err, q.reported, errNoAnswer)
		return
	}
	// isStuck holds if all attempts are stuck, and isDue if each is stuck or overdue.
	isStuck, isDue := true, true
	for _, a := range q.running {
		if !q.isStuck(a) {
			isStuck, isDue = false, isDue && q.isOverdue(a)
		}
	}
	if !isDue || !q.mayBegin() {
		return
	}
	n, state := q.choose()
	switch {
	case n == nil:
		q.explainAbsence()
	case state == unchecked:
		if err := q.refusal(n); err == nil {
			n.check()
		} else if len(q.running) == 0 {
			q.final = err
		}
	case isStuck || q.cluster.allowsOverdue():
		if q.latest != nil && !q.isOwn {
			q.cluster.log(q.caller, slog.LevelInfo, "retrying", "node", q.latest.node.address, "next", n.address, "error", q.cause())
		}
		a := q.add(n)
		go func() {
			q.perform(a)
			q.ended <- a
		}()
	}
}

// refusal returns why the node has refused a probe during this request, for example because of the token, or nil.
func (q *attempts) refusal(n *node) error {
	if h := n.health.Load(); h.state == unchecked && h.at > q.began {
		return h.err
	}
	return nil
}

func (q *attempts) cause() error {
	if slices.Contains(q.running, q.latest) {
		return errSilent
	}
	return q.latest.err
}

// moved overstates the bytes of an attempt, because other calls share the connection.
func (q *attempts) moved(a *attempt) int64 {
	return int64(q.bytes) + a.node.received.Load() - a.received
}

// isStuck also asks for the probe that tells a busy node from a silent one.
func (q *attempts) isStuck(a *attempt) bool {
	// A slow link delivers a large message in bursts, so the signs of life have gaps.
	moved := time.Duration(q.moved(a))
	gap := min(moved*10*time.Microsecond, 700*time.Millisecond) + min(moved*time.Microsecond, 1300*time.Millisecond)
	quiet := a.node.quiet(a.began) - gap
	if quiet < probeAfter {
		return false
	} else if a.node.state() < silent {
		a.node.check()
		return false
	}
	return quiet >= hedgeAfter
}

// isOverdue is true if a small request has used half of its time. Its node may live, but be unable to serve it.
func (q *attempts) isOverdue(a *attempt) bool {
	waited := time.Duration(uptime(0) - a.began)
	return q.moved(a) < smallBytes && waited >= max(hedgeAfter, time.Duration(q.deadline-q.began)/2)
}

// allowsOverdue lets ten such hedges begin in a second, because under overload all requests may be overdue.
func (c *Cluster) allowsOverdue() bool {
	last := c.overdueAt.Load()
	return uptime(-100*time.Millisecond) >= last && c.overdueAt.CompareAndSwap(last, uptime(0))
}

// mayApply says whether an attempt has taken effect, or still can.
func (q *attempts) mayApply() bool { return q.maybe || !q.reads && len(q.running) > 0 }

func (q *attempts) mayRepeat() bool {
	return !q.mayApply() || !q.once && uptime(-repeatFor) < q.began
}

func (q *attempts) mayBegin() bool {
	// An attempt just before the deadline could only make the outcome unknown.
	isLate := q.latest != nil && uptime(min(time.Duration(q.deadline-q.began)/20, 250*time.Millisecond)) > q.deadline
	return uptime(0) >= q.notBefore && !isLate && q.mayRepeat()
}

type candidate struct {
	node  *node
	state state
	trips *roundTrips
}

// choose returns the best node and its state, or nil. A far node is chosen only if no nearer one is as promising.
func (q *attempts) choose() (best *node, bestState state) {
	// This room is on the stack, so a request to a small cluster allocates nothing here.
	candidates := q.candidates(make([]candidate, 0, 16))
	nearest := time.Duration(math.MaxInt64)
	for _, c := range candidates {
		if c.trips.isKnown {
			nearest = min(nearest, c.trips.shortest)
		}
	}
	for _, c := range candidates {
		if !c.trips.isFar(nearest) && (best == nil || c.node.weight(q.keyHash) > best.weight(q.keyHash)) {
			best, bestState = c.node, c.state
		}
	}
	return best, bestState
}

// candidates fills the empty list with the nodes that have failed least. Only a request without an attempt in progress
// gets a node that is silent, or has refused its probe.
func (q *attempts) candidates(best []candidate) []candidate {
	bestRank, now := math.MaxInt, uptime(0)
	for _, n := range *q.cluster.nodes.Load() {
		state := n.state()
		isBusy := slices.ContainsFunc(q.running, func(a *attempt) bool { return a.node == n })
		isLastResort := state == silent || state == unchecked && q.refusal(n) != nil
		if state == down || isLastResort && len(q.running) > 0 || isBusy || !n.isUsable() {
			continue
		}
		rank := 0
		if state == silent {
			rank = 2 + len(q.tried)
		} else if at := slices.Index(q.tried, n); at >= 0 {
			rank = 2 + at
		} else if now < n.avoidedUntil.Load() {
			rank = 1
		}
		if rank < bestRank {
			best, bestRank = best[:0], rank
		}
		if rank == bestRank {
			best = append(best, candidate{n, state, n.trips.Load()})
		}
	}
	return best
}

// explainAbsence notes why no node is left. If no certificate is trusted, somebody must correct a setting first.
func (q *attempts) explainAbsence() {
	nodes, untrusted := 0, 0
	for _, n := range *q.cluster.nodes.Load() {
		if err := n.health.Load().err; n.isUsable() {
			nodes++
			if status.Code(err) == codes.Unavailable && n.untrusted.Load() {
				untrusted++
			}
			q.report(n, err)
		}
	}
	if nodes == 0 {
		q.reported = cmp.Or(q.reported, q.cluster.directory.lookupError())
	} else if untrusted == nodes && len(q.running) == 0 {
		q.final = q.reported
	}
}

func (q *attempts) report(from *node, err error) {
	if err != nil && clarity(from, err) >= q.clearest {
		q.reported, q.clearest = err, clarity(from, err)
	}
}

func (q *attempts) add(n *node) *attempt {
	to := target{node: n, first: !q.mayApply(), isRepeat: q.latest != nil}
	q.latest = &attempt{target: to, began: uptime(0), received: n.received.Load()}
	q.running = append(q.running, q.latest)
	n.users.Add(1)
	return q.latest
}

// perform is the only method that runs beside the others.
func (q *attempts) perform(a *attempt) {
	defer a.node.users.Add(-1)
	a.answer, a.err = q.send(q.cluster.named(q.ctx), a.target)
}

// settle takes the result of an attempt.
func (q *attempts) settle(a *attempt) {
	q.running = slices.DeleteFunc(q.running, func(other *attempt) bool { return other == a })
	switch {
	case q.winner != nil:
		if stream, ok := a.answer.(interface{ abandon() }); ok && a.err == nil {
			stream.abandon()
		}
		if a.began < q.winner.began {
			// The node that was overtaken may still answer probes.
			a.node.avoidedUntil.Store(uptime(time.Second))
		}
	case a.err != nil:
		q.fail(a)
	case a.first && q.mayApply() && changesNothing(a.answer):
		q.maybe = true
	default:
		q.winner = a
	}
}

func (q *attempts) fail(a *attempt) {
	if status.Code(a.err) == codes.Canceled && uptime(0) >= q.deadline {
		// The supervisor has noticed the deadline before the timer of the context has.
		a.err = errNoAnswer
	}
	q.maybe = q.maybe || !q.reads && mayBeApplied(a.err)
	q.report(a.node, a.err)
	if q.isOver() {
		return
	}
	if !anotherNodeMayHelp(a.err) {
		q.final = a.err
		return
	}
	a.node.failed(a.err, time.Duration(uptime(0)-a.began))
	wait := max(randomWait(50*time.Millisecond, time.Second, q.failures), retryDelay(a.err))
	if !q.reads && !isFromNode(a.err) {
		wait = max(wait, aloneFor)
	}
	q.failures, q.notBefore = q.failures+1, max(q.notBefore, uptime(wait))
	q.tried = append(slices.DeleteFunc(q.tried, func(n *node) bool { return n == a.node }), a.node)
}

// changesNothing says whether the answer to a write claims that it, or a part of it, was not applied.
func changesNothing(answer any) bool {
	switch a := answer.(type) {
	case *quoralv1.ConditionalResponse:
		return a != nil && !a.Applied
	case batchAnswer:
		return slices.ContainsFunc(a.statuses, func(s *quoralv1.BatchStatus) bool {
			return s.GetError() != nil || changesNothing(s.GetConditional())
		})
	}
	return false
}
