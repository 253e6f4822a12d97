import assert from "node:assert/strict";
import { type DecidingBranch, MycnetError } from "../../../core/mod.ts";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { isPending } from "../../../tests/doubles/pending.ts";
import type { Branch } from "./attempt.ts";
import { type CommitSetup, repeatRemedy } from "./commit.ts";
import { attemptWith, database, shard } from "./fakes.ts";
import { ShardCommits } from "./shard_commits.ts";

function start() {
  const host = fakeHost();
  const stop = new AbortController();
  const setup: Omit<CommitSetup, "records"> = {
    host,
    cluster: "c",
    self: "n",
    signal: stop.signal,
  };
  const commits = new ShardCommits(setup as CommitSetup);
  /** The ids of each request to delete decisions. */
  const forgotten: string[][] = [];
  const shardWith = (decider: Partial<DecidingBranch> = {}, behaviour: Partial<Branch> = {}) =>
    shard({
      ...behaviour,
      decider: {
        lineage: "0",
        hasSucceeded: true,
        decide: () => Promise.resolve(),
        forget: (ids) => Promise.resolve(void forgotten.push([...ids])),
        ...decider,
      },
    });
  let age = 0;
  /** Runs all steps of a commit, and returns its id. */
  async function run(branches: Record<string, Branch> = { a: shardWith(), b: shardWith() }) {
    const attempt = attemptWith(host, branches, ++age);
    const commit = commits.of(attempt)!;
    await commit.prepare();
    assert.equal(await commit.decide(), true);
    await commit.commit();
    return attempt.id;
  }
  return { host, stop, commits, forgotten, shardWith, run };
}

Deno.test("no shard decides for a database, or before one of its calls has succeeded", () => {
  const { host, commits, shardWith } = start();
  const unused = shardWith({ hasSucceeded: false });
  assert.equal(commits.of(attemptWith(host, { a: shardWith(), db: database() })), undefined);
  assert.equal(commits.of(attemptWith(host, { a: unused, b: unused })), undefined);
});

Deno.test("a sole shard gets one request, and has no decision to delete", async () => {
  const { commits, forgotten, shardWith, run } = start();
  const decisions: (readonly string[])[] = [];
  const a = shardWith({ decide: (_, others) => Promise.resolve(void decisions.push(others)) });
  await run({ a });
  await commits.flush();
  assert.deepEqual([decisions, a.steps, forgotten], [[[]], [], []]);
});

Deno.test("applied decisions are deleted together, each once", async () => {
  const { host, forgotten, run } = start();
  const first = [await run(), await run()];
  await host.advance(100);
  const second = [await run()];
  await host.advance(100);
  assert.deepEqual(forgotten, [first, second]);
});

Deno.test("a full batch of decisions is deleted at once, and leaves no timer", async () => {
  const { host, forgotten, run } = start();
  for (let count = 0; count < 256; count++) await run();
  await host.barrier();
  assert.deepEqual(forgotten.map((it) => it.length), [256]);
  assert.equal(host.pendingTimers, 0);
});

Deno.test("a decision stays if another shard has failed to apply it", async () => {
  const { commits, forgotten, shardWith, run } = start();
  await run({ a: shardWith(), b: shardWith({}, { commit: () => Promise.reject(new Error()) }) });
  await commits.flush();
  assert.deepEqual(forgotten, []);
});

Deno.test("a flush waits until decisions are applied and deleted", async () => {
  const { commits, shardWith, run } = start();
  const applied = Promise.withResolvers<void>();
  const deleted = Promise.withResolvers<void>();
  await run({
    a: shardWith({ forget: () => deleted.promise }),
    b: shardWith({}, { commit: () => applied.promise }),
  });
  const flushed = commits.flush();
  assert.ok(await isPending(flushed));
  applied.resolve();
  assert.ok(await isPending(flushed));
  deleted.resolve();
  await flushed;
});

Deno.test("a plugin that stops leaves no timer for its decisions", async () => {
  const { host, stop, commits, run } = start();
  await run();
  await host.barrier();
  commits[Symbol.dispose]();
  assert.equal(host.pendingTimers, 0);
  await commits.flush();
  stop.abort();
  await run();
  await host.barrier();
  assert.equal(host.pendingTimers, 0);
});

Deno.test("a shard that refuses the decision fails the attempt for certain", async () => {
  const { host, commits, shardWith } = start();
  const reason = new MycnetError("overloaded", "it is full");
  const attempt = attemptWith(host, { a: shardWith({ decide: () => Promise.reject(reason) }) });
  assert.equal(await commits.of(attempt)!.decide(), false);
  assert.equal(attempt.failure?.reason, reason);
});

Deno.test("a shard's unknown decision says to reuse the idempotency key", async () => {
  const { host, commits, shardWith } = start();
  const decide = () => Promise.reject(new MycnetError("transaction_unknown", "no response"));
  const attempt = attemptWith(host, { a: shardWith({ decide }) });
  attempt.keyContext("keys/k", undefined);
  await assert.rejects(commits.of(attempt)!.decide(), {
    code: "transaction_unknown",
    remedy: repeatRemedy,
  });
});
