// Tests that requests stay with the nearest nodes.

package quoral

import (
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

func TestABusyTimeAddsNoDistanceButANewRouteDoes(t *testing.T) {
	trips := &roundTrips{}
	for _, step := range []struct {
		count          int
		took, shortest time.Duration
		isKnown        bool
	}{
		{19, 10 * ms, 10 * ms, false}, {1, 10 * ms, 10 * ms, true},
		{tripsKept - 20, 80 * ms, 10 * ms, true}, {20, 80 * ms, 80 * ms, true},
		{1, 3 * ms, 0, true}, {2 * tripsKept, 50 * ms, 0, true},
	} {
		for range step.count {
			trips = trips.with(step.took)
		}
		if trips.shortest != step.shortest || trips.isKnown != step.isKnown {
			t.Errorf("after %v: %v", step, trips)
		}
	}
}

func TestUnevenRoundTripsShowNoDistance(t *testing.T) {
	trips := &roundTrips{}
	for step := range time.Duration(100) {
		if trips = trips.with((8 + step%40) * ms); trips.isKnown {
			t.Fatal(trips)
		}
	}
	if trips.isHurried() {
		t.Error("the probes would never pause")
	}
}

func TestASimilarOrUnknownDistanceIsNotFar(t *testing.T) {
	known, unknown := roundTrips{shortest: 36 * ms, isKnown: true}, roundTrips{shortest: 36 * ms}
	if known.isFar(30*ms) || unknown.isFar(0) || !known.isFar(12*ms) {
		t.Error("only a known and clearly longer distance is far")
	}
	if barely := (roundTrips{shortest: 5 * ms, isKnown: true}); barely.isFar(0) {
		t.Error("one quick answer of another node has made it far")
	}
}

func TestAFarNodeIsAskedOnlyWhileTheNearOneHangs(t *testing.T) {
	far, own := &fake{distance: 300 * ms}, &fake{}
	k, key := pair(t, Config{}, far, own)
	eventually(t, "the distances are known", func() bool {
		return !slices.ContainsFunc(*k.cluster.nodes.Load(), func(n *node) bool { return !n.trips.Load().isKnown })
	})
	awaitUp(t, k.cluster, far, own)
	// A busy machine can make the client send a get to both nodes.
	eventually(t, "the near node answers", func() bool { return servedBy(t, k, key) == own.address })
	own.isFrozen.Store(true)
	if servedBy(t, k, key) != far.address {
		t.Error("the far node was not asked")
	}
}

func TestAFarNodeIsNotTakenForADeadOne(t *testing.T) {
	var log journal
	far, own := (&fake{distance: 400 * ms}).start(t), (&fake{}).start(t)
	own.members.Store(&[]string{own.address, far.address})
	k := keyspaceOf(t, Config{Endpoints: []string{own.address}, Logger: log.logger()})
	awaitUp(t, k.cluster, far, own)
	eventually(t, "two more probes have ended", func() bool { return far.probes.Load() > 3 })
	if log.has("node is down", far) {
		t.Error("the far node has counted as down")
	}
}
