/** A node as a process: a voter, or the client that writes, reads and locks. */
import { z } from "zod";
import { coordination } from "../../core/contracts/coordination.ts";
import { createNode } from "../../mod.ts";
import { delay } from "../lib/delay.ts";
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import { memory } from "../lib/memory.ts";
import { programArgument, serveCommands } from "../lib/program.ts";

/** What it is started with. */
export interface GroupNode {
  readonly id: string;
  readonly stateDir: string;
  readonly voters: readonly { readonly id: string; readonly address: string }[];
}

/** What `settled` answers, once all voters have caught up. */
export interface Settled {
  /** Its place among the voters. */
  readonly leader: number;
  readonly term: number;
}

if (import.meta.main) {
  const { id, stateDir, voters } = programArgument<GroupNode>();
  const bindAddress = voters.find((it) => it.id === id)?.address ?? false;
  const type = bindAddress ? "sclerotia" : "rhizomorph";
  const seeds = voters.filter((it) => it.id !== id);
  await using node = await createNode({
    config: false,
    node: { id, type, cluster: "bench", stateDir, bindAddress },
    plugins: { static: { seeds }, admin: false, "http-gateway": false, swim: false },
  });
  const values = node.store("values", z.instanceof(Uint8Array));
  // Each key has its own: links would compress one value, repeated, to nothing.
  const random = Array.from({ length: 1000 }, () => crypto.getRandomValues(new Uint8Array(256)));
  let calls = 0;
  const key = () => `key-${++calls % 1000}`;
  const write = () => values.set(key(), random[calls % 1000]);
  const starts: Record<string, Start> = {
    write: (done) => void write().then(done),
    read: (done) => void values.get(key()).then(done),
    lock: (done) => void node.lock(key()).then((it) => it.release()).then(done),
  };
  await serveCommands("", {
    load: (options) => load(starts, options as LoadOptions),
    write,
    memory,
    async settled(): Promise<Settled> {
      for (;; await delay(50)) {
        const it = await node.get(coordination).status().catch(() => undefined);
        const leader = voters.findIndex(({ id }) => id === it?.leader);
        if (it?.spare === 1 && leader >= 0) return { leader, term: it.term };
      }
    },
  });
}
