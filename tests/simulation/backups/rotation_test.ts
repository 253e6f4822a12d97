// A cluster that has gone back in time must not rotate away the backups that have its lost data.
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { backupsToBucket, fakeSubtle } from "../alerts/bucket.ts";
import { changeGroup } from "../coordination/fixture.ts";
import { scenario } from "../harness.ts";
import { Bank, once, raftState } from "./fixture.ts";

/** Stands in for S3 until the simulation ends. Returns the names of its objects. */
function startBucket(): Set<string> {
  const keys = new Set<string>();
  function fetch(url: string, { method }: RequestInit = {}): Promise<Response> {
    const { pathname, search } = new URL(url);
    const key = pathname.slice("/acme/".length);
    if (method === "PUT") keys.add(key);
    if (method === "DELETE") keys.delete(key);
    const items = Array.from(keys, (it) => `<Contents><Key>${it}</Key></Contents>`);
    const body = search.includes("uploads")
      ? "<ListMultipartUploadsResult></ListMultipartUploadsResult>"
      : `<ListBucketResult>${items.join("")}</ListBucketResult>`;
    return Promise.resolve(new Response(body));
  }
  Object.assign(globalThis, { fetch });
  Object.defineProperty(crypto, "subtle", { value: fakeSubtle });
  return keys;
}

const waysBack: Record<string, (node: Node) => Promise<unknown>> = {
  restore: async (node) => await raftState(node, await raftState(node)),
  recovery: (node) => changeGroup(node, "recover"),
};

for (const [name, goBack] of Object.entries(waysBack)) {
  scenario(`backups from before a ${name} of the Raft group are kept`, once, async (sim) => {
    const keys = startBucket();
    const plugins = backupsToBucket("* * * * *");
    Object.assign(plugins["mycnet.backups"], { keep: 2 });
    const bank = await Bank.start(sim, "a", { plugins });
    await sim.run(200_000);
    const earlier = [...keys];
    assert.equal(earlier.length, 4);

    await goBack(bank.node);
    await sim.run(300_000);
    assert.deepEqual(earlier.filter((it) => keys.has(it)), earlier);
    assert.equal(keys.size, 8, "the later backups rotate");
  });
}
