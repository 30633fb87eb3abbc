// Real nodes on loopback, in three zones. They end with this process, because their stdin is closed then.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

/** Only a test that fails waits this long. */
export const PATIENCE_MS = 120_000;
/** The ports from 10240 on belong to the tests in Rust and Python. */
let nextPort = 2100 + (process.pid % 100) * 40;

/** Returns the first of three free ports. */
async function freePorts() {
  /** @param {number} port */
  const isFree = (port) => new Promise((resolve) => {
    const server = createServer().on("error", () => resolve(false)).listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
  for (;;) {
    // Browsers refuse some ports, but none in this range that ends in 2.
    const base = (nextPort += 10);
    if ((await Promise.all([base, base + 1, base + 2].map(isFree))).every(Boolean)) return base;
  }
}

/** Repeats an attempt until it does not throw. @template T @param {() => Promise<T>} attempt */
export async function eventually(attempt) {
  for (const deadline = Date.now() + PATIENCE_MS; ; await sleep(100)) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

export class Cluster {
  dir = mkdtempSync(`${tmpdir()}/quoral-page-`);
  /** @type {Map<number, import("node:child_process").ChildProcess>} */
  processes = new Map();
  /** The first port of each node, by its number from 1. @type {number[]} */
  ports = [];

  /** @param {string} program */
  constructor(program, isSecure = false) {
    this.program = program;
    this.isSecure = isSecure;
  }

  /** @param {number} count */
  async found(count, partitions = 256) {
    if (this.isSecure) await promisify(execFile)(this.program, ["key", "init", "."], { cwd: this.dir });
    const numbers = Array.from({ length: count }, (_, at) => at + 1);
    for (const number of numbers) this.ports[number] = await freePorts();
    const list = numbers.map((number) => `{ ${this.#identity(number).join(", ")}, address = "${this.#address(number, 1)}" }`);
    for (const number of numbers) {
      this.#configure(number, `partitions = ${partitions}\nfounding_wait_ms = 0\nnodes = [${list}]`);
      this.start(number);
    }
    for (const number of numbers) await this.ready(number);
  }

  /** Starts a new node, which asks to join. @param {number} number */
  async add(number) {
    this.ports[number] = await freePorts();
    this.#configure(number, `join = ["${this.#address(1, 1)}"]`);
    this.start(number);
  }

  /** @param {number} number @param {number} offset */
  #address(number, offset) {
    return `127.0.0.1:${this.ports[number] + offset}`;
  }

  /** @param {number} number */
  #identity(number) {
    return [`id = "${String(number).padStart(16, "a")}"`, `name = "n${number}"`, `zone = "${"cab"[number % 3]}"`];
  }

  /** @param {number} number @param {string} bootstrap */
  #configure(number, bootstrap) {
    writeFileSync(`${this.dir}/n${number}.toml`, [
      "[node]", ...this.#identity(number), `data_dir = "n${number}"`,
      "[listen]", ...["client", "peer", "http"].map((port, offset) => `${port} = "${this.#address(number, offset)}"`),
      "[bootstrap]", bootstrap, this.isSecure ? '[security]\nkey_file = "cluster.key"' : "",
    ].join("\n"));
  }

  /** @param {number} number @param {Record<string, string>} env */
  start(number, env = {}) {
    const stdio = ["pipe", "ignore", openSync(`${this.dir}/n${number}.log`, "a")];
    this.processes.set(number, spawn(this.program, ["serve", "--stop-with-parent", "--config", `n${number}.toml`], { cwd: this.dir, stdio, env }));
  }

  /** @param {number} number */
  ready(number) {
    return eventually(async () => {
      const answer = await fetch(`http://${this.#address(number, 2)}/readyz`).catch(() => null);
      if (!answer?.ok) throw new Error(`n${number} is not ready:\n${readFileSync(`${this.dir}/n${number}.log`, "utf8").slice(-2000)}`);
    });
  }

  /** @param {number} number */
  async kill(number) {
    const child = this.processes.get(number);
    if (child?.kill("SIGKILL")) await once(child, "exit");
  }

  /** @param {number} number */
  url(number) {
    return `${this.isSecure ? "https" : "http"}://${this.#address(number, 2)}/`;
  }

  /** Runs a command, and returns what it prints. @param {string[]} words */
  async run(...words) {
    const endpoints = this.ports.flatMap((_, number) => this.#address(number, 0)).join();
    const env = { QUORAL_ENDPOINTS: endpoints, ...(this.isSecure && { QUORAL_KEY_FILE: "cluster.key" }) };
    return (await promisify(execFile)(this.program, ["--timeout", "30s", ...words], { cwd: this.dir, env, timeout: 5 * PATIENCE_MS })).stdout.trim();
  }

  async close() {
    for (const number of this.processes.keys()) await this.kill(number);
    rmSync(this.dir, { recursive: true });
  }
}
