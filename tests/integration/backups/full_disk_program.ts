// Fills the disk `<folder>/disk` of a node, backs it up to `<folder>`, and restores that elsewhere.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineSession, type Node } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { patienceMs } from "../../harness/wait.ts";

const [folder] = Deno.args;
const config = `${folder}/disk/mycnet.json`;
const file = `${folder}/full.backup`;
const photo = defineSession("photo", {
  version: 1,
  shards: 2,
  state: z.object({ data: z.string() }),
  methods: { set: { input: z.string(), output: z.void() } },
});

function hostOn(node: Node): Promise<void> {
  return node.host(photo, {
    create: () => ({ data: "" }),
    set: (data, { state }) => void (state.data = data),
  }).whenReady();
}

async function mycnet(...args: string[]): Promise<void> {
  const main = new URL("../../../mod.ts", import.meta.url).pathname;
  const { success, stderr } = await new Deno.Command(Deno.execPath(), {
    args: ["run", "-qA", main, ...args, "--config", config],
  }).output();
  assert.ok(success, new TextDecoder().decode(stderr));
}

/** Writes until the node refuses. Returns the acknowledged values. */
async function fill(node: Node): Promise<Map<string, string>> {
  const written = new Map<string, string>();
  const ballast = new Uint8Array(32 * 1024 * 1024);
  await assert.rejects(Deno.writeFile(`${folder}/disk/ballast`, ballast), /No space/);
  await assert.rejects(async () => {
    for (let at = 0;; at++) {
      const data = crypto.getRandomValues(new Uint8Array(60_000)).toBase64();
      await node.session(photo, `p${at}`).set(data, { timeout: patienceMs });
      written.set(`p${at}`, data);
    }
  }, /disk is full/);
  return written;
}

const anyPort = { bindAddress: "127.0.0.1:0" };
// Without a reserve, changes go on until the journal is full too.
const plugins = {
  "databases": { reserve: 0 },
  "admin": anyPort,
  "swim": anyPort,
  "replication-log": { copies: 1 },
};
await Deno.writeTextFile(config, JSON.stringify({ mycnet: { node: anyPort, plugins } }));
await mycnet("init", "--id", "a");
const node = await createNode({ config });
await hostOn(node);
await node.store("settings", z.int()).set("limit", 7);
const written = await fill(node);
assert.ok(written.size > 0);
await mycnet("backup", file);

Deno.chdir(folder);
const other = await createNode();
await hostOn(other);
await other.get(backups).restore(() => Deno.openSync(file).readable);
for await (const { key, state } of other.sessions(photo).list()) {
  if (written.get(key) === state.data) written.delete(key);
}
assert.deepEqual([...written.keys()], []);
assert.equal(await other.store("settings", z.int()).get("limit"), 7);
Deno.exit();
