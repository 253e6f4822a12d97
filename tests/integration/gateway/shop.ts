/** A shop on one node, behind the public gateway of another. */
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { defineService, type NodeOptions, serviceError } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";

export const shop = defineService("shop", {
  version: 1,
  methods: {
    echo: { input: z.unknown(), output: z.unknown(), idempotent: true },
    who: { input: z.void(), output: z.record(z.string(), z.string()) },
    buy: { input: z.int(), output: z.int() },
    wait: { input: z.void(), output: z.void() },
    count: { input: z.int(), stream: z.int() },
    follow: { input: z.void(), stream: z.string() },
    sum: { input: z.void(), upload: z.int(), output: z.int() },
  },
  errors: { soldOut: z.object({ left: z.int() }) },
});

export const token = "0123456789-of-the-till";

/** Starts both. By default all of the shop is public, for {@linkcode token}. */
export async function openShop(config: object = {}, log?: NodeOptions["log"], hasRaft = false) {
  const own = {
    bindAddress: "127.0.0.1:0",
    services: ["shop"],
    tokens: { till: { token } },
    drainTimeout: 1,
    ...config,
  };
  const cluster = await createTestCluster(2, {
    node: (at) => ({
      ...(log && { log }),
      plugins: { ...!hasRaft && { raft: false }, "public-gateway": at === 0 && own },
    }),
  });
  const [front, back] = cluster.nodes;
  const begun = Promise.withResolvers<void>();
  const cancelled = Promise.withResolvers<void>();
  const hang = (signal: AbortSignal) => {
    begun.resolve();
    return new Promise<void>((resolve) => signal.onabort = () => resolve(cancelled.resolve()));
  };
  let sold = 0;
  back.serve(shop, {
    echo: (it) => it,
    who: (_, { metadata: { "request.id": _id, ...metadata } }) => metadata,
    buy(count) {
      if (count > 9) throw serviceError(shop, "soldOut", { left: 9 });
      return sold += count;
    },
    wait: (_, { signal }) => hang(signal),
    count: (to) => Array(to).keys(),
    async *follow(_, { signal }) {
      const over = hang(signal);
      yield "open";
      await over;
    },
    sum: async (_, { upload }) => (await Array.fromAsync(upload)).reduce((a, b) => a + b),
  }, { authorize: () => true });
  await front.client(shop).echo(0);
  const gateway = front.get(publicGateway);
  return {
    front,
    gateway,
    url: `${gateway.address}/services/shop`,
    /** Declares these fields of the gateway anew. */
    change: (fields: object) =>
      front.reconfigure({ plugins: { "public-gateway": { ...own, ...fields } } }),
    /** The first `wait` or `follow` has begun. */
    begun: begun.promise,
    /** Its signal has aborted. */
    cancelled: cancelled.promise,
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}
