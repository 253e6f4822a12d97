/** What release 10 is the first to store. Import it only in a release that has all of it. */
import { z } from "zod";
import {
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";

/** Longer than the ids of jobs and runs were allowed to be before. */
export const longId: string = "long-".repeat(44);

/** Its answer names the program that ran the handler. */
export const till = defineService("till", {
  version: 1,
  methods: { charge: { input: z.int(), output: z.string() } },
});

/** Some of its records lack the ordered field. */
export const tasks = defineTable("task", {
  shards: 1,
  state: z.object({ owner: z.string(), due: z.int().optional() }),
  indexes: { byOwner: { on: ["owner"], orderBy: "due", plaintextOrder: true } },
});

/** A table whose records are older than its expiry rule. */
export function loginsWith(rule: { readonly expireAfter?: string }) {
  return defineTable("login", { shards: 1, state: z.object({ user: z.string() }), ...rule });
}

export const flashes = defineTable("flash", { shards: 1, state: z.object({}), expireAfter: "1s" });

/** A queue whose stored job lists the fields that its adder declares. */
export function lettersWith<Input extends z.ZodType>(input: Input) {
  return defineQueue("letters", { version: 1, input, output: z.string() });
}

/** The input of the stored jobs. */
export const letter = z.object({ text: z.string(), stamp: z.int() });

/** The writer hosts only version 1, so a start of version 2 is stored unparsed. */
export function deliveryOf(version: number) {
  return defineWorkflow("delivery", {
    version,
    shards: 1,
    input: z.object({ parcels: z.int().default(7) }),
    output: z.string(),
    signals: { go: z.string() },
  });
}

/** Signals the run of its key, which need not exist. */
export const courier = defineSession("courier", {
  version: 1,
  shards: 1,
  state: z.null(),
  methods: { signal: { input: z.string(), output: z.void() } },
});

/** Serves the till, and hosts the tasks, the couriers and some versions of the workflow. */
export async function hostKeyed(
  node: Node,
  program: string,
  versions: readonly number[],
): Promise<void> {
  node.serve(till, { charge: () => program });
  const hosted = [
    node.host(tasks),
    ...versions.map((version) =>
      node.host(
        deliveryOf(version),
        async ({ parcels }, run) => `${parcels} by ${await run.signal("go")}`,
      )
    ),
    node.host(courier, {
      create: () => null,
      signal: (value, { key, workflow }) => workflow(deliveryOf(1), key).signal("go", value),
    }),
  ];
  for (const it of hosted) await it.whenReady();
}
