// Mistakes in a body that only the process's error events show, which fail a simulation.
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { z } from "zod";
import { defineSession, defineWorkflow, detached, type Node } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { clusterTest } from "../../harness/leaks.ts";

const account = defineSession("account", {
  version: 1,
  shards: 2,
  state: z.object({ balance: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});
const flow = defineWorkflow("flow", { version: 1, input: z.null() });

/** Runs a test on a node that survives unhandled rejections, as `mycnet node` does. */
function test(name: string, run: (node: Node, reported: () => Promise<void>) => Promise<void>) {
  clusterTest(name, async () => {
    let next = Promise.withResolvers<void>();
    const report = (event: Event): void => {
      event.preventDefault();
      next.resolve();
      next = Promise.withResolvers();
    };
    using undo = new DisposableStack();
    addEventListener("unhandledrejection", report);
    undo.defer(() => removeEventListener("unhandledrejection", report));
    await using cluster = await createTestCluster(1, { node: () => ({ log() {} }) });
    const [node] = cluster.nodes;
    await node.host(account, {
      create: () => ({ balance: 0 }),
      add: (amount, { state }) => state.balance += amount,
    }).whenReady();
    await run(node, () => next.promise);
  });
}

test("an unawaited function that fails halfway aborts the transaction", async (node, reported) => {
  let step;
  let runs = 0;
  await node.host(flow, (_, run) => run.transaction("step", step, { attempts: 1 })).whenReady();
  const runners = [
    (body) => node.transaction(body),
    (body) => node.transaction(body, { idempotencyKey: `${runs++}` }),
    async (body) => {
      step = body;
      await (await node.workflow(flow, `${runs++}`).start(null)).result();
    },
  ];
  const failures = [
    () => assert.fail("over the limit"),
    (tx) => tx.session(account, "").add(1),
  ];
  for (const run of runners) {
    for (const fail of failures) {
      for (const isBodyRunning of [false, true]) {
        const body = async (tx) => {
          ["from"].forEach(async (key) => {
            await tx.session(account, key).add(-1);
            await fail(tx);
            await tx.session(account, "to").add(1);
          });
          if (isBodyRunning) await reported();
        };
        await assert.rejects(run(body), /did not await/);
      }
    }
  }
  assert.equal(await node.session(account, "from").add(0), 0);
});

test("a rejection that is handled late, or is not the body's, commits", async (node, reported) => {
  await node.transaction(async (tx) => {
    await tx.session(account, "key").add(1);
    const late = tx.session(account, "key").add(0.5).then(() => {});
    await reported();
    await late.catch(() => {});
  });
  await node.transaction(async (tx) => {
    await tx.session(account, "key").add(1);
    detached(() => void Promise.reject(new Error("in the background")));
    await reported();
  });
  assert.equal(await node.session(account, "key").add(0), 2);
});

/** Opens a loopback connection. Code that awaits `read` continues in the event loop's I/O phase. */
async function echoSocket() {
  const server = createServer((socket) => socket.pipe(socket)).listen(0, "127.0.0.1");
  await once(server, "listening");
  const socket = connect(server.address().port, "127.0.0.1");
  return {
    read() {
      socket.write("x");
      return once(socket, "data");
    },
    async [Symbol.asyncDispose]() {
      socket.end();
      await Promise.all([once(socket, "close"), once(server.close(), "close")]);
    },
  };
}

test("a rejection that is handled just after a socket read commits", async (node, reported) => {
  await using socket = await echoSocket();
  await node.transaction(async (tx) => {
    await tx.session(account, "key").add(1);
    const late = Promise.reject(new Error("handled below"));
    await reported();
    await socket.read();
    await late.catch(() => {});
  });
  assert.equal(await node.session(account, "key").add(0), 1);
});

test("an abort listener of tx.signal that throws does not end the process", async (node) => {
  const aborted = node.transaction(({ signal }) => {
    signal.addEventListener("abort", () => assert.fail("in the listener"));
    throw new Error("in the body");
  });
  await assert.rejects(aborted, /in the body/);
});
