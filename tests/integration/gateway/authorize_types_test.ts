// The types that an `authorize` function gets. `deno task check` checks them.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  createNode,
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type JobHandler,
  type Node,
  type QueueDefinition,
  type WorkOptions,
} from "../../../mod.ts";

const methods = {
  rename: { input: z.object({ name: z.string() }), output: z.void() },
  add: { input: z.int(), output: z.void() },
};

/** A wrapper that passes options on to a definition whose type it does not know. */
export function work<D extends QueueDefinition>(
  node: Node,
  queue: D,
  handler: JobHandler<D>,
  options: WorkOptions,
) {
  return node.work(queue, handler, options);
}

Deno.test("the method narrows the input of a gateway's request", async () => {
  await using node = await createNode({ config: false, log() {} });
  const handlers = { rename() {}, add() {} };
  node.serve(defineService("users", { version: 1, methods }), handlers, {
    authorize: ({ method, input }) => method === "add" ? input > 0 : input.name !== "",
  });
  const user = defineSession("user", { version: 1, state: z.null(), methods });
  node.host(user, { ...handlers, create: () => null }, {
    // @ts-expect-error: there is no such method.
    authorize: ({ key, method }) => key.length > 0 && method === "remove",
  });
  node.host(defineWorkflow("signup", { version: 1, input: z.email() }), () => {}, {
    authorize: ({ method, input }) => method !== "start" || input.endsWith(".org"),
  });
  node.work(defineQueue("mails", { version: 1, input: z.email() }), () => {}, {
    // @ts-expect-error: it must return a boolean.
    authorize: ({ input }) => input.length,
  });
  const guarded = node.services()[0].services.filter((it) => it.authorizes).map((it) => it.name);
  assert.deepEqual(guarded.sort(), ["mails", "signup", "user", "users"]);
});
