/** Acknowledged messages that a program reads as a stream, at its own pace. */
import assert from "node:assert/strict";
import { createTestCluster } from "../../../testing.ts";
import { clusterTest } from "../../harness/leaks.ts";

const numbered = (it: number) => new Uint8Array([it]);

for (const reliability of ["high", "guaranteed"] as const) {
  clusterTest(`a reader that is slow gets every ${reliability} message`, async () => {
    await using cluster = await createTestCluster(2);
    const [sender, receiver] = cluster.nodes;
    const numbers = Array.from({ length: 100 }, (_, at) => at);
    const messages = receiver.messages("custom.order", { capacity: 1 });
    const options = { reliability };
    await Promise.all(
      numbers.map((it) => sender.send(receiver.id, "custom.order", numbered(it), options)),
    );
    const got: number[] = [];
    for await (const message of messages) {
      assert.equal(message.type, "message");
      if (message.type === "message") got.push(message.bytes[0]);
      if (got.length === numbers.length) break;
      await new Promise((resolve) => setTimeout(resolve));
    }
    assert.deepEqual(got, numbers);
  });
}

clusterTest("a guaranteed message on which the reader's loop failed comes again", async () => {
  await using cluster = await createTestCluster(2);
  const [sender, receiver] = cluster.nodes;
  for (const it of [1, 2]) {
    await sender.send(receiver.id, "custom.order", numbered(it), { reliability: "guaranteed" });
  }
  const got: [number, boolean][] = [];
  const read = async (failsOn: number) => {
    for await (const message of receiver.messages("custom.order")) {
      if (message.type !== "message") continue;
      got.push([message.bytes[0], message.redelivered]);
      if (message.bytes[0] === failsOn) throw new Error("broken");
    }
  };
  await assert.rejects(read(1), /broken/);
  await assert.rejects(read(2), /broken/);
  assert.deepEqual(got, [[1, false], [1, true], [2, false]]);
});
