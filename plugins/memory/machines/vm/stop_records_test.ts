import assert from "node:assert/strict";
import { MycnetError } from "../../../../core/mod.ts";
import { newestFirst, StopRecords, supersedes } from "./stop_records.ts";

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

Deno.test("a node that may not write the records goes by the disks", async () => {
  const records = new StopRecords({
    read: () => Promise.resolve({ entries: [] }),
    commit: () => Promise.reject(new MycnetError("permission_denied", "etcd's role lacks it")),
  });
  const stopped = { hardware: { name: "web" }, epoch: 2, node: "a" };
  await records.put(stopped);
  assert.deepEqual(
    await records.reconcile("web", [{ ...disk(2, "stopped"), ...stopped }]),
    stopped,
  );
  await records.delete("web");
});
