import assert from "node:assert/strict";
import { ShardCopy, ShardLeader } from "./mod.ts";

const entry = new Uint8Array(64 * 1024);

/** A primary whose learner lacks 200 entries, and whose writers always have 100 more waiting. */
function lagging() {
  const copy = new ShardCopy(0);
  copy.replace(1, 1, 0, 0);
  Object.defineProperty(copy, "durable", { get: () => copy.log.last });
  const leader = new ShardLeader(copy, 1, 1);
  leader.setMinCopies(1);
  leader.setLearners(["b"]);
  const write = () => {
    const before = copy.commit;
    while (copy.log.last < copy.commit + 100) leader.append(entry);
    leader.advance();
    return copy.commit - before;
  };
  let matched = 0;
  const acknowledge = (entries) => {
    matched = Math.min(matched + entries, copy.log.last);
    leader.handleAck("b", {
      kind: "ack",
      shard: 0,
      epoch: 1,
      copy: 2,
      matched,
      round: leader.nextRound(),
    });
  };
  write();
  write();
  acknowledge(1);
  write(); // Uses the burst up.
  return { leader, write, acknowledge };
}

Deno.test("a learner that is slower than the writers catches up, and they keep half its rate", () => {
  const { leader, write, acknowledge } = lagging();
  for (let step = 0; step < 20; step++) {
    acknowledge(10);
    assert.ok([4, 5, 6].includes(write()));
  }
  for (let step = 0; step < 100 && leader.caughtUp.length === 0; step++) {
    acknowledge(10);
    write();
  }
  assert.deepEqual(leader.caughtUp, [{ node: "b", copy: 2 }]);
});

Deno.test("a stalled learner never stops commits, and soon no longer slows them", () => {
  const { leader, write } = lagging();
  const committed = Array.from({ length: 16 }, () => (leader.handleTick(), write()));
  assert.equal(committed[0], 0);
  for (let tick = 0; tick < 12; tick++) {
    assert.ok(committed.slice(tick, tick + 4).reduce((a, b) => a + b) >= 100);
  }
  assert.deepEqual([write(), write()], [100, 100]);
});

Deno.test("a learner that gains nothing from the pace is left to itself, and tried again", () => {
  const { leader, write, acknowledge } = lagging();
  const isPaced = Array.from({ length: 1300 }, (_, tick) => {
    leader.handleTick();
    acknowledge(1);
    if (tick < 300) write();
    return leader.isPaced;
  });
  const gaveUpAt = isPaced.indexOf(false);
  assert.ok(gaveUpAt >= 99 && gaveUpAt < 200, `at tick ${gaveUpAt}`);
  assert.equal(isPaced.indexOf(true, gaveUpAt), gaveUpAt + 1000);
});

Deno.test("a learner is sent small appends, which a slow link delivers before a resend", () => {
  const { leader } = lagging();
  const counts: number[] = [];
  leader.takeAppends(() => true, (_, { entries }) => counts.push(entries.length));
  assert.deepEqual(counts, [3]);
});

Deno.test("a learner does not delay the start of a term that inherits uncommitted entries", () => {
  const copy = new ShardCopy(0);
  copy.replace(1, 1, 0, 0);
  Object.defineProperty(copy, "durable", { get: () => copy.log.last });
  while (copy.log.last < 320) copy.log.push(1, entry);
  copy.commitTo(200);
  const leader = new ShardLeader(copy, 2, 1);
  leader.setMinCopies(2);
  leader.setBackups([{ node: "backup", copy: 2 }]);
  leader.setLearners(["learner"]);
  const ack = { kind: "ack", shard: 0, epoch: 2, round: leader.nextRound() } as const;
  leader.handleAck("learner", { ...ack, copy: 3, matched: 1 });
  leader.handleAck("backup", { ...ack, copy: 2, matched: leader.start });
  leader.advance();
  assert.equal(copy.commit, leader.start);
});
