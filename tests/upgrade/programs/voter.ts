/**
 * A full node; the argument is its configuration file. For each number on its standard input, it waits
 * until the Raft group has that many voters, writes to a store, and prints the leader.
 */
import process from "node:process";
import { createInterface } from "node:readline";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { createNode } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";

await using node = await createNode({ config: Deno.args[0] });
const status = () => node.get(coordination).status();
for await (const line of createInterface({ input: process.stdin })) {
  await waitFor("the voters", async () => (await status()).voters.length === Number(line));
  await node.store("voters", z.string()).set("count", line);
  console.log(JSON.stringify({ event: `${line} voters`, leader: (await status()).leader }));
}
