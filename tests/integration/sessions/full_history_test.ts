// A history on a disk that is really full.
import { canMount, runOnSmallDisk } from "../../harness/small_disk.ts";

Deno.test(
  "one command shortens a history on a full disk, and the node writes again",
  { ignore: !canMount() },
  () => runOnSmallDisk(import.meta.resolve("./full_history_program.ts"), 400),
);
