/**
 * A Fastify service on Node.js 24 that is also a worker: it serves a method, and works a queue.
 * Copy it into a project that has installed fastify and mycnet, and join a running cluster:
 *
 *   npx mycnet join <token>   # from `mycnet invite --type rhizomorph` on a full node
 *   node server.ts
 *   curl -X POST localhost:3000/signups/ada
 */
import process from "node:process";
import { createNode, defineQueue, defineService } from "@mycnet/runtime";
import Fastify from "fastify";
import { z } from "zod";

const greeter = defineService("greeter", {
  version: 1,
  methods: { hello: { input: z.string(), output: z.string(), idempotent: true } },
});
const welcomes = defineQueue("welcomes", { version: 1, input: z.object({ name: z.string() }) });

// It finds the keys and seeds that `mycnet join` has written.
const node = await createNode();
node.serve(greeter, { hello: (name) => `Hello, ${name}, from Node.js` });
node.work(welcomes, async ({ name }) => {
  console.log(await node.client(greeter).hello(name));
});

const app = Fastify();
app.post<{ Params: { name: string } }>("/signups/:name", async (request, reply) => {
  const { id } = await node.queue(welcomes).add({ name: request.params.name });
  return reply.code(202).send({ job: id });
});
console.log(await app.listen({ host: "127.0.0.1", port: Number(process.env.PORT ?? 3000) }));

for (const signal of ["SIGINT", "SIGTERM"]) {
  process.once(signal, async () => {
    await app.close(); // First, because its requests use the node.
    await node.stop(); // Running calls and jobs finish.
  });
}
