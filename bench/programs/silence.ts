/** A node as a process: one of several that answer with their names, or the client of them all. */
import { z } from "zod";
import { defineService } from "../../mod.ts";
import { startNode } from "../lib/nodes.ts";
import { programArgument, serveCommands } from "../lib/program.ts";
import { steady, type SteadyOptions } from "../lib/open_loop_load.ts";

/** What it is started with, as are the programs of peers. */
export interface Role {
  /** `client`, or the name of a server. */
  readonly role: string;
  /** `host:port` of each role. */
  readonly addresses: Readonly<Record<string, string>>;
  /** Of each call. */
  readonly timeoutMs: number;
}

const names = defineService("names", {
  version: 1,
  methods: { who: { input: z.undefined(), output: z.string(), idempotent: true } },
});

if (import.meta.main) {
  const { role, addresses, timeoutMs } = programArgument<Role>();
  const { [role]: bind, ...others } = addresses;
  await using node = await startNode({ id: role, type: "sclerotia", transport: "tcp", bind });
  if (role === "client") await node.cluster.join(Object.values(others));
  else node.serve(names, { who: () => role });
  const { who } = node.client(names, { timeout: timeoutMs });
  await serveCommands("", {
    who: () => who(),
    steady: (options) => steady(() => who(), options as SteadyOptions),
  });
}
