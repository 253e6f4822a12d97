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
import { cpuUs } from "../lib/cpu.ts";
import { programArgument, serveCommands } from "../lib/program.ts";

/** What to do in one round. */
export interface RoundOptions {
  readonly what: string;
  readonly operations: number;
  readonly inFlight: number;
}

const numbers = { input: z.int(), output: z.int() };
const echo = defineService("echo", { version: 1, methods: { echo: numbers } });
const ownEcho = defineService("own-echo", { version: 1, methods: { echo: numbers } });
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
const [caller, receiver] = nodes;
const registrations = nodes.flatMap((node) => [
  node.host(counter, { create: () => 0, add: (amount, context) => context.state += amount }),
  node.work(queue, (it) => it, { concurrency: 64 }),
  node.host(flow, (input, run) => run.step("only", () => input)),
]);
registrations.push(
  receiver.serve(echo, { echo: (it) => it }),
  caller.serve(ownEcho, { echo: (it) => it }),
);
await Promise.all(registrations.map((it) => it.whenReady(patient)));

/** The callbacks of the messages that are in flight, in the order in which they arrive. */
const unhandled: (() => void)[] = [];
receiver.handle(note, () => unhandled.shift()!());
const client = caller.client(echo, patient);
const ownClient = caller.client(ownEcho, patient);
const jobs = caller.queue(queue);
let count = 0;
const starts: Record<string, (done: () => void) => void> = {
  calls: (done) => void client.echo(1).then(done),
  ownCalls: (done) => void ownClient.echo(1).then(done),
  messages(done) {
    unhandled.push(done);
    void caller.send(ids[1], note, 1);
  },
  updates: (done) =>
    void caller.session(counter, `k${count++ % 10_000}`).add(1, patient).then(done),
  jobs: (done) => void jobs.add(1).then(({ id }) => jobs.result(id)).then(done),
  runs: (done) => void caller.workflow(flow, `r${count++}`).execute(1).then(done),
};

/** Runs one round, and returns the CPU time of all threads for one operation, in µs. */
async function round({ what, operations, inFlight }: RoundOptions): Promise<number> {
  const start = starts[what];
  const finished = Promise.withResolvers<void>();
  let ended = 0;
  const done = (): void => {
    ended++;
    if (ended + inFlight <= operations) start(done);
    else if (ended === operations) finished.resolve();
  };
  const beforeUs = cpuUs();
  for (let caller = 0; caller < inFlight; caller++) start(done);
  await finished.promise;
  return (cpuUs() - beforeUs) / operations;
}

await serveCommands(null, { round: (options) => round(options as RoundOptions) });
Deno.exit();
