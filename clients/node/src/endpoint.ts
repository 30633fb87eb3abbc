// One address of a node: its connection, and whether the node works and belongs to the client's cluster.
//
// 1. A request is sent only on a connection whose node has answered `Identify`.
// 2. A node that is down comes back only by such an answer.
import { setTimeout as sleep } from 'node:timers/promises';
import { Metadata, status, type ServiceError } from '@grpc/grpc-js';
import type { Target } from './addresses';
import { Connection, type Owner } from './connection';
import type { Credentials } from './credentials';
import { MEASURE_EVERY_MS, RoundTrips } from './distance';
import type { Report } from './events';
import type { ClockReading, ClockReading__Output } from './generated/quoral/v1/ClockReading';
import { Operations, serviceError } from './protocol';

/** A node that had no founding id is asked again after this time. */
const ASK_AGAIN_MS = 1_000;

/** An address that has never worked may never do so, such as one behind NAT. So its probes get rarer. */
const PROBE_PAUSE_MS = { first: 250, longest: 5_000 };

/** After this time the clocks of node and client may differ too much. */
const CLOCK_KNOWN_MS = 10_000;

/** The codes with which Node.js refuses a certificate: for its authority, its signature, its dates or its names. */
const UNTRUSTED = [
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE', 'UNABLE_TO_GET_ISSUER_CERT', 'UNABLE_TO_GET_ISSUER_CERT_LOCALLY', 'SELF_SIGNED_CERT_IN_CHAIN',
  'DEPTH_ZERO_SELF_SIGNED_CERT', 'CERT_SIGNATURE_FAILURE', 'CERT_HAS_EXPIRED', 'CERT_NOT_YET_VALID', 'ERR_TLS_CERT_ALTNAME_INVALID',
];

interface Identity {
  clusterId: string;
  foundingId: string;
}

/** What all endpoints of a client share. */
export interface Shared {
  /** The ids of the cluster that the client has reached first. */
  readonly identity: Identity;
  readonly credentials: Credentials;
  readonly closing: AbortSignal;
  readonly report: Report;
  /** A node has become silent, has gone down, or has come back. */
  onChange(): void;
}

function nameOf({ clusterId, foundingId }: Identity): string {
  return foundingId ? `${clusterId}/${foundingId}` : clusterId;
}

export class Endpoint {
  readonly address: string;
  readonly roundTrips = new RoundTrips();
  /** False for an address that only the cluster has named. */
  isGiven = false;
  hasWorked = false;
  /** Undefined unless the node is down. */
  failedAt?: number;
  /** Set if the last try to connect has failed at the node's certificate. */
  distrust?: ServiceError;
  readonly #target: Target;
  readonly #shared: Shared;
  readonly #owner: Owner;
  #connection?: Connection;
  #identifying?: Promise<void>;
  /** The connection on which the distance is being measured. */
  #measured?: Connection;
  #identifiedUntil = 0;
  #probeAt = 0;
  #probePauseMs = PROBE_PAUSE_MS.first;
  #isRetired = false;
  /** It may outlive its connection, because a node ignores the clock of another process. */
  #clock?: ClockReading__Output;
  #clockCameAt = -Infinity;

  constructor(target: Target, shared: Shared) {
    this.address = target.address;
    this.#target = target;
    this.#shared = shared;
    this.#owner = {
      credentials: shared.credentials,
      closing: shared.closing,
      metadata: () => this.#metadata(),
      onSilence: (connection) => this.#onSilence(connection),
      onClose: (connection) => this.#onClose(connection),
    };
  }

  /** It is set from the call of `identify` until that fails. */
  get connection(): Connection | undefined {
    return this.#connection;
  }

  get isIdentified(): boolean {
    return this.#connection?.isReady === true && performance.now() < this.#identifiedUntil;
  }

  /** A discovered address gets no request before it has worked, so one that can't be reached costs nothing. */
  get isEligible(): boolean {
    return this.isGiven || this.hasWorked;
  }

  get isDown(): boolean {
    return this.failedAt !== undefined;
  }

  /** Whether a request may expect an answer. A node that is down because it has sent an error may give a better one. */
  get isResponsive(): boolean {
    return !this.isDown || (this.isIdentified && !this.#connection?.liveness.isSilent);
  }

  get isProbeDue(): boolean {
    return this.hasWorked ? this.isDown : performance.now() >= this.#probeAt;
  }

  /** Connects, and checks the node's cluster. All who ask at the same time share one call. */
  identify(): Promise<void> {
    return (this.#identifying ??= this.#identify().finally(() => (this.#identifying = undefined)));
  }

  /** Asks the node in the background, so that no request has to wait for one that stands still. */
  probe(): void {
    this.identify().catch(() => {});
  }

  fail(reason: string): void {
    const wasDown = this.isDown;
    this.failedAt = performance.now();
    if (this.#shared.closing.aborted) return;
    if (!wasDown && this.isEligible && !this.#isRetired) this.#shared.report('down', this.address, `is down: ${reason}`);
    if (!wasDown) this.#shared.onChange();
  }

  /** The address is no longer wanted. Its requests may finish. */
  retire(): void {
    this.#isRetired = true;
    this.#disconnect();
  }

  noteClock(clock: ClockReading__Output): void {
    this.#clock = clock;
    this.#clockCameAt = performance.now();
  }

  /** What the node's clock showed at this time, or a little less. */
  clockAt(time: number): ClockReading | undefined {
    if (!this.#clock || performance.now() > this.#clockCameAt + CLOCK_KNOWN_MS) return undefined;
    const atUs = Number(this.#clock.atUs) + Math.floor((time - this.#clockCameAt) * 1_000);
    return { process: this.#clock.process, atUs: Math.max(0, atUs) };
  }

  /** The error for a node that has not answered `Identify` in time. */
  lateness(): ServiceError {
    const text = `no gRPC connection to ${this.address} came about in time: it must be a running node's port for clients`;
    return serviceError(status.DEADLINE_EXCEEDED, this.#connection?.isReady ? `${this.address} has not answered in time` : text);
  }

  async #identify(): Promise<void> {
    if (!this.#connection?.isReady) this.#disconnect();
    const connection = (this.#connection ??= new Connection(this.#target, this.#owner));
    try {
      await connection.connect();
      const told = await connection.call(Operations.Identify, {}).answer;
      this.#join(told);
      if (connection === this.#connection) this.#identifiedUntil = told.foundingId ? Infinity : performance.now() + ASK_AGAIN_MS;
    } catch (thrown) {
      const error = this.#explain(thrown as ServiceError, connection);
      this.#disconnect();
      this.#probeAt = performance.now() + this.#probePauseMs;
      this.#probePauseMs = Math.min(2 * this.#probePauseMs, PROBE_PAUSE_MS.longest);
      this.fail(error.details);
      throw error;
    }
    if (this.isDown && this.isEligible) this.#shared.report('up', this.address, 'is up again');
    this.hasWorked = true;
    this.failedAt = undefined;
    this.distrust = undefined;
    this.#shared.onChange();
    if (connection !== this.#measured) void this.#measure(connection);
  }

  /** Goes on until the node proves near, or a probe fails. The connection itself reports if it is silent or closed. */
  async #measure(connection: Connection): Promise<void> {
    this.#measured = connection;
    try {
      while (connection === this.#connection && connection.isReady && this.roundTrips.distanceMs !== 0) {
        const began = performance.now();
        await connection.call(Operations.Identify, {}).answer;
        this.roundTrips.add(performance.now() - began);
        if (!this.roundTrips.isHurried) await sleep(MEASURE_EVERY_MS, undefined, { ref: false });
      }
    } catch {
      // The distance stays as it is until the node is identified again.
    }
    if (connection === this.#measured) this.#measured = undefined;
  }

  /** Fails for a node of another cluster. Only at an address that is known to be right, a node may not know its ids yet. */
  #join(told: Identity): void {
    const own = this.#shared.identity;
    const differs = (id: keyof Identity): boolean => own[id] !== '' && own[id] !== told[id] && (told[id] !== '' || !this.isEligible);
    if (differs('clusterId') || differs('foundingId')) {
      throw serviceError(status.UNAVAILABLE, `the node belongs to cluster ${nameOf(told)}, but the client to ${nameOf(own)}`);
    }
    own.clusterId ||= told.clusterId;
    own.foundingId ||= told.foundingId;
  }

  /** Adds the remedy to gRPC's words about a connection that has failed. */
  #explain(error: ServiceError, connection: Connection): ServiceError {
    this.distrust = undefined;
    if (error.code === status.UNIMPLEMENTED) return serviceError(error.code, `${this.address} is not a node's port for clients`);
    if (error.code === status.DEADLINE_EXCEEDED) return this.lateness();
    if (!UNTRUSTED.includes(connection.refusal ?? '')) return error;
    const remedy = "caFile or QUORAL_CA_FILE must name the cluster's ca.pem, and the certificate must be valid for this address";
    const name = this.#target.authority ?? this.address;
    return (this.distrust = serviceError(error.code, `the certificate of ${name} is not trusted: ${remedy} (${error.details})`));
  }

  #onSilence(connection: Connection): void {
    if (connection === this.#connection) {
      this.fail('it does not answer');
      this.probe();
    }
    this.#shared.onChange();
  }

  /** Even an idle client notices that a node has stopped, and looks for its new address. */
  #onClose(connection: Connection): void {
    if (connection === this.#connection && !this.#identifying) this.fail('its connection was closed');
  }

  #disconnect(): void {
    this.#connection?.retire();
    this.#connection = undefined;
    this.#identifiedUntil = 0;
  }

  #metadata(): Metadata {
    const { credentials, identity } = this.#shared;
    const metadata = new Metadata();
    const authorization = credentials.authorization();
    if (authorization) metadata.set('authorization', authorization);
    if (identity.clusterId) metadata.set('quoral-cluster', nameOf(identity));
    return metadata;
  }
}
