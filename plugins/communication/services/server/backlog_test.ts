// More calls than there is time for. The clock is virtual, and handlers move it: what they compute
// keeps everybody on it waiting, as it does in a process.
import assert from "node:assert/strict";
import type { CallOptions } from "../../../../core/contracts/services.ts";
import { cluster, FakeNetwork } from "../../../../tests/doubles/services.ts";
import { type CallError, defineService } from "../../../../service.ts";
import { z } from "zod";

const compute = defineService("compute", {
  version: 1,
  methods: {
    run: { input: z.string(), output: z.string(), idempotent: true },
    once: { input: z.string(), output: z.string() },
  },
});

/** Turns of the loop in which a busy server has had a rest and done some more. */
const turns = 70;

/** A caller and a server whose handlers compute for `ms`, in the order in which they ran. */
function busy(ms = 1, servers = 1) {
  const { network, caller, nodes } = cluster(servers);
  const ran: string[] = [];
  const run = (input: string) => {
    ran.push(input);
    network.clock.spend(ms);
    return input;
  };
  for (const node of nodes) node.layer.serve(compute, { run, once: run });
  return { network, caller, nodes, ran, client: caller.layer.client(compute) };
}

async function settle({ clock }: FakeNetwork): Promise<void> {
  for (let turn = 0; turn < turns; turn++) await clock.advance(0);
}

async function finished<T>(network: FakeNetwork, work: Promise<T>): Promise<T> {
  let over = false;
  const done = work.finally(() => over = true);
  while (!over) {
    await settle(network);
    await network.clock.advance(1);
  }
  return await done;
}

/** Makes calls at a steady rate for `ms`, and tells how each went. */
async function trickle(
  { network, client }: ReturnType<typeof busy>,
  perSecond: number,
  ms: number,
  options: (nth: number) => CallOptions = () => ({}),
): Promise<{ readonly options: CallOptions; readonly tookMs: number; readonly code: string }[]> {
  const { clock } = network;
  const beganMs = clock.now();
  const calls: Promise<{ options: CallOptions; tookMs: number; code: string }>[] = [];
  const make = async (options: CallOptions) => {
    const madeMs = clock.now();
    const code = await client.run("x", options).then(() => "", (it: CallError) => it.code);
    return { options, tookMs: clock.now() - madeMs, code };
  };
  while (clock.now() - beganMs < ms) {
    while (calls.length < (clock.now() - beganMs) * perSecond / 1000) {
      calls.push(make(options(calls.length)));
    }
    const before = clock.now();
    await settle(network);
    if (clock.now() === before) await clock.advance(1);
  }
  return await finished(network, Promise.all(calls));
}

Deno.test("answers leave every 10 ms at least, however many calls came at once", async () => {
  const { network, client } = busy();
  await using _ = network;
  await network.settle();
  const answeredMs: number[] = [network.clock.now()];
  const calls = Array.from({ length: 60 }, async () => {
    await client.run("x");
    answeredMs.push(network.clock.now());
  });
  await settle(network);
  await settle(network);
  for (let round = 0; answeredMs.length <= 60; round++) {
    assert.ok(round < 100);
    await settle(network);
  }
  await Promise.all(calls);
  const gaps = answeredMs.slice(1).map((it, at) => it - answeredMs[at]);
  assert.ok(Math.max(...gaps) <= 10, `${gaps}`);
});

Deno.test("what can be done in time is done, in the order in which it came", async () => {
  const work = busy();
  const { network, ran } = work;
  await using _ = network;
  await network.settle();
  const inputs = Array.from({ length: 600 }, (_, at) => `${at}`);
  const calls = inputs.map((it) => work.client.run(it, { timeout: 2000 }));
  assert.deepEqual(await finished(network, Promise.all(calls)), inputs);
  assert.deepEqual(ran, inputs);
});

Deno.test("at twice the capacity nearly all that a server can do is answered in time, and what is critical always", async () => {
  const work = busy();
  await using _ = work.network;
  await work.network.settle();
  const calls = await trickle(work, 2000, 3000, (nth) => ({
    timeout: 500,
    ...(nth % 10 === 0 && { priority: "critical" }),
  }));
  const answered = calls.filter(({ code }) => code === "");
  const critical = calls.filter(({ options }) => options.priority === "critical");
  assert.ok(answered.length >= 0.9 * 3000, `${answered.length} answered`);
  assert.deepEqual(critical.filter(({ code }) => code !== ""), []);
  assert.ok(critical.length > 500);
  assert.ok(calls.some(({ code }) => code === "overloaded"));
  const asked = work.network.link("c", "s1").opened;
  assert.ok(asked < 1.2 * calls.length, `${asked} attempts at ${calls.length} calls`);

  // Nothing is left of it a moment later.
  const after = await trickle(work, 500, 500, () => ({ timeout: 500 }));
  const late = after.slice(100).filter(({ code, tookMs }) => code !== "" || tookMs > 50);
  assert.deepEqual(late, []);
});

Deno.test("a call that there is no time for goes to another server, whether it may run twice or not", async () => {
  const { network, caller, nodes, ran } = busy(1, 2);
  await using _ = network;
  await network.settle();
  const { once } = caller.layer.client(compute, { balance: { id: "first", select: () => 0 } });
  const served: string[] = [];
  nodes[1].layer.use((call, next) => {
    served.push(call.method);
    return next();
  });
  const calls = Array.from({ length: 300 }, (_, at) => once(`${at}`, { timeout: 200 }));
  await finished(network, Promise.allSettled(calls));
  assert.ok(served.length > 0);
  assert.equal(new Set(ran).size, ran.length, "nothing ran twice");
});

Deno.test("where a caller has no place left, something urgent has that of something less urgent", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const caller = network.add("c");
  const node = network.add("s1", { settings: { maxConcurrentCalls: 20 } });
  network.link("c", "s1");
  const ran: string[] = [];
  const run = (input: string) => {
    ran.push(input);
    network.clock.spend(2);
    return input;
  };
  node.layer.serve(compute, { run, once: run });
  await network.settle();
  const client = caller.layer.client(compute, { attempts: 1 });
  const normal = Array.from({ length: 30 }, (_, at) => client.run(`${at}`));
  const critical = client.run("critical", { priority: "critical" });
  const outcomes = await finished(network, Promise.allSettled([critical, ...normal]));
  assert.equal(outcomes[0].status, "fulfilled");
  const refused = outcomes.filter((it) => it.status === "rejected");
  assert.ok(refused.length > 0 && refused.every((it) => it.reason.code === "overloaded"));
  assert.ok(ran.indexOf("critical") < 5, `${ran}`);
  assert.equal(ran.length + refused.length, 31);
});

Deno.test("a call that has long may wait long, and is not refused after what is usual", async () => {
  const { network, client, ran } = busy(100);
  await using _ = network;
  await network.settle();
  const calls = Array.from({ length: 60 }, () => client.run("x", { timeout: "1m", attempts: 1 }));
  await finished(network, Promise.all(calls));
  assert.equal(ran.length, 60);
});

Deno.test("a quiet client of a gateway is answered during another's flood", async () => {
  const it = busy(5);
  await using _ = it.network;
  const optionsOf = (nth) => ({ timeout: 400, metadata: { client: nth % 20 ? "loud" : "quiet" } });
  const calls = await trickle(it, 600, 2000, optionsOf);
  const failed = new Set(calls.filter((it) => it.code).map((it) => it.options.metadata.client));
  assert.deepEqual([...failed], ["loud"]);
});

Deno.test("a flood from many clients of a gateway is not answered at the last moment", async () => {
  const it = busy(5);
  await using _ = it.network;
  const optionsOf = (nth) => ({ timeout: 400, metadata: { client: `user-${nth}` } });
  const calls = await trickle(it, 600, 2000, optionsOf);
  const times = calls.filter((it) => !it.code).map((it) => it.tookMs).sort((a, b) => a - b);
  const medianMs = times[times.length >> 1];
  assert.ok(medianMs < 100, `${medianMs}`);
});

Deno.test("the clients of a gateway together get the share of one node", async () => {
  const { network, client, nodes, ran } = busy(5);
  await using _ = network;
  await network.settle();
  const crowd = Array.from(
    { length: 100 },
    (_, nth) => client.run("crowd", { metadata: { client: `user-${nth}` } }),
  );
  while (ran.length === 0) await network.clock.advance(0);
  const other = Array.from({ length: 10 }, () => nodes[0].layer.client(compute).run("other"));
  await finished(network, Promise.all([...crowd, ...other]));
  assert.ok(ran.lastIndexOf("other") < 50, `${ran.lastIndexOf("other")}`);
});
