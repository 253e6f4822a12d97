/** Hosts another type in the folder of write_sessions.ts, until the given file is below 1 MB. */
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";

const [folder, path] = Deno.args;
setClock(writtenAt + 60_000);
await using node = await startNode(folder, "a");
const methods = { get: { input: z.void(), output: z.int() } };
const other = defineSession("other", { version: 1, shards: 1, state: z.int(), methods });
node.host(other, { create: () => 0, get: () => 0 });
await waitFor("the file to shrink", () => Deno.statSync(path).size, (it) => it < 1e6);
