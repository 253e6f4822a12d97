/** A node that runs out of file descriptors: strangers take them all, and members come in all the same. */
import assert from "node:assert/strict";
import { connect, type Socket } from "node:net";
import { clusterTest } from "../../harness/leaks.ts";
import { ask, logged, TestCluster } from "../../harness/cluster.ts";
import { waitFor } from "../../harness/wait.ts";

/** Connects so many times and says nothing. */
function strangers(address: string, count: number): Disposable {
  const { hostname, port } = new URL(address.replace(/^\w+:/, "http:"));
  const sockets = Array.from({ length: count }, (): Socket => {
    const socket = connect({ host: hostname, port: Number(port) });
    return socket.on("error", () => {}); // Not all get in.
  });
  return { [Symbol.dispose]: () => sockets.forEach((it) => it.destroy()) };
}

const withGateway = { plugins: { "public-gateway": { bindAddress: "127.0.0.1:0" } } };

for (const [what, addressOf] of [["links", 0], ["admin", 1]] as const) {
  clusterTest(
    `strangers who take every file descriptor by the port of ${what} end nothing and lock nobody out`,
    async () => {
      await using cluster = await TestCluster.create([
        { id: "a", type: "sclerotia" },
        { id: "b", type: "sclerotia" },
      ]);
      await cluster.declare("a", [], withGateway);
      await cluster.declare("b", ["a"]);
      await using a = await cluster.start("a", { files: 150 });
      using _silent = strangers([a.addresses[0], a.admin][addressOf], 250);
      await logged(a, "Failed to accept connections; retrying.");
      await using b = await cluster.start("b");
      await waitFor(
        "a link from b to a",
        async () => await (await ask(b, "/api/v1/network/peers")).text(),
        (peers) => peers.includes('"alive"'),
      );
      assert.equal((await (await ask(a, "/api/v1/network/peers")).json()).peers.length, 1);
    },
  );
}

clusterTest("strangers who take them by the public gateway cut no stream of admin", async () => {
  await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  await cluster.declare("a", [], withGateway);
  await using a = await cluster.start("a", { files: 150 });
  const { address } = await logged(a, "Gateway listening");
  const { body } = await ask(a, "/api/v1/cluster/watch");
  using _silent = strangers(`${address}`, 250);
  await logged(a, "Failed to accept connections; retrying.");
  using _colleagues = strangers(a.admin, 5); // Admin cannot take these either.
  let views = 0;
  for await (const _ of body!) if (++views === 5) break;
  assert.equal(views, 5);
  assert.ok((await (await ask(a, "/api/v1/cluster")).json()).nodes);
});

Deno.test("a listener survives a lack of file descriptors in its process's first second", async () => {
  const program = `${import.meta.dirname}/early_exhaustion.ts`;
  const args = ["-c", 'ulimit -n 256 && exec "$0" run -A "$1"', Deno.execPath(), program];
  const { success, stderr } = await new Deno.Command("sh", { args }).output();
  assert.ok(success, new TextDecoder().decode(stderr));
});
