// Members on free loopback ports, and a client for their JSON gateway.

import { spawn } from "node:child_process";
import { once } from "node:events";
import {
  closeSync,
  mkdtempSync,
  openSync,
  readdirSync,
  rmSync,
  symlinkSync,
  unlinkSync,
} from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

export const base64 = (data) => Buffer.from(data).toString("base64");

/** Repeats `check` until it neither throws nor returns false. */
export async function eventually(check, milliseconds = 20_000) {
  const deadline = Date.now() + milliseconds;
  for (;;) {
    try {
      if ((await check()) !== false) return;
      throw new Error(`still false: ${check}`);
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await sleep(100);
  }
}

export class Cluster {
  directory = mkdtempSync(join(tmpdir(), "quoin-console-"));
  archive = join(this.directory, "archive");
  members = [];
  token = "";

  /** Returns the members, each of which will log to a file in `logs`. */
  async prepare(logs, names) {
    const urls = await freeUrls(2 * names.length);
    this.logs = logs;
    this.members = names.map((name) => ({ name, url: urls.pop(), peer: urls.pop() }));
    process.on("exit", () => {
      for (const member of this.members) member.process?.kill("SIGKILL");
      rmSync(this.directory, { recursive: true, force: true, maxRetries: 5 });
    });
    return this.members;
  }

  async launch(member, { archives = true, follow = "", more = {} } = {}) {
    const flags = {
      name: member.name,
      "data-dir": join(this.directory, member.name),
      "listen-client-urls": member.url,
      "advertise-client-urls": member.url,
      "listen-peer-urls": member.peer,
      "initial-advertise-peer-urls": member.peer,
      "initial-cluster": this.members.map(({ name, peer }) => `${name}=${peer}`).join(","),
      "bcrypt-cost": 4,
      // A member drops a token that it has not seen for this long, and most calls go to one member.
      "auth-token-ttl": 3600,
      // So that the page Top has slow calls to show.
      "warning-unary-request-duration": "5ms",
      ...(archives && { archive: `file://${this.archive}`, "archive-interval": "1s" }),
      ...(follow && { follow }),
      ...more,
    };
    const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    const log = openSync(join(this.logs, `${member.name}.log`), "a");
    const program = join(process.env.QUOIN_BIN_DIR, "quoin");
    member.process = spawn(program, [...args, "--enable-console"], { stdio: ["ignore", log, log] });
    closeSync(log);
    // A follower is not healthy before it has seeded itself.
    const path = follow ? "console/" : "health";
    await eventually(async () => (await fetch(`${member.url}/${path}`)).ok, 60_000);
  }

  async kill({ process }) {
    if (process?.kill("SIGKILL")) await once(process, "exit");
  }

  /** Replaces the archive's bases with a dangling link. Returns a function that removes it. */
  loseBases() {
    const timeline = readdirSync(this.archive).find((name) => !name.startsWith("."));
    const bases = join(this.archive, timeline, "base");
    for (const member of this.members) member.process.kill("SIGSTOP");
    rmSync(bases, { recursive: true, force: true });
    symlinkSync("nowhere", bases);
    for (const member of this.members) member.process.kill("SIGCONT");
    return () => unlinkSync(bases);
  }

  async call(route, request = {}, member = this.members[0]) {
    const response = await fetch(`${member.url}/v3/${route}`, {
      method: "POST",
      headers: this.token ? { Authorization: this.token } : {},
      body: JSON.stringify(request),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${route}: ${text}`);
    return JSON.parse(text);
  }

  /** Returns the revision. */
  async put(key, value, lease) {
    const reply = await this.call("kv/put", { key: base64(key), value: base64(value), lease });
    return reply.header.revision;
  }

  async putAll(pairs) {
    const puts = pairs.map(([key, value]) => ({
      request_put: { key: base64(key), value: base64(value) },
    }));
    while (puts.length) await this.call("kv/txn", { success: puts.splice(0, 128) });
  }

  /** The key's record with its value as a Buffer, or undefined. */
  async get(key) {
    const [kv] = (await this.call("kv/range", { key: base64(key) })).kvs ?? [];
    return kv && { ...kv, value: Buffer.from(kv.value ?? "", "base64") };
  }
}

/** The request fields for a prefix that ends in "/". */
export const prefix = (key) => ({ key: base64(key), range_end: base64(key.replace(/\/$/, "0")) });

async function freeUrls(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const urls = servers.map((server) => `http://127.0.0.1:${server.address().port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return urls;
}
