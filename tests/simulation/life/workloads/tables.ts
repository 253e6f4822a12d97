/** Records that are inserted, changed by functions and deleted. Release 2 adds a field. */
import { z } from "zod";
import { anyOf, codeOf, defineTable, type Node } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const noteOf = (release: number) =>
  defineTable("memo", {
    version: release,
    shards: 2,
    state: z.object({
      topic: z.string(),
      edits: z.array(z.string()).default([]),
      ...release > 1 && { color: z.string().default("white") },
    }),
    indexes: { byTopic: { on: ["topic"] } },
  });
const note = noteOf(1);
/** The notes that all requests edit. Each note's topic is its key. */
const sharedKeys = ["red", "green", "blue"];

async function editsOf(node: Node): Promise<string[]> {
  const found = await node.table(note).getMany(sharedKeys);
  return found.flatMap((it) => it?.edits ?? []);
}

async function editsOfGets(node: Node): Promise<string[]> {
  const found = await Promise.all(sharedKeys.map((it) => node.table(note).get(it)));
  return found.flatMap((it) => it?.edits ?? []);
}

async function editsOfPage(node: Node): Promise<string[]> {
  const { items } = await node.table(note).index("byTopic", { topic: anyOf(sharedKeys) }).page();
  return items.flatMap((it) => it.state.edits);
}

async function editsOfListing(node: Node): Promise<string[]> {
  const items = await Array.fromAsync(node.table(note).list());
  return items.filter((it) => sharedKeys.includes(it.key)).flatMap((it) => it.state.edits);
}

async function edit(node: Node, key: string, id: string): Promise<void> {
  await node.table(note).insert(key, { topic: key }).catch((error) => {
    if (codeOf(error) !== "conflict") throw error;
  });
  await node.table(note).update(key, (it) => ({ edits: [...it.edits, id] }));
}

export function tables(life: Life): Workload {
  const edits = life.ledgers.open("restore");
  const deleted = life.ledgers.open("restore");
  const readOnAnyCopy = async (node: Node) => {
    const read = life.sim.random.pick([editsOf, editsOfGets, editsOfPage, editsOfListing]);
    await edits.read(`${read.name} through ${node.id}`, () => read(node));
  };
  return {
    host: (node, release) => void node.host(noteOf(release)),
    async request(node, id) {
      const beganMs = life.sim.now;
      const notes = node.table(note);
      await edit(node, life.sim.random.pick(sharedKeys), id);
      edits.acknowledge(id);
      life.load.everywhere(`the read after ${id}`, readOnAnyCopy);
      await edits.read("getMany", () => editsOf(node));

      await notes.insert(id, { topic: id });
      await edits.read("the page of several topics", async () => {
        const { items } = await notes.index("byTopic", { topic: anyOf([...sharedKeys, id]) })
          .page();
        if (!items.some((it) => it.key === id)) life.wrongAnswer(`the page lacks ${id}`, beganMs);
        return items.flatMap((it) => it.state.edits);
      });
      if (!await notes.delete(id)) life.wrongAnswer(`${id} was absent at its deletion`, beganMs);
      deleted.acknowledge(id);
    },
    excessRequest: (node, options) => node.table(note).getMany(sharedKeys, options),
    async check(node) {
      const ids = [...deleted.writes.keys()];
      const found = await node.table(note).getMany(ids);
      const returned = ids.filter((_, at) => found[at] !== undefined);
      return [
        ...edits.compare(await editsOf(node)),
        ...returned.map((it) => `${it} is still there`),
      ];
    },
  };
}
