// A worker on Node.js that serves each kind of work, and prints what its handlers do.
import process from "node:process";
import { createInterface } from "node:readline";
import { createNode } from "@mycnet/runtime";
import { sampledKinds } from "./sampled_kinds.ts";

const say = (value: object) => console.log(JSON.stringify(value));
const released = Promise.withResolvers();

const node = await createNode({ node: { id: "server" } });
await Promise.all(
  sampledKinds.map(({ kind, name }) =>
    kind.define(name, 1).serve(node, async (input) => {
      say({ event: "start", name, input });
      if (input.id === "throws") throw new Error("a bug");
      if (input.id === process.argv[2]) await released.promise;
      say({ event: "return", name, input });
    })
  ),
);
say({ event: "started" });

// The handlers that are held go on only once the stop has begun.
for await (const _ of createInterface({ input: process.stdin })) break;
const stopped = node.stop();
setImmediate(released.resolve);
await stopped;
