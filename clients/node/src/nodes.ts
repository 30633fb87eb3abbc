// The nodes that a client knows: which one gets a request, and the background work that keeps their list and states fresh.
//
// 1. A node is an address. A name stands for all its addresses.
// 2. All clients of a region try the nodes for a key in the same order, because two coordinators of a `cas` key hinder each other.
// 3. Nothing happens before the first request, or after the client is closed.
import { status, type ServiceError } from '@grpc/grpc-js';
import { Name, type Target } from './addresses';
import { Discovery } from './discovery';
import { Endpoint, type Shared } from './endpoint';
import { serviceError } from './protocol';
import { onAbort } from './time';

const ROUND_EVERY_MS = 500;

/** FNV-1a. */
function hash(bytes: Buffer): number {
  let hashed = 0x811c9dc5;
  for (const byte of bytes) hashed = Math.imul(hashed ^ byte, 0x01000193);
  return hashed >>> 0;
}

/** Rendezvous hashing, with the finalizer of MurmurHash3. A node that only some clients know moves no key between the others. */
function score(keyHash: number, addressHash: number): number {
  let mixed = keyHash ^ addressHash;
  mixed = Math.imul(mixed ^ (mixed >>> 16), 0x85ebca6b);
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
  return (mixed ^ (mixed >>> 16)) >>> 0;
}

interface Known {
  readonly endpoint: Endpoint;
  readonly addressHash: number;
}

export class Nodes {
  /** They are called when a node has appeared, become silent, gone down or come back. */
  readonly listeners = new Set<() => void>();
  readonly #shared: Shared;
  readonly #given: Name[];
  readonly #discovery?: Discovery;
  /** Spreads the requests without a key of many clients. */
  readonly #ownHash = Math.floor(Math.random() * 2 ** 32);
  #members = new Map<string, Name>();
  #known = new Map<string, Known>();
  #hasBegun = false;

  constructor(endpoints: readonly string[], discovers: boolean, shared: Pick<Shared, 'credentials' | 'closing' | 'report'>) {
    this.#shared = { ...shared, identity: { clusterId: '', foundingId: '' }, onChange: () => this.#onChange() };
    this.#given = endpoints.map((endpoint) => new Name(endpoint, () => this.#update()));
    if (discovers) this.#discovery = new Discovery((addresses) => this.#setMembers(addresses));
  }

  /**
   * Returns the best node for the key, but none that `isBusy`. Responsive nodes come first, among them those that were not
   * `tried`, then those that are up, and then those that are not far. Of the others, the one that has failed longest ago is best.
   */
  pick(key: Buffer | undefined, tried: readonly Endpoint[], isBusy: (endpoint: Endpoint) => boolean): Endpoint | undefined {
    if (!this.#hasBegun) this.#begin();
    const keyHash = key?.length ? hash(key) : this.#ownHash;
    let candidates: Known[] = [];
    let bestRank = Infinity;
    for (const known of this.#known.values()) {
      const { endpoint } = known;
      if (!endpoint.isEligible || isBusy(endpoint)) continue;
      const rank = endpoint.isResponsive ? 2 * tried.filter((one) => one === endpoint).length + Number(endpoint.isDown) : Number.MAX_VALUE;
      if (rank < bestRank) [candidates, bestRank] = [[], rank];
      if (rank === bestRank) candidates.push(known);
    }
    const areResponsive = bestRank < Number.MAX_VALUE;
    const nearestMs = candidates.reduce((ms, { endpoint }) => Math.min(ms, endpoint.roundTrips.distanceMs ?? Infinity), Infinity);
    let best: Endpoint | undefined;
    let bestOrder = -Infinity;
    for (const { endpoint, addressHash } of candidates) {
      if (areResponsive && endpoint.roundTrips.isFar(nearestMs)) continue;
      const order = areResponsive ? score(keyHash, addressHash) : -endpoint.failedAt!;
      if (order > bestOrder) [best, bestOrder] = [endpoint, order];
    }
    return best;
  }

  hasResponsive(isExcluded: (endpoint: Endpoint) => boolean): boolean {
    return this.#endpoints.some((endpoint) => endpoint.isEligible && endpoint.isResponsive && !isExcluded(endpoint));
  }

  /** The error that ends a request at once, because no node works, and each given name leads to a refused certificate. */
  distrust(): ServiceError | undefined {
    if (this.hasResponsive(() => false)) return undefined;
    const errors = this.#given.map((name) => this.#endpointsOf(name).find(({ distrust }) => distrust)?.distrust);
    return errors.every(Boolean) ? errors[0] : undefined;
  }

  /** The error of a request that has found no address. */
  absence(): ServiceError {
    return this.#given.find(({ problem }) => problem)?.problem ?? serviceError(status.UNAVAILABLE, 'no name of a node was resolved in time');
  }

  get #endpoints(): Endpoint[] {
    return [...this.#known.values()].map(({ endpoint }) => endpoint);
  }

  #endpointsOf(name: Name): Endpoint[] {
    return this.#endpoints.filter((endpoint) => name.targets.some(({ address }) => address === endpoint.address));
  }

  #begin(): void {
    this.#hasBegun = true;
    const timer = setInterval(() => this.#round(), ROUND_EVERY_MS).unref();
    onAbort([this.#shared.closing], () => clearInterval(timer));
    this.#update();
  }

  #round(): void {
    this.#refresh();
    // Connects that overlap could keep the process alive for ever.
    if (this.#endpoints.some(({ connection }) => connection?.isConnectingInBackground)) return;
    for (const endpoint of this.#endpoints) {
      if (endpoint.isProbeDue) endpoint.probe();
    }
  }

  /** Begins the lookups and the discovery that are due. */
  #refresh(): void {
    const endpoints = this.#endpoints;
    const members = [...this.#members.values()];
    const isAnyDown = endpoints.some((endpoint) => endpoint.isDown && endpoint.isProbeDue);
    const isAnyUp = endpoints.some((endpoint) => endpoint.isEligible && !endpoint.isDown);
    for (const name of this.#given) name.refresh(isAnyDown || !isAnyUp || name.targets.length === 0);
    for (const name of members) name.refresh(isAnyDown);
    const isMemberDown = members.some((name) => this.#endpointsOf(name).some(({ isDown, hasWorked }) => isDown && hasWorked));
    if (!this.#discovery?.isDue(isMemberDown)) return;
    const ready = endpoints.filter(({ isDown, hasWorked, connection }) => hasWorked && !isDown && connection?.isReady);
    const asked = ready[Math.floor(Math.random() * ready.length)];
    if (asked) void this.#discovery.ask(asked.connection!);
  }

  #setMembers(addresses: string[]): void {
    this.#members = new Map(addresses.map((address) => [address, this.#members.get(address) ?? new Name(address, () => this.#update())]));
    this.#update();
  }

  /** Makes the endpoints match the addresses of all names. */
  #update(): void {
    if (this.#shared.closing.aborted) return;
    const given = this.#given.flatMap(({ targets }) => targets);
    const isGiven = ({ address }: Target): boolean => given.some((target) => target.address === address);
    const discovered = [...this.#members.values()].flatMap(({ targets }) => targets).filter((target) => !isGiven(target));
    const old = this.#known;
    this.#known = new Map();
    for (const target of [...given, ...discovered]) {
      // A proxy may lead two names with one address to different nodes.
      const id = `${target.address} ${target.host}`;
      if (this.#known.has(id)) continue;
      const known = old.get(id) ?? { endpoint: new Endpoint(target, this.#shared), addressHash: hash(Buffer.from(target.address)) };
      known.endpoint.isGiven = isGiven(target);
      this.#known.set(id, known);
      if (!old.delete(id) && this.#shared.identity.clusterId) known.endpoint.probe();
    }
    for (const { endpoint } of old.values()) endpoint.retire();
    this.#onChange();
  }

  #onChange(): void {
    if (this.#shared.closing.aborted) return;
    this.#refresh();
    // A request may be in the middle of a step.
    queueMicrotask(() => [...this.listeners].forEach((listener) => listener()));
  }
}
