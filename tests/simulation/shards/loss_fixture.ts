// One node with rows of every kind, any of which can rot.
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { databases } from "../../../core/contracts/store.ts";
import { defineQueue, defineSession, defineWorkflow, type Node } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { readBlocks } from "../../../plugins/shared/backup/file.ts";
import { shards as shardRuntime } from "../../../plugins/data/shards/contract.ts";
import type { Simulation } from "../../../simulation.ts";
import { storeOf } from "../coordination/damage.ts";
import { rotRows, storedRows, storeRows } from "../../harness/session_rows.ts";
import { journalsOf } from "../damaged_disk.ts";
import { Cluster } from "../queues/fixture.ts";

export const types = ["account", "mycnet.queues", "order"];
export const patient = { timeout: "60s" };
const never = () => new Promise(() => {});

export const account = defineSession("account", {
  version: 1,
  shards: 1,
  state: z.int(),
  events: z.int(),
  methods: {
    add: { input: z.int(), output: z.int() },
    later: { input: z.void(), output: z.void() },
    mail: { input: z.string(), output: z.void() },
    close: { input: z.void(), output: z.void() },
  },
});
export const mails = defineQueue("mails", { version: 1, input: z.any(), attempts: 3 });
const pickyMails = defineQueue("mails", { version: 1, input: z.string(), attempts: 3 });
/** It has room for one job, so that others stay in the outbox. */
export const tiny = defineQueue("tiny", { version: 1, input: z.string(), maxWaiting: 1 });
export const order = defineWorkflow("order", {
  version: 1,
  input: z.string(),
  signals: { go: z.any(), extra: z.any() },
});

export class LossWorld {
  /** How often each job and step has taken effect. */
  readonly effects = new Map<string, number>();
  readonly jobIds: string[] = [];
  readonly runIds = ["waits", "runs", "commits", "done", "fails", "cancels", "sticks", "blocks"];
  /** While it is true, some work never ends, so that its rows are in the checkpoint. */
  isHolding = true;
  /** While it is true, the body does not fit the run "blocks". */
  isBroken = false;
  holders;
  cluster!: Cluster;

  constructor(readonly sim: Simulation) {}

  static async start(sim: Simulation): Promise<LossWorld> {
    const world = new LossWorld(sim);
    const plugins = { "replication-log": { copies: 1 } };
    world.cluster = await Cluster.start(sim, "a", (node) => world.#host(node), plugins);
    await world.#fillQueues();
    await world.#fillRuns();
    await world.#fillSessions();
    await sim.run(1000);
    return world;
  }

  get node(): Node {
    return this.cluster.node;
  }

  session(key: string) {
    return this.node.session(account, key);
  }

  async shards(type: string) {
    const { open } = this.node.get(shardRuntime);
    await this.sim.until(() => open !== undefined, 1000);
    return await open(type);
  }

  async checkpoint(type: string): Promise<void> {
    await (await this.shards(type)).askAll("total", { of: "bytes" });
  }

  /** Crashes the node after a checkpoint, and damages the rows that `choose` returns. */
  async rot(choose: (rows, database) => { type; shard; key }[], part?: "key"): Promise<void> {
    const [host] = this.cluster.hosts;
    await Promise.all(
      types.map((it) => this.checkpoint(it)),
    );
    const database = this.node.get(databases).files.get("sessions.db");
    host.crash();
    const rows = await storedRows(database);
    const chosen = await choose(rows, database);
    const names = new Set(chosen.map(({ type, shard, key }) => `${type}/${shard}/${key}`));
    // A chosen row need not exist.
    const absent = chosen.filter((it) => !rows.includes(it)).map((it) => ({
      ...it,
      value: Uint8Array.of(0),
      due: 0,
      sealed: 0,
    }));
    await storeRows(database, absent);
    rotRows(database, ({ type, shard, key }) => names.has(`${type}/${shard}/${key}`), part);
    for (const name of await journalsOf(host)) await storeOf(host).remove(name);
    this.isHolding = false;
    await host.start();
    await this.sim.run(10_000);
  }

  async acceptLoss(): Promise<void> {
    await Promise.all(types.map((it) => this.node.get(replicationLog).acceptLoss(it)));
  }

  /** Returns the lines of all reports, once the repairs are done. */
  async lost(): Promise<string[]> {
    for (let tries = 0; tries < 100; tries++) {
      await this.sim.run(500);
      const reports = [];
      for (const it of types) {
        reports.push(...await (await this.shards(it)).askAll("lossReport", null));
      }
      if (reports.every((it) => it.state !== "repairing")) return reports.flatMap((it) => it.lost);
    }
    throw new Error(`not repaired: ${this.cluster.reasons}`);
  }

  /** Uses every feature. Whatever does not finish must be named in `lost`. */
  async assertWorks(lost: readonly string[]): Promise<void> {
    const isNamed = (id: string) => lost.some((it) => it.includes(JSON.stringify(id)));
    const file = await Array.fromAsync(this.node.get(backups).take());
    await Array.fromAsync(readBlocks(file, "the file", undefined));
    await this.#assertSessionsWork(isNamed);
    await this.#assertQueuesWork(isNamed);
    await this.#assertRunsWork(isNamed);
    for (const [effect, count] of this.effects) assert.equal(count, 1, `${effect} was repeated`);
    assert.doesNotMatch(
      this.cluster.reasons.replace(/mycnet.workflows: runs of "order" are stuck.*/, ""),
      /\w/,
    );
    await this.node.get(backups).restore(() => file, { overwrite: true });
    await this.node.queue(mails).result((await this.node.queue(mails).add("restored")).id, patient);
  }

  #effect(name: string): void {
    this.effects.set(name, (this.effects.get(name) ?? 0) + 1);
  }

  #host(node: Node): void {
    /** Holds a transaction in one phase. */
    const holder = (phase: string) => ({
      name: phase,
      begin: () => ({ handle: undefined, prepare: () => hold(phase, "prepare"), release() {} }),
      commit: () => hold(phase, "commit"),
      abort() {},
      listPrepared: () => [],
    });
    const hold = (phase, now) => this.isHolding && phase === now ? never() : undefined;
    this.holders = { prepare: holder("prepare"), commit: holder("commit"), none: holder("none") };
    for (const it of Object.values(this.holders)) node.participant(it);
    node.host(account, {
      create: () => 0,
      add: (amount, context) => (context.publish(amount), context.state += amount),
      later: (_, { setTimer }) => setTimer("later", { method: "add", input: 100, after: "40s" }),
      mail: (text, { queue }) => void queue(tiny).add(text),
      close: (_, context) => context.delete(),
    });
    node.host(order, (id, run) => this.#order(id, run));
  }

  async #order(id: string, run): Promise<void> {
    const undo = () => id === "sticks" ? Promise.reject(fatal()) : undefined;
    // A large result gives its step a row of its own.
    const receipt = id === "waits" ? "x".repeat(1000) : undefined;
    await run.step("charge", () => (this.#effect(`charge ${id}`), receipt), { undo });
    if (id === "late") await run.signal("extra");
    await run.transaction("book", async (tx) => {
      if (id === "commits") await tx.use(this.holders.commit);
      await tx.session(account, `booked ${id}`).add(1);
    }, { timeout: "5m" });
    if (id === "runs") await run.step("slow", () => this.isHolding ? never() : undefined);
    if (id === "fails" || id === "sticks") throw fatal();
    if (id === "blocks") {
      await (this.isBroken ? run.step("nap", () => {}) : run.sleep("nap", 100));
    }
    if (id !== "done") await run.signal("go");
    if (id === "waits") await run.signal("extra", { timeout: 100 });
    await run.step("ship", () => this.#effect(`ship ${id}`));
  }

  #work(definition, concurrency = 10) {
    return this.node.work(definition, (_input, { id }) => {
      if (id === "failed") throw fatal();
      if (id.startsWith("running") && this.isHolding) return never();
      this.#effect(`job ${id}`);
    }, { concurrency });
  }

  async #fillQueues(): Promise<void> {
    const queue = this.node.queue(mails);
    const add = async (id: string, options = {}, input: unknown = id) => {
      this.jobIds.push(id);
      await queue.add(input, { id, ...options });
      await this.sim.run(200);
    };
    const large = "x".repeat(2000);
    this.#work(pickyMails, 2);
    await add("completed", {}, large);
    await add("failed");
    await add("unread", {}, 7);
    await add("running", { key: "k" }, large);
    await add("running too");
    await add("behind", { key: "k" }, large);
    await add("far behind", { key: "k" });
    await add("holder", { key: "other" }, large);
    await add("follower", { key: "other" });
    await add(" waiting", { priority: "high" });
    await add("delayed", { delay: "40s" });
    await add("cancelled");
    await queue.cancel("cancelled");
  }

  async #fillRuns(): Promise<void> {
    for (const id of this.runIds) await this.node.workflow(order, id).start(id);
    await this.sim.run(2000);
    await this.node.workflow(order, "cancels").cancel();
    await this.node.workflow(order, "waits").signal("extra", 1);
    this.isBroken = true;
    await this.node.workflow(order, "blocks").signal("extra", 1);
    await this.sim.run(500);
  }

  async #fillSessions(): Promise<void> {
    const { node } = this;
    for (const amount of [1, 2, 3]) {
      await this.session("ada").add(amount, { idempotencyKey: `pay ${amount}` });
      await this.session("held").add(amount);
    }
    await this.session("ada").later();
    await this.session("gone").add(1);
    await this.session("gone").close();
    for (const text of ["first", "second", "third"]) {
      await this.session("ada").mail(text);
      await this.sim.run(200);
    }
    await node.transaction(async (tx) => {
      await tx.use(this.holders.none);
      await tx.session(account, "bob").add(1);
    });
    node.transaction(async (tx) => {
      await tx.use(this.holders.prepare);
      await tx.session(account, "held").add(10);
      await tx.queue(mails).add("staged");
    }, { timeout: "5m" }).catch(() => {});
  }

  async #assertSessionsWork(isNamed): Promise<void> {
    const { node } = this;
    for (const key of ["ada", "held", "gone"]) {
      await node.transaction((tx) => tx.session(account, key).add(50), patient);
      for await (const { value } of this.session(key).subscribe({ after: 0 })) {
        assert.equal(typeof value, "number");
        if (value === 50) break;
      }
    }
    await this.sim.run(30_000);
    const listed = await Array.fromAsync(node.sessions(account).list());
    assert.ok(isNamed("ada") || listed.find((it) => it.key === "ada").state === 156);
    for (const { key, state } of listed) assert.ok(!key.startsWith("booked") || state === 1, key);
  }

  async #assertQueuesWork(isNamed): Promise<void> {
    const queue = this.node.queue(mails);
    this.#work(mails);
    this.#work(tiny);
    for (const key of ["k", "other"]) await queue.add("new", { id: `new ${key}`, key });
    await this.node.transaction((tx) => tx.queue(mails).add("new", { id: "new staged" }));
    await this.sim.run(20_000);
    for (const id of [...this.jobIds, "new k", "new other", "new staged"]) {
      const expected = id === "failed" || id === "cancelled" ? id : "completed";
      const state = (await queue.get(id))?.state;
      assert.ok(state === expected || isNamed(id), `the job ${id} is ${state}`);
    }
    for (const it of [queue, this.node.queue(tiny)]) {
      const { counts } = await it.status();
      assert.equal(counts.waiting + counts.delayed + counts.running, 0);
      await assertCounts(it, counts);
    }
  }

  async #assertRunsWork(isNamed): Promise<void> {
    const ends = { fails: "failed", cancels: "cancelled", sticks: "stuck" };
    this.isBroken = false;
    const blocked = this.node.workflow(order, "blocks");
    if ((await blocked.get())?.state === "blocked") await blocked.retry();
    const commits = this.node.workflow(order, "commits");
    if (/its shard has lost data/.test((await commits.get())?.reason)) await commits.retry();
    await this.node.workflow(order, "new").start("new");
    const ids = [...this.runIds, "new"];
    for (const id of ids) await this.node.workflow(order, id).signal("go", 1).catch(() => {});
    await this.sim.run(5000);
    for (const id of ids) {
      const state = (await this.node.workflow(order, id).get())?.state;
      assert.ok(state === (ends[id] ?? "completed") || isNamed(id), `the run ${id} is ${state}`);
    }
    const runs = this.node.workflows(order);
    await assertCounts(runs, (await runs.status()).counts);
  }
}

async function assertCounts(collection, counts: Record<string, number>): Promise<void> {
  for (const [state, count] of Object.entries(counts)) {
    assert.equal((await Array.fromAsync(collection.list(state))).length, count, state);
  }
}

function fatal(): Error {
  return Object.assign(new Error("no"), { nonRetryable: true });
}
