import assert from "node:assert/strict";
import { RaftMachine } from "./machine.ts";
import { decodeRaftMessage, encodeRaftMessage } from "./messages.ts";
import { members } from "../../tests/doubles/protocols/raft.ts";

/** Three members with instant disks and messages. */
function group() {
  const snapshot = { index: 0, term: 0, membership: { members: members([1, 2, 3]) } };
  const stored = { ballot: { term: 0, vote: 0 }, snapshot, entries: [] };
  const config = { idleHeartbeatMs: 1000 };
  const machines = [1, 2, 3].map((id) =>
    new RaftMachine({ id, stored, config, random: () => id / 4 }, 0)
  );
  const silent = new Set<number>();
  let nowMs = 0;
  /** Returns how many messages member 2 received. */
  function run(ms: number): number {
    let received = 0;
    for (const untilMs = nowMs + ms; nowMs < untilMs; nowMs += 10) {
      for (const machine of machines.filter(({ id }) => !silent.has(id))) {
        machine.handleTimer(nowMs);
        for (let output = machine.takeOutput(); output; output = machine.takeOutput()) {
          if (output.write) machine.handlePersisted(output.write.sequence, nowMs);
          for (const message of output.messages) {
            if (message.to === 2) received++;
            const decoded = decodeRaftMessage(encodeRaftMessage(message));
            machines[message.to - 1]!.handleMessage(decoded, nowMs);
          }
        }
      }
    }
    return received;
  }
  run(5000);
  return { leader: machines[0]!, machines, silent, run };
}

Deno.test("an idle group has one heartbeat a second, and keeps its leader", () => {
  const { leader, machines, run } = group();
  assert.equal(run(10_000), 10);
  assert.deepEqual(machines.map((it) => [it.isIdle, it.term]), Array(3).fill([true, 1]));
  leader.read(true);
  run(20);
  assert(leader.isIdle);
});

Deno.test("a proposal or a read restores the normal timeout", () => {
  const works = [(it: RaftMachine) => it.propose(Uint8Array.of(1)), (it: RaftMachine) => it.read()];
  for (const work of works) {
    const { leader, machines, silent, run } = group();
    work(leader);
    run(150);
    assert.equal(leader.role, "leader");
    silent.add(1);
    run(1200);
    assert.equal(machines[1]!.role, "leader");
  }
});

Deno.test("an idle leader without a quorum steps down, even while it serves renewals", () => {
  const { leader, silent, run } = group();
  silent.add(2).add(3);
  for (let i = 0; i < 31; i++) {
    leader.read(true);
    run(100);
  }
  assert.notEqual(leader.role, "leader");
});
