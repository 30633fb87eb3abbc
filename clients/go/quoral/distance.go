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
	// A busy machine delays several probes in a row. So the distance is unknown until there are this many round trips, and
	// so many of the shortest one would fill this time.
	samplesMin, sampledMin = 3, 200 * time.Millisecond
	// The pause between two probes of a node that has a distance.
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
	shortest := slices.Min(latest)
	return &roundTrips{latest, shortest, len(latest) >= samplesMin && time.Duration(len(latest))*shortest >= sampledMin}
}

// isFar leaves a margin, so that the nodes of one distant data centre share the load.
func (r *roundTrips) isFar(nearest time.Duration) bool {
	return r.isKnown && r.shortest-near-nearest/2 >= nearest
}
