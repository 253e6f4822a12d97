/** The application of ../workers.ts. It runs on Deno and on Node.js. */
import { z } from "zod";
import { defineService, detached, type Node } from "../../mod.ts";

/** About 2 ms of work. */
const steps = 1_500_000;

export const work = defineService("work", {
  version: 1,
  methods: {
    echo: { input: z.string(), output: z.string() },
    compute: { input: z.null(), output: z.number() },
    callBack: {
      input: z.object({ node: z.string(), calls: z.int(), ms: z.number() }),
      output: z.int(),
    },
  },
});

/** Keeps that many calls in flight for `ms`, and returns how many were answered. */
export async function keepCalling(
  call: () => Promise<unknown>,
  inFlight: number,
  ms: number,
): Promise<number> {
  const endMs = performance.now() + ms;
  let answered = 0;
  await Promise.all(Array.from({ length: inFlight }, async () => {
    do {
      await call();
      answered++;
    } while (performance.now() < endMs);
  }));
  return answered;
}

export default function app(node: Node): void {
  const client = node.client(work);
  node.serve(work, {
    echo: (text) => text,
    compute() {
      let hash = 1;
      for (let step = 0; step < steps; step++) hash = Math.imul(hash ^ step, 16_777_619);
      return hash;
    },
    callBack: ({ node: target, calls, ms }) =>
      detached(() => keepCalling(() => client.echo("", { node: target }), calls, ms)),
  });
}
