// Runs real servers with tokens and an S3 port, and the commands of their operator.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";
import { PROGRAM, folder } from "./support.js";

/** Only a test that fails waits this long. */
export const PATIENCE_MS = Number(process.env.JANGADA_PATIENCE_MS ?? 90_000);

/** Calls a function until it returns something true, and returns that. */
export async function until(attempt) {
  const deadline = Date.now() + PATIENCE_MS;
  for (let failure; ; await setTimeout(25)) {
    const result = await attempt().catch((error) => void (failure = error));
    if (result) return result;
    assert(Date.now() < deadline, failure ?? `this never holds: ${attempt}`);
  }
}

// The system gives no port of this range to an outgoing connection, so a free one stays free.
let lastPort = randomInt(5100, 5900);

async function freeAddress() {
  const probe = createServer().listen(++lastPort, "127.0.0.1");
  if (!(await once(probe, "listening").catch(() => false))) return freeAddress();
  await once(probe.close(), "close");
  return `127.0.0.1:${lastPort}`;
}

export class Cluster {
  servers = [];
  /** The tokens, by their roles. */
  tokens = {};
  #cwd = folder();
  #env = { PATH: process.env.PATH };
  #ends = [];

  async start(size, { archive = false } = {}) {
    const secret = "s3-secret";
    writeFileSync(join(this.#cwd, secret), randomUUID(), { mode: 0o600 });
    this.#env.JANGADA_ARCHIVE = archive ? `file://${this.#cwd}/archive` : "off";
    this.#env.JANGADA_ARCHIVE_KEY = secret;
    for (const roles of ["read", "read,admin", "read,write,admin"]) {
      this.tokens[roles] = await this.run(
        "token",
        roles.replaceAll(",", "-"),
        roles,
        "--file=tokens",
      );
    }
    for (let id = 1; id <= size; id++) {
      this.servers.push({
        id,
        peer: await freeAddress(),
        http: await freeAddress(),
        s3: await freeAddress(),
      });
    }
    const shared = [
      `--cluster=${randomUUID()}`,
      `--founders=${this.servers.map(({ id }) => id)}`,
      `--peers=${this.servers.map(({ id, peer }) => `${id}=${peer}`)}`,
      `--s3-secret=${secret}`,
      "--tokens=tokens",
      "--insecure",
      `--archive=${this.#env.JANGADA_ARCHIVE}`,
      `--archive-key=${secret}`,
      "--log=error",
    ];
    for (const server of this.servers) {
      const { id, http, s3 } = server;
      const args = [
        "serve",
        `--id=${id}`,
        `--data=${id}`,
        `--http=${http}`,
        `--s3=${s3}`,
        ...shared,
      ];
      server.start = () => (server.kill = this.#spawn(args).kill);
      server.start();
    }
    this.#env.JANGADA_ENDPOINTS = this.servers.map(({ http }) => `http://${http}`).join();
    this.#env.JANGADA_TOKEN = this.tokens["read,write,admin"];
    await this.ready();
  }

  /** Waits until every server counts towards a majority, and buckets can be used. */
  async ready() {
    for (const server of this.servers)
      await until(async () => !(await this.json("cluster", { server })).recovering);
    await until(() => this.json("buckets"));
  }

  async stop() {
    await Promise.all(this.#ends.map((end) => end()));
  }

  #spawn(args, env = {}) {
    const child = spawn(PROGRAM, args, {
      cwd: this.#cwd,
      env,
      stdio: ["ignore", "pipe", "inherit"],
    });
    const ended = once(child, "exit");
    const kill = () => (child.kill("SIGKILL"), ended);
    this.#ends.push(kill);
    return { output: child.stdout, kill };
  }

  /** Runs a command to its end, and returns what it has printed. */
  async run(...args) {
    const options = { cwd: this.#cwd, env: this.#env };
    return (await promisify(execFile)(PROGRAM, args, options)).stdout.trim();
  }

  /** Starts `jangada browse`, and returns its address. */
  async browse(env = {}) {
    const usual = { ...this.#env, BROWSER: "true", JANGADA_PAGE: process.env.JANGADA_PAGE };
    const { output } = this.#spawn(["browse", "--quiet"], { ...usual, ...env });
    for await (const line of createInterface({ input: output })) return line;
    throw new Error("jangada browse has ended without an address");
  }

  /** Sends a request of the HTTP API, which must succeed. */
  async fetch(path, { server = this.servers[0], ...options } = {}) {
    const headers = { Authorization: `Bearer ${this.#env.JANGADA_TOKEN}` };
    const response = await fetch(`http://${server.http}/v1/${path}`, { headers, ...options });
    if (!response.ok) assert.fail(`${path}: ${await response.text()}`);
    return response;
  }

  async json(path, options) {
    return (await this.fetch(path, options)).json();
  }

  put(name, content = "x") {
    return this.json(`files/${encodeURIComponent(name)}?verbatim=true`, {
      method: "PUT",
      body: Buffer.from(content),
    });
  }

  async read(name) {
    return (await this.fetch(`files/${encodeURIComponent(name)}?verbatim=true`)).text();
  }

  async names(prefix) {
    return (await this.json(`files?limit=500&prefix=${prefix}`)).files.map(({ name }) => name);
  }

  leader() {
    return until(async () => this.servers[(await this.json("cluster")).leader - 1]);
  }
}
