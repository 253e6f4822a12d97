// Nodes and topics for the scenarios about flow control and gaps.
import { z } from "zod";
import { defineTopic } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";

export const once = { seeds: 1, runs: 1, stopNodes: false };
export const blobs = (name) => defineTopic(`${name}.{key}`, z.instanceof(Uint8Array));
export const blob = blobs("blob");
export const any = { key: "any" };
export const client = { type: "hyphae", bindAddress: false } as const;
export const worker = { type: "rhizomorph" } as const;
export const linkOf = (megabits, ms) => ({
  bytesPerSecond: megabits * 125_000,
  delay: { kind: "constant", ms },
});

export function machine(sim, name, node = {}, plugins = {}) {
  const options = { node, plugins: { static: { seeds: ["hub:7000"] }, ...plugins } };
  return sim.node(name, simulatedNode(options));
}

export async function start(sim, name, node = {}, plugins = {}) {
  return (await machine(sim, name, node, plugins)).value;
}

/** Returns bytes that do not compress. */
export function noise(length) {
  const bytes = new Uint8Array(length);
  for (let at = 0; at < length; at += 65_536) {
    crypto.getRandomValues(bytes.subarray(at, at + 65_536));
  }
  return bytes;
}

export async function count(node, params = {}, topics = [blob]) {
  const seen = { values: 0, gaps: 0 };
  const onGap = () => seen.gaps++;
  await Promise.all(topics.map((it) => node.subscribe(it, params, () => seen.values++, { onGap })));
  return seen;
}
