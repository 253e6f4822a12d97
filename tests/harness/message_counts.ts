/** Counts the messages of queries in a simulated cluster. A message is one write to a connection. */
import { z } from "zod";
import { defineSession, type Node, type Serving } from "../../mod.ts";
import type { Simulation } from "../../simulation.ts";
import { StreamEnd } from "../../simulator/stream.ts";

export const ticketOf = (partitioned: boolean, shards: number) =>
  defineSession("ticket", {
    version: 1,
    partitioned,
    shards,
    state: z.object({ isOpen: z.boolean(), number: z.int() }),
    methods: { open: { input: z.int(), output: z.void() } },
    indexes: {
      byState: { on: ["isOpen"], orderBy: "number" },
      byNumber: { on: ["number"], unique: true },
    },
  });
export type Ticket = ReturnType<typeof ticketOf>;

export function hostTickets(node: Node, ticket: Ticket): Serving {
  return node.host(ticket, {
    create: () => ({ isOpen: true, number: -1 }),
    open: (number, { state }) => void (state.number = number),
  });
}

/** Returns the number of messages that all nodes send during some work. */
export async function messagesDuring(work: () => Promise<unknown>): Promise<number> {
  const { write } = StreamEnd.prototype;
  let count = 0;
  StreamEnd.prototype.write = function (...args) {
    count++;
    write.apply(this, args);
  };
  await work().finally(() => StreamEnd.prototype.write = write);
  return count;
}

/** Returns the messages of an operation: the fewest of some runs, since pings fall into others. */
export async function messagesOf(
  sim: Simulation,
  operation: () => Promise<unknown>,
): Promise<number> {
  const counts: number[] = [];
  while (counts.length < 25) {
    await sim.run(7);
    counts.push(await messagesDuring(operation));
  }
  return Math.min(...counts);
}

/** Returns the queries that ask one shard. */
export function narrowQueries(
  node: Node,
  ticket: Ticket,
  tenant: string,
): Record<string, () => Promise<unknown>> {
  const all = node.sessions(ticket);
  const own = all.partition(tenant);
  return {
    "a partition's page": () => own.index("byState", { isOpen: true }).page({ limit: 20 }),
    "its count by an index": () => own.index("byState", { isOpen: true }).count(),
    "its count": () => own.count(),
    "its listing": () => Array.fromAsync(own.list()),
    "a unique look-up that finds nothing": () => all.index("byNumber", { number: -5 }).first(),
  };
}
