/** What changes for a process of `mycnet node --workers`. */
import { type Entry, isRecord } from "../../core/mod.ts";
import type { CliIo } from "../io.ts";

/** Tells a process its number in the group. The node itself has 0. */
export const numberVariable = "MYCNET_WORKER_NUMBER";

/** Returns this process's number, or undefined outside a group. */
export function numberInGroup(io: Pick<CliIo, "env">): number | undefined {
  const text = io.env(numberVariable);
  return text ? Number(text) : undefined;
}

/** Closes the ports that only the node itself opens: those of the gateway and of the probes. */
export function withoutPublicPorts(entries: readonly Entry[]): Entry[] {
  return entries.filter(({ plugin }) => plugin.name !== "probes").map((entry) => {
    if (entry.plugin.name !== "public-gateway" || !isRecord(entry.config)) return entry;
    const { tls: _tls, maxConnections: _maxConnections, ...others } = entry.config;
    // The plugin stays for the application that uses it. Without a port, nothing is exposed.
    return { ...entry, config: { ...others, listen: false, insecure: true } };
  });
}
