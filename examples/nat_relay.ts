/**
 * Two nodes behind NAT can only dial out. One calls the other through a hub, which relays the link.
 *
 *   deno run examples/nat_relay.ts
 *
 * Three whole nodes run in the simulator, which provides the NAT. `edge_fleet` has the same set-up
 * for real machines.
 */
import { defineService } from "@mycnet/runtime";
import { simulate, simulatedNode } from "@mycnet/runtime/simulation";
import { z } from "zod";

const meter = defineService("meter", {
  version: 1,
  methods: { read: { input: z.void(), output: z.int(), idempotent: true } },
});

await simulate({ seed: 1, runs: 1 }, async (sim) => {
  const plugins = { relay: {}, static: { seeds: ["hub:7000"] } };
  await sim.node("hub", simulatedNode({ plugins }));

  const worker = simulatedNode({ node: { type: "rhizomorph" }, plugins });
  sim.nat("sensor");
  sim.nat("office");
  const { value: sensor } = await sim.node("sensor", worker);
  const { value: office } = await sim.node("office", worker);
  sensor.serve(meter, { read: () => 21 });

  async function readSensor(): Promise<void> {
    const degrees = await office.client(meter).read(undefined, { timeout: "30s" });
    const link = office.members().find(({ id }) => id === "sensor")?.links[0];
    console.log(`office reads ${degrees} from sensor, via ${link?.via}`);
  }

  await readSensor();

  sim.changeAddress("sensor");
  console.log("sensor gets a new public address");
  await sim.run(10_000); // Until it has dialled the hub again. This takes no real time.
  await readSensor();
});
