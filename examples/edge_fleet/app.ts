/** A device that serves and publishes its meter, and reads those of all others. See README.md. */
import { codeOf, defineService, defineTopic, type Node } from "@mycnet/runtime";
import { z } from "zod";

const meter = defineService("meter", {
  version: 1,
  methods: { read: { input: z.void(), output: z.int(), idempotent: true } },
});
const readings = defineTopic("reading.{device}", z.int());

/** Prints a reading of each other device, and the hub that has relayed it. */
async function readOthers(node: Node): Promise<void> {
  for (const { node: device, services } of node.services()) {
    if (device === node.id || !services.some((it) => it.name === meter.name)) continue;
    try {
      const reading = await node.client(meter).read(undefined, { node: device });
      const via = node.members().find((it) => it.id === device)?.links.at(-1)?.via;
      console.log(`${device} reads ${reading}, ${via === undefined ? "directly" : `via ${via}`}`);
    } catch (error) {
      console.log(`${device} failed: ${codeOf(error)}`);
    }
  }
}

export default async function app(node: Node): Promise<void> {
  let reading = 0;
  node.serve(meter, { read: () => ++reading });
  const timer = setInterval(() => {
    node.publish(readings, { device: node.id }, ++reading).catch(console.error);
    void readOthers(node);
  }, 1000);
  node.beforeStop(() => clearInterval(timer));
  await node.subscribe(readings, {}, (value, { params: { device } }) => {
    if (device !== node.id) console.log(`${device} publishes ${value}`);
  });
}
