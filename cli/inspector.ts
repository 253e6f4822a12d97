/** `--inspect`: opens V8's inspector in the node's own process, and not in one that supervises it. */
import { MycnetError, textOf } from "../core/mod.ts";

/** The options of `mycnet node` and `mycnet dev`. */
export const inspectOptions = {
  inspect: {
    type: "boolean",
    description: "Accept a debugger on 127.0.0.1:9229, plus the port offset.",
  },
  "inspect-port": {
    type: "string",
    value: "PORT",
    description: "Like --inspect, on another port.",
  },
} as const;

interface InspectValues {
  readonly inspect?: boolean | undefined;
  readonly "inspect-port"?: string | undefined;
  readonly "port-offset"?: string | undefined;
}

/** Accepts debuggers until disposed, if the options ask for that. @throws `usage`. */
export async function openInspector(
  options: InspectValues,
  note: (text: string) => void,
): Promise<Disposable | undefined> {
  const given = options["inspect-port"] ?? (options.inspect ? "9229" : undefined);
  if (given === undefined) return undefined;
  const port = Number(given) + Number(options["port-offset"] ?? 0);
  if (!/^[1-9]\d*$/.test(given) || port > 65_535) {
    throw new MycnetError("usage", `--inspect-port: ${given} is not a port from 1 to 65535`);
  }
  const inspector = await import("node:inspector");
  try {
    inspector.open(port, "127.0.0.1");
  } catch (cause) {
    throw new MycnetError("usage", `--inspect: cannot listen on port ${port}: ${textOf(cause)}`, {
      cause,
      remedy: "Choose another port with --inspect-port.",
    });
  }
  note(`A debugger can attach to 127.0.0.1:${port}.`);
  return { [Symbol.dispose]: () => inspector.close() };
}
