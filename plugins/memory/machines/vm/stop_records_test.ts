import assert from "node:assert/strict";
import { newestFirst, supersedes } from "./stop_records.ts";

const disk = (epoch: number, role: string, checkpoint = 0) => ({ epoch, role, checkpoint });

Deno.test("disks are ordered by epoch, role and checkpoint", () => {
  const disks = [disk(2, "stopped"), disk(2, "backup", 9), disk(2, "backup"), disk(1, "stopped")];
  assert.deepEqual(disks.toReversed().sort(newestFirst), disks);
});

Deno.test("only a later disk, or the stopped one of an unknown node, corrects a record", () => {
  assert.ok(supersedes(disk(1, "backup"), undefined));
  assert.ok(supersedes(disk(3, "primary"), { epoch: 2, node: "a" }));
  assert.ok(supersedes(disk(2, "stopped"), { epoch: 2 }));
  assert.ok(!supersedes(disk(2, "backup"), { epoch: 2 }));
  assert.ok(!supersedes(disk(1, "stopped"), { epoch: 2 }));
  assert.ok(!supersedes(disk(2, "stopped"), { epoch: 2, node: "a" }));
});
