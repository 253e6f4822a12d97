/**
 * Redis: a primary and a replica, both with `appendfsync always`. Each caller has a connection, and
 * sends `INCRBY` and `WAIT 1 0` together. `WAIT` does not wait for the replica's disk.
 */
import { spawn } from "node:child_process";
import { mkdirSync } from "node:fs";
import { Redis } from "ioredis";
import { argument, fail, importSessions, serve } from "./serve.mjs";

const { folder, ports: [primary, replica], isDurable = true } = argument;
const servers = (isDurable ? [primary, replica] : [primary]).map((port) => {
  mkdirSync(`${folder}/${port}`);
  return spawn("setpriv", [
    ...["--pdeathsig", "KILL", "redis-server", "--bind", "127.0.0.1", "--port", port],
    ...["--dir", `${folder}/${port}`],
    ...isDurable ? ["--save", "", "--appendonly", "yes"] : [],
    ...["--appendfsync", "always", "--repl-diskless-sync-delay", 0],
    ...port === replica ? ["--replicaof", "127.0.0.1", primary] : [],
  ], { stdio: "ignore" }).on("error", fail);
});
// Connecting is retried until the server listens.
const idle = Array.from(
  { length: 256 },
  () => new Redis(primary, "127.0.0.1").on("error", () => {}),
);
await Promise.all(idle.map((it) => it.ping()));

function update(done) {
  const connection = idle.pop();
  const key = `key-${Math.floor(Math.random() * 10_000)}`;
  connection.pipeline().incrby(key, 1).wait(1, 0).exec().then((results) => {
    for (const [error] of results) if (error) fail(error);
    idle.push(connection);
    done();
  }, fail);
}

if (isDurable) await new Promise(update);
await serve({ redis: update }, () => servers.forEach((it) => it.kill("SIGKILL")), {
  async fill(path) {
    await idle[0].config("SET", "appendonly", "no");
    await importSessions(path, (rows) => idle[0].mset(rows.flat()));
    await idle[0].wait(1, 0);
  },
  async list() {
    for await (const keys of idle[0].scanStream({ count: 1000 })) {
      for (const value of keys.length > 0 ? await idle[1].mget(keys) : []) JSON.parse(value);
    }
  },
});
