/**
 * A host that counts up its own record of a table, and keeps reading the records of all hosts.
 * Arguments: its configuration file, and the ids of all hosts.
 *
 * After each answered write it stores the count in the file `<id>.count`, which no fault of the network
 * hides. A read must show at least what that file held before the read began. The process prints
 * `progress` events with the numbers of its answered writes and reads, and a `stale` event for a read
 * that shows less. Once the cluster can survive the loss of a host, it prints `formed`.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import { createNode, defineTable } from "../../../mod.ts";
import { coordination } from "../../../plugin.ts";

const counters = defineTable("counter", {
  state: z.object({ host: z.string(), count: z.int() }),
  indexes: { byHost: { on: ["host"] } },
});
const [config, ...ids] = Deno.args;
const node = await createNode({ config });
node.host(counters);
const table = node.table(counters);
const options = { timeout: "1s" };
const print = (line: object) => console.log(JSON.stringify(line));
const answeredCount = (id: string): number => Number(Deno.readTextFileSync(`${id}.count`));

const readers = {
  get: (id: string) => table.get(id, options),
  getMany: async (id: string) => (await table.getMany([id, ...ids], options))[0],
  page: async (host: string) => (await table.index("byHost", { host }).first(options))?.state,
};
let reads = 0;

async function keepReading(way: keyof typeof readers): Promise<void> {
  for (let turn = 0; true; turn++) {
    await sleep(5); // Sets the rate.
    const id = ids[turn % ids.length];
    const least = answeredCount(id);
    const count = await readers[way](id).then((it) => it?.count ?? 0, () => undefined);
    if (count === undefined) continue;
    reads++;
    if (count < least) print({ event: "stale", way, id, count, least });
  }
}

async function keepWriting(): Promise<void> {
  let writes = 0;
  while (true) {
    await sleep(20);
    // A write that got no answer may still take effect, so each one only raises the count.
    const changed = await table.insert(node.id, { host: node.id, count: 0 }, options)
      .catch(() => {})
      .then(() => table.update(node.id, (it) => ({ count: it.count + 1 }), options))
      .catch(() => undefined);
    if (changed === undefined) continue;
    Deno.writeTextFileSync(`${node.id}.next`, `${changed.count}`);
    Deno.renameSync(`${node.id}.next`, `${node.id}.count`);
    print({ event: "progress", writes: ++writes, reads });
  }
}

/** Writes succeed before that, while the founder is the only voter. */
async function isFormed(): Promise<boolean> {
  const status = await node.get(coordination).status().catch(() => undefined);
  return status?.voters.length === ids.length && node.health().waitingFor === undefined;
}

async function reportFormation(): Promise<void> {
  while (!await isFormed()) await sleep(50);
  print({ event: "formed" });
}

await Promise.all([
  reportFormation(),
  keepWriting(),
  keepReading("get"),
  keepReading("getMany"),
  keepReading("page"),
]);
