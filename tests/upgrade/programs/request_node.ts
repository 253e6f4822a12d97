/**
 * A full node that passes calls on and hosts work, or a worker with a bug. Its argument is its
 * configuration file. It answers each line of input with an event of that name.
 */
import { createInterface } from "node:readline";
import process from "node:process";
import { z } from "zod";
import { createNode, defineQueue, defineService, defineWorkflow } from "../../../mod.ts";

const methods = { run: { input: z.null(), output: z.null() } };
const relay = defineService("relay", { version: 1, methods });
const buggy = defineService("buggy", { version: 1, methods });
const starter = defineService("starter", { version: 1, methods });
const text = { version: 1, input: z.string(), output: z.string() };
const tasks = defineQueue("tasks", text);
const flow = defineWorkflow("flow", { ...text, signals: { go: z.null() } });

const node = await createNode({ config: Deno.args[0] });
const ids: string[] = [];
if (node.self.type === "sclerotia") {
  node.serve(relay, { run: () => node.client(buggy).run(null) });
  node.host(flow, (input, run) => run.signal("go").then(() => input));
} else {
  node.serve(buggy, { run: () => Promise.reject(new Error("planted")) });
  node.serve(starter, {
    async run() {
      const id = `work-${ids.length}`;
      ids.push(id);
      await node.queue(tasks).add(id, { id });
      await node.workflow(flow, id).start(id);
      return null;
    },
  });
}
const options = { metadata: { "request.id": "q1" }, timeout: "2m" };
const commands: Record<string, () => Promise<unknown>> = {
  fail: () => node.client(relay).run(null, options),
  start: () => node.client(starter).run(null, options),
  async finish() {
    node.work(tasks, (input) => input);
    const results = [];
    for (const id of ids) {
      await node.workflow(flow, id).signal("go", null);
      results.push(await node.queue(tasks).result(id), await node.workflow(flow, id).result());
    }
    return results;
  },
};
console.log(JSON.stringify({ event: "started" }));
for await (const event of createInterface({ input: process.stdin })) {
  const answer = await commands[event.split(" ")[0]]().catch(({ code }) => code);
  console.log(JSON.stringify({ event, answer }));
}
await node.stop();
