import assert from "node:assert/strict";
import { freePort } from "../../harness/ports.ts";
import { nodeArguments, startMycnet, tempFolder } from "../../harness/processes.ts";

Deno.test("the first SIGTERM ends a node that waits for its keys", async () => {
  await using folder = await tempFolder();
  await Deno.mkdir(`${folder.path}/shared`);
  const join = { seeds: [`127.0.0.1:${freePort()}`], sharedDir: "shared", timeout: "10m" };
  const mycnet = { node: { type: "rhizomorph", id: "w" }, plugins: { "volume-join": join } };
  await Deno.writeTextFile(`${folder.path}/deno.json`, JSON.stringify({ mycnet }));
  await using child = startMycnet(nodeArguments, { cwd: folder.path });
  await child.log(
    "that it waits",
    (it) => it.message === "Waiting to join the cluster" || undefined,
  );
  child.signal("SIGTERM");
  assert.equal((await child.ended()).code, 130);
});
