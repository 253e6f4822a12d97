// What a guest's flush waits for. It needs no QEMU.
import assert from "node:assert/strict";
import { createHost } from "../../../core/mod.ts";
import { DiskFile } from "../../../plugins/memory/machines/vm/disk_file.ts";
import { Linux } from "../../../plugins/memory/machines/vm/linux.ts";
import { GuestMemory } from "../../../plugins/memory/machines/vm/memory.ts";
import { tempFolder } from "../../harness/processes.ts";

const ignore = Deno.build.target !== "x86_64-unknown-linux-gnu";
const hardware = { name: "web", id: "0123456789", memory: 1 << 20, diskBytes: 1 << 20 };

Deno.test(
  "a flush syncs the disk, and a takeover does so before its label",
  { ignore },
  async () => {
    await using folder = await tempFolder();
    using linux = new Linux();
    const environment = { host: createHost(), linux, folder: folder.path };
    await using file = await DiskFile.open(environment, hardware, "blank");
    using memory = new GuestMemory(environment, hardware, file, { diskWritten() {} });
    await file.keep({ epoch: 1, role: "backup", checkpoint: 0 });

    const label = `${folder.path}/web-0123456789.json`;
    const rolesAtSyncs: string[] = [];
    const sync = file.sync.bind(file);
    file.sync = async () => {
      await sync();
      rolesAtSyncs.push(JSON.parse(Deno.readTextFileSync(label)).role);
    };
    const takeover = file.keep({ epoch: 2, role: "primary", checkpoint: 0 });
    await memory.disk.flush();
    assert.deepEqual(rolesAtSyncs, ["backup", "primary"]);
    await takeover;
  },
);
