import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import type { IncomingBulk } from "../../../../core/contracts/bulk.ts";
import { codeOf } from "../../../../core/kernel/errors.ts";
import { createHost } from "../../../../core/kernel/real_host.ts";
import { waitFor } from "../../../../tests/harness/wait.ts";
import { Folder } from "./folder.ts";
import { FolderMaker, partOf, Receiver } from "./receiver.ts";

const path = "file";
const transfer = "0123456789abcdef";

/** A transfer that brings the rest of a content, or nothing ever. */
function bringing(content: Uint8Array, all: boolean): IncomingBulk {
  const accept = (offset = 0) =>
    new ReadableStream({
      type: "bytes",
      start(controller) {
        if (!all) return;
        controller.enqueue(content.slice(offset));
        controller.close();
      },
    });
  const metadata = { path, transfer };
  return { metadata, total: content.length, accept } as Partial<IncomingBulk> as IncomingBulk;
}

Deno.test("a transfer that stands still is ended by the next of its name, though its part is being read", async () => {
  const content = new Uint8Array(16 * 1024 * 1024).fill(7);
  const sha256 = createHash("sha256").update(content).digest("hex");
  const dir = await Deno.makeTempDir();
  try {
    const host = createHost();
    const folder = await Folder.open(dir);
    using receiver = new Receiver({ host, folder, maxBytes: 1e9, partTtlMs: 1e9 });
    const commit = () =>
      receiver.commit({ op: "commit", path, transfer, bytes: content.length, sha256 });
    await Deno.writeFile(partOf(dir, path, transfer), content.subarray(1000));
    const first = assert.rejects(receiver.put(bringing(content, false)), { code: "cancelled" });
    // While it has its place nothing is committed; it reads what is here already, which takes a while.
    while (await commit().then(() => "", codeOf) !== "overloaded");
    await receiver.put(bringing(content, true));
    await first;
    await commit();
    assert.deepEqual(await Deno.readFile(`${dir}/${path}`), content);
    assert.deepEqual([...Deno.readDirSync(dir)].map(({ name }) => name), [path]);
  } finally {
    await Deno.remove(dir, { recursive: true });
  }
});

const ours = "aa".repeat(16);
const theirs = "bb".repeat(16);

/** Runs a test with a served folder. */
async function making(test: (dir: string, making: FolderMaker) => Promise<void>): Promise<void> {
  const dir = await Deno.realPath(await Deno.makeTempDir());
  try {
    await test(dir, new FolderMaker(await Folder.open(dir)));
  } finally {
    await Deno.remove(dir, { recursive: true });
  }
}

const names = (dir: string) => [...Deno.readDirSync(dir)].map(({ name }) => name).sort();

Deno.test("a folder counts as made for its transfer until that is finished", async () => {
  await making(async (dir, it) => {
    const make = async (path: string, transfer?: string) =>
      (await it.make({ op: "make", path, transfer })).made;
    assert.equal(await make("a/new", ours), true);
    assert.equal(await make("a/new", ours), true, "given again");
    assert.equal(await make("a/new", theirs), false);
    assert.equal(await make("a/new"), false);
    assert.deepEqual(names(`${dir}/a`), [`.new.${ours}.mycnet-part`, "new"]);
    await it.finish({ op: "finish", path: "a/new", transfer: theirs });
    assert.equal(await make("a/new", ours), true);
    for (let i = 0; i < 2; i++) await it.finish({ op: "finish", path: "a/new", transfer: ours });
    assert.equal(await make("a/new", ours), false);
    assert.deepEqual(names(`${dir}/a`), ["new"]);
    // Removed by somebody in between: made anew.
    await make("b", ours);
    await Deno.remove(`${dir}/b`);
    assert.equal(await make("b", ours), true);
  });
});

Deno.test("of several who make a folder at once one has made it", async () => {
  await making(async (dir, it) => {
    const transfers = Array.from({ length: 8 }, (_, i) => `${i}`.repeat(32));
    const made = await Promise.all(
      transfers.map((transfer) => it.make({ op: "make", path: "same", transfer })),
    );
    assert.equal(made.filter(({ made }) => made).length, 1);
    assert.equal(names(dir).length, 2, "the folder, and one that says for whom");
  });
});

Deno.test("whoever makes a folder may put files into it; one that is there keeps its mode", async () => {
  await making(async (dir, it) => {
    const mode = async (path: string) => (await Deno.stat(`${dir}/${path}`)).mode! & 0o777;
    await it.make({ op: "make", path: "private", mode: 0o500 });
    assert.equal(await mode("private"), 0o700);
    await it.make({ op: "make", path: "private", mode: 0o755 });
    assert.equal(await mode("private"), 0o700);
  });
});

Deno.test("a folder is not made over a link or in place of a file", async () => {
  await making(async (dir, it) => {
    await Deno.symlink("/", `${dir}/link`);
    await Deno.symlink("/nowhere", `${dir}/dangling`);
    await Deno.writeTextFile(`${dir}/file`, "x");
    const refused: [string, string][] = [
      ["link", "permission_denied"],
      ["link/tmp/x", "permission_denied"],
      ["dangling", "permission_denied"],
      ["file", "invalid_argument"],
      ["file/x", "invalid_argument"],
      ["../x", "invalid_argument"],
    ];
    for (const [path, code] of refused) {
      const made = it.make({ op: "make", path, transfer: ours });
      await assert.rejects(made, (error) => codeOf(error) === code, path);
    }
    assert.deepEqual(names(dir), ["dangling", "file", "link"]);
  });
});

Deno.test("a file that does not fit beside the reserve of its own disk leaves nothing", async () => {
  const content = new Uint8Array(2_000_000);
  const dir = await Deno.makeTempDir();
  try {
    const writtenBytes = () =>
      names(dir).reduce((sum, it) => sum + Deno.statSync(`${dir}/${it}`).size, 0);
    const disk = {
      freeBytes: () => 3e6 - writtenBytes(),
      reserveBytes: () => 2e6,
      sharesDisk: () => true,
    };
    const folder = await Folder.open(dir);
    using receiver = new Receiver({
      host: createHost(),
      folder,
      disks: [disk],
      maxBytes: 1e9,
      partTtlMs: 1e9,
    });
    const have = receiver.have({ op: "have", path, transfer, total: content.length });
    await assert.rejects(have, { code: "too_large", message: /lacks 1 MB/ });
    await assert.rejects(receiver.put(bringing(content, true)), /reserve of free disk space/);
    assert.deepEqual(names(dir), []);
    // A file of the same size may be identical, so its room is checked when its first bytes come.
    await Deno.writeFile(`${dir}/${path}`, content);
    await receiver.have({ op: "have", path, transfer, total: content.length });
    disk.freeBytes = () => 5e6 - writtenBytes();
    await assert.rejects(receiver.put(bringing(content.subarray(0, 10), true)), /lacks 1 MB/);
    assert.deepEqual(names(dir), [path]);
    await Deno.remove(`${dir}/${path}`);
    disk.sharesDisk = () => false;
    await receiver.put(bringing(content, true));
    assert.equal(writtenBytes(), content.length);
  } finally {
    await Deno.remove(dir, { recursive: true });
  }
});

Deno.test("parts are removed with no further upload: after their time, or for a successor", async () => {
  await making(async (dir) => {
    await Deno.mkdir(`${dir}/deep`);
    const plant = async (part: string, ageMs: number) => {
      await Deno.writeTextFile(part, "part");
      await Deno.utime(part, new Date(), new Date(Date.now() - ageMs));
    };
    const setup = { host: createHost(), folder: await Folder.open(dir), maxBytes: 1e9 };
    await plant(partOf(dir, path, ours), 120_000);
    {
      using receiver = new Receiver({ ...setup, partTtlMs: 1e9 });
      assert.equal((await receiver.have({ op: "have", path, transfer: ours })).bytes, 4);
      await receiver.have({ op: "have", path, transfer: theirs });
      assert.deepEqual(names(dir), ["deep"]);
    }
    await plant(partOf(`${dir}/deep`, path, ours), 0);
    // This one expires in a later sweep, when the other part of its destination has gone.
    await plant(partOf(`${dir}/deep`, path, theirs), -300);
    using receiver = new Receiver({ ...setup, partTtlMs: 200 });
    await receiver.sweeper.searchTree(dir);
    await waitFor("the sweep", () => names(`${dir}/deep`).length === 0);
  });
});
