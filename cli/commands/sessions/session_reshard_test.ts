import assert from "node:assert/strict";
import { cli } from "../../fakes.ts";

/** Returns the notes of a dry run in a cluster with these members. */
async function notesWith(nodes: object[], answeredReleases: Record<string, number> = {}) {
  await using admin = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, ({ url }) => {
    if (url.endsWith("/cluster")) return Response.json({ nodes });
    if (url.endsWith("/reshard")) return Response.json({ phase: "unchanged", from: { shards: 8 } });
    return Response.json({ release: answeredReleases[url.split("/").at(-2)!] });
  });
  const address = `http://127.0.0.1:${admin.addr.port}`;
  const command = ["sessions", "reshard", "ticket", "--shards", "8", "--dry-run"];
  const { code, err } = await cli([...command, "--admin", address, "--token", "t"]);
  assert.equal(code, 0, err);
  return err;
}

Deno.test("resharding names the running nodes that could not follow it", async () => {
  const nodes = [
    { id: "current", state: "alive", release: 7 },
    { id: "old", state: "alive", release: 6 },
    { id: "asked", state: "alive" },
    { id: "unknown", state: "alive" },
    { id: "gone", state: "left", release: 6 },
  ];
  assert.match(await notesWith(nodes, { asked: 6 }), /"ticket" afterwards: old, asked\./);
  assert.equal(await notesWith(nodes.slice(0, 1)), "");
});
