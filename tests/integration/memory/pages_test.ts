/** The pages that are taken of a real QEMU, against a comparison of all its memory. */
import assert from "node:assert/strict";
import { pageBytes } from "@mycnet/protocols/pages";
import { createHost } from "../../../core/kernel/real_host.ts";
import { changedPages } from "../../../plugins/memory/written_pages.ts";
import { DiskFile } from "../../../plugins/memory/machines/vm/disk_file.ts";
import { chooseHardware, optionsSchema } from "../../../plugins/memory/machines/vm/hardware.ts";
import { inspectImage } from "../../../plugins/memory/machines/vm/image.ts";
import { Linux } from "../../../plugins/memory/machines/vm/linux.ts";
import { GuestMemory } from "../../../plugins/memory/machines/vm/memory.ts";
import { Qemu } from "../../../plugins/memory/machines/vm/qemu.ts";
import { tempFolder } from "../../harness/processes.ts";
import { guestFolder, guestTest } from "./vm_fixture.ts";

guestTest("the pages of a guest that boots", async (t) => {
  await using folder = await tempFolder();
  using linux = new Linux();
  const site = {
    host: createHost(),
    linux,
    baseDir: await guestFolder(),
    folder: folder.path,
    signal: new AbortController().signal,
    config: { qemu: "qemu-system-x86_64", accelerator: "tcg", ptrace: true } as const,
  };
  const options = optionsSchema.parse({ name: "web", image: "disk.qcow2", memory: "128M" });
  const disk = await inspectImage(site.baseDir, options.image!);
  const hardware = await chooseHardware(site, options, disk.bytes);
  await using file = await DiskFile.open(site, hardware, disk);
  await using memory = new GuestMemory(site, hardware, file, {
    isBacked: () => true,
    diskWritten() {},
  });
  await using qemu = await Qemu.launch(site, hardware, memory, "boot");
  const { bytes } = memory;
  memory.activate();
  const copy = bytes.slice();
  const runAWhile = async () => {
    await qemu.resume();
    await site.host.sleep(150);
    await qemu.pause();
  };

  await t.step("keep a copy equal byte for byte, after each checkpoint", async () => {
    for (let checkpoint = 0; checkpoint < 20; checkpoint++) {
      await runAWhile();
      for (const page of memory.takePages()) {
        const at = page * pageBytes;
        copy.set(memory.bytes.subarray(at, at + pageBytes), at);
      }
      assert.deepEqual(changedPages(bytes, copy), []);
    }
  });
  await t.step("are not taken for unwritten when QEMU dies within the pause", async () => {
    while (changedPages(bytes, copy).length === 0) await runAWhile();
    await qemu[Symbol.asyncDispose]();
    if (memory.unwatched === undefined) assert.throws(() => memory.takePages());
    else assert.deepEqual(memory.takePages(), changedPages(bytes, copy));
  });
});
