import assert from "node:assert/strict";
import { isPending } from "../../../../tests/doubles/pending.ts";
import { FakeShard } from "../../../../tests/doubles/shard.ts";
import { ada, ClaimingShard, index, spec } from "./claim_fakes.ts";
import { changeClaims, claimantsOf, claimsCover } from "./claims.ts";
import type { StampTuple } from "./requests.ts";
import { termRow } from "./rows.ts";

function claimsOf(shard: FakeShard) {
  const { indexes } = new ClaimingShard(shard.term);
  const change = (isRelease: boolean) => (from: number, stamp: StampTuple) => {
    const input = { signature: spec.signature, stateVersion: 1, needsAll: false };
    return changeClaims(indexes, index, [ada], { ...input, from, stamp, isRelease });
  };
  const claimants = () => claimantsOf(indexes, index, ada);
  return { claim: change(false), release: change(true), claimants };
}

Deno.test("a claim learns of earlier claimants, and the last release leaves no row", async () => {
  await using shard = await FakeShard.open();
  const { claim, release, claimants } = claimsOf(shard);
  assert.deepEqual(await claim(1, [1, 1]), [[]]);
  assert.deepEqual(await claim(2, [1, 1]), [[1]]);
  await release(1, [1, 2]);
  assert.deepEqual(await claimants(), [2]);
  await release(2, [1, 2]);
  assert.equal(shard.term.read(termRow(index, "claim", ada)), undefined);
});

Deno.test("a release that a later claim has overtaken changes nothing", async () => {
  await using shard = await FakeShard.open();
  const { claim, release, claimants } = claimsOf(shard);
  await claim(1, [1, 1]);
  await claim(1, [2, 1]);
  await release(1, [1, 9]);
  assert.deepEqual(await claimants(), [1]);
});

Deno.test("claims wait for their rows without blocking, and not beyond the term", async () => {
  await using shard = await FakeShard.open();
  const { claim, claimants } = claimsOf(shard);
  const reading = Promise.withResolvers<void>();
  shard.copy.prefetch = () => reading.promise;
  const claiming = claim(1, [1, 1]);
  assert.ok(await isPending(Promise.race([claiming, claimants()])));
  shard.term.close();
  reading.resolve();
  await assert.rejects(claiming, { code: "unavailable", mayHaveRun: false });
});

Deno.test("claims prove a miss only to code that sees all states as they are stored", async () => {
  await using shard = await FakeShard.open();
  const { indexes, catalog } = new ClaimingShard(shard.term);
  assert.equal(claimsCover(indexes, index, spec), true);
  const migrated = { ...spec, stateVersion: 2 };
  assert.equal(claimsCover(indexes, { ...index, spec: migrated }, migrated), false);
  catalog.active.push({ ...index, undeclaredVersion: 2 });
  assert.equal(claimsCover(indexes, index, spec), false);
});
