/** Finds the work that the coordination store still assigns to nodes that are down. */
import { z } from "zod";
import { codeOf, type HeldKind } from "../../../core/mod.ts";
import type { PendingWork } from "../../shared/views/failover_views.ts";

/** Work and the node that holds it. */
export interface HeldWork extends PendingWork {
  readonly holder: string;
}

/** The dependencies of {@linkcode findHeldWork}. */
export interface PendingDependencies {
  /** Reads one of this node's admin views, or the unfinished transactions. */
  view(name: string): Promise<unknown>;
  /** Returns the kind of a log's shards. */
  kindOf(log: string): HeldKind;
}

const name = z.string();
const shards = z.array(z.object({ shard: z.int(), copies: z.array(z.object({ node: name })) }));
const schemas = {
  shards: z.object({ logs: z.array(z.object({ name, shards })) }),
  transactions: z.object({ transactions: z.array(z.object({ id: name, coordinator: name })) }),
  locks: z.object({ locks: z.array(z.object({ kind: name, name, holder: name })) }),
  memories: z.object({ memories: z.array(z.object({ name, primary: name })) }),
  jobs: z.object({
    jobs: z.array(z.object({ name, runs: z.array(z.object({ node: name, state: name })) })),
  }),
};

/** Lists the work of all nodes, and the views that could not be read. */
export async function findHeldWork(
  { view, kindOf }: PendingDependencies,
): Promise<{ work: HeldWork[]; unread: string[] }> {
  const unread: string[] = [];
  const read = <Name extends keyof typeof schemas>(
    source: Name,
    list: (value: z.infer<typeof schemas[Name]>) => HeldWork[],
  ) =>
    view(source).then((it) => list(schemas[source].parse(it) as z.infer<typeof schemas[Name]>))
      .catch((error) => {
        // A view is missing if its plugin does not run.
        if (codeOf(error) !== "not_found") unread.push(source);
        return [];
      });
  const lists = await Promise.all([
    read("shards", ({ logs }) =>
      logs.flatMap(({ name, shards }) => {
        const kind = kindOf(name);
        return shards.flatMap(({ shard, copies: [primary] }) =>
          primary ? { kind, name: `${name}/${shard}`, holder: primary.node } : []
        );
      })),
    read(
      "transactions",
      ({ transactions }) =>
        transactions.map((it) => ({ kind: "transactions", name: it.id, holder: it.coordinator })),
    ),
    read("locks", ({ locks }) =>
      locks.map(({ kind, name, holder }) => ({
        kind: kind === "lock" ? "locks" : "leaderships",
        name,
        holder,
      }))),
    read(
      "memories",
      ({ memories }) =>
        memories.map(({ name, primary }) => ({ kind: "regions", name, holder: primary })),
    ),
    read(
      "jobs",
      ({ jobs }) =>
        jobs.flatMap(({ name, runs: [run] }) =>
          run?.state === "running" ? { kind: "jobs", name, holder: run.node } : []
        ),
    ),
  ]);
  return { work: lists.flat(), unread: unread.sort() };
}
