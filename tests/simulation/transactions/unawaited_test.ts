/** Bodies that return while their calls are running. */
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { z } from "zod";
import { defineQueue, defineWorkflow } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { account, balances, once, start } from "./accounts.ts";

const mail = defineQueue("mail", { version: 1, input: z.int() });
const flow = defineWorkflow("flow", { version: 1, input: z.null() });

/** Starts `work` as `forEach(async ...)` does. */
function forget(work: () => Promise<unknown>): void {
  work().catch(() => {});
}

/** A participant without data. */
function participant(name: string, { begin = (_) => {}, prepare = () => {}, commit = () => {} }) {
  return {
    name,
    begin: (context) => ({ handle: begin(context), prepare, release() {} }),
    commit,
    abort() {},
    listPrepared: () => [],
  };
}

extendedScenario("an unawaited chain of calls commits whole or not at all", once, async (sim) => {
  const { nodes: [w, { value: node }], keys, keys: [x, y] } = await start(sim);
  let step;
  let runs = 0;
  await node.host(flow, (_, run) => run.transaction("step", step, { attempts: 1 })).whenReady();
  const runners = [
    (body) => node.transaction(body),
    (body) => node.transaction(body, { idempotencyKey: `${runs++}` }),
    async (body) => {
      step = body;
      const run = await node.workflow(flow, `${runs++}`).start(null);
      await run.result();
    },
  ];
  const refusals = [
    (tx) => tx.session(account, y).refuse(1),
    (tx) => tx.session(account, "").add(1),
    (tx) => tx.queue(mail).add("no number"),
    (tx) => tx.use(participant("unregistered", {})),
  ];
  const debitThen = (next) => (tx) =>
    forget(async () => {
      await tx.session(account, x).add(-1);
      for (let turns = 0; turns < 100; turns++) await null;
      await next(tx);
    });
  for (const run of runners) {
    await run(debitThen(async (tx) => {
      await tx.queue(mail).add(1);
      await tx.session(account, y).add(1);
    }));
    for (const refused of refusals) await assert.rejects(run(debitThen(refused)), /did not await/);
    const sideBySide = (tx) => {
      forget(async () => await tx.session(account, x).add(-1));
      forget(async () => await tx.queue(mail).add("no number"));
    };
    await assert.rejects(run(sideBySide), /did not await/);
    await run((tx) => void tx.session(account, "lone").add(1));
  }
  assert.deepEqual(await balances(w, [...keys, "lone"]), [-3, 3, 3]);
  assert.equal((await Array.fromAsync(node.queue(mail).list("waiting"))).length, 3);
});

scenario("a late call aborts before the decision, and is logged after it", once, async (sim) => {
  const { nodes: [w], keys, keys: [x, y] } = await start(sim);
  let late;
  const preparing = participant("preparing", { prepare: () => late() });
  const committing = participant("committing", { commit: () => late() });
  w.value.participant(preparing);
  w.value.participant(committing);
  const uses = [
    (tx) => tx.session(account, y).add(1),
    (tx) => tx.queue(mail).add(1),
    (tx) => tx.use(preparing),
  ];
  const codes: string[] = [];
  for (const use of uses) {
    const useWhile = (phase) =>
      w.value.transaction(async (tx) => {
        late = () => use(tx).catch((error) => codes.push(error.code));
        await tx.use(phase);
        await tx.session(account, x).add(-1);
      });
    await assert.rejects(useWhile(preparing), { code: "transaction_aborted", remedy: /Await/ });
    await useWhile(committing);
  }
  assert.deepEqual(codes, Array(6).fill("closed"));
  assert.deepEqual(await balances(w, keys), [-3, 0]);
  assert.equal(sim.logs.filter((it) => it.message.includes("after its decision")).length, 3);
});

scenario("every attempt runs in the async context of its caller", once, async (sim) => {
  const { nodes: [{ value: node }], keys: [x] } = await start(sim);
  const tenant = new AsyncLocalStorage<string>();
  const busy = participant("busy", {
    begin: ({ attempt, retry }) => attempt < 3 && retry(new Error("deadlock")),
  });
  node.participant(busy);
  const runAs = async (name: string, idempotencyKey?: string) => {
    const seen = new Set();
    const body = async (tx) => {
      seen.add(tenant.getStore());
      await tx.session(account, x).add(1);
      seen.add(tenant.getStore());
      await tx.use(busy);
    };
    await tenant.run(name, () => node.transaction(body, { idempotencyKey }));
    assert.deepEqual([...seen], [name]);
  };
  await Promise.all([runAs("ada"), runAs("bob", "first"), runAs("eve", "second")]);
});
