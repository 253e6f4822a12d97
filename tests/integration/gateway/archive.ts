/** A service for files on one node, behind the public gateway of another. */
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { defineService, serviceError } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";

const bytes = z.instanceof(Uint8Array);
const named = z.object({ name: z.string(), copies: z.int().default(1) });

export const archive = defineService("archive", {
  version: 1,
  methods: {
    store: { input: named, upload: bytes, output: z.int() },
    read: { input: named, stream: bytes, idempotent: true },
    take: { input: z.string(), stream: bytes },
    faulty: { input: z.enum(["short", "long", "throws"]), stream: bytes, idempotent: true },
    size: { input: z.object({ name: z.string() }), output: z.object({ bytes: z.int() }) },
  },
  errors: { missing: z.object({ name: z.string() }) },
  httpStatuses: { missing: 404 },
});

export const token = "0123456789-of-the-till";
export const signedIn = { authorization: `Bearer ${token}` };

/** Starts both. Anonymous clients may only `read`. */
export async function openArchive(config: object = {}) {
  const own = {
    bindAddress: "127.0.0.1:0",
    services: ["archive"],
    anonymous: ["archive/read"],
    tokens: { till: { token } },
    drainTimeout: 1,
    ...config,
  };
  const cluster = await createTestCluster(2, {
    node: (at) => ({ plugins: { raft: false, "public-gateway": at === 0 && own } }),
  });
  const [front, back] = cluster.nodes;
  const stored = new Map<string, Blob>();
  const find = (name: string): Blob => {
    if (!stored.has(name)) throw serviceError(archive, "missing", { name });
    return stored.get(name)!;
  };
  await back.serve(archive, {
    async store({ name }, { upload }) {
      stored.set(name, new Blob(await Array.fromAsync(upload)));
      return find(name).size;
    },
    async *read({ name, copies }, { describeFile }) {
      const file = find(name);
      describeFile({ name, type: "text/plain", length: copies * file.size });
      const all = await file.bytes();
      for (let copy = 0; copy < copies; copy++) {
        for (let at = 0; at < all.length; at += 65_536) yield all.subarray(at, at + 65_536);
      }
    },
    take: (name) => find(name).stream(),
    *faulty(fault, { describeFile }) {
      if (fault !== "throws") describeFile({ length: fault === "short" ? 3 : 2 });
      yield* [Uint8Array.of(1), Uint8Array.of(2)];
      if (fault === "long") yield Uint8Array.of(3);
      if (fault === "throws") throw new Error("the disk broke");
    },
    size: ({ name }) => ({ bytes: find(name).size }),
  }, { authorize: ({ input }) => (input as { name?: string }).name !== "secret" }).whenReady();
  await front.client(archive).size({ name: "" }).catch(() => {});
  const gateway = front.get(publicGateway);
  return {
    front,
    gateway,
    stored,
    url: `${gateway.address}/services/archive`,
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}
