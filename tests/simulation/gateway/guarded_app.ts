/** A service, a session type, a workflow and a queue, with or without `authorize`. */
import { z } from "zod";
import type { UntypedAuthorize } from "../../../core/contracts/gateway.ts";
import {
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import type { TestClient } from "../../../testing.ts";

const errors = { banned: z.null() };
const whoAmI = { input: z.void(), output: z.unknown() };
export const desk = defineService("desk", {
  version: 1,
  errors,
  methods: { whoAmI, ticks: { input: z.void(), stream: z.int(), endless: true } },
});
export const room = defineSession("room", {
  version: 1,
  shards: 2,
  errors,
  state: z.null(),
  events: z.int(),
  methods: { whoAmI, say: { input: z.int(), output: z.void() } },
});
const refund = defineWorkflow("refund", { version: 1, shards: 1, input: z.int() });
const letters = defineQueue("letters", { version: 1, input: z.int() });

export function hostStreams(node: Node, authorize?: UntypedAuthorize): void {
  node.serve(desk, {
    whoAmI: (_, { client }) => client,
    async *ticks() {
      for (let tick = 0;; tick++) {
        yield tick;
        await new Promise((resolve) => setTimeout(resolve, 1000));
      }
    },
  }, { authorize });
  node.host(room, {
    create: () => null,
    whoAmI: (_, { client }) => client,
    say: (value, { publish }) => publish(value),
  }, { authorize });
}

export function hostAll(node: Node, authorize?: UntypedAuthorize): void {
  hostStreams(node, authorize);
  node.host(refund, () => {}, { authorize });
  node.work(letters, () => {}, { authorize });
}

async function first(items: AsyncIterable<unknown>): Promise<unknown> {
  for await (const item of items) return item;
}

/** Every kind of request. The subscription needs an event of the key. */
export const requests: Record<string, (as: TestClient, key: string) => Promise<unknown>> = {
  call: (as) => as.client(desk).whoAmI(),
  stream: (as) => first(as.client(desk).ticks(undefined, { signal: AbortSignal.timeout(6000) })),
  session: (as, key) => as.session(room, key).whoAmI(),
  subscription: (as, key) =>
    first(as.session(room, key).subscribe({ after: 0 }, { signal: AbortSignal.timeout(6000) })),
  run: (as, key) => as.workflow(refund, key).start(1),
  job: (as) => as.queue(letters).add(1),
};
