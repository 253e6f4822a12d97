/** What becomes of messages that are being handled when their node stops or reloads in good order. */
import assert from "node:assert/strict";
import type { MessageContext } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { clusterTest } from "../../harness/leaks.ts";

const nothing = new Uint8Array(0);

/** A handler that does not end before it is let go, and then sends something on. */
function held(work: () => Promise<void>) {
  const letGo = Promise.withResolvers<void>();
  const began = Promise.withResolvers<void>();
  const said: string[] = [];
  const handler = async (_: Uint8Array, { signal, redelivered }: MessageContext) => {
    said.push(redelivered ? "begins again" : "begins");
    signal.addEventListener("abort", () => said.push("aborted"));
    began.resolve();
    await letGo.promise;
    await work();
    said.push("done");
  };
  return { handler, said, began: began.promise, letGo: letGo.resolve };
}

for (const reliability of ["best-effort", "high", "guaranteed"] as const) {
  clusterTest(
    `a ${reliability} message that is being handled is finished by a node that stops`,
    async () => {
      await using cluster = await createTestCluster(1);
      const [sender] = cluster.nodes;
      const receiver = await cluster.add({ node: { id: "receiver" } });
      const next = Promise.withResolvers<void>();
      sender.handle("custom.next", () => next.resolve());
      const { handler, said, began, letGo } = held(() =>
        receiver.send("node-1", "custom.next", nothing)
      );
      receiver.handle("custom.job", handler);
      await sender.send("receiver", "custom.job", nothing, { reliability });
      await began;
      const removed = cluster.remove(receiver);
      setTimeout(letGo, 50);
      await removed;
      assert.deepEqual(said, ["begins", "done"]);
      await next.promise;

      const again = await cluster.add({ node: { id: "receiver" } });
      const later = Promise.withResolvers<void>();
      again.handle("custom.job", handler);
      again.handle("custom.last", () => later.resolve());
      await sender.send("receiver", "custom.last", nothing, { reliability: "guaranteed" });
      await later.promise;
      assert.deepEqual(said, ["begins", "done"]);
    },
  );
}

clusterTest("a request that is being handled is answered by a node that stops", async () => {
  await using cluster = await createTestCluster(2);
  const [asker, answerer] = cluster.nodes;
  const began = Promise.withResolvers<void>();
  const letGo = Promise.withResolvers<void>();
  answerer.handle("custom.ask", async (bytes) => {
    began.resolve();
    await letGo.promise;
    return bytes;
  });
  const answer = asker.request(answerer.id, "custom.ask", new Uint8Array([7]));
  await began.promise;
  const removed = cluster.remove(answerer);
  setTimeout(letGo.resolve, 50);
  assert.deepEqual(await answer, new Uint8Array([7]));
  await removed;
});

clusterTest("a transfer that is on its way in is finished by a node that stops", async () => {
  await using cluster = await createTestCluster(2);
  const [sender, receiver] = cluster.nodes;
  const began = Promise.withResolvers<void>();
  const letGo = Promise.withResolvers<void>();
  let received = 0;
  receiver.bulk.handle("log", async (transfer) => {
    began.resolve();
    await letGo.promise;
    for await (const chunk of transfer.accept()) received += chunk.length;
  });
  const sent = sender.bulk.send(receiver.id, "log", () => new Blob(["some bytes"]).stream());
  await began.promise;
  const removed = cluster.remove(receiver);
  setTimeout(letGo.resolve, 50);
  await sent;
  await removed;
  assert.equal(received, 10);
});

clusterTest("messages that are sent during a reload arrive, each once", async () => {
  await using cluster = await createTestCluster(2);
  const [sender, receiver] = cluster.nodes;
  const { handler, said, began, letGo } = held(() => Promise.resolve());
  receiver.handle("custom.job", handler);
  const got: number[] = [];
  const all = Promise.withResolvers<void>();
  receiver.handle("custom.count", ([it]) => {
    if (got.push(it) === 3) all.resolve();
  });
  await sender.send(receiver.id, "custom.job", nothing, { reliability: "guaranteed" });
  await began;
  const reloaded = receiver.reconfigure({
    node: { id: receiver.id, cluster: "test", type: "sclerotia", stateDir: "restarts-all" },
    plugins: {
      "identity": { insecure: true, folder: false },
      "tls": false,
      "admin": false,
      "http-gateway": false,
      "services": { maxResults: 5000 },
    },
  }, { force: true });
  const sends = [1, 2, 3].map((it) =>
    sender.send(receiver.id, "custom.count", new Uint8Array([it]), { reliability: "high" })
  );
  setTimeout(letGo, 50);
  await reloaded;
  await Promise.all(sends);
  await all.promise;
  assert.deepEqual(got, [1, 2, 3]);
  assert.deepEqual(said, ["begins", "done"]);
});
