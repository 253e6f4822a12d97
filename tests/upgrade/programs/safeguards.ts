/** A fixed life, a module's heap and a consumer's table. Import it only from release 8 on. */
import { z } from "zod";
import { defineTable, type Node, type PrimaryRegion } from "../../../mod.ts";
import { setClock, writtenAt } from "./fixture_node.ts";

/** A table whose rows have a fixed life. */
export const passes = defineTable("pass", {
  shards: 1,
  state: z.object({ uses: z.int() }),
  expireAfter: "50m",
  expireFrom: "creation",
});

/** The table whose consumer "copy" is parked. */
export const notes = defineTable("note", {
  shards: 1,
  state: z.object({ text: z.string() }),
  history: "7d",
});

/** The plugins of a node with regions and guests. Under KVM, a record would name this CPU. */
export const memoryPlugins = { replication: {}, vm: { accelerator: "tcg" } };

/** Sets the clock to some minutes after the start of the writing. */
export function setMinute(minute: number): void {
  setClock(writtenAt + minute * 60_000);
}

/** Hosts both tables. */
export async function hostTables(node: Node): Promise<void> {
  await Promise.all([node.host(passes).whenReady(), node.host(notes).whenReady()]);
}

/** Hosts the region for an empty WebAssembly module, whose custom section is named after its build. */
export function hostHeap(
  node: Node,
  build: "a" | "b",
  run: (region: PrimaryRegion) => void,
): AsyncDisposable {
  const module = Uint8Array.of(0, 0x61, 0x73, 0x6d, 1, 0, 0, 0, 0, 2, 1, build.charCodeAt(0));
  return node.hostRegion("heap", { bytes: "256Ki", version: "1", module, saveOnStop: true }, run);
}

/** Returns the reason of a node's health that matches a pattern, if there is one. */
export function reasonLike(node: Node, pattern: RegExp): string | undefined {
  return node.health().reasons.find((it) => pattern.test(it));
}
