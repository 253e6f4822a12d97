/** Three full nodes and their load in one process. It uses only the API that release 5 has. */
import { z } from "zod";
import {
  createNode,
  defineMessage,
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type Node,
} from "../../mod.ts";
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import { programArgument, serveCommands } from "../lib/program.ts";

const numbers = { input: z.int(), output: z.int() };
const echo = defineService("echo", { version: 1, methods: { echo: numbers } });
const counter = defineSession("counter", { version: 1, state: z.int(), methods: { add: numbers } });
const queue = defineQueue("queue", { version: 1, ...numbers });
const flow = defineWorkflow("flow", { version: 1, ...numbers });
const note = defineMessage("custom.note", z.int());
const patient = { timeout: "2m" };

const { stateDir, ids } = programArgument<{ stateDir: string; ids: string[] }>();
const nodes: Node[] = [];
for (const id of ids) {
  nodes.push(
    await createNode({
      config: false,
      node: { id, cluster: "bench", stateDir, bindAddress: "127.0.0.1:0" },
      plugins: { admin: false, static: { seeds: nodes.map((it) => it.addresses[0]) } },
    }),
  );
}
const registrations = nodes.flatMap((node) => [
  node.serve(echo, { echo: (it) => it }),
  node.host(counter, { create: () => 0, add: (amount, context) => context.state += amount }),
  node.work(queue, (it) => it, { concurrency: 64 }),
  node.host(flow, (input, run) => run.step("only", () => input)),
]);
await Promise.all(registrations.map((it) => it.whenReady(patient)));

const [caller, receiver] = nodes;
/** The callbacks of the messages that are in flight, in the order in which they arrive. */
const unhandled: (() => void)[] = [];
receiver.handle(note, () => unhandled.shift()!());
const client = caller.client(echo, patient);
const jobs = caller.queue(queue);
let count = 0;
const starts: Record<string, Start> = {
  calls: (done) => void client.echo(1).then(done),
  messages(done) {
    unhandled.push(done);
    void caller.send(ids[1], note, 1);
  },
  updates: (done) =>
    void caller.session(counter, `k${count++ % 10_000}`).add(1, patient).then(done),
  jobs: (done) => void jobs.add(1).then(({ id }) => jobs.result(id)).then(done),
  runs: (done) => void caller.workflow(flow, `r${count++}`).execute(1).then(done),
};
await serveCommands(null, { load: (options) => load(starts, options as LoadOptions) });
Deno.exit();
