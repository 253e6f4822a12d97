// A file of its own, because it changes the environment of its process.
import assert from "node:assert/strict";
import { z } from "zod";
import { cli } from "../../../cli/fakes.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { createNode, defineTable, type Node } from "../../../mod.ts";
import { initCluster } from "../../../plugins/cluster/identity/authority.ts";
import { parseKeyList } from "../../../plugins/shared/storage/sealing.ts";
import {
  nodeArguments,
  rootPath,
  startDeno,
  started,
  tempFolder,
} from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

const notes = defineTable("note", { state: z.object({ text: z.string() }), shards: 2 });
const [first, second] = [1, 2].map((it) => new Uint8Array(32).fill(it).toBase64());
const idOf = (key: string) => parseKeyList({ place: "a test", text: key }).current!.id;

function start(stateDir: string, keys: string): Promise<Node> {
  Deno.env.set("MYCNET_STATE_KEY", keys);
  const anyPort = { bindAddress: "127.0.0.1:0" };
  return createNode({
    config: false,
    host: createHost({ log() {} }),
    node: { id: "a", stateDir, ...anyPort },
    plugins: { admin: anyPort, swim: anyPort },
  });
}

async function status(stateDir: string): Promise<string> {
  return (await cli(["status", "--state-dir", stateDir])).out;
}

function untilStatus(stateDir: string, text: string): Promise<unknown> {
  return waitFor(text, async () => (await status(stateDir)).includes(text));
}

Deno.test("status shows what needs each key, until encryption is turned off again", async () => {
  using _key = { [Symbol.dispose]: () => Deno.env.delete("MYCNET_STATE_KEY") };
  await using folder = await tempFolder();
  const { path } = folder;
  await initCluster({ stateDir: path, nodes: [{ id: "a" }], host: createHost() });
  const assertReadable = async (node: Node) => {
    await node.host(notes).whenReady();
    assert.deepEqual(await node.table(notes).get("a"), { text: "secret" });
  };
  {
    await using node = await start(path, "");
    await node.host(notes).whenReady();
    await node.table(notes).put("a", { text: "secret" });
    await using _known = node.cluster.add({ id: "b", addresses: ["nowhere://b:1"] });
    await node.send("b", "custom.note", new Uint8Array(9), { reliability: "guaranteed" });
  }
  {
    await using node = await start(path, first);
    await untilStatus(path, "Raft files and spores are encrypted");
    await assertReadable(node);
  }
  for (const [next, former] of [[second, first], ["none", second]]) {
    await using node = await start(path, `${next} ${former}`);
    // The program hosts nothing yet.
    await untilStatus(path, `${idOf(former)} is no longer needed`);
    await assertReadable(node);
  }
  await using node = await start(path, "");
  await assertReadable(node);
  assert.equal(node.metrics().communication.outbox_messages, 1);
  assert.match(await status(path), /on disk +not encrypted/);
});

Deno.test("a node that may not read the key's variables starts, and says so", async () => {
  await using folder = await tempFolder();
  const { path } = folder;
  await initCluster({ stateDir: path, nodes: [{ id: "a" }], host: createHost() });
  const anyPort = { bindAddress: "127.0.0.1:0" };
  const node = { id: "a", stateDir: path, ...anyPort };
  const mycnet = { node, plugins: { admin: anyPort, swim: anyPort } };
  await Deno.writeTextFile(`${path}/deno.json`, JSON.stringify({ mycnet }));
  const flags = ["-A", "--deny-env=MYCNET_STATE_KEY"];
  await using child = startDeno(["run", ...flags, `${rootPath}mod.ts`, ...nodeArguments], {
    cwd: path,
    env: { MYCNET_STATE_KEY: first },
  });
  await started(child);
  await child.log("the warning", (it) => /may not read/.test(JSON.stringify(it)) || undefined);
  assert.match(await status(path), /may not read MYCNET_STATE_KEY, and ignores/);
});
