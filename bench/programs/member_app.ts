/** The application of hundred_nodes.ts. It reports members and collections, and calls on request. */
import { z } from "zod";
import { defineService, type Node } from "../../mod.ts";

const names = defineService("names", {
  version: 1,
  methods: { own: { input: z.void(), output: z.string() } },
});

const report = (event: object) => console.log(JSON.stringify({ at: Date.now(), ...event }));

/** These soon reach the old generation, where only a full garbage collection frees them. */
const oldObjects = Array.from({ length: 1000 }, () => ({}));
const collections = new FinalizationRegistry<undefined>(() => {
  report({ event: "collected" });
  watchNextCollection();
});

function watchNextCollection(): void {
  collections.register(oldObjects.pop() ?? {}, undefined);
}

export default (node: Node): void => {
  watchNextCollection();
  node.serve(names, { own: () => node.id });
  const alive = new Set(node.membership!.members().map((it) => it.id));
  report({ event: "view", alive: alive.size });
  node.membership!.onMember(({ type, member: { id, state } }) => {
    if (type === "updated") return;
    if (state === "alive" || state === "suspect") alive.add(id);
    else alive.delete(id);
    report({ event: "view", type, id, alive: alive.size });
  });
  Deno.addSignalListener("SIGUSR2", async () => {
    let answered = 0;
    for (const id of alive) {
      const call = node.client(names).own(undefined, { node: id, timeout: "10s" });
      if (await call.catch(() => undefined) === id) answered++;
    }
    report({ event: "called", answered });
  });
};
