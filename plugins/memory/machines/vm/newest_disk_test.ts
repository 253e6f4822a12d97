import assert from "node:assert/strict";
import { type FoundDisk, newestDisk } from "./newest_disk.ts";

const disk = (node: string, epoch: number, role: string, checkpoint = 0) =>
  ({ node, epoch, role, checkpoint, hardware: { id: "1" } }) as FoundDisk;
const older = [disk("a", 1, "stopped"), disk("b", 2, "backup", 5), disk("c", 2, "backup", 9)];

Deno.test("a stopped guest boots from its last disk, and from another only by force", () => {
  assert.equal(newestDisk("web", [...older, disk("d", 2, "stopped")], undefined, false).node, "d");
  assert.throws(() => newestDisk("web", older, undefined, false), { code: "unavailable" });
  assert.equal(newestDisk("web", older, undefined, true).node, "c");
});

Deno.test("a lost guest boots from a disk that its record names", () => {
  const holders = { id: "1", nodes: ["d", "b"] };
  assert.equal(newestDisk("web", [...older, disk("d", 2, "primary")], holders, false).node, "d");
  assert.equal(newestDisk("web", older, holders, false).node, "b");
  assert.throws(() => newestDisk("web", [older[0]], holders, false), { code: "unavailable" });
  assert.throws(() => newestDisk("web", older, { ...holders, id: "2" }, true), {
    code: "not_found",
  });
});
