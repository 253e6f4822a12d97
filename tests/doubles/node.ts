/** Test helpers: whole nodes on an in-memory network. */
import { catalog } from "../../plugins/catalog/mod.ts";
import { MemoryNetwork } from "../../plugins/transports/memory.ts";
import type { LoggedLine } from "./kernel.ts";
import type { NodeOptions } from "../../core/node/config/options.ts";
import { createNodeWith } from "../../core/node/create_node.ts";
import type { Node } from "../../core/node/node.ts";

/** Creates nodes that use no sockets or files, unless a test configures them to. */
export class TestNodes {
  readonly network: MemoryNetwork = new MemoryNetwork();
  readonly lines: LoggedLine[] = [];

  /** Returns the options of an unauthenticated node that listens at `memory://<id>`. */
  options(id: string, over: NodeOptions = {}): NodeOptions {
    return {
      config: false,
      log: (level, message, fields) => void this.lines.push({ level, message, fields }),
      ...over,
      node: { id, cluster: "test", type: "sclerotia", stateDir: "unused", ...over.node },
      plugins: {
        "identity": { insecure: true },
        "memory": { network: this.network, address: id },
        "tls": false,
        "admin": false,
        "http-gateway": false,
        ...over.plugins,
      },
    };
  }

  start(id: string, over: NodeOptions = {}): Promise<Node> {
    return createNodeWith(catalog, this.options(id, over));
  }

  /** Returns the messages logged at the given levels. */
  logged(...levels: string[]): string[] {
    return this.lines.filter(({ level }) => levels.includes(level)).map(({ message }) => message);
  }
}

/** Resolves when `id` is linked to a node. */
export async function linked(node: Node, id: string): Promise<void> {
  const up = () =>
    node.members().some((it) => it.id === id && it.links.some((link) => link.state === "up"));
  const events = node.events();
  try {
    while (!up()) if ((await events.next()).done) throw new Error(`${node.id} stopped`);
  } finally {
    await events.return?.();
  }
}
