/**
 * Follows the notes of write_safeguards.ts with a handler that kills the process. It succeeds only
 * once that change is parked. Its arguments are the folder and the minute.
 */
import { waitFor } from "../../harness/wait.ts";
import { startNode } from "./fixture_node.ts";
import { hostTables, notes, reasonLike, setMinute } from "./safeguards.ts";

const [folder, minute] = Deno.args;
Error.stackTraceLimit = 0; // Failures are stored with their stacks, which name this machine's paths.
setMinute(Number(minute));
// Without the replication plugin, the saved region stays as it is.
await using node = await startNode(folder, "a");
await hostTables(node);
node.follow(notes, "copy", () => Deno.exit(1), {
  onListed: () => void node.table(notes).insert("poison", { text: "deadly" }),
});
await waitFor("the parked change", () => reasonLike(node, /retry-consumer/) !== undefined);
