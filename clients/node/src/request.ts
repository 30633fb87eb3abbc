// The attempts of one request, until a node answers, the failure is final, or the time is over.
//
// 1. Each attempt has all the time that is left. It is cancelled only when the request has ended.
// 2. Another attempt begins beside the running ones only if they have stalled, and only at a node that is responsive. So an
//    overloaded cluster gets no copies. The first answer wins.
// 3. Once an attempt may have been applied, the request's error says so, whatever later attempts say.
// 4. Only the first attempt has `first_sent`, and unless the node says that it has failed, no other follows within `ALONE_MS`.
import { status, type ServiceError } from '@grpc/grpc-js';
import { Attempt } from './attempt';
import { TIMER_MAX_MS } from './check';
import type { Endpoint } from './endpoint';
import { errorOf } from './errors';
import type { Report } from './events';
import type { Nodes } from './nodes';
import { anotherNodeMayHelp, detail, failureOf, isFaultOfNode, retryDelayMs, serviceError } from './protocol';
import { onAbort, type Limit } from './time';

/** proto/README.md asks for 75 ms. The rest is a margin, because gRPC sends a message a little after the call. */
const ALONE_MS = 77;
const PAUSE_MS = { first: 50, longest: 500 };

export interface Plan {
  limit: Limit;
  /** A `write` may be repeated. One that goes `once` is sent again only if it was surely not applied. */
  kind: 'read' | 'write' | 'once';
  /** Chooses the node. Requests without a key stay with one node until that fails. */
  key?: Buffer;
  /** When a node that lives has not answered for so long, one more may be asked. The default is half of the time. */
  lateAfterMs?: number;
}

/** What a request needs of its client. */
export interface Context {
  readonly nodes: Nodes;
  readonly report: Report;
  /** Whether a request that is late may ask one more node now. */
  allowsLateCopy(): boolean;
  throwIfAborted(signals: Limit['signals'], maybeApplied?: boolean): void;
}

/** How much an error tells. A node's own says more than a refused connection, and that more than a timeout. */
function weight(error: ServiceError): number {
  if (!anotherNodeMayHelp(error)) return 3;
  if (failureOf(error)) return 2;
  return error.code === status.DEADLINE_EXCEEDED ? 0 : 1;
}

export class Request<T> {
  readonly result: Promise<T>;
  readonly #context: Context;
  readonly #plan: Plan;
  readonly #send: (attempt: Attempt) => Promise<T>;
  readonly #began = performance.now();
  readonly #forgetSignals: () => void;
  readonly #onChange = (): void => this.#step();
  /** A node is here once for each attempt that has failed. */
  readonly #tried: Endpoint[] = [];
  #resolve!: (answer: T) => void;
  #reject!: (error: unknown) => void;
  #running: Attempt[] = [];
  #timer?: NodeJS.Timeout;
  #pause?: NodeJS.Timeout;
  #aloneUntil = 0;
  /** The end of the longest pause that a failure has asked for. */
  #retryAt = 0;
  #hasSent = false;
  #isLate = false;
  /** No more attempts begin. */
  #isHopeless = false;
  #hasEnded = false;
  #doubt?: ServiceError;
  #reported?: ServiceError;
  /** The failure that the next attempt follows. */
  #cause?: { address: string; reason: string };
  /** The node that was just identified for this request. The retry that has led there is reported already. */
  #prepared?: Endpoint;

  /** `send` fails with errors of gRPC. The signals must not be aborted yet. */
  constructor(context: Context, plan: Plan, send: (attempt: Attempt) => Promise<T>) {
    this.#context = context;
    this.#plan = plan;
    this.#send = send;
    this.result = new Promise((resolve, reject) => ([this.#resolve, this.#reject] = [resolve, reject]));
    const lateAfterMs = plan.lateAfterMs ?? Infinity;
    this.#timer = setTimeout(() => this.#onLate(), Math.ceil(Math.min((plan.limit.deadline - this.#began) / 2, lateAfterMs)));
    this.#forgetSignals = onAbort(plan.limit.signals, () => this.#giveUp());
    context.nodes.listeners.add(this.#onChange);
    this.#step();
  }

  /** Begins an attempt if one is needed and allowed. */
  #step(): void {
    if (this.#hasEnded || this.#pause) return;
    const running = this.#running;
    if (this.#isHopeless) return running.some((attempt) => attempt.isSent && !attempt.isStalled) ? undefined : this.#giveUp();
    if (this.#plan.kind === 'once' && running.some(({ isSent }) => isSent)) return;
    // A request that is late no longer counts on what it has sent.
    if (!running.every((attempt) => attempt.isStalled || (this.#isLate && attempt.isSent))) return;
    const endpoint = this.#context.nodes.pick(this.#plan.key, this.#tried, (one) => running.some((attempt) => attempt.endpoint === one));
    if (!endpoint || (running.length > 0 && !endpoint.isResponsive)) return;
    const now = performance.now();
    const earliest = Math.max(this.#aloneUntil, this.#retryAt);
    if (now < earliest) return this.#pauseFor(earliest - now);
    // A write that left after the deadline would only turn a sure failure into an unknown outcome.
    if (now >= this.#plan.limit.deadline) return;
    this.#reportRetry(endpoint);
    this.#begin(endpoint);
  }

  #begin(endpoint: Endpoint): void {
    if (endpoint.isIdentified) return this.#sendTo(endpoint);
    endpoint.probe();
    // The last try to connect may be ending just now.
    if (!endpoint.connection) return this.#pauseFor(0);
    const attempt = new Attempt(endpoint, this.#plan.limit.deadline);
    this.#running.push(attempt);
    attempt.prepare().then(() => this.#onPrepared(attempt), (error) => this.#onFailure(attempt, error));
  }

  #onPrepared(attempt: Attempt): void {
    this.#prepared = attempt.endpoint;
    this.#remove(attempt);
    this.#step();
  }

  #sendTo(endpoint: Endpoint): void {
    const now = performance.now();
    const attempt = new Attempt(endpoint, this.#plan.limit.deadline);
    attempt.isFirst = !this.#doubt && !this.#running.some(({ isSent }) => isSent);
    attempt.isSent = true;
    attempt.ageMs = Math.floor(now - this.#began);
    if (this.#plan.kind === 'write' && !this.#hasSent) attempt.firstSent = endpoint.clockAt(this.#began);
    for (const other of this.#running) other.isFirst = false;
    this.#hasSent = true;
    this.#isLate = false;
    this.#running.push(attempt);
    this.#send(attempt).then((answer) => this.#onAnswer(attempt, answer), (error) => this.#onFailure(attempt, error));
    if (attempt.firstSent) this.#aloneUntil = performance.now() + ALONE_MS;
  }

  #onAnswer(attempt: Attempt, answer: T): void {
    this.#remove(attempt);
    this.#end();
    this.#resolve(answer);
  }

  #onFailure(attempt: Attempt, error: ServiceError): void {
    if (this.#hasEnded) return;
    this.#remove(attempt);
    if (typeof error.code !== 'number') {
      this.#end();
      return this.#reject(error);
    }
    const { kind, limit } = this.#plan;
    const { nodes } = this.#context;
    const { endpoint, isSent } = attempt;
    const isRefused = error.code === status.UNIMPLEMENTED || detail(error).applied === 'NO';
    if (isSent && kind !== 'read' && !isRefused) this.#doubt = error;
    if (attempt.firstSent && isRefused) this.#aloneUntil = 0;
    if (isSent && isFaultOfNode(error)) attempt.blameNode(error.details);
    this.#tried.push(endpoint);
    this.#cause = { address: endpoint.address, reason: error.details };
    const distrust = nodes.distrust();
    this.#note(distrust ?? error);
    // A broken connection says nothing about the next node, but a node's own error may be that of the whole cluster.
    const goesOnAtOnce = !failureOf(error) && nodes.hasResponsive((one) => this.#tried.includes(one));
    const longestPause = goesOnAtOnce ? 0 : Math.min(PAUSE_MS.first * 2 ** (this.#tried.length - 1), PAUSE_MS.longest);
    this.#retryAt = Math.max(this.#retryAt, performance.now() + Math.max(Math.random() * longestPause, retryDelayMs(error)));
    // An attempt just before the deadline would only turn a sure failure into an unknown outcome.
    const isTooLate = this.#retryAt + Math.min((limit.deadline - this.#began) / 10, 100) >= limit.deadline;
    const isFinal = !anotherNodeMayHelp(error) || distrust !== undefined || (this.#doubt !== undefined && kind === 'once');
    this.#isHopeless ||= isFinal || (isTooLate && this.#running.length === 0);
    if (isFinal && kind === 'read') return this.#giveUp();
    // The next step comes after the other events of this turn, which may show that more nodes are down.
    this.#pauseFor(0);
  }

  /** A node may answer probes, and still be stuck. A large message may just be slow. */
  #onLate(): void {
    const leftMs = this.#plan.limit.deadline - performance.now();
    this.#timer = setTimeout(() => (leftMs > TIMER_MAX_MS ? this.#onLate() : this.#giveUp()), Math.min(Math.max(leftMs, 0), TIMER_MAX_MS));
    const isStuck = this.#running.length > 0 && this.#running.every(({ connection }) => !connection.liveness.isMoving);
    this.#isLate = isStuck && leftMs > 0 && this.#context.allowsLateCopy();
    this.#step();
  }

  #pauseFor(ms: number): void {
    clearTimeout(this.#pause);
    this.#pause = setTimeout(() => {
      this.#pause = undefined;
      this.#step();
    }, Math.min(ms, TIMER_MAX_MS));
  }

  #reportRetry(next: Endpoint): void {
    const stalled = this.#running.at(-1);
    const cause = this.#cause ?? (stalled && { address: stalled.endpoint.address, reason: 'it does not answer' });
    if (cause && next !== this.#prepared) this.#context.report('retry', cause.address, `has failed a request, which goes to ${next.address}: ${cause.reason}`);
    this.#cause = undefined;
    this.#prepared = undefined;
  }

  #note(error: ServiceError): void {
    if (!this.#reported || weight(error) >= weight(this.#reported)) this.#reported = error;
  }

  #remove(attempt: Attempt): void {
    this.#running = this.#running.filter((other) => other !== attempt);
  }

  #giveUp(): void {
    for (const { endpoint, isSent } of this.#running) {
      const error = isSent ? serviceError(status.DEADLINE_EXCEEDED, `${endpoint.address} has not answered in time`) : endpoint.lateness();
      if (isSent && this.#plan.kind !== 'read') this.#doubt ??= error;
      this.#note(error);
    }
    this.#end();
    try {
      this.#context.throwIfAborted(this.#plan.limit.signals, this.#doubt !== undefined);
      throw errorOf(this.#doubt ?? this.#reported ?? this.#context.nodes.absence(), this.#doubt !== undefined);
    } catch (error) {
      this.#reject(error);
    }
  }

  #end(): void {
    this.#hasEnded = true;
    clearTimeout(this.#timer);
    clearTimeout(this.#pause);
    this.#forgetSignals();
    this.#context.nodes.listeners.delete(this.#onChange);
    for (const attempt of this.#running.splice(0)) attempt.cancel();
  }
}
