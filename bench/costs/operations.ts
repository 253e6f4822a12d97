/** The application whose operations are counted. */
import { z } from "zod";
import {
  defineMessage,
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineTopic,
  defineWorkflow,
  type Node,
} from "../../mod.ts";
import { order } from "../lib/order.ts";
import type { OperationName } from "./rows.ts";

/** Makes one operation, and resolves when it has ended. @param serial is new for each. */
export type Operation = (serial: number) => Promise<unknown>;

/** The number of records, and of sessions. A round of 64 callers uses each once. */
const keys = 128;
const owners = 4;
const textsPerRecord = 10;
const patient = { timeout: "5m" };

const numbers = { input: z.int(), output: z.int() };
const echo = defineService("echo", {
  version: 1,
  methods: { echo: { input: order, output: order } },
});
const ownEcho = defineService("own-echo", { version: 1, methods: { echo: numbers } });
const note = defineMessage("custom.note", order);
const news = defineTopic("news", order);
const counter = defineSession("counter", { version: 1, state: z.int(), methods: { add: numbers } });
const articles = defineTable("article", {
  state: z.object({ owner: z.int(), at: z.int(), title: z.string(), texts: z.array(z.string()) }),
  indexes: { byOwner: { on: ["owner"], orderBy: "at" } },
});
const receipts = defineQueue("receipts", { version: 1, input: order, output: z.int() });
const checkout = defineWorkflow("checkout", { version: 1, input: order, output: z.int() });

/** Texts of 100 characters that do not compress. They are made here, so that this is not counted. */
const texts = Array.from(
  { length: 997 },
  () => crypto.getRandomValues(new Uint8Array(75)).toBase64(),
);

function textOf(serial: number): string {
  return texts[serial % texts.length];
}

function keyOf(serial: number): string {
  return `key-${serial % keys}`;
}

function orderOf(id: number): z.infer<typeof order> {
  return { id, symbol: "MYC", quantity: 3, price: 12.5, tags: ["limit", "day"] };
}

/** Returns a record of about 1 KB. */
function articleOf(serial: number) {
  return {
    owner: serial % owners,
    at: serial % keys,
    title: textOf(serial),
    texts: Array.from({ length: textsPerRecord }, (_, at) => textOf(serial * textsPerRecord + at)),
  };
}

/** Hosts the table, the session type and the workflow, and resolves when they are ready. */
async function hostTypes(node: Node): Promise<void> {
  const registrations = [
    node.host(articles),
    node.host(counter, { create: () => 0, add: (amount, context) => context.state += amount }),
    node.host(checkout, async ({ id }, run) => {
      for (const step of ["reserve", "charge", "ship"]) await run.step(step, () => id);
      return id;
    }),
  ];
  await Promise.all(registrations.map((it) => it.whenReady(patient)));
}

/** Starts the application and stores its records. The first host also answers calls and messages. */
export async function startApplication(
  hosts: readonly Node[],
  caller: Node,
): Promise<Record<OperationName, Operation>> {
  const [receiver] = hosts;
  /** Each ends a one-way operation. They arrive in the order in which they were sent. */
  const awaited: (() => void)[] = [];
  const arrive = (): void => awaited.shift()!();
  const sendOneWay = async (send: () => Promise<unknown>): Promise<void> => {
    const arrival = new Promise<void>((resolve) => awaited.push(resolve));
    await send();
    await arrival;
  };

  await Promise.all(hosts.map(hostTypes));
  receiver.handle(note, arrive);
  await receiver.subscribe(news, {}, arrive);
  await receiver.serve(echo, { echo: (it) => it }).whenReady(patient);
  await caller.serve(ownEcho, { echo: (it) => it }).whenReady(patient);
  await caller.work(receipts, ({ id }) => id, { concurrency: 64 }).whenReady(patient);

  const client = caller.client(echo, patient);
  const ownClient = caller.client(ownEcho, patient);
  const table = caller.table(articles);
  const queue = caller.queue(receipts);
  const operations: Record<OperationName, Operation> = {
    call: (serial) => client.echo(orderOf(serial)),
    ownCall: (serial) => ownClient.echo(serial),
    message: (serial) => sendOneWay(() => caller.send(receiver.id, note, orderOf(serial))),
    topic: (serial) => sendOneWay(() => caller.publish(news, {}, orderOf(serial))),
    session: (serial) => caller.session(counter, keyOf(serial)).add(1, patient),
    put: (serial) => table.put(keyOf(serial), articleOf(serial), patient),
    update: (serial) => table.update(keyOf(serial), { title: textOf(serial) }, patient),
    get: (serial) => table.get(keyOf(serial), patient),
    page: (serial) => table.index("byOwner", { owner: serial % owners }).page({ limit: 20 }),
    async job(serial) {
      const { id } = await queue.add(orderOf(serial), patient);
      return await queue.result(id);
    },
    run: (serial) => caller.workflow(checkout, `run-${serial}`).execute(orderOf(serial)),
  };
  for (const create of [operations.put, operations.session]) {
    await Promise.all(Array.from({ length: keys }, (_, serial) => create(serial)));
  }
  return operations;
}
