// Whether a node gets requests. A monitor finds that out in the background, with the call Identify as its probe.
//
//  1. A node is up only if it has answered a probe on its connection. gRPC does not tell whether a failed call was sent,
//     so this is also how a write is known not to be applied when its node can't be reached.
//  2. A node is silent only if no byte at all has come during a probe. A busy node or a slow link is not silent.
//  3. A node has at most one probe at a time, however many requests wait for it.

package quoral

import (
	"context"
	"log/slog"
	"math"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	quoralv1 "quoral/v1"
)

const (
	// Silence is counted in ticks, so that a pause of this process counts as only one.
	tick = 25 * time.Millisecond
	// A node on a fast link is silent after this many ticks of a probe. A slow link adds at most lagMax.
	silentTicks, lagMax = 4, 40
	// A probe may wait behind a large message. Only a proxy whose node hangs uses up all of this time.
	probeTimeout = 30 * time.Second
)

var errSilent = status.Error(codes.DeadlineExceeded, "the node has sent nothing for too long")

type state int

const (
	// A request waits for the result of a probe.
	unchecked state = iota
	up
	// The connection stands, so a request may use it if no other node is left.
	silent
	down
)

// A health is what was last found out about a node. It is never changed in place.
type health struct {
	state state
	// Why the node is not up. For an unchecked node this is a refusal that all nodes would give, such as that of a token.
	err error
	// Readings of uptime: when this was found out, and until when a node that is up needs no probe.
	at, until int64
	// Whether the node has ever been up.
	wasUp bool
}

func (n *node) state() state {
	h := n.health.Load()
	switch {
	case h.state == up && (uptime(0) >= h.until || n.GetState() != connectivity.Ready):
		return unchecked
	case h.state == silent && n.GetState() != connectivity.Ready:
		return down
	}
	return h.state
}

// isUsable is false for a discovered address that has never answered. It may not be reachable from here.
func (n *node) isUsable() bool { return !n.isDiscovered.Load() || n.health.Load().wasUp }

// check asks for a probe, and does not wait for it.
func (n *node) check() {
	select {
	case n.doubt <- struct{}{}:
	default:
	}
}

// failed takes note of a call that another node may serve better. A node that can still answer is a last resort for a
// second, and for longer if the failure has cost a request much time.
func (n *node) failed(err error, cost time.Duration) {
	if !isFromNode(err) && status.Code(err) == codes.Unavailable {
		n.note(health{state: down, err: err})
		n.check()
		cost = 0
	}
	n.avoidedUntil.Store(uptime(min(time.Second+2*cost, 30*time.Second)))
}

func (n *node) note(h health) {
	old := n.health.Load()
	for h.at = uptime(0); ; old = n.health.Load() {
		if h.wasUp = old.wasUp || h.state == up; n.health.CompareAndSwap(old, &h) {
			break
		}
	}
	c := n.cluster
	c.announce()
	wasAway, isAway := old.state >= silent, h.state >= silent
	if wasAway == isAway || n.isDiscovered.Load() && !old.wasUp || n.life.Err() != nil {
		return
	}
	c.directory.hurry()
	if isAway {
		c.log(n.life, slog.LevelWarn, "node is down", "node", n.address, "name", n.name, "error", h.err)
	} else {
		c.log(n.life, slog.LevelInfo, "node is back", "node", n.address, "name", n.name)
	}
}

// monitor probes the node at first, when it is in doubt, and again and again while it is down or may be far.
func (n *node) monitor() {
	go func() {
		for state := n.GetState(); n.WaitForStateChange(n.life, state); n.check() {
			state = n.GetState()
		}
	}()
	for lag, failures := 0, 0; n.life.Err() == nil; {
		before := n.trips.Load()
		distance := min(int(2*before.shortest/tick), lagMax)
		// A patience that has grown follows the link slowly, because one long wait may have been a pause of the node.
		lag = min(2*n.probe(silentTicks+max(lag, distance)), 2*lag+2, lagMax)
		trips := n.trips.Load()
		// A refused probe measures nothing, and is not repeated for that.
		isMeasuring := trips != before && !trips.isNear()
		var again <-chan time.Time
		if n.health.Load().state == down {
			// The wait is the least time between two probes, however often requests ask for one.
			n.cluster.sleep(n.life, tick)
			longest := time.Second
			if !n.isUsable() {
				longest = 5 * time.Second
			}
			again, failures = time.After(randomWait(100*time.Millisecond, longest, failures)), failures+1
		} else if failures = 0; isMeasuring && trips.isHurried() {
			continue
		} else if isMeasuring {
			again = time.After(measureEvery)
		} else if lag > 0 {
			again = time.After(time.Second)
		}
		select {
		case <-n.doubt:
		case <-again:
		case <-n.life.Done():
		}
	}
}

// probe returns the longest silence that it has met, in ticks.
func (n *node) probe(patience int) (longest int) {
	found := make(chan health, 1)
	go func() { found <- n.identify() }()
	for ticks, received := 0, n.received.Load(); ; {
		select {
		case h := <-found:
			n.note(h)
			return longest
		case <-time.After(tick):
		}
		if now := n.received.Load(); now != received {
			ticks, received = 0, now
			continue
		}
		ticks++
		longest = max(longest, ticks)
		if ticks != patience {
			continue
		}
		switch n.state() {
		case up:
			n.note(health{state: silent, err: errSilent})
		case unchecked:
			n.note(health{state: down, err: errSilent})
		case silent, down:
		}
	}
}

func (n *node) identify() health {
	ctx, cancel := context.WithTimeout(n.life, probeTimeout)
	defer cancel()
	began := time.Now()
	ids, err := quoralv1.NewClusterClient(n).Identify(n.cluster.named(ctx), &quoralv1.IdentifyRequest{})
	if err == nil {
		n.trips.Store(n.trips.Load().with(time.Since(began)))
	}
	isNew := !n.isUsable()
	// A proxy may forbid the call.
	if code := status.Code(err); err == nil || code == codes.Unimplemented || code == codes.PermissionDenied {
		err = n.cluster.recognize(ids, isNew)
	}
	switch {
	case err != nil && anotherNodeMayHelp(err):
		return health{state: down, err: err}
	case status.Code(err) == codes.Unauthenticated && !n.cluster.hasToken && !isNew:
		// A call may bring a token in its metadata. If it does not, the node refuses the call itself.
		return health{state: up, until: math.MaxInt64}
	case err != nil:
		// This is not repeated in the background, because the node logs each refused login.
		return health{state: unchecked, err: err}
	case ids.GetFoundingId() == "":
		// A new cluster gets this id a little after its start.
		return health{state: up, until: uptime(time.Second)}
	}
	return health{state: up, until: math.MaxInt64}
}
