/** Several nodes of one state folder on one machine, as processes. */
import assert from "node:assert/strict";
import { freePorts } from "../../harness/ports.ts";
import { clusterTest } from "../../harness/leaks.ts";
import {
  nodeArguments,
  rootPath,
  startDeno,
  started,
  startMycnet,
  taskPermissions,
  tempFolder,
} from "../../harness/processes.ts";
import { logged, TestCluster } from "../../harness/cluster.ts";

/** The ports after a free one belong to other tests, but not at this address. */
const host = "127.0.0.41";

/** Listens where a node that takes links at `address` would gossip. */
function gossipPortTaken(address: string): { port: number; close: () => void } {
  const port = Number(address.split(":")[1]) + 946;
  const listener = Deno.listen({ hostname: "127.0.0.1", port });
  return { port, close: () => listener.close() };
}

clusterTest("the commands that init prints start a network on one machine", async () => {
  await using folder = await tempFolder();
  const [port, admin] = freePorts(2);
  const mycnet = {
    node: { bindAddress: `${host}:${port}` },
    plugins: { admin: { bindAddress: `${host}:${admin}` } },
  };
  await Deno.writeTextFile(`${folder.path}/deno.json`, JSON.stringify({ mycnet }));
  await using init = startMycnet(["init", "--nodes", "a,b:rhizomorph,c:hyphae"], {
    cwd: folder.path,
  });
  assert.equal((await init.ended()).code, 0, init.stderr.join("\n"));
  const commands = init.stdout.flatMap((it) =>
    /^ {2}deno run -A \S*mod\.ts node (.*)$/.exec(it)?.[1] ?? []
  );
  assert.equal(commands.length, 3);
  await using stack = new AsyncDisposableStack();
  const nodes = commands.map((options) =>
    stack.use(startDeno(
      [
        ...["run", "--quiet", "--no-prompt", ...taskPermissions("node"), `${rootPath}mod.ts`],
        ...nodeArguments,
        ...options.split(" "),
      ],
      { cwd: folder.path },
    ))
  );
  const said = await Promise.all(nodes.map(started));
  assert.deepEqual(said.map((it) => it.addresses), [
    [`tls://${host}:${port}`],
    [`tls://${host}:${port + 1}`],
    [`tls://${host}:${port + 2}`],
  ]);
  assert.deepEqual(
    said.map((it) => it.admin),
    [0, 1, 2].map((i) => `http://${host}:${admin + i}`),
  );
  // Nobody has said so: nodes gossip beside their links, and a hyphae does not.
  assert.deepEqual(said.map((it) => it.gossip), [
    `${host}:${port + 946}`,
    `${host}:${port + 947}`,
    undefined,
  ]);
  const joined = ([at, node]: [number, string]) =>
    logged({ child: nodes[at] }, "Member joined.", { node });
  await Promise.all([
    ...["b", "c"].map((node) => logged({ child: nodes[0] }, "Node connected.", { node })),
    joined([0, "b"]),
    joined([1, "a"]),
  ]);
});

clusterTest("a gossip port that is taken is named with what helps", async () => {
  await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  const { port, close } = gossipPortTaken(cluster.address("a"));
  try {
    await cluster.declare("a", [], { plugins: { swim: {} } });
    const message = await cluster.start("a").then(() => "it started", (it: Error) => it.message);
    assert.match(message, new RegExp(`gossip address 127.0.0.1:${port} .946 ports`));
    assert.match(
      message,
      /in use by another process. Change the port of node.bindAddress \(--bind\)/,
    );
  } finally {
    close();
  }
});

clusterTest(
  "a second process of a node does not start, and does once the first was killed",
  async () => {
    await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
    await cluster.declare("a", []);
    await using first = await cluster.start("a");
    const second = cluster.start("a").then(() => "it started", (error: Error) => error.message);
    const message = await second;
    assert.match(message, /exit code 1/);
    assert.match(
      message,
      new RegExp(`node .{1,2}a.{1,2} is already running: process ${first.child.pid} holds`),
    );
    assert.match(message, /Stop the named process/);
    await first.child.kill();
    await using again = await cluster.start("a");
    assert.equal(again.id, "a");
  },
);
