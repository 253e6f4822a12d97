/** A node that publishes bursts, or with a seed one that subscribes. */
import { z } from "zod";
import { createNode, defineTopic } from "../../mod.ts";
import { programArgument, serveCommands } from "../lib/program.ts";

const topic = defineTopic("reading.{site}", z.instanceof(Uint8Array));
const params = { site: "ams" };
// Enough different values that a link's compression gains nothing from them.
const values = Array.from({ length: 8192 }, () => crypto.getRandomValues(new Uint8Array(128)));

const { stateDir, id, seed } = programArgument<{ stateDir: string; id: string; seed?: string }>();
const type = seed === undefined ? "sclerotia" : "rhizomorph";
const node = await createNode({
  config: false,
  node: { id, type, cluster: "bench", stateDir, bindAddress: "127.0.0.1:0" },
  plugins: { admin: false, static: { seeds: seed === undefined ? [] : [seed] } },
});

let received = 0;
let expected = 0;
let arrived = Promise.withResolvers<void>();
if (seed !== undefined) {
  const count = () => {
    received++;
    if (received === expected) arrived.resolve();
  };
  const onGap = () => {
    console.error("topics: values were lost, so the figures would be wrong");
    Deno.exit(1);
  };
  await node.subscribe(topic, params, count, { onGap });
}

await serveCommands(node.addresses[0], {
  async publish(count) {
    for (let at = 0; at < (count as number); at++) {
      await node.publish(topic, params, values[at % values.length]);
    }
  },
  async receive(count) {
    expected += count as number;
    arrived = Promise.withResolvers();
    if (received < expected) await arrived.promise;
  },
});
Deno.exit();
