// Messages that the receiver's policy does not let in.
import assert from "node:assert/strict";
import { sendClasses } from "@mycnet/protocols/policy";
import { bytes, text } from "../../../../tests/doubles/connections.ts";
import { Cluster } from "../../../../tests/doubles/messenger.ts";

Deno.test("what a hyphae may not send reaches no handler: a request fails with the reason, it is counted and logged once", async () => {
  await using cluster = Cluster.typed({ client: "hyphae", b: "sclerotia" });
  const client = cluster.of("client");
  const got: string[] = [];
  const names = ["consensus.message", "transaction.commit", "metadata.sync", "resource.allocation"];
  for (const name of [...names, "query", "health.report", "custom.note"]) {
    cluster.of("b").handle(name, () => (got.push(name), bytes("done")));
  }
  for (const name of names) {
    await cluster.settled(client.send("b", name, bytes(""), { reliability: "best-effort" }));
    const error = await cluster.fails(client.request("b", name, bytes("")));
    assert.equal(error.code, "permission_denied");
    assert.match(error.message, /"client" is a hyphae, which may not send messages of the class/);
  }
  for (const name of ["query", "health.report", "custom.note"]) {
    assert.equal(text(await cluster.settled(client.request("b", name, bytes("")))), "done");
  }
  assert.deepEqual(got, ["query", "health.report", "custom.note"]);

  const { policy, host } = cluster.nodes.get("b")!;
  assert.equal(policy.counts.send, 8);
  const lines = host.lines.filter(({ message }) => message.includes("Policy denied"));
  assert.equal(lines.length, 3, "one for each class");

  // Another policy counts for links that are up.
  policy.change([{ types: ["hyphae"], send: [...sendClasses] }]);
  await cluster.settled(client.request("b", "consensus.message", bytes("")));
  assert.equal(got.at(-1), "consensus.message");
});
