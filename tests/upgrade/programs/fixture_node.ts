/**
 * The nodes of a state fixture. Like all files of this folder, it is copied into earlier releases,
 * and may use only what the releases that run it have.
 */
import { createNode, type Node } from "../../../mod.ts";

/** When every fixture is written. It is read an hour later, whatever the real date is. */
export const writtenAt: number = Date.UTC(2026, 0, 2);

/** Sets this process's wall clock, which then runs on. */
export function setClock(ms: number): void {
  const startedAt = performance.now();
  Date.now = () => Math.floor(ms + performance.now() - startedAt);
}

/** Starts a node from the state folder `<folder>/state`. */
export function startNode(
  folder: string,
  id: string,
  plugins: Readonly<Record<string, object>> = {},
): Promise<Node> {
  return createNode({
    config: false,
    cwd: folder,
    node: { id, stateDir: "state", bindAddress: "127.0.0.1:0" },
    plugins: {
      admin: { bindAddress: "127.0.0.1:0" },
      swim: { bindAddress: "127.0.0.1:0" },
      ...plugins,
      ...plugins.seed && Deno.env.has("ENCRYPT_SEED") &&
        { seed: { ...plugins.seed, encrypt: true } },
    },
  });
}
