// How far away a node is. No I/O happens here. All libraries follow "Staying near" in proto/README.md.
//
// The distance is the shortest of the latest round trips of probes. Queues and stalls only add to a round trip, so a busy node
// does not seem far away.
//
// 1. After one round trip below `NEAR_MS` the distance is zero for good. So in one data centre the probes end, and no load can
//    change the routing later.
// 2. A node whose distance is unknown is not far, and makes no other one far.

/** A shorter round trip counts as none, as it does between the nodes. */
const NEAR_MS = 4;
/** So many of the latest round trips count. */
const WINDOW = 60;
/**
 * A busy machine can delay many probes in a row, but not evenly. So the distance is unknown unless this many round trips are at
 * most a quarter longer than the shortest one, and their number times the shortest one reaches `SAMPLED_MIN_MS`.
 */
const SAMPLES_MIN = 3;
const SAMPLED_MIN_MS = 200;

/** The pause between two probes of a node that has a distance, or a full window. */
export const MEASURE_EVERY_MS = 1_000;

export class RoundTrips {
  #latestMs: number[] = [];
  #distanceMs?: number;

  /** Undefined while it is unknown. */
  get distanceMs(): number | undefined {
    return this.#distanceMs;
  }

  /** Whether the next probe follows without a pause. */
  get isHurried(): boolean {
    return this.#distanceMs === undefined && this.#latestMs.length < WINDOW;
  }

  add(ms: number): void {
    if (ms < NEAR_MS || this.#distanceMs === 0) {
      this.#distanceMs = 0;
      return;
    }
    this.#latestMs = [...this.#latestMs, ms].slice(-WINDOW);
    const shortest = Math.min(...this.#latestMs);
    const count = this.#latestMs.filter((trip) => trip <= 1.25 * shortest).length;
    this.#distanceMs = count >= SAMPLES_MIN && count * shortest >= SAMPLED_MIN_MS ? shortest : undefined;
  }

  /** The margin lets the nodes of one distant data centre share the load. */
  isFar(nearestMs: number): boolean {
    return this.#distanceMs !== undefined && this.#distanceMs >= 1.5 * Math.max(nearestMs, NEAR_MS) + NEAR_MS;
  }
}
