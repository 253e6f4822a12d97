/**
 * A node that hosts accounts and, if its release has workflows, one that pays into them twice.
 * Its argument is its configuration file. It answers each line of input with an event of that name.
 */
import { createInterface } from "node:readline";
import process from "node:process";
import { z } from "zod";
import * as mycnet from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { account, hostAccounts } from "./accounts.ts";

const node = await mycnet.createNode({ config: Deno.args[0] });
hostAccounts(node);
const flow = mycnet.defineWorkflow?.("flow", {
  version: 1,
  input: z.null(),
  signals: { go: z.null() },
});
if (flow) {
  node.host(flow, async (_, run) => {
    const pay = (name: string) =>
      run.transaction(name, (tx) => tx.session(account, run.id).add(100), { attempts: 100 });
    await pay("first");
    await run.signal("go");
    await pay("second");
  });
}
const commands = {
  async start(id: string) {
    const run = await node.workflow(flow, id).start(null);
    await waitFor("the first payment", run.get, (it) => it?.steps.length === 2);
  },
  async finish(id: string) {
    await node.workflow(flow, id).signal("go", null);
    await node.workflow(flow, id).result();
  },
  add: (id: string) => node.session(account, id).add(1, { timeout: "80s" }),
};
node.closed.then(() => Deno.exit());
console.log(JSON.stringify({ event: "started" }));
for await (const event of createInterface({ input: process.stdin })) {
  const results = await Promise.all([..."abcdefghijklmnop"].map(commands[event as "add"]));
  console.log(JSON.stringify({ event, results }));
}
await node.stop();
