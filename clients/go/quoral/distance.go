// How far away a node is. All libraries follow "Staying near" in proto/README.md.
//
// The distance is the shortest of the latest round trips of probes. Queues and stalls only add to a round trip, so a busy
// node does not seem far away.
//
//  1. After one round trip below near, the distance is zero for good. So in one data centre the probes end, and no load
//     can change the routing later.
//  2. A node whose distance is unknown is not far, and makes no other one far.

package quoral

import (
	"slices"
	"time"
)

const (
	// A shorter round trip counts as none, as it does between the nodes.
	near = 4 * time.Millisecond
	// So many of the latest round trips count.
	tripsKept = 60
	// A busy machine can delay many probes in a row, but not evenly. So the distance is unknown unless this many round trips
	// are at most a quarter longer than the shortest one, and their number times the shortest one reaches this time.
	samplesMin, sampledMin = 3, 200 * time.Millisecond
	// The pause between two probes of a node that has a distance, or all of tripsKept.
	measureEvery = time.Second
)

// A roundTrips is never changed in place, because requests read it without a lock.
type roundTrips struct {
	latest []time.Duration
	// It is the distance if isKnown.
	shortest time.Duration
	isKnown  bool
}

func (r *roundTrips) isNear() bool { return r.isKnown && r.shortest == 0 }

func (r *roundTrips) with(took time.Duration) *roundTrips {
	if took < near || r.isNear() {
		return &roundTrips{isKnown: true}
	}
	latest := append([]time.Duration{took}, r.latest[:min(len(r.latest), tripsKept-1)]...)
	shortest, count := slices.Min(latest), 0
	for _, trip := range latest {
		if trip <= shortest+shortest/4 {
			count++
		}
	}
	return &roundTrips{latest, shortest, count >= samplesMin && time.Duration(count)*shortest >= sampledMin}
}

// isHurried says whether the next probe follows without a pause.
func (r *roundTrips) isHurried() bool { return !r.isKnown && len(r.latest) < tripsKept }

// isFar leaves a margin, so that the nodes of one distant data centre share the load.
func (r *roundTrips) isFar(nearest time.Duration) bool {
	nearest = max(nearest, near)
	return r.isKnown && r.shortest-near-nearest/2 >= nearest
}
