import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import grpc from '@grpc/grpc-js';
import protoLoader from '@grpc/proto-loader';

const messages = protoLoader.loadSync(['quoral/v1/kv.proto', 'quoral/v1/cluster.proto', 'status.proto'], {
  includeDirs: [join(import.meta.dirname, '../../proto'), import.meta.dirname],
  // Numbers of 64 bits become text, because JavaScript's numbers are not exact enough.
  longs: String,
  enums: String,
  defaults: true,
});
const { Kv, Cluster: Operations } = grpc.loadPackageDefinition(messages).quoral.v1;
const Node = grpc.makeClientConstructor({ ...Kv.service, Identify: Operations.service.Identify }, 'Node');

/** The longest time for a request in milliseconds, with all its attempts. */
const TIMEOUT = 5_000;

const ANOTHER_NODE_MAY_HELP = [
  grpc.status.UNAVAILABLE,
  grpc.status.DEADLINE_EXCEEDED,
  grpc.status.RESOURCE_EXHAUSTED,
  grpc.status.INTERNAL,
];

/** Connections to several nodes. When a node fails, the next one gets the request. */
export class Cluster {
  #nodes;
  /** The index of the node that gets the requests. */
  #turn = 0;
  #metadata = new grpc.Metadata();

  /**
   * Prepares the connections. gRPC opens each one when it is needed. For a secure cluster, the variable QUORAL_CA_FILE
   * names its ca.pem, and QUORAL_TOKEN has a token.
   */
  constructor(endpoints) {
    const { QUORAL_CA_FILE: caFile, QUORAL_TOKEN: token } = process.env;
    if (token) {
      if (!caFile) {
        throw new Error('QUORAL_TOKEN is only sent with TLS: set QUORAL_CA_FILE too');
      }
      this.#metadata.set('authorization', `Bearer ${token.trim()}`);
    }
    const transport = caFile ? grpc.credentials.createSsl(readFileSync(caFile)) : grpc.credentials.createInsecure();
    this.#nodes = endpoints.map((endpoint) => new Node(endpoint, transport, {
      // Finds out when a connection is dead, although nobody has closed it.
      'grpc.keepalive_time_ms': 10_000,
      'grpc.keepalive_timeout_ms': 2_000,
      // Variables such as http_proxy are meant for the web, not for a database.
      'grpc.enable_http_proxy': 0,
      // A node that was down is used again soon.
      'grpc.max_reconnect_backoff_ms': 1_000,
    }));
  }

  /** Names the cluster in all later calls. A node of another cluster that gets one of the addresses refuses them. */
  async identify() {
    const { clusterId, foundingId } = await this.#call('identify', {});
    this.#metadata.set('quoral-cluster', foundingId ? `${clusterId}/${foundingId}` : clusterId);
  }

  /** Writes a value. The request needs a `requestId`: without one, a node would apply a repeated write twice. */
  put(request) {
    return this.#call('put', request);
  }

  /** Reads a key. */
  get(request) {
    return this.#call('get', request);
  }

  async #call(method, request) {
    const deadline = Date.now() + TIMEOUT;
    let failed;
    for (let wait = 50; ; wait = Math.min(2 * wait, 1_000)) {
      const turn = this.#turn;
      // Half of the time is left for another node, in case this one does not answer.
      const attempt = Math.max((deadline - Date.now()) / 2, TIMEOUT / 10);
      try {
        return await this.#attempt(turn, method, request, Math.min(deadline, Date.now() + attempt));
      } catch (error) {
        if (!ANOTHER_NODE_MAY_HELP.includes(error.code)) {
          throw error;
        }
        // Of all errors, one that leaves open whether the write was applied is the one to report.
        if (!failed || detail(failed).applied === 'NO') {
          failed = error;
        }
      }
      if (this.#turn === turn) {
        this.#turn = (turn + 1) % this.#nodes.length;
      }
      const pause = Math.random() * wait;
      if (Date.now() + pause >= deadline) {
        throw failed;
      }
      await sleep(pause);
    }
  }

  #attempt(turn, method, request, deadline) {
    return new Promise((resolve, reject) => {
      const done = (error, answer) => (error ? reject(error) : resolve(answer));
      this.#nodes[turn][method](request, this.#metadata, { deadline }, done);
    });
  }

  close() {
    this.#nodes.forEach((node) => node.close());
  }
}

/**
 * Returns what a node says about an error: a `quoral.v1.Failure`. Errors that don't come from a node, such as a broken
 * connection, have no detail. Then the write may have been applied.
 */
export function detail(error) {
  for (const bytes of error.metadata?.get('grpc-status-details-bin') ?? []) {
    for (const { type_url: type, value } of messages['google.rpc.Status'].deserialize(bytes).details) {
      if (type.endsWith('/quoral.v1.Failure')) {
        return messages['quoral.v1.Failure'].deserialize(value);
      }
    }
  }
  return { applied: 'MAYBE' };
}
