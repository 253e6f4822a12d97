// Backups and restores on a disk that is really full.
import { canMount, runOnSmallDisk } from "../../harness/small_disk.ts";

Deno.test(
  "a node with a full disk is backed up to another",
  { ignore: !canMount() },
  () => runOnSmallDisk(import.meta.resolve("./full_disk_program.ts"), 32),
);

Deno.test(
  "a restore that does not fit is refused, as its dry run says",
  { ignore: !canMount() },
  () => runOnSmallDisk(import.meta.resolve("./room_program.ts"), 40),
);
