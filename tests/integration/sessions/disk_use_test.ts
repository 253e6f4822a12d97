// The files of session hosts shrink after deletions and after a drop, without further traffic.
import assert from "node:assert/strict";
import { join } from "node:path";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { freePort } from "../../harness/ports.ts";
import { tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

const token = "0123456789abcdef-test";
const method = { input: z.void(), output: z.void(), timeout: "60s" };
const page = defineSession("page", {
  version: 1,
  shards: 2,
  state: z.string(),
  methods: { fill: method, remove: method },
});
const handlers = {
  create: () => "",
  fill: (_, context) => void (context.state = "x".repeat(100_000)),
  remove: (_, context) => context.delete(),
};

Deno.test("disk use follows deletions and a drop, on primaries and backups", async () => {
  await using folder = await tempFolder();
  const bindAddress = `127.0.0.1:${await freePort()}`;
  const plugins = [{ admin: { bindAddress, token }, prometheus: {} }, {}];
  await using cluster = await createTestCluster(2, {
    node: (at) => ({ log: () => {}, node: { stateDir: folder.path }, plugins: plugins[at] }),
  });
  const request = (path: string, method = "GET") =>
    fetch(`http://${bindAddress}${path}`, {
      method,
      headers: { authorization: `Bearer ${token}` },
    });
  const folders = ["node-1", "node-2"].map((it) => join(folder.path, "nodes", it));
  const sizes = () =>
    folders.map((it) =>
      Deno.statSync(`${it}/sessions.db`).size + Deno.statSync(`${it}/sessions.db-wal`).size
    );
  const hosted = cluster.nodes.map((it) => it.host(page, handlers));
  const session = (key: number) => cluster.nodes[0].session(page, `${key}`);

  for (let key = 0; key < 300; key++) await session(key).fill();
  await waitFor("the files to grow", sizes, (it) => Math.min(...it) > 15e6);
  for (let key = 30; key < 300; key++) await session(key).remove();
  await waitFor("the files to shrink", sizes, (it) => Math.max(...it) < 4.5e6);

  const drop = () => request("/api/v1/sessions/page", "DELETE");
  const refused = await drop();
  assert.equal(refused.status, 409);
  assert.match(await refused.text(), /still hosted by .*node-1.*node-2.*node\.host/s);
  for (const it of hosted) await it[Symbol.asyncDispose]();
  await waitFor("the drop", async () => await (await drop()).text(), (it) => it === "");
  await waitFor("the files to be empty", sizes, (it) => Math.max(...it) < 100_000);
  const [diskBytes] = sizes();
  assert.deepEqual(await (await request("/api/v1/sessions")).json(), { types: [], diskBytes });
  const gauge = new RegExp(`^mycnet_sessions_disk_bytes\\S* ${diskBytes}$`, "m");
  assert.match(await (await request("/metrics")).text(), gauge);
});
