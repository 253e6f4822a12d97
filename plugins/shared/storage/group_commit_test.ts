import assert from "node:assert/strict";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { FakeHost } from "../../../tests/doubles/kernel.ts";
import { GroupCommit, type GroupedDisk } from "./group_commit.ts";

/** A disk that notes its groups, and how each of them ends. */
function disk(commit: GroupedDisk["commit"]): GroupedDisk & { readonly groups: number[] } {
  const groups: number[] = [];
  return { groups, begin: () => void groups.push(groups.length), commit };
}

Deno.test("all who write in one turn share a commit, and hear of it once it is on disk", async () => {
  const host = new FakeHost();
  const written = disk(() => {});
  const commits = new GroupCommit(host, written);
  await Promise.all([commits.written(), commits.written()]);
  assert.deepEqual(written.groups, [0]);
  await commits.written();
  assert.deepEqual(written.groups, [0, 1]);
});

Deno.test("the next group gathers while the disk is awaited, and one that fails takes no other with it", async () => {
  const host = new FakeHost();
  const ends: PromiseWithResolvers<void>[] = [];
  const log = disk(() => {
    const end = Promise.withResolvers<void>();
    ends.push(end);
    return end.promise;
  });
  const commits = new GroupCommit(host, log);
  const heard: string[] = [];
  const write = (name: string) =>
    commits.written().then(() => heard.push(name), ({ code }) => heard.push(`${name}: ${code}`));
  const first = write("first");
  await Promise.resolve();
  const others = [write("second"), write("third")];
  await Promise.resolve();
  assert.equal(ends.length, 1, "one commit at a time");
  ends[0].reject(new MycnetError("unavailable", "the disk is full"));
  await first;
  assert.deepEqual([heard, ends.length], [["first: unavailable"], 2]);
  ends[1].resolve();
  await Promise.all(others);
  assert.deepEqual(heard, ["first: unavailable", "second", "third"]);
});

Deno.test("slow commits that stop the loop are held apart, so that they take a quarter of it", async () => {
  const clock = { now: 1000 };
  const host = new FakeHost(1, clock);
  const begun: number[] = [];
  const slow = disk(() => {
    begun.push(clock.now);
    clock.now += 10;
  });
  const commits = new GroupCommit(host, slow);
  await commits.written();
  const second = commits.written();
  await host.until(() => commits.waiting === 0);
  await second;
  assert.deepEqual(begun, [1000, 1040]);
});

Deno.test("commits that are awaited follow each other without a pause, however busy the machine is", async () => {
  const clock = { now: 1000 };
  const host = new FakeHost(1, clock);
  const commits = new GroupCommit(
    host,
    disk(() => {
      clock.now += 10; // Others had the processor while this one prepared its write.
      return Promise.resolve();
    }),
  );
  await commits.written();
  await commits.written();
  assert.equal(clock.now, 1020);
});
