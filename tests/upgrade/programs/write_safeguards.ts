/**
 * Fills a folder of bootstrap.ts with rows that have a fixed life, a saved heap with its module's
 * fingerprint, two stopped guests and a parked consumer. It needs QEMU.
 */
import assert from "node:assert/strict";
import { virtualMachines } from "../../../core/contracts/vm.ts";
import type { Node, PrimaryRegion } from "../../../mod.ts";
import { startNode } from "./fixture_node.ts";
import { hostHeap, hostTables, memoryPlugins, passes, setMinute } from "./safeguards.ts";

const [folder] = Deno.args;
const maxCrashes = 8;

async function writeHeap(node: Node): Promise<void> {
  const region = await new Promise<PrimaryRegion>((resolve) => hostHeap(node, "a", resolve));
  const memory = new WebAssembly.Memory({ initial: 1 });
  region.attach(memory);
  await region.run(() => void new Uint8Array(memory.buffer).fill(7, -2));
}

/** A stop keeps no RAM, so none of QEMU's firmware is stored. */
async function writeGuests(node: Node): Promise<void> {
  const image = `${folder}/guest.raw`;
  await Deno.writeFile(image, new Uint8Array(4096));
  for (const name of ["diskless", "web"]) {
    await node.get(virtualMachines).run({ name, image, memory: "16M" });
    await node.get(virtualMachines).stop(name, true);
  }
  await Deno.remove(image);

  // A disk's label could replace a record that was not read, so one guest keeps only its record.
  const disks = `${folder}/state/nodes/a/vms`;
  for (const { name } of Array.from(Deno.readDirSync(disks))) {
    if (name.startsWith("diskless-")) await Deno.remove(`${disks}/${name}`);
  }
}

async function parkConsumer(firstMinute: number): Promise<void> {
  for (let crashes = 0; crashes < maxCrashes; crashes++) {
    const program = `${import.meta.dirname}/crash_consumer.ts`;
    const args = ["run", "--allow-all", program, folder, `${firstMinute + crashes}`];
    const { success } = await new Deno.Command(Deno.execPath(), { args }).spawn().status;
    if (success) return;
  }
  assert.fail(`The consumer is not parked after ${maxCrashes} crashes`);
}

setMinute(0);
{
  await using node = await startNode(folder, "a", memoryPlugins);
  await hostTables(node);
  await node.table(passes).insert("early", { uses: 0 });
  await writeHeap(node);
  await writeGuests(node);

  setMinute(20);
  await node.table(passes).update("early", { uses: 1 });
  await node.table(passes).insert("late", { uses: 0 });
}
await parkConsumer(21);
